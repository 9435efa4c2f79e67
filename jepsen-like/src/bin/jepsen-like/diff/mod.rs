//! `jepsen-like diff` and `hashes`: the same calls to two servers, one after the other, and every response compared.
//! Histories of concurrent clients are not checked here; that is for `check` and `run`.
//!
//! A round goes from [`generate`] (steps from a seed) over [`pair`] (both servers) and [`normalise`] (what may differ)
//! to [`known_differences`]. [`shrink`] then looks for a shorter list of steps that still shows the mismatch.

mod answer;
mod generate;
pub mod hashes;
mod identity;
mod known_differences;
mod mismatch;
mod normalise;
mod pair;
mod relative_revision;
mod report;
mod round;
pub mod schema;
mod shrink;
mod step;

use std::cell::{Cell, RefCell};
use std::io::{IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum as _};
use futures_util::{TryStreamExt as _, stream::FuturesUnordered};

use self::generate::{Area, Workload};
use self::report::{Findings, Summary};
use self::round::Rounds;
use self::shrink::MismatchAt;
use self::step::Step;
use crate::etcd::{Release, Target, TlsArgs, path, temp_directory};
use crate::exit_code;
use crate::rng::Rng;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// Makes the same calls to two servers and compares every response
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct DiffArgs {
    /// The server under test: a binary, or http://HOST:PORT or https://HOST:PORT of a fresh server
    #[arg(long, value_name = "SERVER")]
    a: String,
    /// The server to compare with: as for --a, or 3.5.1 or 3.4.23 to fetch a real etcd
    #[arg(long, value_name = "SERVER", default_value = "3.5.1")]
    b: String,
    /// The seed of the first round's workload; each round uses the next seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The total number of calls; the last round runs to completion
    #[arg(long, default_value_t = 20_000)]
    calls: u64,
    /// The number of calls in one round, which starts with empty servers; already running servers get one round only
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(1..))]
    round: u64,
    /// Only these parts of the API
    #[arg(long, value_delimiter = ',', value_name = "AREA")]
    only: Vec<Area>,
    /// Make a third of the calls through the JSON gateway, where it has a path for them
    #[arg(long)]
    gateway: bool,
    /// Stop after this many kinds of differences
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    max_differences: usize,
    /// The number of parallel rounds; it does not change what a round does
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..))]
    jobs: u64,
    /// Seconds to spend on shrinking the steps that lead to a difference; 0 turns shrinking off
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    shrink: u64,
    #[command(flatten)]
    tls: TlsArgs,
    /// The directory for the servers' data
    #[arg(long, value_name = "DIR", default_value_os_t = temp_directory())]
    dir: PathBuf,
    /// Keep the servers' data and logs
    #[arg(long)]
    keep: bool,
}

const EXAMPLES: &str = "\
Examples:
  cargo jepsen-like diff --a target/release/etcd                   against etcd 3.5.1, which is fetched
  cargo jepsen-like diff --a target/release/etcd --b 3.4.23
  cargo jepsen-like diff --a target/release/etcd --only kv,watch --calls 200000
  cargo jepsen-like diff --a target/release/etcd --gateway         some calls as JSON over HTTP
  cargo jepsen-like diff --a target/release/etcd --seed 17 --calls 2000
                                                                   repeat one round
  cargo jepsen-like diff --a target/release/etcd --tls             with mutual TLS
  cargo jepsen-like diff --a http://127.0.0.1:2379 --b http://127.0.0.1:12379 --calls 500
                                                                   two fresh servers, already running

Exit codes: 0 no difference, 1 a difference, 2 no result.";

