//! Reads a member's WAL and its newest usable checkpoint at startup, and prepares the WAL's tail for appending.
//!
//! [`choose`] in the core decides which checkpoint to use. This module reads, repairs and removes files, and logs what
//! was wrong.
use crate::{
    Disk, Fault, File, Level, Runtime,
    storage::{
        backend_file::{self, Fate},
        checkpoint_files::{self as files, FileKind},
        damage,
        image::{Image, Unusable},
        wal_writer::{self, FOLDER, OpenSegment, path},
    },
};
use bytes::Bytes;
use detcd_core::{
    ClusterId, Config, Line, MemberId, SeededBug,
    checkpoint::{
        Loaded, Sums,
        choose::{Backend, Candidate, Choice, Folder, ReadError, choose, lost_tail},
        members_in_log, snap,
    },
    replica::{Recovered, Restored},
    wal::{self, Reader, Replayed, SegmentName, Start, contiguous_segments},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

/// The recovered state, and the last WAL segment, open for appending.
pub type Recovery<F> = (Recovered, OpenSegment<F>);

/// Reads the member's state from its disk. Returns `None` if there is no WAL yet.
pub async fn recover<R: Runtime>(
    rt: &R,
    config: &Config,
) -> Result<Option<Recovery<<R::Disk as Disk>::File>>, Fault> {
    let disk = rt.disk();
    let (mut segments, mut broken) = (Vec::new(), Vec::new());
    for name in disk.list(FOLDER).await.map_err(fault("listing", FOLDER))? {
        if let Some(segment) = SegmentName::parse(&name) {
            segments.push(segment);
        } else if name.ends_with(".tmp") {
            // A temporary WAL segment that was never renamed into place.
            remove(rt, &format!("{FOLDER}/{name}")).await?;
        } else if let Some(segment) = name.strip_suffix(snap::BROKEN).and_then(SegmentName::parse) {
            broken.push(segment);
        }
    }
    segments.sort();
    let kept = contiguous_segments(&segments);
    let Some(last) = kept.last().copied() else { return Ok(None) };

    // Assume first that the newest checkpoint is usable, and skip older entries: the WAL can have millions, which are
    // needed only if that checkpoint is corrupt.
    let names = disk.list(files::FOLDER).await.map_err(fault("listing", files::FOLDER))?;
    let mut presumed = names.iter().filter_map(|name| snap::parse_image_name(name)).max();
    let (log, checkpoint, mut open, end) = loop {
        let from = presumed.map_or(0, |index| index.saturating_sub(config.snapshot_catchup_entries));
        let (mut log, open, end) = read_log(disk, kept, Reader::new(config.bugs).keeping_from(from)).await?;
        if let Found::Start(checkpoint) =
            load_checkpoint(rt, &mut log, presumed.take().filter(|_| from > 0), config).await?
        {
            break (log, checkpoint.map(|checkpoint| *checkpoint), open, end);
        }
    };

    let (tail, name) = (log.tail, path(last));
    if tail.extra_bytes > 0 && !config.bugs.has(SeededBug::WalTailNotZeroed) {
        // Truncate the tail: a record appended after a torn record could not be read back.
        if tail.torn {
            let line = Line::new("repairing").with("path", name.as_str()).with("good-bytes", tail.good_bytes);
            rt.log(Level::Warn, line);
            keep_broken(rt, &name, &end, broken.contains(&last)).await;
        }
        open.file.truncate(tail.good_bytes).await.map_err(fault("cutting", &name))?;
        open.length = tail.good_bytes;
        if tail.torn {
            rt.log(Level::Info, Line::new("repaired").with("path", name.as_str()));
        }
    }
    // If only the process crashed, the WAL may have records that are in the page cache but were never fsynced. Make
    // them durable before relying on them.
    open.file.sync().await.map_err(fault("syncing", &name))?;
    for folder in [FOLDER, "member", ""] {
        disk.sync_dir(folder).await.map_err(fault("syncing", folder))?;
    }
    // The kept segments are durable now, so the older segments can be removed.
    for segment in segments.iter().take(segments.len() - kept.len()) {
        remove(rt, &path(*segment)).await?;
    }
    for segment in broken.into_iter().filter(|segment| !kept.contains(segment)) {
        remove(rt, &files::broken(&path(segment))).await?;
    }
    Ok(Some((Recovered { checkpoint, log }, open)))
}

/// Replays the WAL. Also returns its last segment and that segment's bytes. Entry payloads point into the mmapped
/// files.
async fn read_log<D: Disk>(
    disk: &D,
    segments: &[SegmentName],
    mut reader: Reader,
) -> Result<(Replayed, OpenSegment<D::File>, Bytes), Fault> {
    let last = *segments.last().expect("there is a segment");
    for segment in segments.iter().copied() {
        let name = path(segment);
        let mut file = disk.open(&name).await.map_err(fault("opening", &name))?;
        let length = file.len().await.map_err(fault("reading", &name))?;
        // Even the last segment is safe to mmap: it changes only after its last complete record.
        let bytes = match file.map().await {
            Ok(bytes) => bytes,
            Err(_) => file.read_at(0, usize::MAX).await.map_err(fault("reading", &name))?,
        };
        if let Err(why) = reader.shared_segment(segment, &bytes, segment == last) {
            return Err(damage::of_log(&why, reader, &bytes, last));
        }
        if segment == last {
            let log = reader.finish().map_err(|damage| Fault(damage.to_string()))?;
            return Ok((log, OpenSegment { segment, file, length }, bytes));
        }
    }
    unreachable!("the last segment ends the loop")
}

enum Found {
    /// The checkpoint to start from. `None` if the WAL alone rebuilds the state, or if its entries were dropped because
    /// only the leader has the state.
    Start(Option<Box<Restored>>),
    /// The assumed checkpoint was not chosen, and choosing another needs the WAL entries that were skipped.
    NeedsWholeLog,
}

/// Backs up the last WAL segment before its torn tail is truncated, as etcd does. The backup lives as long as the
/// segment. `has_copy`: an earlier repair left a backup, which is replaced.
async fn keep_broken<R: Runtime>(rt: &R, name: &str, segment: &Bytes, has_copy: bool) {
    let aside = files::broken(name);
    let written = segment.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let copy = async || {
        if has_copy {
            rt.disk().remove(&aside).await?;
        }
        let mut file = rt.disk().open(&aside).await?;
        file.append(segment.slice(..written)).await?;
        file.sync().await
    };
    if let Err(error) = copy().await {
        // A full disk must not keep the member from starting.
        rt.log(
            Level::Warn,
            Line::new("failed to keep a copy of the segment")
                .with("path", aside.as_str())
                .text("error", error),
        );
        // Best effort: the partial backup may not even exist.
        rt.disk().remove(&aside).await.ok();
    }
}

/// Chooses and loads the checkpoint that the member starts from. If `assumed_index` is set, `wal` omits entries before
/// that checkpoint.
async fn load_checkpoint<R: Runtime>(
    rt: &R,
    log: &mut Replayed,
    presumed: Option<u64>,
    config: &Config,
) -> Result<Found, Fault> {
    let names = rt.disk().list(files::FOLDER).await.map_err(fault("listing", files::FOLDER))?;
    let mut parts: BTreeMap<u64, Vec<String>> = BTreeMap::new();
    let mut folder = Folder::default();
    let backend = BackendFile::read(rt.disk(), &names).await?;
    if backend.is_some_and(|backend| !backend.is_stop_copy) {
        folder.backend = Backend::Unread;
    }
    let has_backend_sums = names.iter().any(|name| name == snap::BACKEND_SUMS);
    for name in names {
        let path = format!("{}/{name}", files::FOLDER);
        match FileKind::parse(&name) {
            Some(FileKind::Checkpoint(index)) => parts.entry(index).or_default().push(path),
            Some(FileKind::Draft) => remove(rt, &path).await?,
            None => {}
        }
    }
    folder.images =
        parts.iter().map(|(index, paths)| (*index, paths.contains(&files::image(*index)))).collect();

    let (mut restored, mut broken, mut reasons) = (None, BTreeSet::new(), Vec::new());
    let is_lost = loop {
        let (choice, rejected) = choose(&folder, log, config.force_new_cluster);
        if let Some(index) = presumed {
            let is_chosen = matches!(choice, Choice::Read(Candidate { start, .. }) | Choice::Checkpoint(start) if start.index == index);
            if !is_chosen || backend.is_some_and(|backend| !backend.is_stop_copy) {
                return Ok(Found::NeedsWholeLog);
            }
        }
        for (candidate, why) in rejected.into_iter().skip(reasons.len()) {
            let path = image_path(candidate);
            rt.log(
                Level::Warn,
                Line::new("failed to read a snap file").with("path", path).text("error", &why),
            );
            reasons.push(why);
        }
        match choice {
            Choice::Read(candidate) => {
                let index = candidate.start.index;
                let read = load(rt, log, candidate, &parts, config).await;
                let path = image_path(candidate);
                let read = match read.map(|found| restored = Some(found)) {
                    Ok(()) => Ok(()),
                    Err(Unusable::Unreadable(error)) => Err(ReadError::Disk(format!("{path}: {error}"))),
                    Err(Unusable::Damaged(why)) => Err(ReadError::Damaged(format!("{path}: {why}"))),
                    Err(Unusable::TooLarge(why)) => return Err(Fault(format!("{path}: {why}"))),
                };
                if matches!(read, Err(ReadError::Damaged(_))) && !candidate.is_backend {
                    broken.insert(index);
                }
                if candidate.is_backend && read.is_ok() {
                    // etcd needs the `.snap` file beside `db`, so keep it even if the checkpoint at the same index is
                    // moved aside.
                    let small = files::snap(candidate.start.term, index);
                    parts.entry(index).or_default().retain(|path| *path != small);
                }
                let outcomes =
                    if candidate.is_backend { &mut folder.read_from_backend } else { &mut folder.read };
                outcomes.insert(index, read);
            }
            Choice::ReadBackend => folder.backend = Backend::Read(backend_index(rt, config).await),
            Choice::Checkpoint(start) => {
                let instead = if reasons.is_empty() { "" } else { " instead" };
                let bytes = restored.as_ref().map_or(0, |restored: &Restored| restored.bytes);
                let index = start.index;
                rt.log(
                    Level::Info,
                    Line::formatted(format_args!("recovered store from snapshot{instead}"))
                        .with("snapshot-index", index)
                        .with("snapshot-size", bytes),
                );
                break false;
            }
            Choice::Log => {
                if !reasons.is_empty() {
                    rt.log(Level::Info, Line::new("reading the log from its beginning instead"));
                }
                break false;
            }
            Choice::Leader(damage) => {
                reasons.push(damage.to_string());
                let line = Line::new(
                    "getting everything from the leader instead; if no other member is left, `etcdutl salvage` saves what \
                     this one still has",
                );
                rt.log(Level::Error, line.text("error", reasons.join("; ")));
                break true;
            }
            Choice::Nothing(damage) => {
                reasons.push(damage.to_string());
                return Err(damage::of_checkpoints(&reasons, log));
            }
            Choice::Short { reached, commit } => {
                let reasons = reasons.join("; ");
                return Err(Fault(format!("the rest leads to index {reached} of {commit}: {reasons}")));
            }
        }
    };
    if let Some(index) = lost_tail(&folder, log) {
        return Err(damage::of_lost_tail(log, index));
    }
    let started = restored.as_ref().map_or(0, |restored| restored.log_position.index);
    let reached = started.max(log.last_index());
    // The backend file written at shutdown covers only durable entries. If it is ahead of the WAL, the WAL has lost its
    // tail.
    if let Some(BackendFile { is_stop_copy: true, held: Some(held) }) = backend
        && held.index > reached
    {
        if config.force_new_cluster || members_in_log(log) == [config.me.id] {
            return Err(damage::of_lost_tail(log, held.index));
        }
        log.forgotten = log.forgotten.max(held.index);
    }
    let fate = backend.map(|backend| {
        let has_image = |index| {
            let is_refused = matches!(folder.read.get(&index), Some(Err(_)));
            folder.images.get(&index) == Some(&true) && !is_refused
        };
        let is_needed = |held: &Start| {
            !backend.is_stop_copy
                && log.starts().any(|start| start == *held)
                && log.check(*held).is_ok()
                && !has_image(held.index)
                && folder.images.range(held.index + 1..).filter(|(index, _)| has_image(**index)).count() < 2
                && !matches!(folder.read_from_backend.get(&held.index), Some(Err(ReadError::Damaged(_))))
        };
        match backend.held {
            _ if folder.read_from_backend.get(&started) == Some(&Ok(())) => Fate::Checkpoint(started),
            Some(held) if held.index > 0 && is_needed(&held) => Fate::Checkpoint(held.index),
            Some(held) if !is_lost && held.index <= if backend.is_stop_copy { reached } else { started } => {
                Fate::Discard
            }
            _ => Fate::Aside,
        }
    });
    // Corrupt files are kept for inspection. A checkpoint without a snapshot record in the WAL was only partly written
    // or purged, and is removed.
    for (index, paths) in parts {
        for path in paths {
            if broken.contains(&index) {
                let aside = files::broken(&path);
                rt.disk().rename(&path, &aside).await.map_err(fault("renaming", &path))?;
                rt.log(Level::Warn, Line::new("renamed corrupted snapshot file").with("path", aside));
            } else if log.starts().all(|start| start.index != index) {
                remove(rt, &path).await?;
            }
        }
    }
    if is_lost {
        log.forget_entries();
    }
    let emptied = match fate.filter(|_| !config.bugs.has(SeededBug::StaleBackendStays)) {
        Some(fate) => backend_file::empty(rt.disk(), fate).await,
        None => Ok(()),
    };
    match emptied {
        Ok(()) if has_backend_sums && !config.bugs.has(SeededBug::StaleBackendStays) => {
            remove(rt, &files::backend_sums()).await?;
        }
        Ok(()) => {}
        // A full disk must not keep the member from starting.
        Err(error) if wal_writer::is_full(&error) => {
            let line = Line::new("member/snap/db keeps an old state until the next start; do not copy it");
            rt.log(Level::Error, line.text("error", error));
        }
        Err(error) => return Err(fault("emptying", &files::backend())(error)),
    }
    Ok(Found::Start(restored.map(Box::new)))
}

/// Describes a non-empty `member/snap/db` file.
#[derive(Clone, Copy)]
struct BackendFile {
    is_stop_copy: bool,
    /// The index and term of the last entry applied to the file; `None` if the file is corrupt.
    held: Option<Start>,
}

impl BackendFile {
    async fn read(disk: &impl Disk, names: &[String]) -> Result<Option<BackendFile>, Fault> {
        if !has_backend(disk, names).await? {
            return Ok(None);
        }
        let name = files::backend();
        let has_sums = backend_file::has_sums(disk, names).await.map_err(fault("reading", &name))?;
        let located = backend_file::locate(disk).await.map_err(fault("reading", &name))?;
        let is_stop_copy = has_sums && !located.is_some_and(|located| located.is_changed);
        let held = located.map(|located| Start { index: located.index, term: located.term });
        Ok(Some(BackendFile { is_stop_copy, held }))
    }
}

fn image_path(candidate: Candidate) -> String {
    if candidate.is_backend { files::backend() } else { files::image(candidate.start.index) }
}

async fn load<R: Runtime>(
    rt: &R,
    log: &Replayed,
    Candidate { start, is_backend }: Candidate,
    parts: &BTreeMap<u64, Vec<String>>,
    config: &Config,
) -> Result<Restored, Unusable> {
    let damaged = |why: &str| Unusable::Damaged(why.to_string());
    let (image, bytes) = if is_backend {
        open_backend(rt).await?
    } else {
        let open = async |path: &str| {
            // Check first, because `Disk::open` would create a missing file.
            let is_there =
                parts.get(&start.index).is_some_and(|paths| paths.iter().any(|there| there == path));
            if is_there {
                Ok(rt.disk().open(path).await?)
            } else {
                Err(damaged(&format!("{path} is missing")))
            }
        };
        let mut file = open(&files::sums(start.index)).await?;
        let length = usize::try_from(file.len().await?).map_err(|_| damaged("its sums are too long"))?;
        let sums = Sums::decode(&file.read_at(0, length).await?);
        let sums = sums.ok_or_else(|| damaged("its sums are damaged"))?;
        let name = files::image(start.index);
        let mut image = open(&name).await?;
        let bytes = image.len().await?;
        if bytes != sums.image_len() {
            return Err(damaged(&format!("it has {bytes} bytes of {}", sums.image_len())));
        }
        let image = if config.bugs.has(SeededBug::ImageSumsIgnored) {
            Image::new(image, None)
        } else {
            Image::open(rt, &name, sums).await?
        };
        (image, bytes)
    };
    let (excess, Loaded { view, mut log_position, .. }) =
        image.load(bytes, config, config.memory.map(|budget| budget.for_loading())).await?;
    if let (Some(heap), Some(budget)) = (excess, config.memory) {
        return Err(Unusable::TooLarge(budget.refusal(heap, &view)));
    }
    // This also rejects a `db` that etcd has written to since: its state is ahead of the WAL's snapshot record, and has
    // to be imported.
    if (log_position.index, log_position.term) != (start.index, start.term) {
        return Err(damaged(&format!(
            "it is of index {} and term {}",
            log_position.index, log_position.term
        )));
    }
    if is_backend || start.term == wal::FOUNDING_TERM {
        // etcd's restore leaves the old cluster's voters in the file. The WAL's snapshot record has the new voters.
        let mark =
            log.snapshots.iter().rev().find(|mark| (mark.index, mark.term) == (start.index, start.term));
        if let Some(conf_state) = mark.and_then(|mark| mark.conf_state.clone()) {
            log_position.conf_state = conf_state;
        }
    }
    Ok(Restored { view, log_position, bytes })
}

/// Opens the backend file `db` without checksum verification. Also returns its length.
async fn open_backend<R: Runtime>(rt: &R) -> io::Result<(Image<<R::Disk as Disk>::File>, u64)> {
    let mut file = rt.disk().open(&files::backend()).await?;
    let bytes = file.len().await?;
    Ok((Image::without_sums(file).await, bytes))
}

/// The index of the state in `db`; None if it cannot be read.
async fn backend_index<R: Runtime>(rt: &R, config: &Config) -> Option<u64> {
    let (image, bytes) = open_backend(rt).await.ok()?;
    Some(image.load(bytes, config, Some(0)).await.ok()?.1.log_position.index)
}

/// Whether the snap directory has a non-empty `db`. Members keep an empty `db`, so that etcd can start on their data
/// directory.
async fn has_backend(disk: &impl Disk, names: &[String]) -> Result<bool, Fault> {
    if !names.iter().any(|name| name == snap::BACKEND) {
        return Ok(false);
    }
    let name = files::backend();
    let mut file = disk.open(&name).await.map_err(fault("opening", &name))?;
    Ok(file.len().await.map_err(fault("reading", &name))? > 0)
}

async fn remove<R: Runtime>(rt: &R, name: &str) -> Result<(), Fault> {
    rt.disk().remove(name).await.map_err(fault("removing", name))
}

/// Bytes to read from a WAL segment to find its member and cluster IDs. The header is far shorter.
const HEAD_BYTES: usize = 4096;

/// The member and cluster IDs from the WAL's header; `None` if there is no WAL yet. Reads nothing else.
pub async fn owner(disk: &impl Disk) -> Result<Option<(MemberId, ClusterId)>, Fault> {
    let names = disk.list(FOLDER).await.map_err(fault("listing", FOLDER))?;
    let Some(first) = names.iter().filter_map(|name| SegmentName::parse(name)).min() else {
        // Refuse a checkpoint without a WAL: starting a new WAL would silently discard the state.
        let names = disk.list(files::FOLDER).await.map_err(fault("listing", files::FOLDER))?;
        let has_image = names.iter().any(|name| snap::parse_image_name(name).is_some());
        let has_state = has_image || has_backend(disk, &names).await?;
        return if has_state { Err(damage::of_missing_log()) } else { Ok(None) };
    };
    let name = path(first);
    let mut file = disk.open(&name).await.map_err(fault("opening", &name))?;
    let head = file.read_at(0, HEAD_BYTES).await.map_err(fault("reading", &name))?;
    let owner = wal::owner(&head).ok_or_else(|| damage::of_head(&name))?;
    Ok(Some((MemberId(owner.node_id), ClusterId(owner.cluster_id))))
}

fn fault<'a>(doing: &'a str, name: &'a str) -> impl Fn(io::Error) -> Fault + 'a {
    move |error| Fault(format!("{doing} {name}: {error}"))
}
