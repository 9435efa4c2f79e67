//! Reads a member's WAL and its newest usable checkpoint at startup, and prepares the WAL's tail for appending.
//!
//! [`choose`] in the core decides which checkpoint to use. This module reads, repairs and removes files, and logs what
//! was wrong.
use crate::{
    Disk, Fault, File, Level, Runtime,
    storage::{
        backend_file::{self, BackendDisposition},
        checkpoint_files::{self as files, FileKind},
        image::{Image, ImageError},
        recovery_errors::{self, io_fault},
        wal_files::{WalFiles, read_wal},
        wal_writer::{self, OpenSegment, WAL_DIR, segment_path},
    },
};
use detcd_core::{
    ClusterId, Config, Line, MemberId,
    checkpoint::{
        Checksums, LoadedState,
        choose::{
            BackendStatus, Candidate, CheckpointDir, ReadError, RecoveryStep, choose, detect_lost_wal_tail,
        },
        members_in_wal, snap,
    },
    replica::{RecoveredData, RestoredState},
    seeded,
    wal::{self, CheckpointPosition, Reader, ReplayedWal, SegmentName, contiguous_segments},
};
use std::collections::{BTreeMap, BTreeSet};

/// The recovered state, and the last WAL segment, open for appending.
pub type Recovery<F> = (RecoveredData, OpenSegment<F>);

/// Reads the member's state from its disk. Returns `None` if there is no WAL yet.
pub async fn recover<R: Runtime>(
    rt: &R,
    config: &Config,
) -> Result<Option<Recovery<<R::Disk as Disk>::File>>, Fault> {
    let disk = rt.disk();
    let (mut segments, mut broken) = (Vec::new(), Vec::new());
    for name in disk.list(WAL_DIR).await.map_err(io_fault("listing", WAL_DIR))? {
        if let Some(segment) = SegmentName::parse(&name) {
            segments.push(segment);
        } else if name.ends_with(".tmp") {
            // A temporary WAL segment that was never renamed into place.
            remove(rt, &format!("{WAL_DIR}/{name}")).await?;
        } else if let Some(segment) = name.strip_suffix(snap::BROKEN_SUFFIX).and_then(SegmentName::parse) {
            broken.push(segment);
        }
    }
    segments.sort();
    let kept = contiguous_segments(&segments);
    let Some(last) = kept.last().copied() else { return Ok(None) };

    // Assume first that the newest checkpoint is usable, and skip older entries: the WAL can have millions, which are
    // needed only if that checkpoint is corrupt.
    let names = disk.list(files::SNAP_DIR).await.map_err(io_fault("listing", files::SNAP_DIR))?;
    let mut assumed_index = names.iter().filter_map(|name| snap::parse_image_name(name)).max();
    let (wal, checkpoint, mut wal_files) = loop {
        let from = assumed_index.map_or(0, |index| index.saturating_sub(config.snapshot_catchup_entries));
        let (mut wal, open, end) =
            read_wal(disk, kept, Reader::new(config.bugs).keep_entries_from(from)).await?;
        let mut wal_files = WalFiles { segments: kept, from, open, end, has_backup: broken.contains(&last) };
        if let CheckpointLookup::Start(checkpoint) =
            load_checkpoint(rt, &mut wal, &mut wal_files, assumed_index.take().filter(|_| from > 0), config)
                .await?
        {
            break (wal, checkpoint.map(|checkpoint| *checkpoint), wal_files);
        }
    };

    seeded!(wal_files.truncate_tail(rt, wal.tail).await?, config.bugs, WalTailNotZeroed = ());
    let (mut open, name) = (wal_files.open, segment_path(last));
    // If only the process crashed, the WAL may have records that are in the page cache but were never fsynced. Make
    // them durable before relying on them.
    open.file.sync().await.map_err(io_fault("syncing", &name))?;
    for dir in [WAL_DIR, "member", ""] {
        disk.sync_dir(dir).await.map_err(io_fault("syncing", dir))?;
    }
    // The kept segments are durable now, so the older segments can be removed.
    for segment in segments.iter().take(segments.len() - kept.len()) {
        remove(rt, &segment_path(*segment)).await?;
    }
    for segment in broken.into_iter().filter(|segment| !kept.contains(segment)) {
        remove(rt, &files::broken_path(&segment_path(segment))).await?;
    }
    Ok(Some((RecoveredData { checkpoint, wal }, open)))
}

