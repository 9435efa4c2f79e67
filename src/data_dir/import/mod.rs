//! Converts the files of a stopped etcd member into detcd's, without modifying them.
//!
//! `etcdutl import` writes to another directory; the server converts its own data directory ([`in_place`]).
mod in_place;

pub use in_place::{backend_file, in_place};

use super::files;
use crate::go::{describe, human_size};
use detcd_core::{
    Member,
    checkpoint::{Image, Loaded, MemberFiles, adopt, is_v2_write, snap},
    version::{PEER_MIN, Version},
    wal::Replayed,
};
use detcd_proto::raftpb;
use rustix::fs::{FlockOperation, flock, statvfs};
use serde_json::json;
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

/// Writes a log line: level, message, fields.
pub type Log = fn(&str, &str, &serde_json::Value);

/// The state of an etcd member.
pub struct StoppedMember {
    founding: MemberFiles,
    me: u64,
    /// Keeps etcd from starting during the import.
    lock: File,
}

/// Reads a stopped member.
pub fn read(snaps: &Path, wals: &Path, log: Log) -> Result<StoppedMember, String> {
    let lock = lock(&snaps.join(snap::BACKEND))?;
    let replayed = files::replay(wals)?;
    let loaded = newest_state(snaps, &replayed, log)?;
    let newest = newest_snapshot(snaps, loaded.log_position.index, log)?;
    let document = newest.as_ref().and_then(|snapshot| snapshot.data.as_deref());
    if document.is_some_and(snap::has_v2_keys) || replayed.entries.iter().any(is_v2_write) {
        let fields = json!({ "path": snaps });
        log("warn", "keys of the v2 API are not imported", &fields);
    }
    let founding = adopt(loaded, &replayed, newest.as_ref())?;
    Ok(StoppedMember { founding, me: replayed.metadata.node_id, lock })
}

/// Locks a backend file as a running etcd does.
fn lock(backend: &Path) -> Result<File, String> {
    let file = files::open(backend)?;
    flock(&file, FlockOperation::NonBlockingLockExclusive)
        .map_err(|_| format!("{} is in use: stop the member first", backend.display()))?;
    Ok(file)
}

impl StoppedMember {
    /// The last applied log index.
    pub fn index(&self) -> u64 {
        self.founding.log_position.index
    }

    /// The other members, if their version crashes on log entries that this server writes, at every start again.
    pub fn members_too_old(&self) -> Vec<Member> {
        let version = self.founding.view.cluster_version.as_ref().and_then(|text| Version::parse(text));
        if version.is_none_or(|version| version >= PEER_MIN) {
            return Vec::new();
        }
        let members = self.founding.view.members.iter();
        members.filter(|member| member.id.0 != self.me).cloned().collect()
    }

    /// Writes a checkpoint and a log to two empty folders. Returns the lock of the etcd member's files.
    pub fn write(self, snaps: &Path, wals: &Path) -> Result<File, String> {
        let MemberFiles { view, log_position, segment, snap: (name, small) } = self.founding;
        if log_position.index > 0 {
            let path = snaps.join(snap::image_name(log_position.index));
            let image = Image::new(view, &log_position);
            has_space(snaps, image.len() + (small.len() + segment.1.len()) as u64)?;
            files::write_summed_image(&path, &snaps.join(snap::sums_name(log_position.index)), image)?;
            files::write(&snaps.join(name), &small)?;
        }
        files::write(&snaps.join(snap::BACKEND), &[])?;
        files::sync_folder(snaps)?;
        // The log comes last: a folder without a log is not a member yet.
        let (segment, bytes) = segment;
        files::write(&wals.join(segment.file_name()), &bytes)?;
        files::sync_folder(wals)?;
        Ok(self.lock)
    }
}

/// Checks the free space before writing, since other processes may need the rest of the disk.
fn has_space(folder: &Path, wanted: u64) -> Result<(), String> {
    let Ok(facts) = statvfs(folder) else { return Ok(()) };
    let free = facts.f_bavail.saturating_mul(facts.f_frsize);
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
fn newest_state(snaps: &Path, replayed: &Replayed, log: Log) -> Result<Loaded, String> {
    let backend = snaps.join(snap::BACKEND);
    // detcd's backend file is empty.
    let located = files::has_backend(snaps).then(|| files::locate(&backend));
    let held = located.as_ref().and_then(|located| located.as_ref().ok()).map_or(0, |located| located.index);
    let starts: Vec<u64> = replayed.starts().map(|start| start.index).filter(|index| *index > held).collect();
    let mut images: Vec<u64> =
        files::names(snaps)?.iter().filter_map(|name| snap::parse_image_name(name)).collect();
    images.sort_unstable();
    for index in images.into_iter().rev().filter(|index| starts.contains(index)) {
        let (path, sums) = (snaps.join(snap::image_name(index)), snaps.join(snap::sums_name(index)));
        // Only detcd's checkpoints have checksums.
        let is_sound = if sums.exists() { files::check_sums(&path, &sums) } else { Ok(()) };
        match is_sound.and_then(|()| files::load(&path)) {
            Ok(loaded) => return Ok(loaded),
            Err(why) => log("warn", "cannot read a checkpoint", &json!({ "path": path, "error": why })),
        }
    }
    match located {
        Some(located) => {
            located.and_then(|_| files::load(&backend)).map_err(|why| format!("{}: {why}", backend.display()))
        }
        // Without a backend, the log has all entries from the first.
        None => Ok(Loaded::nothing(&replayed.metadata)),
    }
}

/// The newest readable .snap file up to the backend's index.
fn newest_snapshot(folder: &Path, upto: u64, log: Log) -> Result<Option<raftpb::Snapshot>, String> {
    let mut found: Vec<(u64, PathBuf)> = files::names(folder)?
        .iter()
        .filter_map(|name| {
            let (_, index) = snap::parse_name(name)?;
            (index <= upto).then(|| (index, folder.join(name)))
        })
        .collect();
    found.sort();
    for (_, path) in found.iter().rev() {
        let bytes = fs::read(path).map_err(|error| describe("read", path, &error))?;
        match snap::decode(&bytes) {
            Ok(snapshot) => return Ok(Some(snapshot)),
            Err(damage) => {
                let fields = json!({ "path": path, "error": damage.to_string() });
                log("warn", "failed to read a snap file", &fields);
            }
        }
    }
    Ok(None)
}
