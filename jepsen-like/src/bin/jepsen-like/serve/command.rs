//! The application's command.

use std::ffi::{OsStr, OsString};
use std::io::IsTerminal as _;
use std::process::ExitStatus;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::{Child, Command};

/// An interrupted command may take this long to end.
const END_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the command until it ends by itself, or is interrupted.
pub async fn run(
    program: &OsStr,
    arguments: &[OsString],
    endpoints: &str,
    seed: u64,
    interrupted: impl Future<Output = ()>,
) -> Result<ExitStatus, String> {
    let io_error = |error: std::io::Error| format!("{}: {error}", program.display());
    // Ctrl-C at a terminal reaches the command and its children. Elsewhere they get a group, which `end` signals.
    let has_group = !std::io::stdin().is_terminal();
    let mut command = Command::new(program);
    command
        .args(arguments)
        .envs([("ETCD_ENDPOINTS", endpoints), ("ETCDCTL_ENDPOINTS", endpoints)])
        .env("JEPSEN_LIKE_SEED", seed.to_string())
        .kill_on_drop(true);
    detcd_platform::signal_on_parent_death(command.as_std_mut(), Signal::TERM);
    if has_group {
        command.process_group(0);
    }
    let mut child = command.spawn().map_err(io_error)?;
    let ended = tokio::select! {
        ended = child.wait() => Some(ended),
        () = interrupted => None,
    };
    let ended = match ended {
        Some(ended) => ended,
        None => end(&mut child, has_group).await,
    };
    ended.map_err(io_error)
}

/// Waits until the interrupted command has ended, and kills it after a while.
async fn end(child: &mut Child, has_group: bool) -> std::io::Result<ExitStatus> {
    let group = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed())).filter(|_| has_group);
    let send = |signal| {
        if let Some(group) = group {
            // The command may have ended by now.
            kill_process_group(group, signal).ok();
        }
    };
    send(Signal::TERM);
    if let Ok(ended) = tokio::time::timeout(END_TIMEOUT, child.wait()).await {
        return ended;
    }
    send(Signal::KILL);
    child.kill().await?;
    child.wait().await
}