enum CheckpointLookup {
    /// The checkpoint to start from. `None` if the WAL alone rebuilds the state, or if its entries were dropped because
    /// only the leader has the state.
    Start(Option<Box<RestoredState>>),
    /// The assumed checkpoint was not chosen, and choosing another needs the WAL entries that were skipped.
    NeedsFullWal,
}

/// Chooses and loads the checkpoint that the member starts from. If `assumed_index` is set, `wal` omits entries before
/// that checkpoint.
async fn load_checkpoint<R: Runtime>(
    rt: &R,
    wal: &mut ReplayedWal,
    wal_files: &mut WalFiles<'_, <R::Disk as Disk>::File>,
    assumed_index: Option<u64>,
    config: &Config,
) -> Result<CheckpointLookup, Fault> {
    let names = rt.disk().list(files::SNAP_DIR).await.map_err(io_fault("listing", files::SNAP_DIR))?;
    let mut paths_by_index: BTreeMap<u64, Vec<String>> = BTreeMap::new();
    let mut dir = CheckpointDir::default();
    let backend = BackendFile::read(rt.disk(), &names).await?;
    if backend.is_some_and(|backend| !backend.is_shutdown_copy) {
        dir.backend = BackendStatus::Unread;
    }
    let has_backend_checksums = names.iter().any(|name| name == snap::BACKEND_CHECKSUMS_FILE);
    let has_files = !names.is_empty();
    for name in names {
        let path = format!("{}/{name}", files::SNAP_DIR);
        match FileKind::parse(&name) {
            Some(FileKind::Checkpoint(index)) => paths_by_index.entry(index).or_default().push(path),
            Some(FileKind::Temporary) => remove(rt, &path).await?,
            None => {}
        }
    }
    dir.images = paths_by_index
        .iter()
        .map(|(index, paths)| (*index, paths.contains(&files::image_path(*index))))
        .collect();

    let (mut restored, mut broken, mut reasons) = (None, BTreeSet::new(), Vec::new());
    let is_lost = loop {
        let (choice, rejected) = choose(&dir, wal, config.force_new_cluster);
        if let Some(index) = assumed_index {
            let is_chosen = matches!(choice, RecoveryStep::ReadCheckpoint(Candidate { start, .. }) | RecoveryStep::UseCheckpoint(start) if start.index == index);
            if !is_chosen || backend.is_some_and(|backend| !backend.is_shutdown_copy) {
                return Ok(CheckpointLookup::NeedsFullWal);
            }
        }
        for (candidate, reason) in rejected.into_iter().skip(reasons.len()) {
            let path = image_path(candidate);
            rt.log(
                Level::Warn,
                Line::new("failed to read a snap file").with("path", path).with_text("error", &reason),
            );
            reasons.push(reason);
        }
        match choice {
            RecoveryStep::ReadCheckpoint(candidate) => {
                let index = candidate.start.index;
                let read = load(rt, wal, candidate, &paths_by_index, config).await;
                let path = image_path(candidate);
                let read = match read.map(|found| restored = Some(found)) {
                    Ok(()) => Ok(()),
                    Err(ImageError::Unreadable(error)) => Err(ReadError::Disk(format!("{path}: {error}"))),
                    Err(ImageError::Damaged(reason)) => Err(ReadError::Damaged(format!("{path}: {reason}"))),
                    Err(ImageError::TooLarge(reason)) => return Err(Fault(format!("{path}: {reason}"))),
                };
                if matches!(read, Err(ReadError::Damaged(_))) && !candidate.is_backend {
                    broken.insert(index);
                }
                if candidate.is_backend && read.is_ok() {
                    // etcd needs the `.snap` file beside `db`, so keep it even if the checkpoint at the same index is
                    // moved aside.
                    let snap_path = files::snap(candidate.start.term, index);
                    paths_by_index.entry(index).or_default().retain(|path| *path != snap_path);
                }
                let outcomes =
                    if candidate.is_backend { &mut dir.backend_results } else { &mut dir.image_results };
                outcomes.insert(index, read);
            }
            RecoveryStep::ReadBackend => dir.backend = BackendStatus::Read(backend_index(rt, config).await),
            RecoveryStep::UseCheckpoint(start) => {
                let instead = if reasons.is_empty() { "" } else { " instead" };
                let bytes = restored.as_ref().map_or(0, |restored: &RestoredState| restored.bytes);
                let index = start.index;
                rt.log(
                    Level::Info,
                    Line::formatted(format_args!("recovered store from snapshot{instead}"))
                        .with("snapshot-index", index)
                        .with("snapshot-size", bytes),
                );
                break false;
            }
            RecoveryStep::ReplayWal => {
                if !reasons.is_empty() {
                    rt.log(Level::Info, Line::new("reading the log from its beginning instead"));
                }
                break false;
            }
            RecoveryStep::FetchFromLeader(damage) => {
                reasons.push(damage.to_string());
                let line = Line::new(
                    "getting everything from the leader instead; if no other member is left, `etcdutl salvage` saves what \
                     this one still has",
                );
                rt.log(Level::Error, line.with_text("error", reasons.join("; ")));
                break true;
            }
            RecoveryStep::Unrecoverable(damage) => {
                reasons.push(damage.to_string());
                return Err(recovery_errors::no_usable_checkpoint_error(&reasons, wal));
            }
            RecoveryStep::MissingCommittedEntries { recoverable_index, commit } => {
                let reasons = reasons.join("; ");
                return Err(Fault(format!(
                    "the rest leads to index {recoverable_index} of {commit}: {reasons}"
                )));
            }
        }
    };
    if let Some(index) = detect_lost_wal_tail(&dir, wal) {
        return Err(recovery_errors::lost_tail_error(wal, index));
    }
    // A hard state is written before any checkpoint. Without this check, the member would start empty and discard them.
    let backend_index = backend.and_then(|backend| backend.last_applied).map(|position| position.index);
    if wal.hard_state.term == 0
        && let Some(index @ 1..) = dir.images.keys().copied().chain(backend_index).max()
    {
        return Err(recovery_errors::lost_tail_error(wal, index));
    }
    let checkpoint_index = restored.as_ref().map_or(0, |restored| restored.log_position.index);
    let recoverable_index = checkpoint_index.max(wal.last_index());
    // The backend file written at shutdown covers only durable entries. If it is ahead of the WAL, the WAL has lost its
    // tail.
    if let Some(BackendFile { is_shutdown_copy: true, last_applied: Some(last_applied) }) = backend
        && last_applied.index > recoverable_index
    {
        if config.force_new_cluster || members_in_wal(wal) == [config.me.id] {
            return Err(recovery_errors::lost_tail_error(wal, last_applied.index));
        }
        // The copy is moved aside below, so the WAL must take over as the evidence.
        if last_applied.index > wal.hard_state.commit {
            wal_files.record_lost_tail(rt, wal, last_applied.index, config).await?;
        }
    }
    let disposition = backend.map(|backend| {
        let has_image = |index| {
            let is_refused = matches!(dir.image_results.get(&index), Some(Err(_)));
            dir.images.get(&index) == Some(&true) && !is_refused
        };
        let is_needed = |last_applied: &CheckpointPosition| {
            !backend.is_shutdown_copy
                // A forced cluster writes other entries at these indexes, which the next start must not skip.
                && (!config.force_new_cluster || last_applied.index <= recoverable_index)
                && wal.committed_checkpoints().any(|start| start == *last_applied)
                && wal.check_continues_from(*last_applied).is_ok()
                && !has_image(last_applied.index)
                && dir.images.range(last_applied.index + 1..).filter(|(index, _)| has_image(**index)).count()
                    < 2
                && !matches!(dir.backend_results.get(&last_applied.index), Some(Err(ReadError::Damaged(_))))
        };
        match backend.last_applied {
            _ if dir.backend_results.get(&checkpoint_index) == Some(&Ok(())) => {
                BackendDisposition::Checkpoint(checkpoint_index)
            }
            Some(last_applied) if last_applied.index > 0 && is_needed(&last_applied) => {
                BackendDisposition::Checkpoint(last_applied.index)
            }
            Some(last_applied)
                if !is_lost
                    && last_applied.index
                        <= if backend.is_shutdown_copy { recoverable_index } else { checkpoint_index } =>
            {
                BackendDisposition::Discard
            }
            _ => BackendDisposition::MoveAside,
        }
    });
    // Corrupt files are kept for inspection. A checkpoint without a snapshot record in the WAL was only partly written
    // or purged, and is removed.
    for (index, paths) in paths_by_index {
        for path in paths {
            if broken.contains(&index) {
                let backup_path = files::broken_path(&path);
                rt.disk().rename(&path, &backup_path).await.map_err(io_fault("renaming", &path))?;
                rt.log(Level::Warn, Line::new("renamed corrupted snapshot file").with("path", backup_path));
            } else if wal.committed_checkpoints().all(|start| start.index != index) {
                remove(rt, &path).await?;
            }
        }
    }
    if is_lost {
        wal.discard_entries();
    }
    let emptied = match seeded!(disposition, config.bugs, StaleBackendStays = None) {
        Some(disposition) => backend_file::replace_with_empty(rt.disk(), disposition).await,
        // The previous process may have died after it emptied `db`, and before it made that durable.
        None if has_files => rt.disk().sync_dir(files::SNAP_DIR).await,
        None => Ok(()),
    };
    match emptied {
        Ok(()) if seeded!(has_backend_checksums, config.bugs, StaleBackendStays = false) => {
            remove(rt, &files::backend_checksums_path()).await?;
        }
        Ok(()) => {}
        // A full disk must not keep the member from starting.
        Err(error) if wal_writer::is_disk_full(&error) => {
            let line = Line::new("member/snap/db keeps an old state until the next start; do not copy it");
            rt.log(Level::Error, line.with_text("error", error));
        }
        Err(error) => return Err(io_fault("emptying", &files::backend_path())(error)),
    }
    Ok(CheckpointLookup::Start(restored.map(Box::new)))
}

