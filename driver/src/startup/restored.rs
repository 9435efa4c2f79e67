//! Writes the data directory of a member that begins with a restored state.
use super::{Files, wal_dir};
use bytes::Bytes;
use detcd_core::{
    SeededBug,
    checkpoint::{Image, MemberFiles, snap},
    wal::SegmentName,
};
use std::path::Path;

/// The revisions that a restore skips: more than the old cluster can have created after the snapshot.
pub const SKIP: i64 = 1_000_000_000;

/// Fails unless a tool may create a member in `data_dir`.
pub fn require_empty(fs: Files, data_dir: &Path) -> Result<(), String> {
    if fs.is_empty_or_absent(data_dir) || fs.is_new_volume(data_dir) {
        return Ok(());
    }
    Err(format!("data-dir {:?} not empty or could not be read", data_dir.display().to_string()))
}

/// Fails unless a restore may write to these folders.
pub fn check(fs: Files, data_dir: &Path, wals: &Path) -> Result<(), String> {
    require_empty(fs, data_dir)?;
    if fs.exists(wals) && !fs.is_new_volume(wals) {
        return Err(format!("wal-dir {:?} exists", wals.display().to_string()));
    }
    Ok(())
}

/// Writes a data directory, with its WAL in the folder `wals`.
pub fn write(fs: Files, member: MemberFiles, data_dir: &Path, wals: &Path) -> Result<(), String> {
    if fs.bugs.has(SeededBug::RestoreWritesWalFirst) {
        fs.make_folder(&data_dir.join("member"))?;
        Log(member.segment.0, member.segment.1.clone()).write(fs, data_dir, wals)?;
    }
    write_state(fs, member, &data_dir.join(snap::FOLDER))?.write(fs, data_dir, wals)
}

/// The log that is still to be written. It comes last: a folder without a log is not a member yet.
pub(super) struct Log(SegmentName, Bytes);

/// Writes the state into the folder `snaps`.
pub(super) fn write_state(fs: Files, member: MemberFiles, snaps: &Path) -> Result<Log, String> {
    fs.make_folder(snaps)?;
    // etcd's name for the file, so that etcd can start on the directory as well.
    fs.write_image(&snaps.join(snap::BACKEND), Image::new(member.view, &member.log_position))?;
    let (name, bytes) = member.snap;
    fs.write(&snaps.join(name), &bytes)?;
    fs.sync_folder(snaps)?;
    Ok(Log(member.segment.0, member.segment.1))
}

impl Log {
    /// Writes the log into the folder `wals`, for the member whose state is in `data_dir`.
    pub fn write(self, fs: Files, data_dir: &Path, wals: &Path) -> Result<(), String> {
        fs.make_folder(wals)?;
        fs.write(&wals.join(self.0.file_name()), &self.1)?;
        fs.sync_folder(wals)?;
        // With the link, a start without `--wal-dir` finds the log, and a start with another log fails.
        wal_dir::link_restored(fs, data_dir, wals)
    }
}
