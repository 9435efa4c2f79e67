//! Boots the member on generated data directories, and predicts its state, its warnings and the files that it leaves.
use super::{
    bench::{self, Bench, MEMBER},
    data::{self, BACKEND, Directory, Files, image_path},
    history::{Extent, History, LAST, VALUE_BYTES},
};
use detcd_core::{Retention, Span, checkpoint::snap};
use detcd_runtime_sim::{
    Rng,
    disk::{CallSite, INJECTED, Injection, path_pattern},
};
use detcd_testkit::{
    property::{Context, same},
    wal::FOLDER,
};
use std::{collections::BTreeMap, io::ErrorKind};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Checkpoint {
    Intact,
    Damaged,
    /// As etcd leaves it: the state is in `db`, if anywhere.
    OnlySnapFile,
    Absent,
}
use Checkpoint::*;

/// The content of `member/snap/db`, with the index of its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Backend {
    Empty,
    Garbage,
    ShutdownCopy(u64),
    /// Written by a restore or a tool.
    Foreign(u64),
}
use Backend::*;

#[derive(Debug)]
struct Case {
    wal: Extent,
    checkpoints: BTreeMap<u64, Checkpoint>,
    backend: Backend,
    are_images_unreadable: bool,
    forces_new_cluster: bool,
    /// A checkpoint beyond the WAL. Only an interrupted snapshot from a peer excuses it.
    has_stray: bool,
}

pub fn play(context: &mut Context) -> Result<(), String> {
    let founders = 1 + context.rng.index(2);
    bench::run(context, founders, async move |bench, rng| {
        let history = History::generate(founders, false, rng);
        bench.config.with(|config| {
            (config.snapshot_count, config.disk) = (1000, None);
            config.auto_compaction = Some(Retention::Revisions { kept: 1, every: Span::millis(100) });
        });
        for _ in 0..8 {
            let (case, directory) = Case::draw(&history, rng);
            let checked = case.check(&history, directory, bench, rng).await;
            checked.map_err(|why| format!("{why} (restored: {}, {case:?})", history.is_restored))?;
        }
        corrupt_entry(&history, bench, rng).await
    })
}

impl Case {
    fn draw(history: &History, rng: &mut Rng) -> (Case, Directory) {
        let (wal, segments) = history.wal(rng);
        let mut files =
            Files::from_iter(segments.into_iter().map(|(name, bytes)| (format!("{FOLDER}/{name}"), bytes)));
        let kinds = &[Intact, Intact, Damaged, OnlySnapFile, Absent][rng.index(3)..];
        let checkpoints = BTreeMap::from_iter(wal.marks.iter().map(|index| (*index, *rng.pick(kinds))));
        let any = rng.between(history.founders, LAST);
        let [oldest, marked] =
            [0, rng.index(wal.marks.len().max(1))].map(|at| *wal.marks.get(at).unwrap_or(&any));
        let copy = ShutdownCopy(wal.commit() + rng.below(2));
        let backend = *rng.pick(&[
            Empty,
            Garbage,
            copy,
            copy,
            Foreign(any),
            Foreign(oldest),
            Foreign(oldest),
            Foreign(marked),
        ]);
        let image = |index| {
            let (view, mut position) = history.states[&index].clone();
            if history.is_restored && index == history.founders {
                // etcd's restore leaves the voters of the old cluster.
                position.conf_state.voters = vec![7];
            }
            data::image(&view, &position).to_vec()
        };
        for (&index, &kind) in checkpoints.iter().filter(|(_, kind)| **kind != Absent) {
            // Recovery does without this file: it is for etcd.
            files.insert(snap_path(history, index), vec![1]);
            if kind != OnlySnapFile {
                let [(path, mut bytes), checksums] = data::with_checksums(&image_path(index), image(index));
                match rng.index(2 * bytes.len()) {
                    _ if kind == Intact => {}
                    at if at < bytes.len() => bytes[at] ^= 1,
                    _ => bytes.truncate(bytes.len() - 4096),
                }
                files.extend([(path, bytes), checksums]);
            }
        }
        match backend {
            Empty => {}
            Garbage => files.extend([(BACKEND.into(), vec![7; 9000])]),
            ShutdownCopy(index) => files.extend(data::with_checksums(BACKEND, image(index))),
            Foreign(index) => files.extend([(BACKEND.into(), image(index))]),
        }
        let [are_images_unreadable, forces_new_cluster, has_stray] =
            [12, 8, 8].map(|odds| rng.below(odds) == 0);
        files.extend(has_stray.then(|| (image_path(LAST + 1), vec![1])));
        (
            Case { wal, checkpoints, backend, are_images_unreadable, forces_new_cluster, has_stray },
            Directory { files, ..Directory::default() },
        )
    }

