//! Traces the disk calls of one activity, then repeats the activity once for each call, and fails that call.
use super::{
    bench::{self, Bench, ELECTION_MS, MEMBER},
    data::{BACKEND, Directory, Writes},
    incarnations,
    matrix::{COUNTERS, ERRORS, METHODS},
    outages,
    transfers::{self, Snapshot},
};
use detcd_core::{Span, checkpoint::snap, wal::SegmentName};
use detcd_runtime_sim::{
    Rng,
    disk::{CallSite, INJECTED, Injection, Injector},
};
use detcd_testkit::{origin::try_load, property::Context, wal::FOLDER};
use std::io::ErrorKind;

const LASTING_MS: u64 = 1200;
/// A process without file descriptors, and a file system that has become read-only.
const OUTAGES: [&[&str]; 2] = [
    &["open", "open_read_only", "open_for_update", "list", "sync_dir"],
    &["append", "write_at", "truncate", "sync", "rename", "remove"],
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Activity {
    FirstBoot,
    RestoredBoot,
    /// A boot from a leader's snapshot, which the WAL cannot replace.
    InstalledBoot,
    /// A boot with much to repair and remove. It calls every method.
    Recovery,
    /// Puts, with new WAL segments, commits, a checkpoint and a purge.
    Load,
    Stop,
    Receive,
    Transmit,
    /// A peer's incarnation is saved.
    Meet,
}
use Activity::*;

struct Sweep {
    activity: Activity,
    directory: Directory,
    snapshot: Snapshot,
}

pub fn play(context: &mut Context) -> Result<(), String> {
    let groups: [(usize, &[Activity]); 5] = [
        (1, &[FirstBoot, RestoredBoot]),
        (1, &[Recovery]),
        (1, &[Load, Stop]),
        (2, &[Receive]),
        (2, &[Transmit, Meet, InstalledBoot]),
    ];
    let (members, activities) = groups[(context.seed % groups.len() as u64) as usize];
    bench::run(context, members, async move |bench, rng| {
        for &activity in activities {
            let swept = async { Sweep::prepare(activity, bench, rng).await?.run(bench, rng).await };
            swept.await.map_err(|why| format!("{activity:?}: {why}"))?;
        }
        if activities.contains(&Stop) { outages::check(bench, rng).await } else { Ok(()) }
    })
}

impl Sweep {
    async fn prepare(activity: Activity, bench: &mut Bench, rng: &mut Rng) -> Result<Sweep, String> {
        bench.has_mmap = matches!(activity, Recovery | Load) || rng.coin();
        let mut directory = match activity {
            FirstBoot | Recovery | Load | Stop => Directory::default(),
            RestoredBoot => Directory::restored(1),
            InstalledBoot | Receive | Transmit | Meet => Directory::restored(2),
        };
        if matches!(activity, Recovery | Load) {
            bench.reset(&directory);
            bench.boot().await?;
            let checkpoints = if activity == Recovery { 4 } else { 1 };
            bench.write_until("checkpoints", |bench| bench.logged("saved snapshot") >= checkpoints).await?;
            bench.stop().await?;
            directory = bench.directory();
        }
        if activity == Recovery {
            add_crash_debris(&mut directory, rng);
        }
        if activity == Load {
            bench.config.lock().memory.iter_mut().for_each(|memory| memory.hot = 700);
        }
        let snapshot = Snapshot::new(Writes::generate(6, 100), -i64::from(rng.below(4) == 0));
        if activity == InstalledBoot {
            bench.reset(&directory);
            bench.boot().await?;
            snapshot.deliver(bench).await?;
            bench.stage.sleep_ms(ELECTION_MS).await;
            directory = bench.directory();
        }
        Ok(Sweep { activity, directory, snapshot })
    }

    async fn run(&self, bench: &mut Bench, rng: &mut Rng) -> Result<(), String> {
        let calls = self.trial(bench, None, rng).await?.calls;
        for (method, counters) in METHODS.iter().zip(COUNTERS) {
            let sites: Vec<_> =
                calls.iter().filter(|site| site.method == *method && self.covers(site, &calls)).collect();
            let trials = if self.activity == Recovery { sites.len().max(ERRORS.len()) } else { sites.len() };
            let errors = ERRORS.iter().zip(counters).cycle().skip(rng.index(ERRORS.len()));
            for (site, (&error, counter)) in sites.into_iter().cycle().zip(errors).take(trials) {
                let is_lasting = rng.coin();
                let outage =
                    OUTAGES.into_iter().find(|methods| methods.contains(method) && is_lasting && rng.coin());
                let injection = Injection {
                    site: site.clone(),
                    error,
                    duration_ns: if is_lasting { Span::millis(LASTING_MS).as_nanos() } else { 0 },
                    spreads_to: outage.unwrap_or_default(),
                };
                let trace = self.trial(bench, Some(injection.clone()), rng).await;
                if !trace.map_err(|why| format!("{why} ({injection:?})"))?.failed.is_empty() {
                    bench.stage.count(counter);
                }
            }
        }
        Ok(())
    }

    /// Leaves out the middle of loops, and calls that another activity covers.
    fn covers(&self, site: &CallSite, calls: &[CallSite]) -> bool {
        let is_in_snap = site.path.contains("snap");
        let is_last = !calls.contains(&CallSite { occurrence: site.occurrence + 1, ..site.clone() });
        match self.activity {
            _ if site.method == "usage" => self.activity == Recovery && site.occurrence == 0,
            FirstBoot => true,
            InstalledBoot => site.path.ends_with("db") && site.occurrence < 2,
            Recovery => site.occurrence < 4,
            Load => {
                site.occurrence == 0
                    || is_last && matches!(site.method, "sync" | "write_at" | "list" | "mmap")
            }
            RestoredBoot | Stop | Receive | Transmit => is_in_snap && (site.occurrence < 3 || is_last),
            Meet => !site.path.starts_with(FOLDER),
        }
    }

    fn is_boot(&self) -> bool {
        matches!(self.activity, FirstBoot | RestoredBoot | InstalledBoot | Recovery)
    }

    async fn trial(
        &self,
        bench: &mut Bench,
        injection: Option<Injection>,
        rng: &mut Rng,
    ) -> Result<Injector, String> {
        bench.reset(&self.directory);
        if !self.is_boot() {
            bench.boot().await?;
        }
        if self.activity == Stop {
            bench.write(1).await?;
        }
        bench.inject(injection);
        let result = self.perform(bench).await;
        let trace = bench.inject(None);
        let has_halted = bench.halt().is_some();
        result.or_else(|why| if has_halted && !trace.failed.is_empty() { Ok(()) } else { Err(why) })?;
        // A commit in the background may have failed just now.
        bench.stage.sleep_ms(2).await;
        self.check_reaction(bench, &trace)?;
        if has_halted && rng.below(4) == 0 {
            // The next process finds data in the page cache that is not durable.
            bench.boot().await?;
        } else if !has_halted && !self.is_boot() && trace.failed.iter().all(|site| site.method != "remove") {
            bench.check_no_temporary_file().await?;
        }
        bench.check_durability().await?;
        if self.activity == Meet {
            return if has_halted {
                Ok(trace)
            } else {
                incarnations::check_peer_is_remembered(bench).await.map(|()| trace)
            };
        }
        bench.check_no_temporary_file().await?;
        let left = bench.directory().files.into_iter().find(|(path, bytes)| {
            bytes == DEBRIS && !path.ends_with(".broken")
                || path.contains("snap/") && path.ends_with(".broken")
                || path.ends_with("/db.sums")
                || self.activity == Recovery && path.contains(&SegmentName::default().file_name())
        });
        left.map_or(Ok(trace), |(path, _)| Err(format!("recovery leaves {path}")))
    }

    async fn perform(&self, bench: &mut Bench) -> Result<(), String> {
        match self.activity {
            FirstBoot | RestoredBoot | Recovery => {
                bench.boot().await?;
                if bench.logged("failed to keep a copy") > 0 && !bench.has_failed("remove") {
                    ensure!(
                        bench.directory().paths(".wal.broken").is_empty(),
                        "a partial copy of a segment stays"
                    );
                }
                bench.write(1).await?;
            }
            InstalledBoot => bench.boot().await?,
            Load => {
                let has_spilled = |bench: &Bench| bench.node().meters().spilled_bytes.get() > 0;
                bench
                    .write_until("a checkpoint and cold values", |bench| {
                        bench.logged("saved snapshot") > 0 && has_spilled(bench)
                    })
                    .await?;

                bench.write(1).await?;
                ensure!(!bench.node().is_disk_full(), "the disk counts as full after a write");
            }
            Stop => {
                bench.stop().await?;
                let view = try_load(&bench.durable_backend().unwrap_or_default())?.view;
                ensure!(
                    bench.writes.check(&view).is_ok() || bench.logged(INJECTED) > 0,
                    "{BACKEND} is stale after a stop"
                );
                bench.stage.handle.enter(|world| world.crash(MEMBER));
            }
            Receive => {
                // An earlier attempt could not remove its file.
                let stale =
                    format!("member/snap/tmp.{}", snap::file_name(super::peer::TERM, transfers::INDEX));
                bench.disk(|disk| disk.fill([(stale, DEBRIS.to_vec())].into()));
                self.snapshot.deliver(bench).await?;
            }
            Transmit => drop(transfers::fetch(bench, &[]).await?),
            Meet => {
                incarnations::introduce_peer(bench).await?;
                let fault_end = bench.disk(|disk| disk.injector.as_ref()?.ends_at).unwrap_or(0);
                bench.stage.handle.sleep_until(fault_end + Span::millis(2 * ELECTION_MS).as_nanos()).await;
            }
        }
        bench.writes.check(&bench.node().latest().view)
    }

    fn check_reaction(&self, bench: &Bench, trace: &Injector) -> Result<(), String> {
        let (Some(Injection { error, .. }), Some(first)) = (&trace.injection, trace.failed.first()) else {
            return Ok(());
        };
        let is_full = matches!(error, ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
        let may_halt = |site: &CallSite| match site.method {
            "mmap" | "mmap_for_random_reads" | "usage" => false,
            "append" | "write_at" if is_full => false,
            "open" if is_full && site.path.ends_with(".tmp") => false,
            method => self.is_boot() || site.path.starts_with(FOLDER) && method != "remove",
        };
        if let Some(why) = bench.halt() {
            ensure!(trace.failed.iter().any(may_halt) && why.contains(INJECTED), "the member halts: {why}");
            return Ok(());
        }
        let is_wal_write = matches!(first.method, "append" | "sync")
            && first.path.contains(".wal")
            && !first.path.ends_with(".broken");
        ensure!(!(is_wal_write && may_halt(first)), "the member goes on after a failed WAL write");
        let is_best_effort = match first.method {
            "mmap" if self.activity == Load => *error == ErrorKind::Unsupported,
            "mmap" | "mmap_for_random_reads" | "usage" => true,
            "remove" => !self.is_boot() && (*error == ErrorKind::NotFound || first.path.contains("tmp")),
            // The next commit truncates again, and a missing backend is created.
            "truncate" if first.path.ends_with("db") => true,
            "open_read_only" if first.path == BACKEND => *error == ErrorKind::NotFound,
            _ => self.activity == Meet,
        };
        ensure!(is_best_effort || bench.logged(INJECTED) > 0, "the member neither halts nor logs the error");
        let retries = trace
            .failed
            .iter()
            .filter(|site| (site.method, &site.path) == (first.method, &first.path))
            .count();
        ensure!(
            first.method == "usage" || retries as u64 <= 3 * LASTING_MS / ELECTION_MS,
            "the call is repeated {retries} times"
        );
        Ok(())
    }
}

/// The content of files that recovery must remove.
const DEBRIS: &[u8] = b"debris";

/// Adds the remains of crashes: a torn write, temporary files, an unrecorded checkpoint, and an interrupted purge.
fn add_crash_debris(directory: &mut Directory, rng: &mut Rng) {
    let last = directory.paths(".wal").pop().unwrap_or_default();
    let first = format!("{FOLDER}/{}", SegmentName::default());
    let unrecorded = format!("member/snap/{}", snap::checksums_name(1));
    for path in [
        format!("{last}.tmp"),
        format!("{last}.broken"),
        format!("{first}.broken"),
        unrecorded,
        "member/snap/tmp.old".into(),
    ] {
        directory.files.insert(path, DEBRIS.to_vec());
    }
    directory.files.insert(first, directory.files[&last].clone());
    directory.files.entry(last).or_default().extend(&64_u64.to_le_bytes()[..1 + rng.index(7)]);
}
