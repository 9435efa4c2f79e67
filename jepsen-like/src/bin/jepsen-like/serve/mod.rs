//! `jepsen-like serve`: real members for an application's tests. Faults follow the application's requests, and checkers say
//! what the application did wrong.

mod checkers;
mod command;
mod faults;
mod members;
mod messages;
mod page;
mod proxy;
mod record;
mod results;
mod session;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, ExitStatus};

use clap::Args;

use self::faults::{Fault, Faults};
use self::session::Session;
use crate::etcd::{Target, TlsArgs};
use crate::util::{at_path, fault_list};
use crate::{exit_code, interrupt, run};

/// Serves a real cluster that fails, and says what your application did wrong
#[derive(Args)]
#[command(after_help = HELP)]
pub struct ServeArgs {
    /// The seed for the faults [default: random]
    #[arg(long)]
    seed: Option<u64>,
    #[arg(long, default_value_t = 3, value_parser = run::members)]
    members: usize,
    /// The etcd to run: a program, or 3.5.1 or 3.4.23 to fetch a real one [default: the etcd beside this program, or the one
    /// in PATH]
    #[arg(long, value_name = "PROGRAM|VERSION")]
    etcd: Option<String>,
    /// The faults: leader, lost-answer, compaction, lease, slow, busy, reset; or all, or none
    #[arg(long, value_name = "KINDS", default_value = "all", value_parser = kinds)]
    faults: Kinds,
    /// The folder for the report, the record and the members' logs; it may hold those of an earlier session [default: runs/seed-SEED]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// The command to run, with its arguments; without one, the members serve until Ctrl-C
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

const HELP: &str = "\
The command finds the members in ETCD_ENDPOINTS and ETCDCTL_ENDPOINTS, as http://127.0.0.1:PORT,...

Each fault follows the application's requests: which one meets it depends on the seed, the method and key, and how many such
requests came before. The same seed and the same requests meet the same faults.

Examples:
  jepsen-like serve --seed 7 -- go test ./...
  jepsen-like serve --etcd /usr/bin/etcd --faults lost-answer,reset -- pytest
  jepsen-like serve

Files in the folder:
  report.html            mistakes, faults and requests, for a browser
  junit.xml              the rules as test cases
  findings.json          the mistakes, for programs
  record.txt, m1.log ... all requests and faults, and the members' logs

Exit codes: 0 nothing wrong, 1 a mistake was found, 2 nothing could run, 3 no mistake was found but the command failed.";

#[derive(Clone)]
struct Kinds(Vec<Fault>);

fn kinds(text: &str) -> Result<Kinds, String> {
    fault_list(text).map(Kinds)
}

pub async fn run(args: &ServeArgs) -> Result<ExitCode, String> {
    let mut interrupted = interrupt::listen().map_err(|error| format!("cannot handle signals: {error}"))?;
    let etcd = args.etcd.clone().unwrap_or_else(default_etcd);
    if etcd.contains("://") {
        return Err("--etcd must be a program, since this command starts its own members".to_owned());
    }
    let target = Target::parse(&etcd, &TlsArgs::default())?;
    let Target::Program { path: program, .. } = &target else { unreachable!("only URLs are addresses") };
    // A wrong path fails here, before any file is created.
    target.release().await.map_err(|error| format!("{error}\nName an etcd with --etcd"))?;
    let seed = args.seed.unwrap_or_else(run::any_seed);
    if let Some(folder) = &args.out {
        remove_earlier(folder)?;
    }
    let folder = run::folder(args.out.as_deref(), seed)?;
    let mut kinds = args.faults.0.clone();
    // A single member cannot hand its leadership over.
    kinds.retain(|kind| *kind != Fault::Leader || args.members > 1);
    let session = Session::new(Faults::new(seed, kinds));
    let mut ports = Vec::new();
    for member in 0..args.members {
        let port =
            proxy::open(session.clone(), member).await.map_err(|error| format!("no free port: {error}"))?;
        ports.push(port);
    }
    let started = tokio::select! {
        started = members::start(program, &folder, seed, &ports) => started,
        () = &mut interrupted => Err("interrupted; the members were killed".to_owned()),
    };
    if started.is_err() {
        // The members are dead. Their logs stay.
        for member in 1..=args.members {
            std::fs::remove_dir_all(folder.join(format!("m{member}.etcd"))).ok();
        }
    }
    let (mut cluster, members) = started?;
    session.begin(members);
    let urls: Vec<String> = ports.iter().map(|port| format!("http://127.0.0.1:{port}")).collect();
    let urls = urls.join(",");
    // `println!` ends this program without its members if the reader of standard output has gone.
    writeln!(std::io::stdout(), "ETCD_ENDPOINTS={urls}\nETCDCTL_ENDPOINTS={urls}").ok();

    let status = match args.command.split_first() {
        None => {
            writeln!(std::io::stdout(), "serving with seed {seed} until Ctrl-C").ok();
            interrupted.await;
            None
        }
        Some((program, arguments)) => Some(command::run(program, arguments, &urls, interrupted).await),
    };
    let crashed = members::ended(&mut cluster);
    for data in cluster.end().await? {
        std::fs::remove_dir_all(&data).map_err(at_path(&data))?;
    }
    // A command that cannot start leaves no data either.
    let status = status.transpose()?;
    let command: Vec<_> = args.command.iter().map(|word| word.to_string_lossy()).collect();
    let command = if command.is_empty() { "no command".to_owned() } else { command.join(" ") };
    let ending = status.map(|status| format!(" ended with {status}")).unwrap_or_default();
    let facts = format!("seed {seed}, {} members, {command}{ending}", args.members);
    let findings = results::report(&folder, &facts, &session.record())?;
    if let Some(crashed) = crashed {
        return Err(crashed);
    }
    Ok(ExitCode::from(code(findings, status)))
}

/// Removes what an earlier session left, so that the same command can be repeated. Folders with other files stay.
fn remove_earlier(folder: &Path) -> Result<(), String> {
    let Ok(entries) = folder.read_dir() else { return Ok(()) };
    let entries: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    let is_own = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let member = name.strip_suffix(".log").or_else(|| name.strip_suffix(".etcd"));
        let number = member.and_then(|member| member.strip_prefix('m')).map(str::parse::<usize>);
        matches!(number, Some(Ok(_))) || results::FILES.contains(&&*name)
    };
    if !folder.join("m1.log").exists() || !entries.iter().all(is_own) {
        return Ok(());
    }
    for path in entries {
        let removed =
            if path.is_dir() { std::fs::remove_dir_all(&path) } else { std::fs::remove_file(&path) };
        removed.map_err(at_path(&path))?;
    }
    Ok(())
}

fn code(findings: usize, status: Option<ExitStatus>) -> u8 {
    match (findings, status) {
        (1.., _) => exit_code::VIOLATION,
        (0, Some(status)) if !status.success() => exit_code::COMMAND_FAILED,
        (0, _) => 0,
    }
}

/// The etcd beside this program, or the one in PATH.
fn default_etcd() -> String {
    let beside = std::env::current_exe().ok().map(|program| program.with_file_name("etcd"));
    let beside =
        beside.filter(|etcd| etcd.is_file()).and_then(|etcd| etcd.into_os_string().into_string().ok());
    beside.unwrap_or_else(|| "etcd".to_owned())
}
