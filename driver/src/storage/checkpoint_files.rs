//! The files of `member/snap`. They have etcd's names, so that etcd can start on the data directory.
//!
//! A checkpoint is a `.snap` file with a log position that the backend has reached. A leader's snapshot is an image until
//! the WAL has its mark, and then becomes the backend. Earlier releases had an image with checksums for each checkpoint.
use crate::{Disk, File};
use bytes::Bytes;
use detcd_core::{
    View,
    checkpoint::{LogPosition, snap},
};
use std::io;

pub use snap::SNAP_DIR;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// A file of the checkpoint at this index.
    Checkpoint(u64),
    /// A temporary file. If found at startup, it is incomplete.
    Temporary,
}

impl FileKind {
    /// Returns `None` for a file that this member did not write.
    pub fn parse(name: &str) -> Option<FileKind> {
        if name.starts_with(snap::TEMP_PREFIX) {
            return Some(FileKind::Temporary);
        }
        let image_path = name.strip_suffix(".sums").unwrap_or(name);
        snap::parse_image_name(image_path)
            .or(snap::parse_name(name).map(|(_, index)| index))
            .map(FileKind::Checkpoint)
    }
}

pub fn image_path(index: u64) -> String {
    format!("{SNAP_DIR}/{}", snap::image_name(index))
}

/// The path of etcd's bbolt database, where a restore also writes its state.
pub fn backend_path() -> String {
    format!("{SNAP_DIR}/{}", snap::BACKEND_FILE)
}

pub fn backend_checksums_path() -> String {
    format!("{SNAP_DIR}/{}", snap::BACKEND_CHECKSUMS_FILE)
}

pub fn checksums_path(index: u64) -> String {
    format!("{SNAP_DIR}/{}", snap::checksums_name(index))
}

pub fn snap(term: u64, index: u64) -> String {
    format!("{SNAP_DIR}/{}", snap::file_name(term, index))
}

/// The temporary path under which a file of the snap directory is written.
pub fn temp_path(path: &str) -> String {
    let name = path.rsplit('/').next().unwrap_or(path);
    format!("{SNAP_DIR}/{}.{name}", snap::TEMP_PREFIX)
}

pub fn broken_path(path: &str) -> String {
    format!("{path}{}", snap::BROKEN_SUFFIX)
}

pub fn encode_snap(view: &View, position: &LogPosition) -> Bytes {
    snap::encode(&snap::message(view, position)).into()
}

pub async fn read(disk: &impl Disk, path: &str) -> io::Result<Bytes> {
    // Not simulated: an I/O error of this open.
    disk.open_read_only(path).await?.read_at(0, usize::MAX).await
}

/// Replaces a small file atomically. Its name is durable only after `sync_dir`.
pub async fn write_atomically(disk: &impl Disk, path: &str, bytes: Bytes) -> io::Result<()> {
    let mut file = disk.open(&temp_path(path)).await?;
    file.truncate(0).await?;
    file.append(bytes).await?;
    file.sync().await?;
    drop(file);
    disk.rename(&temp_path(path), path).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_match_etcd_and_round_trip() {
        assert_eq!(image_path(0x1f), "member/snap/000000000000001f.snap.db");
        assert_eq!(snap(2, 0x1f), "member/snap/0000000000000002-000000000000001f.snap");
        let read = |path: &str| FileKind::parse(path.strip_prefix("member/snap/").unwrap());
        for path in [image_path(7), checksums_path(7), snap(3, 7)] {
            assert_eq!(read(&path), Some(FileKind::Checkpoint(7)), "{path}");
            assert_eq!(read(&temp_path(&path)), Some(FileKind::Temporary));
            assert_eq!(read(&broken_path(&path)), None);
        }
        for other in ["db", "db.tmp.123", "7.snap.db", "", "000000000000001F.snap.db", "x-y.snap", "7.sums"] {
            assert_eq!(FileKind::parse(other), None, "{other}");
        }
    }
}
