//! One session: members, their proxies, the command, and the verdict.

use std::cell::Cell;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use detcd_client_lints::Answers;
use rustix::process::getppid;

use super::faults::{Fault, Faults};
use super::results::{self, Report};
use super::session::Session;
use super::{ServeArgs, command, members, progress, proxy, remove_earlier};
use crate::run::links::ANY_PORT;
use crate::util::at_path;
use crate::{exit_code, run};

/// The default of `--timeout` for a command, as in `go test`.
const TIMEOUT_SECONDS: u64 = 600;
const PARENT_POLL: Duration = Duration::from_millis(100);

/// Returns the exit code.
pub async fn run(args: &ServeArgs, etcd: &Path, interrupted: impl Future<Output = ()>) -> Result<u8, String> {
    let mut interrupted = std::pin::pin!(interrupted);
    let seed = args.seed.unwrap_or_else(run::any_seed);
    if let Some(folder) = &args.out {
        remove_earlier(folder)?;
    }
    let folder = run::folder(args.out.as_deref(), seed)?;
    let mut kinds = args.faults.0.clone();
    // A single member cannot hand its leadership over.
    kinds.retain(|kind| *kind != Fault::Leader || args.members > 1);
    let session = Session::new(Faults::new(seed, kinds).only(args.only_faults.clone().map(|only| only.0)));
    let addresses = open_proxies(args, &session).await?;
    let ports: Vec<u16> = addresses.iter().map(SocketAddr::port).collect();
    let started = tokio::select! {
        started = members::start(etcd, &folder, seed, &ports) => started,
        () = &mut interrupted => Err("interrupted; the members were killed".to_owned()),
    };
    if started.is_err() {
        // The members are dead: remove their data, but keep their logs.
        for member in 1..=args.members {
            std::fs::remove_dir_all(folder.join(format!("m{member}.etcd"))).ok();
        }
    }
    let (mut cluster, members) = started?;
    session.begin(members);
    let urls: Vec<String> = addresses.iter().map(|address| format!("http://{address}")).collect();
    let urls = urls.join(",");
    // Not `println!`: on a closed pipe it would exit this process and orphan the members.
    writeln!(std::io::stdout(), "ETCD_ENDPOINTS={urls}\nETCDCTL_ENDPOINTS={urls}").ok();

    let (is_interactive, timed_out) = (Cell::new(args.command.is_empty()), Cell::new(None));
    let traffic = || (!is_interactive.get()).then(|| progress::traffic(&session));
    let over = async {
        tokio::select! {
            () = interrupted => {}
            seconds = expired(args.timeout, TIMEOUT_SECONDS, &is_interactive) => {
                timed_out.set(Some(seconds));
                writeln!(std::io::stderr(), "jepsen-like: the timeout of {seconds} s is over").ok();
            }
            never = progress::report(seed, traffic) => match never {},
        }
    };
    let status = match args.command.split_first() {
        None => {
            writeln!(std::io::stdout(), "serving with seed {seed} until Ctrl-C").ok();
            over.await;
            None
        }
        Some((program, arguments)) => {
            let status = command::run(program, arguments, &urls, seed, &is_interactive, over).await;
            Some(status.map_err(at_path(Path::new(program))))
        }
    };
    let end = session.now();
    let crashed = members::ended(&mut cluster);
    for data in cluster.end().await? {
        std::fs::remove_dir_all(&data).map_err(at_path(&data))?;
    }
    // Propagate a spawn error only now, after the members' data was removed.
    let status = status.transpose()?;
    let command: Vec<_> = args.command.iter().map(|word| word.to_string_lossy()).collect();
    let command = if command.is_empty() { "no command".to_owned() } else { command.join(" ") };
    let ending = status.map(|status| format!(" ended with {status}")).unwrap_or_default();
    let facts = format!("seed {seed}, {} members, {command}{ending}", args.members);
    let answers = Answers { allowed: args.allow.clone(), denied: args.deny.clone() };
    let mut report = Report::new(facts, &session, end, &answers);
    (report.timed_out, report.has_crashed) = (timed_out.get(), crashed.is_some());
    results::write(&folder, &report)?;
    // An explicit `--timeout` may be the intended way to stop a service. Reaching the default timeout means a hang.
    let has_hung = report.timed_out.is_some() && args.timeout.is_none();
    let has_failed = has_hung || status.is_some_and(|status| !status.success());
    // A command that fails at its first fault has a failure worth reducing.
    let is_unjudged = report.why_not_judged().is_some() && (!has_failed || report.basis().faults == 0);
    crashed.map_or(Ok(code(report.mistakes().count(), is_unjudged, has_failed)), Err)
}

/// Waits for the timeout and returns it, in seconds. The default timeout does not apply to an interactive command.
pub async fn expired(timeout: Option<u64>, default: u64, is_interactive: &Cell<bool>) -> u64 {
    let seconds = timeout.unwrap_or(default);
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    if timeout.is_none() && is_interactive.get() {
        return std::future::pending().await;
    }
    seconds
}

/// Returns the addresses at which this machine reaches the proxies.
async fn open_proxies(args: &ServeArgs, session: &Arc<Session>) -> Result<Vec<SocketAddr>, String> {
    let mut addresses = Vec::new();
    for member in 0..args.members {
        let mut at = args.listen.unwrap_or(ANY_PORT);
        if at.port() > 0 {
            let port = u16::try_from(usize::from(at.port()) + member);
            at.set_port(port.map_err(|_| format!("--listen needs {} ports in a row", args.members))?);
        }
        let port = proxy::open(session.clone(), member, at).await;
        at.set_port(port.map_err(|error| format!("cannot listen on {at}: {error}"))?);
        if at.ip().is_unspecified() {
            at.set_ip(ANY_PORT.ip());
        }
        addresses.push(at);
    }
    Ok(addresses)
}

/// Completes when the parent process has exited.
pub fn orphaned() -> impl Future<Output = ()> {
    let parent = getppid();
    async move {
        while getppid() == parent {
            tokio::time::sleep(PARENT_POLL).await;
        }
    }
}

pub fn code(mistakes: usize, is_unjudged: bool, has_failed: bool) -> u8 {
    match (mistakes, has_failed) {
        (1.., _) => exit_code::VIOLATION,
        _ if is_unjudged => exit_code::NO_RESULT,
        (0, true) => exit_code::COMMAND_FAILED,
        (0, false) => 0,
    }
}