/// Describes a non-empty `member/snap/db` file.
#[derive(Clone, Copy)]
struct BackendFile {
    is_shutdown_copy: bool,
    /// The index and term of the last entry applied to the file; `None` if the file is corrupt.
    last_applied: Option<CheckpointPosition>,
}

impl BackendFile {
    async fn read(disk: &impl Disk, names: &[String]) -> Result<Option<BackendFile>, Fault> {
        if !has_backend(disk, names).await? {
            return Ok(None);
        }
        let name = files::backend_path();
        let has_checksums =
            backend_file::has_checksums(disk, names).await.map_err(io_fault("reading", &name))?;
        let located = backend_file::read_log_position(disk).await.map_err(io_fault("reading", &name))?;
        let is_shutdown_copy = has_checksums && !located.is_some_and(|located| located.is_modified);
        let last_applied =
            located.map(|located| CheckpointPosition { index: located.index, term: located.term });
        Ok(Some(BackendFile { is_shutdown_copy, last_applied }))
    }
}

fn image_path(candidate: Candidate) -> String {
    if candidate.is_backend { files::backend_path() } else { files::image_path(candidate.start.index) }
}

async fn load<R: Runtime>(
    rt: &R,
    wal: &ReplayedWal,
    Candidate { start, is_backend }: Candidate,
    paths_by_index: &BTreeMap<u64, Vec<String>>,
    config: &Config,
) -> Result<RestoredState, ImageError> {
    let damaged = |reason: &str| ImageError::Damaged(reason.to_string());
    let (image, bytes) = if is_backend {
        open_backend(rt).await?
    } else {
        let open = async |path: &str| {
            // Check first, because `Disk::open` would create a missing file.
            let exists = paths_by_index
                .get(&start.index)
                .is_some_and(|paths| paths.iter().any(|existing| existing == path));
            if exists { Ok(rt.disk().open(path).await?) } else { Err(damaged(&format!("{path} is missing"))) }
        };
        let mut file = open(&files::checksums_path(start.index)).await?;
        let length = usize::try_from(file.len().await?).map_err(|_| damaged("its sums are too long"))?;
        let checksums = Checksums::decode(&file.read_at(0, length).await?);
        let checksums = checksums.ok_or_else(|| damaged("its sums are damaged"))?;
        let name = files::image_path(start.index);
        let mut image = open(&name).await?;
        let bytes = image.len().await?;
        if bytes != checksums.image_len() {
            return Err(damaged(&format!("it has {bytes} bytes of {}", checksums.image_len())));
        }
        let image = seeded!(
            Image::open(rt, &name, checksums).await?,
            config.bugs,
            ImageSumsIgnored = Image::new(image, None)
        );
        (image, bytes)
    };
    let (excess, LoadedState { view, mut log_position, .. }) =
        image.load(bytes, config, config.memory.map(|budget| budget.loading_bytes_max())).await?;
    if let (Some(heap), Some(budget)) = (excess, config.memory) {
        // The advised limit must also hold the WAL after the checkpoint, which can double the state.
        let heap = heap.with_entries(wal.entries.iter().filter(|entry| entry.index > start.index));
        return Err(ImageError::TooLarge(budget.over_limit_message(heap, &view)));
    }
    // This also rejects a `db` that etcd has written to since: its state is ahead of the WAL's snapshot record, and has
    // to be imported.
    if (log_position.index, log_position.term) != (start.index, start.term) {
        return Err(damaged(&format!(
            "it is of index {} and term {}",
            log_position.index, log_position.term
        )));
    }
    if is_backend || start.term == wal::BOOTSTRAP_TERM {
        // etcd's restore leaves the old cluster's voters in the file. The WAL's snapshot record has the new voters.
        let mark =
            wal.snapshots.iter().rev().find(|mark| (mark.index, mark.term) == (start.index, start.term));
        if let Some(conf_state) = mark.and_then(|mark| mark.conf_state.clone()) {
            log_position.conf_state = conf_state;
        }
    }
    Ok(RestoredState { view, log_position, bytes })
}

