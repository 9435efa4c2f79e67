//! The only writer of `member/snap`, on a dedicated thread: commits, `.snap` files, a leader's snapshot, and purges.
//!
//! A failed write never halts the member: the WAL is complete, and the next commit includes the changes. A backend that
//! was deleted or is damaged is written anew from memory. One that was replaced is left alone, and the member exits.

use super::{
    backend::{FollowUp, LiveBackend, OpenedBackend, Relocation, Upkeep, verify_image},
    checkpoint_files::{self as files, FileKind},
    page_file::Pause,
    wal_writer::{self, segment_path},
};
use crate::{
    Disk, Fault, File, Level, Runtime,
    observe::meters::Meters,
    sync::{latch::Latch, latest_state::LatestState, lock, mailbox::Mailbox},
};
use detcd_backend::{damaged, is_damage};
use detcd_core::{
    Config, Input, Line, Pace, Span, View,
    checkpoint::{Checksums, LoadedState, LogPosition},
    quota,
    replica::RestoredState,
    seeded,
    store::{Keyspace, RecordList},
    wal::{BLOCK_BYTES, SegmentName, obsolete_segments},
};
use std::{
    io, mem,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

pub const COMMIT_FAILED: &str = "failed to commit to member/snap/db; the WAL has the changes";
const RELOCATION_FAILED: &str = "failed to read values from member/snap/db; they stay on the heap";

pub type FileOf<R> = <<R as Runtime>::Disk as Disk>::File;

pub enum BackendCommand {
    Commit(Box<Commit>),
    /// Continues a partial relocation. The result looks like that of a commit.
    Relocate(Box<Keyspace>, FollowUp),
    Purge {
        checkpoints_below: u64,
        wal_upto: u64,
    },
    Stage(Box<Staging>),
    /// The staged snapshot has replaced the state, or the core has no use for it.
    EndStaging {
        is_installed: bool,
    },
}

pub struct Commit {
    pub view: View,
    pub position: LogPosition,
    /// The records that compactions have removed since the previous commit.
    pub removed: RecordList,
    /// The size of the new records.
    pub bytes: u64,
    pub upkeep: Upkeep,
    pub is_checkpoint: bool,
    /// Whether nothing waits for the commit. This changes while it runs.
    pub may_pause: Arc<AtomicBool>,
}

#[derive(Default)]
pub struct Committed {
    pub relocation: Relocation,
    pub follow_up: FollowUp,
    pub pinned_bytes: u64,
    pub can_map: bool,
}

/// A request to verify and load a received snapshot, and to make it durable under its final name.
pub struct Staging {
    pub draft: u64,
    pub path: String,
    pub checksums: Checksums,
    pub position: LogPosition,
    /// The memory that is left beside the present state.
    pub memory: Option<u64>,
    /// Gets the input for the core.
    pub result: Mailbox<io::Result<Input>>,
}

pub struct BackendWriter<R: Runtime> {
    rt: R,
    config: Arc<Config>,
    meters: Arc<Meters>,
    /// `None` if the next commit has to write the whole state to a new file.
    current: Option<LiveBackend<FileOf<R>>>,
    /// The member's previous backend, until `current` has taken its name.
    predecessor: Option<FileOf<R>>,
    is_name_durable: bool,
    staged: Option<LiveBackend<FileOf<R>>>,
    is_replaced: bool,
    /// Only the first of a series of failures is logged.
    has_commit_failed: bool,
    has_relocation_failed: bool,
    /// `None` during the replay at startup.
    latest: Option<LatestState>,
}

impl<R: Runtime> BackendWriter<R> {
    pub fn new(
        rt: &R,
        config: &Arc<Config>,
        meters: &Arc<Meters>,
        current: Option<LiveBackend<FileOf<R>>>,
    ) -> BackendWriter<R> {
        BackendWriter {
            rt: rt.clone(),
            config: config.clone(),
            meters: meters.clone(),
            current,
            predecessor: None,
            is_name_durable: true,
            staged: None,
            is_replaced: false,
            has_commit_failed: false,
            has_relocation_failed: false,
            latest: None,
        }
    }

    /// Runs until `work` is closed. Each commit has one of the `results`, which is `None` after a failure.
    pub async fn run(
        mut self,
        work: Mailbox<BackendCommand>,
        results: Mailbox<Option<Committed>>,
        inbox: Mailbox<Input>,
        stopping: Latch,
        latest: LatestState,
    ) {
        self.latest = Some(latest);
        let mut batch = Vec::new();
        while work.recv_batch(&mut batch, 1).await
            && let Some(command) = batch.pop()
        {
            match command {
                BackendCommand::Commit(mut commit) => {
                    commit.view.keyspace.drop_key_index();
                    let (index, is_checkpoint) = (commit.position.index, commit.is_checkpoint);
                    let done =
                        || Input::CheckpointDone { index, bytes: state_bytes(&commit.view), cold: None };
                    let is_checkpoint = is_checkpoint
                        && seeded!(
                            true,
                            self.config.bugs,
                            SnapWalOrder = {
                                inbox.push_completion(done());
                                false
                            }
                        );
                    let (done, (committed, is_saved)) = (done(), self.commit(*commit).await);
                    // Not simulated: a backend replaced under the member; below, a cancelled staging with no file.
                    if self.is_replaced && !stopping.is_open() {
                        return self.rt.halt(Fault(replaced().to_string())).await;
                    }
                    results.push_completion(committed);
                    inbox.push_completion(match (is_checkpoint, is_saved) {
                        (true, true) => done,
                        (true, false) => Input::CheckpointFailed { index },
                        // This only wakes the event loop.
                        (false, _) => Input::Pace(Pace::default()),
                    });
                }
                BackendCommand::Relocate(keyspace, follow_up) => {
                    results.push_completion(self.relocate(&keyspace, follow_up).await);
                    inbox.push_completion(Input::Pace(Pace::default()));
                }
                BackendCommand::Purge { checkpoints_below, wal_upto } => {
                    self.purge_checkpoints(checkpoints_below).await;
                    self.purge_wal(wal_upto).await;
                }
                BackendCommand::Stage(staging) => staging.result.push_completion(self.stage(&staging).await),
                BackendCommand::EndStaging { is_installed: true } => {
                    self.retire_current();
                    self.current = self.staged.take();
                }
                BackendCommand::EndStaging { is_installed: false } => {
                    if let Some(staged) = self.staged.take() {
                        self.remove(&staged.path).await;
                    }
                }
            }
        }
    }

    /// Also returns whether the `.snap` file of a checkpoint is durable.
    pub async fn commit(&mut self, mut commit: Commit) -> (Option<Committed>, bool) {
        let started_at = self.rt.now();
        let mut written = self.try_commit(&mut commit).await;
        if written.as_ref().is_err_and(|error| self.retire_if_damaged(error)) {
            written = self.try_commit(&mut commit).await;
        }
        match (&written, mem::replace(&mut self.has_commit_failed, written.is_err())) {
            (Err(error), false) => {
                self.rt.log(Level::Warn, Line::new(COMMIT_FAILED).with_text("error", error))
            }
            (Ok(_), true) => self.rt.log(Level::Info, Line::new("member/snap/db is current again")),
            _ => {}
        }
        let committed = match written {
            Ok(follow_up) => self.relocate(&commit.view.keyspace, follow_up).await,
            Err(_) => None,
        };
        if !commit.is_checkpoint {
            return (committed, false);
        }
        let took = self.rt.now() - started_at;
        self.meters.snap_db_save.observe(took);
        self.meters.snap_db_fsync.observe(took);
        let saved = match written {
            Ok(_) if self.current.is_some() => self.save_snap(&commit.view, &commit.position).await,
            // Not simulated: damage that the relocation finds just after a checkpoint's commit.
            Ok(_) => Err(damaged("member/snap/db is damaged")),
            Err(error) => Err(error),
        };
        if let Err(error) = &saved {
            self.rt.log(
                Level::Warn,
                Line::new("failed to save snapshot")
                    .with("snapshot-index", commit.position.index)
                    .with_text("error", error),
            );
        }
        seeded!(
            (),
            self.config.bugs,
            FailedCheckpointStays = if saved.is_err() {
                self.rt.disk().open(&files::temp_path(&files::snap(0, commit.position.index))).await.ok();
            }
        );
        (committed, saved.is_ok())
    }

    fn retire_if_damaged(&mut self, error: &io::Error) -> bool {
        if is_damage(error) {
            self.rt.log(Level::Error, Line::new("writing member/snap/db anew").with_text("error", error));
            self.retire_current();
        }
        is_damage(error)
    }

    fn retire_current(&mut self) {
        if let Some(current) = self.current.take().filter(|current| current.path == files::backend_path()) {
            self.predecessor = Some(current.file);
        }
    }

    async fn try_commit(&mut self, commit: &mut Commit) -> io::Result<FollowUp> {
        let Commit { view, position, removed, bytes, upkeep, may_pause, .. } = commit;
        let pause = self.pause(*bytes + upkeep.bytes_max, may_pause.clone());
        match &mut self.current {
            Some(current) => current.add_removed(&mem::take(removed)),
            None => self.create(view, position).await?,
        }
        self.secure_name().await?;
        let current = self.current.as_mut().expect("there is a backend");
        *lock(&current.pause) = Some(pause);
        current.commit(view, position, *upkeep, &self.config).await
    }

    pub async fn relocate(&mut self, keyspace: &Keyspace, follow_up: FollowUp) -> Option<Committed> {
        // Not simulated: a relocation without a current backend.
        let current = self.current.as_mut()?;
        let indexed =
            self.latest.as_ref().map_or_else(|| keyspace.clone(), |it| it.latest().view.keyspace.clone());
        let relocation = current.relocation(keyspace, indexed, &self.config).await;
        let (pinned_bytes, can_map) = (current.pinned_bytes, current.can_map);
        let had_failed = mem::replace(&mut self.has_relocation_failed, relocation.is_err());
        if let Err(error) = &relocation
            && !self.retire_if_damaged(error)
            && !had_failed
        {
            self.rt.log(Level::Warn, Line::new(RELOCATION_FAILED).with_text("error", error));
        }
        Some(Committed { relocation: relocation.ok()?, follow_up, pinned_bytes, can_map })
    }

    /// Spreads a commit of up to `bytes_max` over most of the interval while the WAL is busy. In one burst, it would double
    /// the p99.
    fn pause(&self, bytes_max: u64, may_pause: Arc<AtomicBool>) -> Pause {
        let (rt, meters) = (self.rt.clone(), self.meters.clone());
        let (time, bytes_max) =
            (self.config.commit_interval().0 / 8 * 7, bytes_max.max(self.config.commit_bytes() / 4).max(1));
        let (started_at, mut written, mut wal_bytes) = (rt.now(), 0, meters.wal_bytes.get());
        Box::new(move |bytes| {
            written = bytes_max.min(written + bytes as u64);
            // No pause is long, so that a stop or a shortage takes effect soon.
            let end = (started_at + Span(time.saturating_mul(written) / bytes_max))
                .min(rt.now() + Span(time / 128));
            let is_ahead = rt.now() < end && may_pause.load(Relaxed);
            let is_wal_busy = is_ahead && mem::replace(&mut wal_bytes, meters.wal_bytes.get()) < wal_bytes;
            let rt = rt.clone();
            is_wal_busy.then(|| Box::pin(async move { rt.sleep_until(end).await }) as _)
        })
    }

    async fn create(&mut self, view: &View, position: &LogPosition) -> io::Result<()> {
        let (path, disk, config) = (files::temp_path(&files::backend_path()), self.rt.disk(), &self.config);
        // Each hopeless attempt would take the WAL's reserve.
        if self.predecessor.is_some()
            && disk.usage(files::SNAP_DIR).is_ok_and(|usage| usage.free < state_bytes(view))
        {
            // Not simulated: too little free space to rewrite the backend.
            return Err(io::Error::new(io::ErrorKind::StorageFull, "no space left to write the file anew"));
        }
        // Small values may be in the previous file, which they would keep alive.
        let packs_small_values = self.predecessor.is_some();
        let created = async {
            let mut backend = LiveBackend::create(disk, &path, config, packs_small_values).await?;
            backend.commit(view, position, Upkeep::default(), config).await.map(|_| backend)
        }
        .await;
        if created.is_err() {
            self.remove(&path).await;
        }
        self.current = Some(created?);
        Ok(())
    }

    /// Makes sure that the current backend is `member/snap/db`, and stays so after a power loss.
    async fn secure_name(&mut self) -> io::Result<()> {
        let (disk, name, current) =
            (self.rt.disk(), files::backend_path(), self.current.as_mut().expect("there is a backend"));
        let is_named = current.path == name;
        let is_ours = match if is_named { Some(&current.file) } else { self.predecessor.as_ref() } {
            Some(file) => disk.is_at(file, &name)?,
            None => false,
        };
        self.is_replaced |= match is_ours {
            true => is_named && current.pages.is_overwritten().await?,
            false => match disk.open_read_only(&name).await {
                Err(error) if error.kind() == io::ErrorKind::NotFound => false,
                // Earlier releases leave an empty file.
                // Not simulated: another file that has taken the backend's name.
                opened => is_named || opened?.len().await? > 0,
            },
        };
        if self.is_replaced {
            return Err(replaced());
        }
        if is_named && !is_ours {
            return Err(damaged("the file was deleted"));
        }
        if !is_named {
            disk.rename(&current.path, &name).await.map_err(|error| {
                if error.kind() == io::ErrorKind::NotFound { damaged(error) } else { error }
            })?;
            (current.path, self.predecessor, self.is_name_durable) = (name, None, false);
        }
        if !self.is_name_durable {
            disk.sync_dir(files::SNAP_DIR).await?;
            self.is_name_durable = true;
        }
        Ok(())
    }

    async fn save_snap(&mut self, view: &View, position: &LogPosition) -> io::Result<()> {
        let (path, started_at) = (files::snap(position.term, position.index), self.rt.now());
        let (bytes, encoded_at) = (files::encode_snap(view, position), self.rt.now());
        self.meters.snap_marshalling.observe(encoded_at - started_at);
        if let Err(error) = files::write_atomically(self.rt.disk(), &path, bytes).await {
            self.remove(&files::temp_path(&path)).await;
            return Err(error);
        }
        self.meters.snap_fsync.observe(self.rt.now() - encoded_at);
        seeded!(self.rt.disk().sync_dir(files::SNAP_DIR).await?, self.config.bugs, SnapRenameNoDirsync = ());
        self.meters.snap_save.observe(self.rt.now() - started_at);
        Ok(())
    }

    async fn stage(
        &mut self,
        Staging { draft, path, checksums, position, memory, .. }: &Staging,
    ) -> io::Result<Input> {
        let (disk, draft) = (self.rt.disk(), *draft);
        verify_image(&mut disk.open_read_only(path).await?, checksums).await?;
        let OpenedBackend { mut backend, state: LoadedState { view, log_position, .. }, excess } =
            LiveBackend::open(disk, path, &self.config, *memory).await?;
        if (log_position.index, log_position.term) > (position.index, position.term) {
            return Err(damaged(format!("it holds what led to index {} and more", position.index)));
        }
        match excess.zip(self.config.memory) {
            Some((heap, budget)) if !budget.fits_after_restart(heap) || log_position != *position => {
                return Err(io::Error::other(budget.over_limit_message(heap)));
            }
            // This adds the checksums, and changes no row.
            // Not simulated: an I/O error while committing a snapshot that exceeds the memory limit.
            Some(_) => drop(backend.pages.begin(|_| false).await?.commit().await?),
            // A snapshot from etcd may lack the matching log position or membership.
            None => drop(backend.commit(&view, position, Upkeep::default(), &self.config).await?),
        }
        backend.path = files::image_path(position.index);
        disk.rename(path, &backend.path).await?;
        let saved = match self.save_snap(&view, position).await {
            Ok(()) => self.require_room_for_wal(position).await,
            failed => failed,
        };
        if let Err(error) = saved {
            self.remove(&backend.path).await;
            return Err(error);
        }
        self.staged = Some(backend);
        Ok(match excess {
            Some(_) => Input::CheckpointTooLarge { draft, revision: view.keyspace.revision() },
            None => Input::CheckpointStaged {
                draft,
                restored: Some(Box::new(RestoredState {
                    bytes: state_bytes(&view),
                    view,
                    log_position: position.clone(),
                })),
            },
        })
    }

    /// The old backend goes only once the WAL has recorded the snapshot. So a snapshot that has taken the WAL's last
    /// block could never replace it, and the member could not even vote.
    async fn require_room_for_wal(&mut self, position: &LogPosition) -> io::Result<()> {
        let is_full = |dir| self.rt.disk().usage(dir).is_ok_and(|usage| usage.free < BLOCK_BYTES as u64);
        // Not simulated: so tight a fit, except by rare seeds; a saved failure and a scripted test have it.
        if is_full(files::SNAP_DIR) && is_full(wal_writer::WAL_DIR) {
            self.remove(&files::snap(position.term, position.index)).await;
            return Err(io::Error::new(io::ErrorKind::StorageFull, "no space left to record it in the WAL"));
        }
        Ok(())
    }

    async fn purge_checkpoints(&mut self, below: u64) {
        for name in self.list(files::SNAP_DIR).await {
            let path = format!("{}/{name}", files::SNAP_DIR);
            if let Some(FileKind::Checkpoint(index)) = FileKind::parse(&name)
                && seeded!(index < below, self.config.bugs, OldSumsStay = false)
            {
                self.remove(&path).await;
            }
        }
    }

    /// Purges obsolete WAL segments, oldest first, so that the remaining segments are contiguous after a power loss.
    async fn purge_wal(&mut self, upto: u64) {
        let names = self.list(wal_writer::WAL_DIR).await;
        let mut segments: Vec<SegmentName> =
            names.iter().filter_map(|name| SegmentName::parse(name)).collect();
        segments.sort();
        for segment in obsolete_segments(&segments, upto) {
            let name = segment_path(*segment);
            if names.contains(&files::broken_path(&segment.to_string())) {
                self.remove(&files::broken_path(&name)).await;
            }
            if self.remove(&name).await {
                self.rt.log(Level::Info, Line::new("purged").with("path", name));
            }
        }
    }

    async fn list(&mut self, dir: &str) -> Vec<String> {
        self.rt.disk().list(dir).await.unwrap_or_else(|error| {
            self.rt.log(Level::Warn, Line::formatted(format_args!("listing {dir}: {error}")));
            Vec::new()
        })
    }

    /// Removes a file, and returns whether it did. A failed removal is retried after the next checkpoint, or at the
    /// next start.
    async fn remove(&mut self, name: &str) -> bool {
        match self.rt.disk().remove(name).await {
            Ok(()) => true,
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            Err(error) => {
                self.rt.log(Level::Warn, Line::formatted(format_args!("removing {name}: {error}")));
                false
            }
        }
    }
}

pub fn state_bytes(view: &View) -> u64 {
    quota::image_bytes(view.keyspace.bytes_total()).unsigned_abs()
}

fn replaced() -> io::Error {
    // Not simulated: a backend that is replaced while the member runs.
    io::Error::other(
        "member/snap/db was replaced while the member ran, and is left alone; the next start reads it",
    )
}
