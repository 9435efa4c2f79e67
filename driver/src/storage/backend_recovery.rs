//! Chooses the file that a member starts from, and makes it `member/snap/db`.
//!
//! That is usually `db` itself. An image with a mark in the WAL can be newer: a leader's snapshot, or a checkpoint of an
//! earlier release. Without a usable file, the state comes from the whole WAL, or else from the leader.

use super::{
    backend::{LiveBackend, OpenedBackend, Upkeep, verify_image},
    backend_writer::{COMMIT_FAILED, FileOf, state_bytes},
    checkpoint_files::{self as files, FileKind},
    page_file::PacedFile,
    recovery::{has_backend, remove},
    recovery_errors::{io_fault, lost_tail_error, no_usable_checkpoint_error},
    wal_files::WalFiles,
    wal_writer::is_disk_full,
};
use crate::{Disk, Fault, File, Level, Runtime};
use detcd_backend::{Origin, damaged, is_damage, read_newest, read_position};
use detcd_core::{
    Config, Line,
    checkpoint::{Checksums, LoadedState, complete_etcd_state, members_in_wal, snap, voters_in_wal},
    replica::RestoredState,
    seeded,
    wal::{CheckpointPosition, ReplayedWal},
};
use std::{cmp::Reverse, io};

pub struct SnapDir<'a, R> {
    rt: &'a R,
    config: &'a Config,
    names: Vec<String>,
    /// Newest first.
    candidates: Vec<Candidate>,
}

#[derive(Clone, Copy)]
struct Candidate {
    /// Not verified yet.
    index: u64,
    is_image: bool,
    /// `None` without a valid meta page.
    origin: Option<Origin>,
}

impl Candidate {
    fn path(self) -> String {
        if self.is_image { files::image_path(self.index) } else { files::backend_path() }
    }

    fn checksums_path(self) -> String {
        if self.is_image { files::checksums_path(self.index) } else { files::backend_checksums_path() }
    }
}

pub struct Choice<F> {
    chosen: Option<(Candidate, OpenedBackend<F>)>,
    rejected: Vec<Candidate>,
}