    /// The newest state that the WAL continues. Index 0 is the empty state.
    fn start(&self, history: &History) -> Option<u64> {
        let image = self.checkpoints.iter().rfind(|(_, kind)| **kind == Intact).map(|(index, _)| *index);
        let backend = self.backend_index().filter(|index| index + 1 >= self.wal.first);
        image.max(backend).or((self.wal.first == 1 && !history.is_restored).then_some(0))
    }

    fn backend_index(&self) -> Option<u64> {
        if let ShutdownCopy(index) | Foreign(index) = self.backend { Some(index) } else { None }
    }

    /// A member gives up committed entries only if they are lost for good, and a peer can replace them.
    fn must_refuse(&self, history: &History, start: Option<u64>) -> bool {
        let has_image =
            self.has_stray || self.checkpoints.values().any(|kind| matches!(kind, Intact | Damaged));
        self.are_images_unreadable && has_image
            || self.has_stray && history.view(self.wal.commit()).members.len() == 1
            || start.is_none()
                && (self.forces_new_cluster
                    || history.voters(self.wal.commit()).len() == 1
                    || matches!(self.backend, Foreign(_)) && self.wal.marks.is_empty())
    }

    async fn check(
        &self,
        history: &History,
        mut directory: Directory,
        bench: &mut Bench,
        rng: &mut Rng,
    ) -> Result<(), String> {
        let segment = directory.paths(".wal").pop().unwrap_or_default();
        let (backup, tail) = (format!("{segment}.broken"), *rng.pick(&[&[][..], &[0; 24], &[64]]));
        let is_torn = tail == [64];
        directory.files.entry(segment.clone()).or_default().extend(tail);
        directory.files.extend(rng.coin().then(|| (backup.clone(), vec![1])));
        bench.has_mmap = rng.coin();
        bench.config.lock().force_new_cluster = self.forces_new_cluster;
        bench.reset(&directory);
        bench.inject(self.are_images_unreadable.then(|| Injection {
            site: CallSite { method: "read_at", path: path_pattern(&image_path(1)), occurrence: 0 },
            error: ErrorKind::Other,
            duration_ns: u64::MAX / 2,
            spreads_to: &[],
        }));
        let (start, before) = (self.start(history), &directory.files);
        if let Err(why) = bench.boot().await {
            let is_explained =
                start.is_some() || self.are_images_unreadable || self.has_stray || why.contains(".wal");
            ensure!(self.must_refuse(history, start) && is_explained, "{why}");
            ensure!(bench.directory().files == *before, "a member that refuses to start changes its files");
            bench.stage.count("boot-files: refused");
            return Ok(());
        }
        ensure!(!self.must_refuse(history, start), "the member starts");
        let after = std::mem::take(&mut bench.life.lock().files_at_boot);
        same("warnings of a torn write", bench.logged("repairing"), usize::from(is_torn))?;
        ensure!(
            after.get(&backup) == before.get(if is_torn { &segment } else { &backup }),
            "{backup} is wrong"
        );
        if !self.are_images_unreadable {
            self.check_files(history, bench, before, &after)?;
        }
        let (update, end) = (bench.node().latest(), start.map_or(0, |start| start.max(self.wal.last)));
        let revision = update.view.keyspace.revision();
        if self.forces_new_cluster {
            same("the revision", revision, history.view(end).keyspace.revision())?;
            bench.write(1).await?;
            bench.config.lock().force_new_cluster = false;
            return if self.are_images_unreadable { Ok(()) } else { restart(bench).await };
        }
        let acked = self.wal.commit();
        let knows_loss =
            || bench.logged(&format!("the log ends before the commit index commit={acked} ")) > 0;
        let abstains = knows_loss();
        same("the member knows that it has lost entries", abstains, end < acked)?;
        if start.is_none() {
            bench.stage.count("boot-files: only the leader has the state");
            ensure!(
                bench.logged("from the leader instead") == 1 && bench.logged(".wal") > 0,
                "a lost state is not explained"
            );
            return same("the applied index", update.raft_status.applied, 0);
        }
        history.check(end, &update.view, &update.log_position)?;
        let calls = std::mem::take(&mut bench.life.lock().calls_at_boot);
        if (rng.below(8) == 0 || abstains) && !self.are_images_unreadable {
            if history.voters(end).len() == 1 && !abstains && revision > 2 {
                bench
                    .until("an automatic compaction", async || bench.node().latest().tally.compactions > 0)
                    .await?;
            }
            restart(bench).await?;
            same("a second start knows of lost entries", knows_loss(), abstains)?;
        }
        for site in failing_changes(calls, rng).filter(|_| !self.are_images_unreadable) {
            let checked = boot_after_error(bench, &directory, site.clone()).await.and_then(|()| {
                let update = bench.node().latest();
                history.check(end, &update.view, &update.log_position)
            });
            // Once the WAL has the membership of `db`, a sole member has no excuse for the stray image.
            let may_refuse = self.has_stray && end > self.wal.last && history.view(end).members.len() == 1;
            checked
                .or_else(|why| {
                    if may_refuse && why.contains("the end of the log is lost") { Ok(()) } else { Err(why) }
                })
                .map_err(|why| format!("{why} (after an error at {site:?})"))?;
        }
        Ok(())
    }

