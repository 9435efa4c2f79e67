//! Converts the files of a stopped etcd member into detcd's, without modifying them.
//!
//! `etcdutl import` writes to another directory; the server converts its own data directory ([`in_place`]).
mod in_place;

pub(super) use in_place::in_place;

use super::{
    Access, Files, OpenFile,
    text::{describe, human_size},
};
use crate::Level;
use detcd_core::{
    Line, Member, MemoryBudget, SeededBug,
    checkpoint::{Image, Loaded, MemberFiles, adopt, is_v2_write, snap},
    version::{PEER_MIN, Version},
    wal::Replayed,
};
use detcd_proto::raftpb;
use std::{
    io,
    path::{Path, PathBuf},
};

/// The state read from a stopped etcd member's files.
pub struct StoppedMember {
    founding: MemberFiles,
    me: u64,
    /// Keeps etcd from starting during the import.
    lock: Box<dyn OpenFile>,
}

/// Locks and reads the files of a stopped etcd member.
pub fn read(fs: Files, snaps: &Path, wals: &Path) -> Result<StoppedMember, String> {
    let backend = snaps.join(snap::BACKEND);
    let lock = lock(fs, &backend)?.map_err(|error| {
        format!(
            "the file system cannot lock {}: {error}. A running etcd would go unnoticed: stop the member, copy its data \
             directory to a local disk, and import that",
            backend.display()
        )
    })?;
    // A `.snap` file holds the complete membership and v2 store, so earlier entries are not needed.
    let held =
        if fs.has_own_backend(snaps) { fs.locate(&backend).map_or(0, |located| located.index) } else { 0 };
    let from = newest_snapshot(Files { log: &|_, _| {}, ..fs }, snaps, held)?
        .map_or(0, |snapshot| snapshot.metadata.index);
    let replayed = fs.replay(wals, from)?;
    let loaded = newest_state(fs, snaps, &replayed)?;
    let newest = newest_snapshot(fs, snaps, loaded.log_position.index)?;
    let document = newest.as_ref().and_then(|snapshot| snapshot.data.as_deref());
    if document.is_some_and(snap::has_v2_keys) || replayed.entries.iter().any(is_v2_write) {
        fs.log(Level::Warn, Line::new("keys of the v2 API are not imported").text("path", snaps.display()));
    }
    let founding = adopt(loaded, &replayed, newest.as_ref())?;
    Ok(StoppedMember { founding, me: replayed.metadata.node_id, lock })
}

/// Locks a backend file as a running etcd does. The inner error means that the file system does not support locks.
fn lock(fs: Files, backend: &Path) -> Result<io::Result<Box<dyn OpenFile>>, String> {
    // NFS locks only files that are open for writing, and the source of an import may be read-only.
    let file = fs.open(backend, Access::Append).or_else(|_| fs.open(backend, Access::Read));
    let file = file.map_err(|error| describe("open", backend, &error))?;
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
        self.founding.log_position.index
    }

    /// The other members, if the cluster version is so old that they would crash-loop on this server's log entries.
    pub fn members_too_old(&self) -> Vec<Member> {
        let version = self.founding.view.cluster_version.as_ref().and_then(|text| Version::parse(text));
        if version.is_none_or(|version| version >= PEER_MIN) {
            return Vec::new();
        }
        let members = self.founding.view.members.iter();
        members.filter(|member| member.id.0 != self.me).cloned().collect()
    }

    /// Fails if the member would raise NOSPACE at its first write, which would stop the whole cluster.
    fn require_memory(&self, fs: Files) -> Result<(), String> {
        let view = &self.founding.view;
        let need = MemoryBudget::need(view.heap(), view.members.len() > 1);
        (fs.memory)()
            .filter(|budget| need >= budget.state)
            .map_or(Ok(()), |budget| Err(budget.refusal(view.heap(), view)))
    }

    /// Writes a new data directory.
    pub fn write_to(self, fs: Files, data_dir: &Path) -> Result<(), String> {
        let (snaps, wals) = (data_dir.join(snap::FOLDER), data_dir.join("member/wal"));
        fs.make_folder(&snaps)?;
        fs.make_folder(&wals)?;
        self.write(fs, &snaps, &wals).map(drop)
    }

    /// Writes a checkpoint and a WAL to two empty directories. Returns the lock on etcd's backend file.
    fn write(self, fs: Files, snaps: &Path, wals: &Path) -> Result<Box<dyn OpenFile>, String> {
        let MemberFiles { view, log_position, segment, snap: (name, small) } = self.founding;
        if log_position.index > 0 {
            let path = snaps.join(snap::image_name(log_position.index));
            let image = Image::new(view, &log_position);
            has_space(fs, snaps, image.len() + (small.len() + segment.1.len()) as u64)?;
            fs.write_summed_image(&path, &snaps.join(snap::sums_name(log_position.index)), image)?;
            fs.write(&snaps.join(name), &small)?;
        }
        fs.write(&snaps.join(snap::BACKEND), &[])?;
        if !fs.bugs.has(SeededBug::ImportNoDirsync) {
            fs.sync_folder(snaps)?;
        }
        // Write the WAL last: a directory without a WAL does not count as a member.
        let (segment, bytes) = segment;
        fs.write(&wals.join(segment.file_name()), &bytes)?;
        fs.sync_folder(wals)?;
        Ok(self.lock)
    }
}