/// Opens the backend file `db` without checksum verification. Also returns its length.
async fn open_backend<R: Runtime>(rt: &R) -> std::io::Result<(Image<<R::Disk as Disk>::File>, u64)> {
    let mut file = rt.disk().open(&files::backend_path()).await?;
    let bytes = file.len().await?;
    Ok((Image::without_checksums(file).await, bytes))
}

/// The index of the state in `db`; None if it cannot be read.
async fn backend_index<R: Runtime>(rt: &R, config: &Config) -> Option<u64> {
    let (image, bytes) = open_backend(rt).await.ok()?;
    Some(image.load(bytes, config, Some(0)).await.ok()?.1.log_position.index)
}

/// Whether the snap directory has a non-empty `db`. Members keep an empty `db`, so that etcd can start on their data
/// directory.
async fn has_backend(disk: &impl Disk, names: &[String]) -> Result<bool, Fault> {
    if !names.iter().any(|name| name == snap::BACKEND_FILE) {
        return Ok(false);
    }
    let name = files::backend_path();
    let mut file = disk.open(&name).await.map_err(io_fault("opening", &name))?;
    Ok(file.len().await.map_err(io_fault("reading", &name))? > 0)
}

async fn remove<R: Runtime>(rt: &R, name: &str) -> Result<(), Fault> {
    rt.disk().remove(name).await.map_err(io_fault("removing", name))
}

