//! Writes the data directory of a member that begins with a restored state.
use super::{Files, wal_dir};
use bytes::Bytes;
use detcd_core::{
    SeededBug,
    checkpoint::{Image, MemberFiles, snap},
    wal::SegmentName,
};
use std::path::Path;

/// The number of revisions that a restore skips: more than the old cluster can have created after the snapshot.
pub const SKIP: i64 = 1_000_000_000;

/// Fails unless a tool may create a member in `data_dir`.
pub fn require_empty(fs: Files, data_dir: &Path) -> Result<(), String> {
    if fs.is_empty_or_absent(data_dir) || fs.is_new_volume(data_dir) {
        return Ok(());
    }
    Err(format!("data-dir {:?} not empty or could not be read", data_dir.display().to_string()))
}

/// Fails unless a restore may write to this data directory and WAL directory.
pub fn check(fs: Files, data_dir: &Path, wals: &Path) -> Result<(), String> {
    require_empty(fs, data_dir)?;
    if fs.exists(wals) && !fs.is_new_volume(wals) {
        return Err(format!("wal-dir {:?} exists", wals.display().to_string()));
    }
    Ok(())
}

/// Writes a data directory, with its WAL in `wal_path`.
pub fn write(fs: Files, member: MemberFiles, data_dir: &Path, wals: &Path) -> Result<(), String> {
    if fs.bugs.has(SeededBug::RestoreWritesWalFirst) {
        fs.make_folder(&data_dir.join("member"))?;
        Log(member.segment.0, member.segment.1.clone()).write(fs, data_dir, wals)?;
    }
    write_state(fs, member, &data_dir.join(snap::FOLDER))?.write(fs, data_dir, wals)
}

/// A WAL segment that is yet to be written. It is written last: a directory without a WAL does not count as a member.
pub(super) struct Log(SegmentName, Bytes);

/// Writes the backend file and the `.snap` file to `snap_dir`.
pub(super) fn write_state(fs: Files, member: MemberFiles, snaps: &Path) -> Result<Log, String> {
    fs.make_folder(snaps)?;
    // Use etcd's file name, so that etcd can start on the directory as well.
    fs.write_image(&snaps.join(snap::BACKEND), Image::new(member.view, &member.log_position))?;
    let (name, bytes) = member.snap;
    fs.write(&snaps.join(name), &bytes)?;
    fs.sync_folder(snaps)?;
    Ok(Log(member.segment.0, member.segment.1))
}

impl Log {
    /// Writes the WAL to the directory `wal_path`, for the member whose state is in `data_dir`.
    pub fn write(self, fs: Files, data_dir: &Path, wals: &Path) -> Result<(), String> {
        fs.make_folder(wals)?;
        fs.write(&wals.join(self.0.file_name()), &self.1)?;
        fs.sync_folder(wals)?;
        // With the symlink, a start without `--wal-dir` finds the WAL, and a start with a different WAL fails.
        wal_dir::link_restored(fs, data_dir, wals)
    }
}
