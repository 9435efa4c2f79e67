//! Runs programs with a timeout and writes their output to a file.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use crate::Failure;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time to exit after SIGTERM.
const STOP_MAX: Duration = Duration::from_secs(10);

pub enum Ended {
    Exited(ExitStatus),
    /// Stopped after this time.
    TimedOut(Duration),
}

impl Ended {
    pub fn succeeded(&self) -> bool {
        matches!(self, Ended::Exited(status) if status.success())
    }

    /// Completes a sentence whose subject is the program.
    pub fn describe(&self) -> String {
        match self {
            Ended::Exited(status) => format!("exited with {status}"),
            Ended::TimedOut(max) => format!("was stopped after {} s", max.as_secs()),
        }
    }
}

/// Runs `command` for at most `max`; standard output and error go to `log`.
pub fn run(command: &mut Command, log: &Path, max: Duration) -> Result<Ended, Failure> {
    let file = File::create(log)?;
    command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
    let program = command.get_program().to_string_lossy().into_owned();
    let mut child = command.spawn().map_err(|error| Failure::new(format!("{program}: {error}")))?;
    let start = Instant::now();
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(Ended::Exited(status));
        }
        if start.elapsed() > max {
            stop(&mut child)?;
            return Ok(Ended::TimedOut(max));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Sends SIGTERM, so that the program can stop its own processes, and SIGKILL if it does not exit.
fn stop(child: &mut Child) -> std::io::Result<()> {
    let sent = Command::new("kill").arg(child.id().to_string()).status();
    let start = Instant::now();
    while sent.as_ref().is_ok_and(ExitStatus::success) && start.elapsed() < STOP_MAX {
        if child.try_wait()?.is_some() {
            return Ok(());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    child.kill()?;
    child.wait()?;
    Ok(())
}

/// Runs a build step. The error has the last line of its output.
pub fn step(command: &mut Command, log: &Path, max: Duration) -> Result<(), Failure> {
    let program = command.get_program().to_string_lossy().into_owned();
    let ended = run(command, log, max)?;
    if ended.succeeded() {
        return Ok(());
    }
    Err(Failure::new(format!("{program} {}: {}", ended.describe(), log_summary(log))))
}

/// Returns the last line of a log that is not empty, and the path of the log.
pub fn log_summary(log: &Path) -> String {
    let line = crate::bench::cluster::last_line(log);
    format!("{} (log: {})", if line.is_empty() { "no output" } else { line.trim() }, log.display())
}
