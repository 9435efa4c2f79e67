//! `jepsen-like serve`: real members for an application's tests. Faults follow the application's requests, and the
//! rules of `detcd-client-lints` say what the application did wrong.

mod basis;
mod clock;
mod command;
mod decode;
mod faults;
mod members;
mod once;
mod page;
mod progress;
mod proxy;
mod reduce;
mod results;
mod seeds;
mod session;
mod stalls;
mod terminal;
#[cfg(test)]
mod tests;
mod trial;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::num::NonZero;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use detcd_client_lints::Selector;

use self::faults::Fault;
use crate::etcd::{Target, TlsArgs};
use crate::util::{at_path, fault_list};
use crate::{interrupt, run};

/// Serves a real cluster with faults, and reports your application's mistakes
#[derive(Args)]
#[command(after_help = HELP)]
pub struct ServeArgs {
    /// The seed for the faults [default: random]
    #[arg(long)]
    seed: Option<u64>,
    /// Run the command with N seeds from 0, or with seeds A to B (exclusive), and reduce the first failure
    #[arg(long, value_name = "N|A..B", value_parser = seeds::parse, requires = "command")]
    #[arg(conflicts_with_all = ["seed", "only_faults", "listen"])]
    seeds: Option<Range<u64>>,
    /// Number of parallel runs; 1 for a command that cannot run concurrently [default: two per core]
    #[arg(long, value_name = "N", requires = "seeds")]
    jobs: Option<NonZero<usize>>,
    /// Run the remaining seeds after a failure
    #[arg(long, requires = "seeds")]
    keep_going: bool,
    /// Do not look for the fewest faults that a failure needs
    #[arg(long, requires = "seeds")]
    no_reduce: bool,
    /// The application intends this: a question is not asked, and a mistake does not count; KEY may end with *
    #[arg(long, value_name = "RULE:KEY")]
    allow: Vec<Selector>,
    /// The application does not intend this: a question counts as a mistake; `all` for every question
    #[arg(long, value_name = "RULE:KEY")]
    deny: Vec<Selector>,
    #[arg(long, default_value_t = 3, value_parser = run::members)]
    members: usize,
    /// The etcd to run: a binary, or 3.5.1 or 3.4.23 to fetch that release [default: the etcd beside this binary, or else
    /// in PATH]
    #[arg(long, value_name = "PROGRAM|VERSION")]
    etcd: Option<String>,
    /// The faults: leader, lost-answer, compaction, lease, slow, busy, reset, late-watch; or all, or none
    #[arg(long, value_name = "KINDS", default_value = "all", value_parser = kinds)]
    faults: Kinds,
    /// Only these of the seed's faults, as a reduced failure names them; or none
    #[arg(long, value_name = "IDS", value_parser = ids, requires = "seed")]
    only_faults: Option<Ids>,
    /// Stop the command after this many seconds; inf for no limit [default: 600, unless the command reads the terminal]
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    timeout: Option<u64>,
    /// The address of the first member; other members use the next ports [default: free ports of 127.0.0.1]
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// Exit as on Ctrl-C when the parent process exits
    #[arg(long)]
    end_with_parent: bool,
    /// The directory for the report, the record and the members' logs; may hold an earlier session's files [default: runs/seed-SEED]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// The command to run, with its arguments; without one, the members serve until Ctrl-C
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

const HELP: &str = "\
The command finds the members in ETCD_ENDPOINTS and ETCDCTL_ENDPOINTS, as http://127.0.0.1:PORT,..., and the seed in
JEPSEN_LIKE_SEED. Its process group ends with the session.

The application's requests trigger the faults, depending on the seed, the method and key, and how many such
requests came before. The same seed and the same requests trigger the same faults.

Examples:
  jepsen-like serve --seeds 20 -- go test ./...
  jepsen-like serve --seed 7 --allow doubled-write:heartbeat -- pytest
  jepsen-like serve --etcd /usr/bin/etcd --faults lost-answer,reset -- npm test
  jepsen-like serve

Output files:
  report.html            mistakes, questions, faults and requests, for a browser
  junit.xml              the rules as test cases
  findings.json          the mistakes and questions, for tools
  record.txt, m1.log ... all requests and faults, and the members' logs
  summary.json           with --seeds, each seed's outcome

Exit codes: 0 no mistake, 1 a mistake was found, 2 no verdict (nothing could run, or too little was judged), 3 no mistake
was found but the command failed. A question alone does not fail.";

#[derive(Clone)]
struct Kinds(Vec<Fault>);

/// The value of `--timeout inf`.
const NO_TIMEOUT: u64 = u64::MAX;

fn seconds(text: &str) -> Result<u64, std::num::ParseIntError> {
    if text.eq_ignore_ascii_case("inf") { Ok(NO_TIMEOUT) } else { text.parse() }
}

fn kinds(text: &str) -> Result<Kinds, String> {
    fault_list(text).map(Kinds)
}

#[derive(Clone)]
struct Ids(Vec<String>);

fn ids(text: &str) -> Result<Ids, String> {
    let ids =
        text.split(',').map(|id| id.trim().to_ascii_lowercase()).filter(|id| !id.is_empty() && id != "none");
    let checked = ids.map(|id| match id.len() == 8 && id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        true => Ok(id),
        false => Err(format!("{id:?} is not the ID of a fault, which has eight hex digits")),
    });
    checked.collect::<Result<_, _>>().map(Ids)
}

