//! Writes the data directory of a member that begins with a restored state.
use super::{Files, wal_dir};
use bytes::Bytes;
use detcd_core::{
    checkpoint::{Image, MemberFiles, snap},
    seeded,
    wal::SegmentName,
};
use std::path::Path;

// Not in `Limits`: a safety margin of restored revisions.
/// The number of revisions that a restore skips: more than the old cluster can have created after the snapshot.
pub const REVISION_BUMP: i64 = 1_000_000_000;

/// Fails unless a tool may create a member in `data_dir`.
pub fn require_empty(fs: Files, data_dir: &Path) -> Result<(), String> {
    if fs.is_empty_or_absent(data_dir) || fs.is_new_volume(data_dir) {
        return Ok(());
    }
    Err(format!("data-dir {:?} not empty or could not be read", data_dir.display().to_string()))
}

/// Fails unless a restore may write to this data directory and WAL directory.
pub fn check_target_dirs(fs: Files, data_dir: &Path, wal_path: &Path) -> Result<(), String> {
    require_empty(fs, data_dir)?;
    if fs.exists(wal_path) && !fs.is_new_volume(wal_path) {
        return Err(format!("wal-dir {:?} exists", wal_path.display().to_string()));
    }
    Ok(())
}

/// Writes a data directory, with its WAL in `wal_path`.
pub fn write(fs: Files, member: MemberFiles, data_dir: &Path, wal_path: &Path) -> Result<(), String> {
    seeded!(
        (),
        fs.bugs,
        RestoreWritesWalFirst = {
            fs.create_dir_all(&data_dir.join("member"))?;
            PendingWal(member.segment.0, member.segment.1.clone()).write(fs, data_dir, wal_path)?;
        }
    );
    write_state(fs, member, &data_dir.join(snap::SNAP_DIR))?.write(fs, data_dir, wal_path)
}

/// A WAL segment that is yet to be written. It is written last: a directory without a WAL does not count as a member.
pub(super) struct PendingWal(SegmentName, Bytes);

/// Writes the backend file and the `.snap` file to `snap_dir`.
pub(super) fn write_state(fs: Files, member: MemberFiles, snap_dir: &Path) -> Result<PendingWal, String> {
    fs.create_dir_all(snap_dir)?;
    // Use etcd's file name, so that etcd can start on the directory as well.
    fs.write_image(&snap_dir.join(snap::BACKEND_FILE), Image::new(member.view, &member.log_position))?;
    let (name, bytes) = member.snap;
    fs.write(&snap_dir.join(name), &bytes)?;
    fs.fsync_dir(snap_dir)?;
    Ok(PendingWal(member.segment.0, member.segment.1))
}

impl PendingWal {
    /// Writes the WAL to the directory `wal_path`, for the member whose state is in `data_dir`.
    pub fn write(self, fs: Files, data_dir: &Path, wal_path: &Path) -> Result<(), String> {
        fs.create_dir_all(wal_path)?;
        fs.write(&wal_path.join(self.0.file_name()), &self.1)?;
        fs.fsync_dir(wal_path)?;
        // With the symlink, a start without `--wal-dir` finds the WAL, and a start with a different WAL fails.
        wal_dir::link_restored(fs, data_dir, wal_path)
    }
}
