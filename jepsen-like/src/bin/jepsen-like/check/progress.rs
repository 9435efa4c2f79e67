//! The progress and the time limit of one check.

use std::{
    io::IsTerminal,
    path::Path,
    sync::{Arc, atomic::Ordering::Relaxed, mpsc},
    time::{Duration, Instant},
};

use detcd_jepsen_like::check::wgl::Progress;

const INTERVAL: Duration = Duration::from_secs(2);
/// Without a terminal each report takes a line, so reports are rarer.
const INTERVALS_PER_LINE: u64 = 5;
/// The time for a search to notice its own timeout and return its findings.
const GRACE: Duration = Duration::from_secs(3);
const STACK_BYTES: usize = 8 << 20;

/// Runs `work`, and shows its progress on standard error. Checkers without a clock cannot be interrupted: after
/// `timeout` their thread is left to use up its budget of states.
pub fn supervise<T: Send + 'static>(
    path: &Path,
    is_quiet: bool,
    timeout: Option<Duration>,
    work: impl FnOnce(&Progress) -> T + Send + 'static,
) -> Result<T, String> {
    let progress = Arc::new(Progress::default());
    let (sender, results) = mpsc::channel();
    let shared = Arc::clone(&progress);
    let worker = std::thread::Builder::new().stack_size(STACK_BYTES);
    worker.spawn(move || sender.send(work(&shared)).ok()).map_err(|error| error.to_string())?;
    let (start, is_terminal) = (Instant::now(), std::io::stderr().is_terminal());
    let mut intervals = 0;
    let result = loop {
        match results.recv_timeout(INTERVAL) {
            Ok(result) => break Ok(result),
            Err(mpsc::RecvTimeoutError::Disconnected) => break Err("the checker crashed".into()),
            Err(mpsc::RecvTimeoutError::Timeout) => {}
        }
        if timeout.is_some_and(|timeout| start.elapsed().saturating_sub(GRACE) > timeout) {
            progress.stop.store(true, Relaxed);
            break Err("out of time".into());
        }
        if is_quiet {
            continue;
        }
        let line = describe(&progress, start.elapsed(), timeout);
        if is_terminal {
            eprint!("\r{line} ");
        } else if intervals % INTERVALS_PER_LINE == 0 {
            eprintln!("checking {}: {line}", path.display());
        }
        intervals += 1;
    };
    if is_terminal && intervals > 0 {
        eprint!("\r{:70}\r", "");
    }
    result
}

fn describe(progress: &Progress, elapsed: Duration, timeout: Option<Duration>) -> String {
    let limit = timeout.map_or(String::new(), |timeout| format!(" of at most {}", timeout.as_secs_f64()));
    let time = format!("{}{limit} s", elapsed.as_secs());
    let (done, states) = (progress.parts_done.load(Relaxed), progress.states.load(Relaxed) / 1000);
    match progress.parts.load(Relaxed) {
        0 => time,
        parts => format!("{time}, {done} of {parts} parts, {states} thousand states"),
    }
}