pub async fn run(args: &ServeArgs) -> Result<ExitCode, String> {
    let signalled = interrupt::listen().map_err(|error| format!("cannot handle signals: {error}"))?;
    let orphaned = once::orphaned();
    let interrupted = async {
        tokio::select! {
            () = signalled => {}
            () = orphaned, if args.end_with_parent => {}
        }
    };
    let etcd = args.etcd.clone().unwrap_or_else(default_etcd);
    if etcd.contains("://") {
        return Err("--etcd must be a program, since this command starts its own members".to_owned());
    }
    let target = Target::parse(&etcd, &TlsArgs::default())?;
    let Target::Program { path: program, .. } = &target else { unreachable!("only URLs are addresses") };
    // A wrong path fails here, before any file is created.
    target.release().await.map_err(|error| format!("{error}\nName an etcd with --etcd"))?;
    let code = match &args.seeds {
        Some(seeds) => seeds::run(args, seeds.clone(), program, interrupted).await,
        None => once::run(args, program, interrupted).await,
    };
    code.map(ExitCode::from)
}

/// Removes an earlier session's files, so that the same command can be rerun. A directory with other files is left
/// alone.
fn remove_earlier(folder: &Path) -> Result<(), String> {
    let Ok(entries) = folder.read_dir() else { return Ok(()) };
    let entries: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    let is_own = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let member = name.strip_suffix(".log").or_else(|| name.strip_suffix(".etcd"));
        let number = member.and_then(|member| member.strip_prefix('m')).map(str::parse::<usize>);
        matches!(number, Some(Ok(_))) || results::FILES.contains(&&*name) || seeds::is_own(&name)
    };
    let is_session = ["m1.log", seeds::SUMMARY].iter().any(|mark| folder.join(mark).exists());
    if !is_session || !entries.iter().all(is_own) {
        return Ok(());
    }
    for path in entries {
        let removed =
            if path.is_dir() { std::fs::remove_dir_all(&path) } else { std::fs::remove_file(&path) };
        removed.map_err(at_path(&path))?;
    }
    Ok(())
}

/// The etcd beside this program, or the one in PATH.
fn default_etcd() -> String {
    let beside = std::env::current_exe().ok().map(|program| program.with_file_name("etcd"));
    let beside =
        beside.filter(|etcd| etcd.is_file()).and_then(|etcd| etcd.into_os_string().into_string().ok());
    beside.unwrap_or_else(|| "etcd".to_owned())
}
