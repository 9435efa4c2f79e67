//! Converts the files of a stopped etcd member into detcd's, without modifying them.
//!
//! `etcdutl import` writes to another directory; the server converts its own data directory ([`in_place`]).
mod in_place;

pub(super) use in_place::in_place;

use super::{
    FailStop, Files, OpenFile, OpenMode,
    text::{format_path_error, human_size},
};
use crate::Level;
use detcd_core::{
    Line, Member, MemoryBudget,
    checkpoint::{
        Image, LoadedState, MemberFiles, apply_entries, complete_etcd_state, import_etcd_member, is_v2_write,
        snap,
    },
    seeded,
    version::{PEER_VERSION_MIN, Version},
    wal::ReplayedWal,
};
use detcd_proto::{etcdserverpb::Metadata, raftpb};
use std::{
    io,
    path::{Path, PathBuf},
};

/// The state read from a stopped etcd member's files.
pub struct StoppedMember {
    member_files: MemberFiles,
    me: u64,
    /// Whether the WAL has writes of the v2 API, which a member can neither apply nor send.
    needs_conversion: bool,
    /// Keeps etcd from starting during the import.
    lock: Box<dyn OpenFile>,
}

/// Locks and reads the files of a stopped etcd member.
pub fn read(fs: Files, snap_dir: &Path, wal_dir: &Path) -> Result<StoppedMember, String> {
    let guard = FailStop::new(fs);
    guard.confirm(read_files(guard.files(), snap_dir, wal_dir))
}

fn read_files(fs: Files, snap_dir: &Path, wal_dir: &Path) -> Result<StoppedMember, String> {
    let backend = snap_dir.join(snap::BACKEND_FILE);
    let lock = lock(fs, &backend)?.map_err(|error| {
        format!(
            "the file system cannot lock {}: {error}. A running etcd would go unnoticed: stop the member, copy its data \
             directory to a local disk, and import that",
            backend.display()
        )
    })?;
    let (loaded, replayed, newest) = read_parts(fs, snap_dir, wal_dir)?;
    let v2_store = newest.as_ref().and_then(|snapshot| snapshot.data.as_deref());
    let needs_conversion = replayed.entries.iter().any(is_v2_write);
    if v2_store.is_some_and(snap::has_v2_keys) || needs_conversion {
        fs.log(
            Level::Warn,
            Line::new("keys of the v2 API are not imported").with_text("path", snap_dir.display()),
        );
    }
    let member_files = import_etcd_member(loaded, &replayed, newest.as_ref())?;
    Ok(StoppedMember { member_files, me: replayed.metadata.node_id, needs_conversion, lock })
}

fn read_parts(
    fs: Files,
    snap_dir: &Path,
    wal_dir: &Path,
) -> Result<(LoadedState, ReplayedWal, Option<raftpb::Snapshot>), String> {
    // A `.snap` file holds the complete membership and v2 store, so earlier entries are not needed.
    let backend_index = if fs.has_independent_backend(snap_dir) {
        fs.read_log_position(&snap_dir.join(snap::BACKEND_FILE)).map_or(0, |located| located.index)
    } else {
        0
    };
    let from = newest_snapshot(Files { log: &|_, _| {}, ..fs }, snap_dir, backend_index)?
        .map_or(0, |snapshot| snapshot.metadata.index);
    let replayed = fs.replay_wal(wal_dir, from)?;
    let loaded = newest_state(fs, snap_dir, &replayed)?;
    let newest = newest_snapshot(fs, snap_dir, loaded.log_position.index)?;
    Ok((loaded, replayed, newest))
}

/// The state after a stopped member's whole log, whose end may be acknowledged without the member knowing, and its IDs.
pub fn last_state(fs: Files, snap_dir: &Path, wal_dir: &Path) -> Result<(LoadedState, Metadata), String> {
    let (loaded, wal, newest) = read_parts(fs, snap_dir, wal_dir)?;
    let rest = &wal.entries[wal.entries.partition_point(|entry| entry.index <= loaded.log_position.index)..];
    // Not simulated: WAL entries after the loaded state, and a state that cannot be completed.
    if rest.first().is_some_and(|entry| entry.index > loaded.log_position.index + 1) {
        return Err(format!("the WAL in {} does not continue the backend", wal_dir.display()));
    }
    let (mut state, mut log_position) = complete_etcd_state(loaded, &wal, newest.as_ref())?;
    apply_entries(&mut state, &mut log_position, rest.iter())?;
    Ok((LoadedState { view: state.view(), log_position, storage_version: None }, wal.metadata))
}

/// Locks a backend file as a running etcd does. The inner error means that the file system does not support locks.
fn lock(fs: Files, backend: &Path) -> Result<io::Result<Box<dyn OpenFile>>, String> {
    // NFS locks only files that are open for writing, and the source of an import may be read-only.
    let file = fs.open(backend, OpenMode::Append).or_else(|_| fs.open(backend, OpenMode::Read));
    let file = file.map_err(|error| format_path_error("open", backend, &error))?;
    match file.try_lock() {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            Err(format!("{} is in use: stop the member first", backend.display()))
        }
        locked => Ok(locked.map(|()| file)),
    }
}

impl StoppedMember {
    /// The last applied log index.
    pub fn index(&self) -> u64 {
        self.member_files.log_position.index
    }

    /// The other members, if the cluster version is so old that they would crash-loop on this server's log entries.
    pub fn members_too_old(&self) -> Vec<Member> {
        let version = self.member_files.view.cluster_version.as_ref().and_then(|text| Version::parse(text));
        if version.is_none_or(|version| version >= PEER_VERSION_MIN) {
            return Vec::new();
        }
        let members = self.member_files.view.members.iter();
        members.filter(|member| member.id.0 != self.me).cloned().collect()
    }

