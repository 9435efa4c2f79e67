//! Boots the member on data directories in which files are lost, cut, changed, stale or swapped.
use super::{
    bench::{self, Bench},
    data::{BACKEND, Directory, Writes},
    transfers::Snapshot,
};
use detcd_core::ClusterId;
use detcd_runtime_sim::{Rng, disk::path_pattern};
use detcd_testkit::{origin::try_load, property::Context};

const TRIALS: usize = 24;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    Removed,
    Emptied,
    Truncated,
    FlippedBit,
    /// By an earlier version, or by another file of its kind.
    Replaced,
}

impl Damage {
    pub const ALL: [Damage; 5] =
        [Damage::Removed, Damage::Emptied, Damage::Truncated, Damage::FlippedBit, Damage::Replaced];

    pub fn apply(self, bytes: &[u8], other: &[u8], rng: &mut Rng) -> Option<Vec<u8>> {
        // Headers are small, and have the most checks.
        let reach = *rng.pick(&[40, 200, usize::MAX, usize::MAX]);
        let (mut bytes, at) = (bytes.to_vec(), rng.index(bytes.len().clamp(1, reach)));
        match self {
            Damage::Removed => return None,
            Damage::Emptied => bytes.clear(),
            Damage::Truncated => bytes.truncate(at),
            Damage::FlippedBit => *bytes.get_mut(at)? ^= 1 << rng.below(8),
            Damage::Replaced => other.clone_into(&mut bytes),
        }
        Some(bytes)
    }
}

pub fn play(context: &mut Context) -> Result<(), String> {
    let has_peer = context.rng.below(3) == 0;
    bench::run(context, 1 + usize::from(has_peer), async move |bench, rng| {
        let snapshot = has_peer.then(|| Snapshot::new(Writes::generate(6, 100), 0));
        let history = live(bench, snapshot.as_ref(), rng).await?;
        for _ in 0..TRIALS {
            let past = &history[..=rng.index(history.len())];
            let (damaged, story) = damage(past, rng);
            bench.has_mmap = rng.coin();
            let judged = judge(bench, &past[past.len() - 1], &damaged, snapshot.as_ref()).await;
            judged.map_err(|why| format!("{why} (directory {}: {story})", past.len()))?;
        }
        bench.reset(rng.pick(&history));
        bench.config.lock().cluster_id = ClusterId(rng.u64());
        ensure!(
            bench.boot().await.is_err_and(|why| why.contains("belongs to")),
            "the member starts on another cluster's WAL"
        );
        Ok(())
    })
}

/// The directory of a restored member at several times, while it runs and after its stops.
async fn live(
    bench: &mut Bench,
    snapshot: Option<&Snapshot>,
    rng: &mut Rng,
) -> Result<Vec<Directory>, String> {
    let mut history = vec![Directory::restored(1 + usize::from(snapshot.is_some()))];
    for _ in 0..if snapshot.is_some() { 1 } else { 3 } {
        bench.reset(&history[history.len() - 1]);
        bench.boot().await?;
        match snapshot {
            Some(snapshot) => snapshot.deliver(bench).await?,
            None => bench.write(3 + rng.index(5)).await?,
        }
        bench.stage.sleep_ms(20).await;
        history.push(bench.directory());
        bench.stop().await?;
        history.push(bench.directory());
    }
    Ok(history)
}

fn damage(past: &[Directory], rng: &mut Rng) -> (Directory, String) {
    let (mut directory, mut story) = (past[past.len() - 1].clone(), Vec::new());
    if rng.below(4) == 0 {
        directory.files.insert(BACKEND.into(), past[0].files[BACKEND].clone());
        story.push("the restored db is back".to_owned());
    }
    for _ in 0..=rng.below(2) {
        let suffix = *rng.pick(&[".wal", ".wal", ".snap", "/db", "/db", "/db", "incarnations"]);
        let (paths, damage) = (directory.paths(suffix), *rng.pick(&Damage::ALL));
        let any = rng.index(paths.len().max(1));
        let (skipped, count) = *rng.pick(&[(0, 1), (0, any + 1), (any, 1), (0, usize::MAX)]);
        // The restored `db` has no checksums, as in etcd.
        let has_checksums = directory.files.get(BACKEND) != past[0].files.get(BACKEND);
        for path in paths
            .into_iter()
            .rev()
            .skip(skipped)
            .take(count)
            .filter(|path| path != BACKEND || has_checksums || damage != Damage::FlippedBit)
        {
            let (pattern, source) = (path_pattern(&path), rng.pick(past));
            let other = source.files.keys().find(|other| path_pattern(other) == pattern);
            let bytes = directory.files.remove(&path).unwrap_or_default();
            let bytes = damage.apply(&bytes, other.map_or(&[], |other| &source.files[other]), rng);

            story.push(format!("{damage:?} {path}"));
            directory.files.extend(bytes.map(|bytes| (path, bytes)));
        }
    }
    (directory, story.join(", "))
}

async fn judge(
    bench: &mut Bench,
    sound: &Directory,
    damaged: &Directory,
    snapshot: Option<&Snapshot>,
) -> Result<(), String> {
    let is_intact = |path: &String| damaged.files.get(path) == sound.files.get(path);
    let is_backend_intact = is_intact(&BACKEND.into());
    let is_wal_intact = sound.paths(".wal").iter().all(is_intact);
    let is_recoverable = is_wal_intact && is_backend_intact;
    bench.reset(damaged);
    if let Err(why) = bench.boot().await {
        bench.stage.count("damaged-files: refused");
        let can_fetch =
            snapshot.is_some() && is_wal_intact && damaged.files.get(BACKEND).is_none_or(Vec::is_empty);
        ensure!(!is_recoverable && !can_fetch && why.contains("etcdutl salvage"), "{why}");
        ensure!(bench.directory().files == damaged.files, "a member that refuses to start changes its files");
        return Ok(());
    }
    bench.stage.count("damaged-files: started");
    if bench.logged("failed to read a snap file") > 0 {
        ensure!(
            bench.directory().files.get(&format!("{BACKEND}.broken")) == damaged.files.get(BACKEND),
            "a damaged backend is not set aside"
        );
    }
    if is_wal_intact && !damaged.paths("incarnations").iter().all(is_intact) {
        ensure!(bench.logged("ignoring a damaged file") > 0, "damaged incarnations are not reported");
    }
    match snapshot {
        // Damage to a WAL can be harmless. A member that has recovered the snapshot ignores a second copy.
        Some(snapshot) if !is_recoverable && !Snapshot::is_applied(bench) => snapshot.deliver(bench).await?,
        // A WAL that has lost its end looks complete, unless the backend proves that it was longer.
        None if !sound.paths(".wal").last().is_some_and(is_intact) => {
            let revision =
                if is_backend_intact { try_load(&sound.files[BACKEND])?.view.keyspace.revision() } else { 0 };
            bench.writes.0.split_off(&(revision + 1));
        }
        _ => {}
    }
    bench.check_durability().await
}