impl<'a, R: Runtime> SnapDir<'a, R> {
    pub async fn read(rt: &'a R, config: &'a Config) -> Result<SnapDir<'a, R>, Fault> {
        let names = rt.disk().list(files::SNAP_DIR).await.map_err(io_fault("listing", files::SNAP_DIR))?;
        let images = names.iter().filter_map(|name| snap::parse_image_name(name));
        let mut candidates =
            Vec::from_iter(images.map(|index| Candidate { index, is_image: true, origin: None }));
        if has_backend(rt.disk(), &names).await? {
            candidates.push(Candidate { index: 0, is_image: false, origin: None });
        }
        for candidate in &mut candidates {
            probe(rt.disk(), candidate, config).await.map_err(io_fault("reading", &candidate.path()))?;
        }
        // Of equal states, prefer one with checksums.
        candidates.sort_by_key(|it| Reverse((it.index, it.origin == Some(Origin::Own), it.is_image)));
        Ok(SnapDir { rt, config, names, candidates })
    }

    /// The term and index of the newest `.snap` file up to `index`.
    fn snap_file_upto(&self, index: u64) -> Option<(u64, u64)> {
        self.names
            .iter()
            .filter_map(|name| snap::parse_name(name))
            .filter(|(_, named)| *named <= index)
            .max_by_key(|(_, named)| *named)
    }

    fn has(&self, path: &str) -> bool {
        self.names.iter().any(|name| path.rsplit('/').next() == Some(name))
    }

    /// The WAL can have millions of entries before this index, which matter only if the newest file is unusable.
    pub fn first_needed_index(&self) -> u64 {
        let newest = self.candidates.first().filter(|it| it.is_image || it.origin == Some(Origin::Own));
        let index = newest.and_then(|newest| self.snap_file_upto(newest.index)).map_or(0, |(_, index)| index);
        index.saturating_sub(self.config.snapshot_catchup_entries)
    }

    /// Loads the newest state that the WAL can continue. A read error ends the start, because it may pass.
    pub async fn choose(
        &self,
        wal: &mut ReplayedWal,
        wal_files: &mut WalFiles<'_, FileOf<R>>,
    ) -> Result<Choice<FileOf<R>>, Fault> {
        // A hard state is written before any state.
        let indexes = self.candidates.iter().map(|it| it.index).filter(|index| *index < u64::MAX);
        if wal.hard_state.term == 0
            && let Some(index @ 1..) =
                indexes.chain(self.snap_file_upto(u64::MAX).map(|(_, index)| index)).max()
        {
            return Err(lost_tail_error(wal, index));
        }
        let (mut rejected, mut reasons) = (Vec::new(), Vec::new());
        for &candidate in &self.candidates {
            let (path, is_marked) =
                (candidate.path(), wal.committed_checkpoints().any(|mark| mark.index == candidate.index));
            if candidate.index > wal.last_index() && !is_marked {
                self.check_lost_tail(candidate, wal, wal_files).await?;
            }
            if is_marked || !candidate.is_image {
                match self.load(candidate, wal).await {
                    Ok(opened) if opened.state.log_position.index == 0 => {}
                    Ok(mut opened) => {
                        self.accept(&mut opened, wal, wal_files).await?;
                        let instead = if reasons.is_empty() { "" } else { " instead" };
                        let line = Line::formatted(format_args!("recovered store from snapshot{instead}"))
                            .with("snapshot-index", opened.state.log_position.index);
                        self.rt.log(Level::Info, line.with("snapshot-size", state_bytes(&opened.state.view)));
                        return Ok(Choice { chosen: Some((candidate, opened)), rejected });
                    }
                    Err(error) if !is_damage(&error) => return Err(io_fault("reading", &path)(error)),
                    Err(error) => {
                        reasons.push(format!("{path}: {error}"));
                        rejected.push(candidate);
                        self.rt.log(
                            Level::Warn,
                            Line::new("failed to read a snap file")
                                .with("path", path)
                                .with_text("error", error),
                        );
                    }
                }
            }
            if wal_files.from > 0 {
                // Not simulated: an I/O error or corruption in this replay.
                wal_files.replay_whole(self.rt, wal, self.config).await?;
            }
        }
        self.start_without_state(wal, &rejected, reasons)?;
        Ok(Choice { chosen: None, rejected })
    }

    /// Refuses a WAL that ends before a checkpoint, if no peer can make up for it: segments may just be misplaced.
    async fn check_lost_tail(
        &self,
        candidate: Candidate,
        wal: &mut ReplayedWal,
        wal_files: &mut WalFiles<'_, FileOf<R>>,
    ) -> Result<(), Fault> {
        // Not simulated: an I/O error or corruption in this replay.
        wal_files.replay_whole(self.rt, wal, self.config).await?;
        let index = if candidate.is_image {
            candidate.index
        } else {
            self.snap_file_upto(candidate.index).map_or(0, |(_, index)| index)
        };
        let is_lost = index > wal.last_index() && wal.committed_checkpoints().all(|mark| mark.index < index);
        if is_lost && members_in_wal(wal) == [self.config.me.id] {
            return Err(lost_tail_error(wal, index));
        }
        Ok(())
    }

    async fn load(&self, candidate: Candidate, wal: &ReplayedWal) -> io::Result<OpenedBackend<FileOf<R>>> {
        let (disk, config) = (self.rt.disk(), self.config);
        if matches!(candidate.origin, Some(Origin::Image | Origin::Foreign)) {
            seeded!(self.verify(candidate).await?, config.bugs, ImageSumsIgnored = ());
        }
        let mut opened = LiveBackend::open(
            disk,
            &candidate.path(),
            config,
            config.memory.map(|budget| budget.loading_bytes_max()),
        )
        .await?;
        if candidate.origin != Some(Origin::Own) {
            opened.state = self.complete(candidate, opened.state, wal).await?;
        }
        let LoadedState { view, log_position, .. } = &opened.state;
        let start = CheckpointPosition { index: log_position.index, term: log_position.term };
        // Not simulated: an image whose index differs from its name; above, a failure to complete the state.
        if candidate.is_image && start.index != candidate.index {
            return Err(damaged(format!("it is of index {} and term {}", start.index, start.term)));
        }
        if start.index > 0
            && !(wal.ends_before(start) && view.members.iter().any(|member| member.id == config.me.id))
        {
            wal.check_continues_from(start).map_err(damaged)?;
        }
        Ok(opened)
    }

    /// Verifies a file against the checksums that an earlier release has put beside it.
    async fn verify(&self, candidate: Candidate) -> io::Result<()> {
        let (disk, path) = (self.rt.disk(), candidate.checksums_path());
        // etcd keeps none, not even for a snapshot from this server, and its commits outdate those of `db`.
        let is_foreign = |it: &Candidate| it.origin == Some(Origin::Foreign);
        // Not simulated: files that etcd wrote, unreadable or damaged checksums, and an image without checksums.
        if is_foreign(&candidate) && !candidate.is_image
            || !self.has(&path) && self.candidates.iter().any(is_foreign)
        {
            return Ok(());
        }
        let checksums = match self.has(&path) {
            true => Checksums::decode(&files::read(disk, &path).await?)
                .ok_or_else(|| damaged("its sums are damaged")),
            false => Err(damaged(format!("{path} is missing"))),
        };
        let mut file = disk.open_read_only(&candidate.path()).await?;
        match checksums {
            // An interrupted first commit has only appended pages.
            checksums if candidate.is_image => verify_image(&mut file, &checksums?).await,
            Ok(checksums) if checksums.image_len() == file.len().await? => {
                verify_image(&mut file, &checksums).await
            }
            // A restore writes none, and leaves those of the file that it replaces.
            _ => Ok(()),
        }
    }

    /// Adds what etcd keeps outside of its backend. Its restore even leaves the old cluster's voters in there.
    async fn complete(
        &self,
        candidate: Candidate,
        mut state: LoadedState,
        wal: &ReplayedWal,
    ) -> io::Result<LoadedState> {
        let mark = wal.snapshots.iter().rfind(|mark| mark.index == candidate.index);
        // Not simulated: a file that etcd committed to last, or that has no term.
        if let Some(mark) = mark.filter(|_| candidate.is_image && candidate.origin == Some(Origin::Foreign)) {
            (state.log_position.index, state.log_position.term) = (mark.index, mark.term);
        }
        if candidate.origin == Some(Origin::Foreign) || state.log_position.term == 0 {
            let snapshot = match self.snap_file_upto(candidate.index) {
                Some((term, index)) => {
                    snap::decode(&files::read(self.rt.disk(), &files::snap(term, index)).await?).ok()
                }
                None => None,
            };
            let (completed, position) =
                complete_etcd_state(state.clone(), wal, snapshot.as_ref()).map_err(damaged)?;
            state.view.members = completed.view().members;
            if position.index <= wal.last_index() || state.log_position.term == 0 {
                state.log_position = position;
            }
        }
        if let Some(conf_state) = mark.and_then(|mark| mark.conf_state.clone()) {
            state.log_position.conf_state = conf_state;
        }
        Ok(state)
    }

    async fn accept(
        &self,
        opened: &mut OpenedBackend<FileOf<R>>,
        wal: &mut ReplayedWal,
        wal_files: &mut WalFiles<'_, FileOf<R>>,
    ) -> Result<(), Fault> {
        let LoadedState { log_position, .. } = &opened.state;
        let (index, term) = (log_position.index, log_position.term);
        if let Some((heap, budget)) = opened.excess.zip(self.config.memory) {
            // The advised limit must also hold the WAL after the state, which can double it.
            let heap = heap.with_entries(wal.entries.iter().filter(|entry| entry.index > index));
            return Err(Fault(format!("{}: {}", opened.backend.path, budget.over_limit_message(heap))));
        }
        if wal.ends_before(CheckpointPosition { index, term }) {
            let line = Line::new(
                "the end of the log is lost; continuing from member/snap/db, which may lack the last writes",
            );
            self.rt
                .log(Level::Error, line.with("last-index", wal.last_index()).with("consistent-index", index));

            // The mark must not outlive a commit that is only in the page cache.
            self.sync(&opened.backend.path).await.map_err(io_fault("syncing", &opened.backend.path))?;
            // Not simulated: a failure while recording the lost tail in the WAL.
            wal_files.skip_to(self.rt, wal, log_position.clone(), self.config).await?;
        }
        Ok(())
    }

    async fn sync(&self, path: &str) -> io::Result<()> {
        // Not simulated: an I/O error of this open.
        self.rt.disk().open(path).await?.sync().await?;
        self.rt.disk().sync_dir(files::SNAP_DIR).await
    }

    fn start_without_state(
        &self,
        wal: &mut ReplayedWal,
        rejected: &[Candidate],
        mut reasons: Vec<String>,
    ) -> Result<(), Fault> {
        let Err(damage) = wal.check_continues_from(CheckpointPosition::default()) else {
            if !reasons.is_empty() {
                self.rt.log(Level::Info, Line::new("reading the log from its beginning instead"));
            }
            return Ok(());
        };
        reasons.extend(self.candidates.is_empty().then(|| format!("{} is missing", files::backend_path())));
        reasons.push(damage.to_string());
        // An operator has just restored or migrated such a file, and the peers may have no better one.
        let is_new = |it: &Candidate| {
            !it.is_image
                && matches!(it.origin, Some(Origin::Image | Origin::Foreign))
                && !self.has(&it.checksums_path())
                && wal.committed_checkpoints().all(|mark| mark.index <= it.index)
        };
        if self.config.force_new_cluster
            || voters_in_wal(wal).iter().all(|id| *id == self.config.me.id)
            || rejected.iter().any(is_new)
        {
            return Err(no_usable_checkpoint_error(&reasons, wal));
        }
        let line = Line::new(
            "getting everything from the leader instead; if no other member is left, `etcdutl salvage` saves what this one still has",
        );
        self.rt.log(Level::Error, line.with_text("error", reasons.join("; ")));
        wal.discard_entries();
        Ok(())
    }

    /// Makes the chosen file the backend, and removes what it supersedes. The WAL must be durable. After a crash at any
    /// step, the next start chooses the same state.
    pub async fn settle(
        &self,
        Choice { chosen, rejected }: Choice<FileOf<R>>,
        wal: &ReplayedWal,
    ) -> Result<Option<(RestoredState, LiveBackend<FileOf<R>>)>, Fault> {
        let (disk, name) = (self.rt.disk(), files::backend_path());
        let sync_dir = async || match self.names.is_empty() {
            true => Ok(()),
            false => disk.sync_dir(files::SNAP_DIR).await.map_err(io_fault("syncing", files::SNAP_DIR)),
        };
        // The previous process may have died before it made its names durable.
        sync_dir().await?;
        for file_name in &self.names {
            let path = format!("{}/{file_name}", files::SNAP_DIR);
            let is_of =
                |candidate: &Candidate| [candidate.path(), candidate.checksums_path()].contains(&path);
            let is_obsolete = match snap::parse_name(file_name) {
                Some((_, index)) => wal.committed_checkpoints().all(|mark| mark.index != index),
                None => {
                    FileKind::parse(file_name).is_some()
                        || path == files::backend_checksums_path()
                        || path == name && chosen.is_none()
                }
            };
            if rejected.iter().any(is_of) {
                let backup_path = files::broken_path(&path);
                disk.rename(&path, &backup_path).await.map_err(io_fault("renaming", &path))?;
                self.rt
                    .log(Level::Warn, Line::new("renamed corrupted snapshot file").with("path", backup_path));
            } else if is_obsolete && !chosen.as_ref().is_some_and(|(candidate, _)| is_of(candidate)) {
                remove(self.rt, &path).await?;
            }
        }
        sync_dir().await?;
        let Some((
            candidate,
            OpenedBackend { mut backend, state: LoadedState { view, log_position, .. }, .. },
        )) = chosen
        else {
            return Ok(None);
        };
        let checksums = candidate.checksums_path();
        let (mut has_checksums, mut is_own) = (self.has(&checksums), candidate.origin == Some(Origin::Own));
        if has_checksums && candidate.origin == Some(Origin::Foreign) {
            // The commit changes free pages, which they cover.
            remove(self.rt, &checksums).await?;
            sync_dir().await?;
            has_checksums = false;
        }
        if !is_own {
            let committed = backend.commit(&view, &log_position, Upkeep::default(), self.config).await;
            is_own = committed.is_ok();
            match committed {
                // A full disk must not keep the member from starting, unless only the file's name has its position.
                Err(error)
                    if is_disk_full(&error)
                        && backend.pages.committed_index().await == Some(log_position.index) =>
                {
                    self.rt.log(Level::Warn, Line::new(COMMIT_FAILED).with_text("error", error))
                }
                committed => drop(committed.map_err(io_fault("writing", &backend.path))?),
            }
        }
        if candidate.is_image {
            self.sync(&backend.path).await.map_err(io_fault("syncing", &backend.path))?;
            disk.rename(&backend.path, &name).await.map_err(io_fault("renaming", &backend.path))?;
            backend.path = name;
            sync_dir().await?;
        }
        if has_checksums && is_own {
            remove(self.rt, &checksums).await?;
        } else if has_checksums && candidate.is_image {
            // Not simulated: this rename after a full disk, etcd's file with checksums, and a failed `.snap` write.
            disk.rename(&checksums, &files::backend_checksums_path())
                .await
                .map_err(io_fault("renaming", &checksums))?;
        }
        // etcd needs this file to skip a lost tail. Without its mark, it would suggest misplaced segments.
        let path = files::snap(log_position.term, log_position.index);
        if !self.has(&path) && wal.committed_checkpoints().any(|mark| mark.index == log_position.index) {
            match files::write_atomically(disk, &path, files::encode_snap(&view, &log_position)).await {
                Err(error) if !is_disk_full(&error) => return Err(io_fault("writing", &path)(error)),
                _ => sync_dir().await?,
            }
        }
        Ok(Some((RestoredState { bytes: state_bytes(&view), view, log_position }, backend)))
    }
}

/// Reads a file's origin, and the index of `db`. If that is unreadable, `db` comes first, so that loading reports it.
async fn probe(disk: &impl Disk, candidate: &mut Candidate, config: &Config) -> io::Result<()> {
    let mut file = PacedFile::new(disk.open_read_only(&candidate.path()).await?, &config.limits);
    let newest = match read_newest(&mut file).await {
        Err(error) if is_damage(&error) => None,
        newest => Some(newest?),
    };
    candidate.origin = newest.map(|newest| newest.origin());
    candidate.index = match newest {
        _ if candidate.is_image => candidate.index,
        Some(newest) => read_position(&mut file, newest).await?.map_or(u64::MAX, |position| position.index),
        None => u64::MAX,
    };
    Ok(())
}
