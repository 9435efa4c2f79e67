//! Runs the application's command in a separate process group, which is terminated with the session.

use std::cell::Cell;
use std::convert::Infallible;
use std::ffi::{OsStr, OsString};
use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

use super::terminal::Terminal;

/// The grace period for an interrupted command to exit.
const END_TIMEOUT: Duration = Duration::from_secs(10);
/// The grace period for the command's leftover processes to exit.
const GROUP_TIMEOUT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(25);

/// Runs the command until it exits or is interrupted. Sets `is_interactive` when the command uses the terminal.
pub async fn run(
    program: &OsStr,
    arguments: &[OsString],
    endpoints: &str,
    seed: u64,
    is_interactive: &Cell<bool>,
    interrupted: impl Future<Output = ()>,
) -> io::Result<ExitStatus> {
    let mut command = Command::new(program);
    command
        .args(arguments)
        .envs([("ETCD_ENDPOINTS", endpoints), ("ETCDCTL_ENDPOINTS", endpoints)])
        .env("JEPSEN_LIKE_SEED", seed.to_string())
        .process_group(0)
        .kill_on_drop(true);
    detcd_platform::signal_on_parent_death(command.as_std_mut(), Signal::TERM);
    let mut ctrl_c = signal(SignalKind::interrupt())?;
    let mut child = command.spawn()?;
    let group = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed())).ok_or(io::ErrorKind::NotFound)?;
    // The watchdog is optional, since a container image may have no shell.
    let watchdog = watchdog(group).ok();
    let mut terminal = Terminal::open(group);
    let has_terminal = terminal.is_some();
    let ended = async {
        let sent = tokio::select! {
            biased;
            status = child.wait() => return (status, None),
            // Test runners clean up and print their results after SIGINT.
            _ = ctrl_c.recv(), if has_terminal => Signal::INT,
            () = interrupted => Signal::TERM,
        };
        send(group, sent);
        if timeout(END_TIMEOUT, child.wait()).await.is_err() {
            send(group, Signal::KILL);
            // The command may have left its group.
            child.start_kill().ok();
        }
        (child.wait().await, Some(sent))
    };
    let (status, sent) = tokio::select! {
        ended = ended => ended,
        never = share(terminal.as_mut(), is_interactive) => match never {},
    };
    // Many programs skip their cleanup after a second SIGTERM.
    if sent != Some(Signal::TERM) {
        send(group, Signal::TERM);
    }
    if timeout(GROUP_TIMEOUT, emptied(group)).await.is_err() {
        send(group, Signal::KILL);
    }
    if let Some(mut watchdog) = watchdog {
        watchdog.kill().await.ok();
    }
    status
}

fn send(group: Pid, signal: Signal) {
    // A stopped process handles no signal until it continues.
    for signal in [signal, Signal::CONT] {
        // The group may be empty by now.
        kill_process_group(group, signal).ok();
    }
}

async fn emptied(group: Pid) {
    while test_kill_process_group(group).is_ok() {
        sleep(POLL).await;
    }
}

async fn share(terminal: Option<&mut Terminal>, is_interactive: &Cell<bool>) -> Infallible {
    let Some(terminal) = terminal else { return std::future::pending().await };
    loop {
        terminal.resume_command();
        is_interactive.set(is_interactive.get() || terminal.is_lent());
        sleep(POLL).await;
    }
}

/// Spawns a shell that terminates the group if this process is killed. The shell notices that by EOF on a pipe.
fn watchdog(group: Pid) -> io::Result<Child> {
    let (group, seconds) = (group.as_raw_nonzero(), GROUP_TIMEOUT.as_secs());
    let script =
        format!("read line; kill -s TERM -- -{group} && sleep {seconds} && kill -s KILL -- -{group}");
    let mut command = Command::new("/bin/sh");
    command.args(["-c", &script]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    command.process_group(0).spawn()
}