/// Checks the free space before writing, since other processes may need the rest of the disk.
fn has_space(fs: Files, folder: &Path, wanted: u64) -> Result<(), String> {
    let Ok(free) = fs.free_bytes(folder) else { return Ok(()) };
    if wanted <= free {
        return Ok(());
    }
    Err(format!(
        "no space left on device: the import needs {}, and {} is free at {}",
        human_size(wanted),
        human_size(free),
        folder.display()
    ))
}

/// Loads the backend file, or a newer database: a snapshot that etcd received but had not installed yet, or a checkpoint of
/// detcd.
fn newest_state(fs: Files, snaps: &Path, replayed: &Replayed) -> Result<Loaded, String> {
    let backend = snaps.join(snap::BACKEND);
    let located = fs.has_own_backend(snaps).then(|| fs.locate(&backend));
    let held = located.as_ref().and_then(|located| located.as_ref().ok()).map_or(0, |located| located.index);
    let starts: Vec<u64> = replayed.starts().map(|start| start.index).filter(|index| *index > held).collect();
    let mut images: Vec<u64> =
        fs.names(snaps)?.iter().filter_map(|name| snap::parse_image_name(name)).collect();
    images.sort_unstable();
    for index in images.into_iter().rev().filter(|index| starts.contains(index)) {
        let (path, sums) = (snaps.join(snap::image_name(index)), snaps.join(snap::sums_name(index)));
        // Only detcd's checkpoints have checksums.
        let is_sound = if fs.exists(&sums) { fs.check_sums(&path, &sums) } else { Ok(()) };
        match is_sound.and_then(|()| fs.load(&path)) {
            Ok(loaded) => return Ok(loaded),
            Err(why) => fs.log(
                Level::Warn,
                Line::new("cannot read a checkpoint").text("path", path.display()).text("error", why),
            ),
        }
    }
    match located {
        Some(located) => {
            located.and_then(|_| fs.load(&backend)).map_err(|why| format!("{}: {why}", backend.display()))
        }
        // Without a backend file, the WAL has every entry since the first.
        None => Ok(Loaded::nothing(&replayed.metadata)),
    }
}

/// The newest readable .snap file up to the backend's index.
fn newest_snapshot(fs: Files, folder: &Path, upto: u64) -> Result<Option<raftpb::Snapshot>, String> {
    let mut found: Vec<(u64, PathBuf)> = fs
        .names(folder)?
        .iter()
        .filter_map(|name| {
            let (_, index) = snap::parse_name(name)?;
            (index <= upto).then(|| (index, folder.join(name)))
        })
        .collect();
    found.sort();
    for (_, path) in found.iter().rev() {
        let bytes = fs.read(path).map_err(|error| describe("read", path, &error))?;
        match snap::decode(&bytes) {
            Ok(snapshot) => return Ok(Some(snapshot)),
            Err(damage) => {
                let line = Line::new("failed to read a snap file").text("path", path.display());
                fs.log(Level::Warn, line.text("error", damage));
            }
        }
    }
    Ok(None)
}
