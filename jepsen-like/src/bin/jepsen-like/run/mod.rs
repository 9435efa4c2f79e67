//! `jepsen-like run`: runs a cluster of real processes with clients and faults, and checks the recorded history. For
//! simulated clusters, see `etcdsim`.

mod checkers;
mod client;
pub mod cluster;
mod console;
mod final_checks;
pub mod links;
mod nemesis;
mod proxy;
mod recorder;
mod results;
#[cfg(test)]
mod tests;
mod workload;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime};

use clap::{Args, ValueEnum as _};

use self::checkers::{Observations, Watcher};
use self::client::{Client, ClientContext};
use self::cluster::{Cluster, RECORDINGS, Settings};
use self::console::{print, print_at};
use self::nemesis::{FaultInjector, Mount, Nemesis};
use self::proxy::GrpcProxy;
use self::recorder::Recorder;
use self::workload::{EVERYTHING, Workload};
use crate::etcd::{Certificates, Target, TlsArgs};
use crate::interrupt;
use crate::util::{at_path, fault_list};

/// Runs a cluster of real processes, injects faults, and checks what its clients saw
#[derive(Args)]
#[command(after_help = HELP)]
pub struct RunArgs {
    /// The etcd to run: a binary, or 3.5.1 or 3.4.23 to fetch that release
    #[arg(long, value_name = "PROGRAM|VERSION")]
    etcd: String,
    #[arg(long, default_value_t = 3, value_parser = members)]
    members: usize,
    /// How long to inject faults, like 90s, 10m or 1h; the final checks take longer
    #[arg(long, default_value = "60s", value_parser = span)]
    time: Duration,
    /// The seed for faults and requests [default: random]
    #[arg(long)]
    seed: Option<u64>,
    /// The workloads: register, append, set, watch, lease, lock, txn
    #[arg(long, value_name = "KINDS", value_delimiter = ',', hide_possible_values = true)]
    workload: Vec<Workload>,
    /// The faults: kill, pause, restart, partition, links, clock, disk-full, damage, member, leader, compact; or all,
    /// or none
    #[arg(long, value_name = "KINDS", default_value = "all", value_parser = nemeses)]
    nemesis: Nemeses,
    /// Requests per second, across all clients
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u64).range(1..=5_000))]
    rate: u64,
    /// Start the members with mutual TLS for clients and peers, with certificates generated for the run
    #[arg(long)]
    tls: bool,
    /// Put one `etcd grpc-proxy` between the clients and the members
    #[arg(long, conflicts_with = "tls")]
    proxy: bool,
    /// The directory for history, logs, plan and report; it must be empty [default: runs/seed-SEED]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Keep the members' data even if no violation was found
    #[arg(long)]
    keep: bool,
    /// Start the members with `--record`, which only this project's etcd has, so that `etcdsim replay` can show what
    /// they did
    #[arg(long)]
    record: bool,
}

const HELP: &str = "\
The members are processes on this machine. Each of their ports is behind a proxy, so partitions and bad links need no
privileges. Clients send a few hundred requests per second while members are killed, paused, disconnected and so on, one fault
at a time. When all faults have healed, these rules are checked:
  - answers: one order of all requests explains every response
  - watches: every watcher received each event once and in order
  - leases: none expired early, and all expired eventually
  - locks: no client wrote without holding the lock
  - lists and sets: as in Jepsen's tests
  - members: each responds, and all hold the same data

Examples:
  jepsen-like run --etcd target/release/etcd
  jepsen-like run --etcd 3.5.1 --time 10m
  jepsen-like run --etcd target/release/etcd --tls
  jepsen-like run --etcd target/release/etcd --nemesis kill,partition --workload register,lock --seed 17

Output files:
  report.html            verdicts, latencies and faults, for a browser
  history.jsonl          all requests; `jepsen-like check` checks it again
  lists.edn, sets/       the histories of lists and sets
  plan.txt, m1.log ...   the faults, and the members' logs
  tls/                   the certificates of --tls
  recordings/            the members' recordings of --record

A seed reproduces the faults and the requests, but not their timing. Exit codes: 0 no violation, 1 a violation, 2 no verdict.";

/// The faults to inject. `all` skips those that this machine does not support.
#[derive(Clone)]
struct Nemeses {
    kinds: Vec<Nemesis>,
    is_all: bool,
}