    /// Fails if the member would be full at once.
    fn require_memory(&self, fs: Files) -> Result<(), String> {
        let view = &self.member_files.view;
        let need = MemoryBudget::peak_state_bytes(view.heap_usage());
        (fs.memory_budget)()
            .filter(|budget| need >= budget.state)
            .map_or(Ok(()), |budget| Err(budget.over_limit_message(view.heap_usage())))
    }

    /// Writes a new data directory.
    pub fn write_to(self, fs: Files, data_dir: &Path) -> Result<(), String> {
        let (snap_dir, wal_dir) = (data_dir.join(snap::SNAP_DIR), data_dir.join("member/wal"));
        fs.create_dir_all(&snap_dir)?;
        fs.create_dir_all(&wal_dir)?;
        self.write(fs, &snap_dir, &wal_dir).map(drop)
    }

    /// Writes a checkpoint and a WAL to two empty directories. Returns the lock on etcd's backend file.
    fn write(self, fs: Files, snap_dir: &Path, wal_dir: &Path) -> Result<Box<dyn OpenFile>, String> {
        let MemberFiles { view, log_position, segment, snap: (name, snap_bytes) } = self.member_files;
        if log_position.index > 0 {
            let path = snap_dir.join(snap::image_name(log_position.index));
            let image = Image::new(view, &log_position);
            require_space(fs, snap_dir, image.len() + (snap_bytes.len() + segment.1.len()) as u64)?;
            fs.write_image_with_checksums(
                &path,
                &snap_dir.join(snap::checksums_name(log_position.index)),
                image,
            )?;
            fs.write(&snap_dir.join(name), &snap_bytes)?;
        }
        fs.write(&snap_dir.join(snap::BACKEND_FILE), &[])?;
        seeded!(fs.fsync_dir(snap_dir)?, fs.bugs, ImportNoDirsync = ());
        // Write the WAL last: a directory without a WAL does not count as a member.
        let (segment, bytes) = segment;
        fs.write(&wal_dir.join(segment.file_name()), &bytes)?;
        fs.fsync_dir(wal_dir)?;
        Ok(self.lock)
    }
}

/// Checks the free space before writing, since other processes may need the rest of the disk.
fn require_space(fs: Files, dir: &Path, bytes_needed: u64) -> Result<(), String> {
    let Ok(free) = fs.free_bytes(dir) else { return Ok(()) };
    if bytes_needed <= free {
        return Ok(());
    }
    Err(format!(
        "no space left on device: the import needs {}, and {} is free at {}",
        human_size(bytes_needed),
        human_size(free),
        dir.display()
    ))
}

/// Loads the backend file, or a newer database: a snapshot that etcd received but had not installed yet, or a checkpoint of
/// detcd.
fn newest_state(fs: Files, snap_dir: &Path, replayed: &ReplayedWal) -> Result<LoadedState, String> {
    let backend = snap_dir.join(snap::BACKEND_FILE);
    let located = fs.has_independent_backend(snap_dir).then(|| fs.read_log_position(&backend));
    let backend_index =
        located.as_ref().and_then(|located| located.as_ref().ok()).map_or(0, |located| located.index);
    let starts: Vec<u64> = replayed
        .committed_checkpoints()
        .map(|start| start.index)
        .filter(|index| *index > backend_index)
        .collect();
    let mut images: Vec<u64> =
        fs.list_sorted(snap_dir)?.iter().filter_map(|name| snap::parse_image_name(name)).collect();
    images.sort_unstable();
    for index in images.into_iter().rev().filter(|index| starts.contains(index)) {
        let (path, checksums) =
            (snap_dir.join(snap::image_name(index)), snap_dir.join(snap::checksums_name(index)));
        // Only detcd's checkpoints have checksums.
        // Not simulated: an I/O error while reading the checkpoint's origin.
        let verified = if fs.exists(&checksums) && fs.origin(&path)? != Some(detcd_backend::Origin::Own) {
            fs.verify_checksums(&path, &checksums)
        } else {
            Ok(())
        };
        match verified.and_then(|()| fs.load(&path)) {
            Ok(loaded) => return Ok(loaded),
            Err(reason) => fs.log(
                Level::Warn,
                Line::new("cannot read a checkpoint")
                    .with_text("path", path.display())
                    .with_text("error", reason),
            ),
        }
    }
    match located {
        Some(located) => located
            .and_then(|_| fs.load(&backend))
            .map_err(|reason| format!("{}: {reason}", backend.display())),
        // Without a backend file, the WAL has every entry since the first.
        None => Ok(LoadedState::empty(&replayed.metadata)),
    }
}

/// The newest readable .snap file up to the backend's index.
fn newest_snapshot(fs: Files, dir: &Path, index_max: u64) -> Result<Option<raftpb::Snapshot>, String> {
    let mut found: Vec<(u64, PathBuf)> = fs
        .list_sorted(dir)?
        .iter()
        .filter_map(|name| {
            let (_, index) = snap::parse_name(name)?;
            (index <= index_max).then(|| (index, dir.join(name)))
        })
        .collect();
    found.sort();
    for (_, path) in found.iter().rev() {
        let bytes = fs.read(path).map_err(|error| format_path_error("read", path, &error))?;
        match snap::decode(&bytes) {
            Ok(snapshot) => return Ok(Some(snapshot)),
            Err(damage) => {
                let line = Line::new("failed to read a snap file").with_text("path", path.display());
                fs.log(Level::Warn, line.with_text("error", damage));
            }
        }
    }
    Ok(None)
}
