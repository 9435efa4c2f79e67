//! Logs the client connections that the server closed for a limit or a protocol error. The client sees only a GOAWAY.
use std::{
    error::Error,
    net::SocketAddr,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// Minimum time between two lines: a client can reconnect in a loop.
const INTERVAL: Duration = Duration::from_secs(1);

/// The time of the last line, and the connections that were closed without a line since then.
static LAST: Mutex<(Option<Instant>, u64)> = Mutex::new((None, 0));

pub fn log(client: Option<SocketAddr>, reason: &str) {
    let suppressed = {
        let (last, suppressed) = &mut *LAST.lock().unwrap_or_else(PoisonError::into_inner);
        if last.is_some_and(|last| last.elapsed() < INTERVAL) {
            *suppressed += 1;
            return;
        }
        *last = Some(Instant::now());
        std::mem::take(suppressed)
    };
    let remote = client.map(|address| address.to_string());
    tracing::warn!("remote-addr" = remote, reason, suppressed, "closed a client connection");
}

/// Logs a GOAWAY frame that h2 sends, unless it is a graceful one. Only its payload names the limit; h2's error does not.
pub fn log_goaway(client: Option<SocketAddr>, payload: &[u8]) {
    let Some((&[_, _, _, _, code @ ..], text)) = payload.split_first_chunk::<8>() else { return };
    match (u32::from_be_bytes(code), text) {
        (0, _) => {}
        (code, []) => log(client, &format!("HTTP/2 error code {code}")),
        (_, text) => log(client, &String::from_utf8_lossy(text)),
    }
}

/// Logs the error that ended an HTTP/1 connection, if a limit caused it.
pub fn log_error(client: Option<SocketAddr>, error: &(dyn Error + 'static)) {
    if error.downcast_ref().is_some_and(hyper::Error::is_parse_too_large) {
        log(client, &error.to_string());
    }
}