fn nemeses(text: &str) -> Result<Nemeses, String> {
    Ok(Nemeses { kinds: fault_list(text)?, is_all: text == "all" })
}

pub fn members(text: &str) -> Result<usize, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        "5" => Ok(5),
        _ => Err("must be 1, 3 or 5".to_owned()),
    }
}

fn span(text: &str) -> Result<Duration, String> {
    let unit = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let seconds = match &text[unit..] {
        "" | "s" => 1,
        "m" => 60,
        "h" => 3_600,
        _ => return Err("must be a number with s, m or h".to_owned()),
    };
    let number: u64 = text[..unit].parse().map_err(|_| "must start with a number".to_owned())?;
    Ok(Duration::from_secs(number.saturating_mul(seconds)))
}

pub async fn run(args: &RunArgs) -> Result<ExitCode, String> {
    let interrupted = interrupt::listen().map_err(|_| "cannot handle signals")?;
    // Dropping the run kills its members.
    tokio::select! {
        result = run_cluster(args) => result,
        () = interrupted => Err("interrupted; the members were killed".to_owned()),
    }
}

async fn run_cluster(args: &RunArgs) -> Result<ExitCode, String> {
    if ["http://", "https://"].iter().any(|scheme| args.etcd.starts_with(scheme)) {
        return Err("--etcd must be a program, since the run starts its own members".to_owned());
    }
    let target = Target::parse(&args.etcd, &TlsArgs::default())?;
    let Target::Program { path: program, .. } = &target else { unreachable!("only URLs are addresses") };
    // A wrong path fails here, before any file is created.
    target.release().await?;
    let seed = args.seed.unwrap_or_else(any_seed);
    let folder = folder(args.out.as_deref(), seed)?;
    let mut kinds = args.nemesis.kinds.clone();
    kinds.retain(|kind| kind.suits(args.members));
    let skipped = |kind: Nemesis, why: String| {
        let name = kind.to_possible_value().map_or(String::new(), |value| value.get_name().to_owned());
        if !args.nemesis.is_all {
            return Err(format!("{name} is not possible: {why}"));
        }
        print(&format!("without {name}: {why}"));
        Ok(())
    };
    let (mut mount, mut clocks) = (None, None);
    if kinds.contains(&Nemesis::DiskFull) {
        // The last member has the small disk.
        match Mount::new(folder.join("small-disk")) {
            Ok(small) => mount = Some((args.members - 1, small)),
            Err(why) => skipped(Nemesis::DiskFull, format!("cannot mount a file system: {why}"))?,
        }
    }
    if kinds.contains(&Nemesis::Clock) {
        match nemesis::library(program) {
            Ok(library) => clocks = Some(library),
            Err(why) => skipped(Nemesis::Clock, why)?,
        }
    }
    kinds.retain(|kind| match kind {
        Nemesis::DiskFull => mount.is_some(),
        Nemesis::Clock => clocks.is_some(),
        _ => true,
    });
    let workloads = if args.workload.is_empty() { Workload::value_variants() } else { &args.workload };

    let disks: Vec<(usize, PathBuf)> =
        mount.iter().map(|(owner, mount)| (*owner, mount.folder.clone())).collect();
    let certificates = args.tls.then(|| Certificates::issue(&folder.join("tls"))).transpose()?;
    let settings = Settings { disks: &disks, certificates, records: args.record, ..Settings::default() };
    let cluster = Cluster::start(program, &folder, args.members, seed, settings).await?;
    let clients: u32 = workloads.iter().map(|workload| workload.clients()).sum();
    let pause = Duration::from_secs(u64::from(clients)) / u32::try_from(args.rate).unwrap_or(u32::MAX);
    let mut addresses = cluster.addresses();
    let mut proxy = args.proxy.then(|| GrpcProxy::start(program, &folder, &addresses)).transpose()?;
    if let Some(proxy) = &proxy {
        addresses.fill(proxy.address.clone());
    }
    let context = ClientContext::new(addresses, Recorder::new(), pause);
    let observations = Observations::default();
    let client = Client::new(&context, seed, ADMIN);
    let mut injector = FaultInjector {
        cluster,
        mount,
        clocks,
        client,
        observations: observations.clone(),
        faults: Vec::new(),
    };
    let version = injector.serves().await?;
    let facts = format!("etcd {version}, {} members, seed {seed}, {} s", args.members, args.time.as_secs());
    print(&format!("{facts}; files in {}", folder.display()));
    let progress = tokio::spawn(console::show_progress(context.recorder.clone()));

    for member in 0..args.members {
        let name = format!("the watcher of all keys at {}", injector.cluster.name(member));
        let watcher = observations.watches.add(Watcher::new(name, EVERYTHING, 1, member == 0));
        let own_client = Client::pinned(&context, ADMIN, member);
        observations.keep(tokio::spawn(workload::follow(own_client, watcher, observations.clone(), false)));
    }
    let tasks = workload::begin(&context, workloads, seed, &observations);
    let mut broken = inject_faults(&mut injector, args.time, seed, &kinds).await.err();
    context.stop();
    if broken.is_none() {
        print_at(context.recorder.now(), "all faults have ended; running the final checks");
    }
    for task in tasks {
        task.await.map_err(|error| format!("a client: {error}"))?;
    }
    if broken.is_none() {
        broken = final_checks::run(&mut injector, &context, &observations).await.err();
    }
    if let Some(proxy) = &mut proxy {
        observations.note("members", proxy.check());
    }
    if let Some(why) = &broken {
        // The history so far can still prove a violation.
        print_at(context.recorder.now(), &format!("the run stops early: {why}"));
    }
    observations.close();
    let FaultInjector { cluster, mount, faults, .. } = injector;
    let data = cluster.end().await?;
    progress.abort();
    print_at(context.recorder.now(), "the members are stopped; checking the history");
    let (history, keep, out) = (context.recorder.take(), args.keep, folder.clone());
    let workloads = workloads.to_vec();
    // Checkers may take minutes. On a dedicated thread they do not delay the handling of an interrupt.
    let checked = tokio::task::spawn_blocking(move || {
        let info = results::RunInfo { folder: &out, facts, workloads, faults, data, broken };
        results::report(info, &history, &observations, keep)
    });
    let code = checked.await.map_err(|error| format!("a checker: {error}"))??;
    if args.record {
        print(&format!("to replay the members: etcdsim replay {}/*", folder.join(RECORDINGS).display()));
    }
    if let Some((_, mount)) = &mount {
        // The members' data is being kept, so copy it off the tmpfs before unmounting.
        mount.save(&folder)?;
    }
    Ok(code)
}

