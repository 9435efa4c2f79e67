//! Progress lines for sessions that take long. They are whole lines, so CI logs show them too.

use std::convert::Infallible;
use std::io::Write as _;
use std::time::{Duration, Instant};

use detcd_client_lints::record::SECOND;

use super::basis::Basis;
use super::session::Session;

const INTERVAL: Duration = Duration::from_secs(15);

/// Prints a progress line at each interval, unless `details` returns `None`.
pub async fn report(seed: u64, details: impl Fn() -> Option<String>) -> Infallible {
    let begin = Instant::now();
    loop {
        tokio::time::sleep(INTERVAL).await;
        if let Some(details) = details() {
            let seconds = begin.elapsed().as_secs();
            // Ignore a closed pipe, which must not prevent the cleanup.
            writeln!(std::io::stderr(), "seed {seed} is still running after {seconds} s; {details}").ok();
        }
    }
}

/// The counts so far and the latest request, which tell a slow command from a stuck command.
pub fn traffic(session: &Session) -> String {
    let record = session.record();
    let latest = record.calls.last().map(|call| {
        let age = session.now().saturating_sub(call.at) / SECOND;
        format!("; {age} s ago: {}: {}", call.text, call.outcome())
    });
    format!("{}{}", Basis::of(&record, session.unread()), latest.unwrap_or_default())
}
