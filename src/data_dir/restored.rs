//! Writes the data directory of a member that begins with a restored state.
use super::{files, wal_dir};
use bytes::Bytes;
use detcd_core::{
    checkpoint::{Image, MemberFiles, snap},
    wal::SegmentName,
};
use std::path::Path;

/// The revisions that a restore skips: more than the old cluster can have created after the snapshot.
pub const SKIP: i64 = 1_000_000_000;

/// The log that is still to be written. It comes last: a folder without a log is not a member yet.
pub struct Log(SegmentName, Bytes);

/// Writes the state into the folder `snaps`.
pub fn write_state(member: MemberFiles, snaps: &Path) -> Result<Log, String> {
    files::make_folder(snaps)?;
    // etcd's name for the file, so that etcd can start on the directory as well.
    files::write_image(&snaps.join(snap::BACKEND), Image::new(member.view, &member.log_position))?;
    let (name, bytes) = member.snap;
    files::write(&snaps.join(name), &bytes)?;
    files::sync_folder(snaps)?;
    Ok(Log(member.segment.0, member.segment.1))
}

impl Log {
    /// Writes the log into the folder `wals`, for the member whose state is in `data_dir`.
    pub fn write(self, data_dir: &Path, wals: &Path) -> Result<(), String> {
        files::make_folder(wals)?;
        files::write(&wals.join(self.0.file_name()), &self.1)?;
        files::sync_folder(wals)?;
        // With the link, a start without `--wal-dir` finds the log, and a start with another log fails.
        wal_dir::link_restored(data_dir, wals)?;
        files::sync_folder(&data_dir.join("member"))?;
        files::sync_folder(data_dir)
    }
}