/// The client number of administrative requests in the history.
const ADMIN: u32 = 800;

/// Injects faults until `duration` is over.
async fn inject_faults(
    injector: &mut FaultInjector,
    duration: Duration,
    seed: u64,
    kinds: &[Nemesis],
) -> Result<(), String> {
    let start = Instant::now();
    for step in nemesis::plan(seed, kinds, injector.cluster.len()) {
        let left = duration.saturating_sub(start.elapsed());
        tokio::time::sleep(step.pause.min(left)).await;
        if left <= step.pause {
            return Ok(());
        }
        injector.inject(&step.fault).await?;
    }
    // Without faults, no member has a reason to exit.
    tokio::time::sleep(duration.saturating_sub(start.elapsed())).await;
    injector.restart_exited(None).await
}

pub fn any_seed() -> u64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::from(now.subsec_nanos()) % 1_000_000
}

/// Creates an empty directory for the run.
pub fn folder(requested: Option<&Path>, seed: u64) -> Result<PathBuf, String> {
    let folder = match requested {
        Some(folder) if folder.read_dir().is_ok_and(|mut entries| entries.next().is_some()) => {
            return Err(format!("{} is not empty", folder.display()));
        }
        Some(folder) => folder.to_owned(),
        None => {
            let names =
                (1..).map(|n| if n == 1 { format!("seed-{seed}") } else { format!("seed-{seed}-{n}") });
            let mut free = names.map(|name| Path::new("runs").join(name)).filter(|folder| !folder.exists());
            free.next().expect("numbers do not end")
        }
    };
    std::fs::create_dir_all(&folder).map_err(at_path(&folder))?;
    // A mount needs an absolute path.
    folder.canonicalize().map_err(at_path(&folder))
}