pub async fn run(args: &DiffArgs) -> Result<ExitCode, String> {
    let targets = [Target::parse(&args.a, &args.tls)?, Target::parse(&args.b, &args.tls)?];
    let release = targets[0].release().await?.min(targets[1].release().await?);
    let areas = if args.only.is_empty() { Area::value_variants().to_vec() } else { args.only.clone() };
    let findings = RefCell::new(Findings::default());
    let progress = RefCell::new(Progress::new(args.calls));
    let next = Cell::new(args.seed);
    // An external server cannot be reset, so it gets all calls in one round.
    let is_running = targets.iter().any(|target| matches!(target, Target::Address(_)));
    let calls_per_round = if is_running { args.calls.max(1) } else { args.round };
    // Rounds run concurrently, since each often waits for a timer or a disk.
    let worker = async |number: u64| {
        let folder = args.dir.join(format!("jepsen-like-{}-{number}", std::process::id()));
        let mut rounds = Rounds::new(targets.clone(), release, folder, args.keep);
        let goes_on = || {
            let findings = findings.borrow();
            findings.summary.calls() < args.calls && findings.kinds.len() < args.max_differences
        };
        let mut is_fresh = true;
        while goes_on() && (is_fresh || !is_running) {
            is_fresh = false;
            let seed = next.replace(next.get() + 1);
            let mut steps = steps_of_round(seed, &areas, calls_per_round.min(args.calls), release);
            if args.gateway {
                use_gateway(&mut steps, seed, args.tls.tls);
            }
            let found = rounds.run(&steps, |_, step, result| {
                findings.borrow_mut().summary.add(step, result);
                progress.borrow_mut().update(&findings.borrow().summary);
            });
            if let Some((at, mismatch)) = found.await? {
                let times = findings.borrow().kinds.get(&mismatch.fingerprint()).copied().unwrap_or(0);
                findings.borrow_mut().kinds.insert(mismatch.fingerprint(), times + 1);
                if times == 0 {
                    let text = describe(args, &mut rounds, seed, (at, mismatch), &steps[..=at]).await?;
                    progress.borrow().clear();
                    println!("{text}");
                }
            }
        }
        Ok::<(), String>(())
    };
    let workers = (0..args.jobs.min(args.calls.div_ceil(calls_per_round))).map(worker);
    workers.collect::<FuturesUnordered<_>>().try_collect::<()>().await?;
    let progress = progress.into_inner();
    progress.clear();
    let Findings { summary, kinds } = findings.into_inner();
    println!("{}", summary.text(&kinds, release, progress.begin.elapsed()));
    Ok(exit_code::of(kinds.len(), 0))
}

/// The text of a mismatch, after shrinking its steps if the round can be repeated.
async fn describe(
    args: &DiffArgs,
    rounds: &mut Rounds,
    seed: u64,
    (at, mismatch): MismatchAt,
    steps: &[Step],
) -> Result<String, String> {
    if !rounds.are_repeatable() || args.shrink == 0 {
        return Ok(report::mismatch(seed, at, &[], &mismatch));
    }
    let schema = rounds.schema.clone();
    let budget = Duration::from_secs(args.shrink);
    let attempt = async |steps: &[Step]| rounds.run(steps, |_, _, _| {}).await;
    let small = shrink::shrink(&schema, steps.to_vec(), mismatch, budget, attempt).await?;
    // Rerun the shrunk steps, so that the report shows their resolved revisions.
    let mut lines = Vec::new();
    let again = rounds.run(&small.steps, |pair, step, _| lines.push(pair.describe(step))).await?;
    let mismatch = again.map_or(small.mismatch, |(_, mismatch)| mismatch);
    Ok(report::mismatch(seed, at, &lines, &mismatch))
}

/// Sends a third of the steps through the gateway.
///
/// While authentication is on, the gateway refuses a client whose certificate has a common name. So with TLS, the steps
/// that clean up stay on gRPC: a short lease that is left over would expire at different times on the two servers.
fn use_gateway(steps: &mut [Step], seed: u64, has_certificate: bool) {
    let mut rng = Rng::new(!seed);
    for step in steps {
        let cleans_up = [path::LEASE_REVOKE, path::ALARM, path::AUTH_DISABLE].contains(&step.path());
        step.caller.gateway = rng.percent(33) && !(has_certificate && cleans_up);
    }
}

/// The steps of one round with `calls` calls.
fn steps_of_round(seed: u64, areas: &[Area], calls: u64, release: Release) -> Vec<Step> {
    let mut left = calls;
    let mut steps: Vec<Step> = Workload::new(seed, areas, release)
        .take_while(|step| {
            let more = left > 0;
            left = left.saturating_sub(u64::from(step.is_call()));
            more
        })
        .collect();
    steps.push(Step::sync_watches());
    steps
}

/// A progress line, if standard error is a terminal.
struct Progress {
    calls: u64,
    begin: Instant,
    updated: Instant,
    is_visible: bool,
}

impl Progress {
    fn new(calls: u64) -> Progress {
        let now = Instant::now();
        Progress { calls, begin: now, updated: now, is_visible: std::io::stderr().is_terminal() }
    }

    fn update(&mut self, summary: &Summary) {
        if !self.is_visible || self.updated.elapsed() < PROGRESS_INTERVAL {
            return;
        }
        self.updated = Instant::now();
        let done = summary.calls();
        let rate = done as f64 / self.begin.elapsed().as_secs_f64();
        let bar = "#".repeat((done * 30 / self.calls.max(1)).min(30) as usize);
        self.write(&format!("[{bar:30}] {done} of {} calls, {rate:.0} a second", self.calls));
    }

    fn clear(&self) {
        if self.is_visible {
            self.write("");
        }
    }

    fn write(&self, text: &str) {
        // The terminal may be closed.
        let _ = write!(std::io::stderr(), "\r\x1b[K{text}");
    }
}

#[cfg(test)]
pub mod tests;