/// Bytes to read from a WAL segment to find its member and cluster IDs. The header is far shorter.
const HEADER_READ_BYTES: usize = 4096;

/// The member and cluster IDs from the WAL's header; `None` if there is no WAL yet. Reads nothing else.
pub async fn owner(disk: &impl Disk) -> Result<Option<(MemberId, ClusterId)>, Fault> {
    let names = disk.list(WAL_DIR).await.map_err(io_fault("listing", WAL_DIR))?;
    let Some(first) = names.iter().filter_map(|name| SegmentName::parse(name)).min() else {
        // Refuse a checkpoint without a WAL: starting a new WAL would silently discard the state.
        let names = disk.list(files::SNAP_DIR).await.map_err(io_fault("listing", files::SNAP_DIR))?;
        // Its checksums count too: the next start would take them for proof of a lost WAL tail.
        let has_image =
            names.iter().any(|name| snap::parse_image_name(name.trim_end_matches(".sums")).is_some());
        let has_state = has_image || has_backend(disk, &names).await?;
        return if has_state { Err(recovery_errors::missing_wal_error()) } else { Ok(None) };
    };
    let name = segment_path(first);
    let mut file = disk.open(&name).await.map_err(io_fault("opening", &name))?;
    let header = file.read_at(0, HEADER_READ_BYTES).await.map_err(io_fault("reading", &name))?;
    let owner = wal::read_owner(&header).ok_or_else(|| recovery_errors::corrupt_header_error(&name))?;
    Ok(Some((MemberId(owner.node_id), ClusterId(owner.cluster_id))))
}