    /// Damaged images are reported and set aside. So is a `db` that may have unique data. No other image stays.
    fn check_files(
        &self,
        history: &History,
        bench: &Bench,
        before: &Files,
        after: &Files,
    ) -> Result<(), String> {
        let start = self.start(history);
        for (&index, &kind) in &self.checkpoints {
            let (path, is_broken) = (image_path(index), Some(index) >= start && kind == Damaged);
            let aside = format!("{path}.broken");
            same(
                format!("warnings about {path}"),
                [bench.logged(&format!("snap file path={path} ")), bench.logged(&aside)],
                [usize::from(is_broken); 2],
            )?;
            ensure!(
                after.get(&aside) == before.get(&path).filter(|_| is_broken) && !after.contains_key(&path),
                "{aside} or its original is wrong"
            );
            same(
                format!("the snap file of {index} stays"),
                after.contains_key(&snap_path(history, index)),
                kind != Absent || start == Some(index),
            )?;
        }
        let is_unique = self.backend == Garbage || self.backend_index() > start;
        ensure!(
            after.get(&format!("{BACKEND}.broken")) == before.get(BACKEND).filter(|_| is_unique),
            "db.broken is wrong"
        );
        Ok(())
    }
}

/// Draws calls with which recovery migrates files, sets them aside or removes them.
/// `disk-errors` has the calls of every boot.
fn failing_changes(calls: Vec<CallSite>, rng: &mut Rng) -> impl Iterator<Item = CallSite> + use<> {
    let is_change = |site: &CallSite| {
        matches!(site.method, "rename" | "remove" | "sync_dir" | "write_at" | "sync")
            && site.path.starts_with(snap::SNAP_DIR)
            && !site.path.contains("tmp")
    };
    let changes = Vec::from_iter(calls.into_iter().filter(is_change));
    let count = changes.len() / 4;
    rng.shuffled(changes).into_iter().take(count)
}

/// The error ends the boot, and the next boot completes the repair.
async fn boot_after_error(bench: &mut Bench, directory: &Directory, site: CallSite) -> Result<(), String> {
    bench.reset(directory);
    bench.inject(Some(Injection { site, error: ErrorKind::Other, duration_ns: 0, spreads_to: &[] }));
    ensure!(bench.boot().await.is_err_and(|why| why.contains(INJECTED)), "the boot conceals the error");
    bench.stage.handle.enter(|world| world.lose_power(MEMBER));
    bench.boot().await
}

/// The files that recovery has left must lead to the same state.
async fn restart(bench: &Bench) -> Result<(), String> {
    let revision = || bench.node().latest().view.keyspace.revision();
    let before = revision();
    bench.stage.handle.enter(|world| world.lose_power(MEMBER));
    bench.boot().await?;
    bench.until("the same revision after a second start", async || revision() >= before).await
}

fn snap_path(history: &History, index: u64) -> String {
    format!("{}/{}", snap::SNAP_DIR, snap::file_name(history.states[&index].1.term, index))
}

/// The error tells the operator how much of a corrupt WAL is intact, and whether salvage loses anything.
async fn corrupt_entry(history: &History, bench: &mut Bench, rng: &mut Rng) -> Result<(), String> {
    let (Case { wal, .. }, mut directory) = Case::draw(history, rng);
    let (index, mask) = (wal.last.saturating_sub(rng.below(3)).max(wal.first + 1), *rng.pick(&[1, 7]));
    let value = data::put(index as usize, VALUE_BYTES).value;
    let Some(byte) =
        directory.files.iter_mut().filter(|(path, _)| path.ends_with(".wal")).find_map(|(_, bytes)| {
            let at = bytes.windows(value.len()).position(|window| *window == value[..])?;
            bytes.get_mut(at)
        })
    else {
        return Ok(());
    };
    *byte ^= mask;
    bench.config.lock().snapshot_catchup_entries = rng.below(2 * LAST);
    bench.reset(&directory);
    let why = bench.boot().await.err().ok_or("the member starts on a corrupt WAL")?;
    let is_true = why.contains(&format!("whole up to entry {};", index - 1))
        && !why.contains(&format!("entry {} at least", index - 1))
        && why.contains("one bit") == (mask == 1);
    ensure!(is_true, "entry {index} is changed by {mask:#b}, and {why}");
    Ok(())
}
