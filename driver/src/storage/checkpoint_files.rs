//! Paths of checkpoint files. They use etcd's directory and names, so that etcd can start on the data directory.
//!
//! A checkpoint has three files: the image, its checksums, and etcd's `.snap` file with the log position and the
//! members. Each is written under a temporary name, fsynced and renamed.
use crate::{Disk, File};
use bytes::Bytes;
use detcd_core::checkpoint::snap;
use std::io;

pub use snap::FOLDER;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// A file of the checkpoint at this index.
    Checkpoint(u64),
    /// A temporary file. If found at startup, it is incomplete.
    Draft,
}

impl FileKind {
    /// Returns `None` for a file that this member did not write.
    pub fn parse(name: &str) -> Option<FileKind> {
        if name.starts_with(snap::DRAFT) {
            return Some(FileKind::Draft);
        }
        let image = name.strip_suffix(".sums").unwrap_or(name);
        snap::parse_image_name(image)
            .or(snap::parse_name(name).map(|(_, index)| index))
            .map(FileKind::Checkpoint)
    }
}

pub fn image(index: u64) -> String {
    format!("{FOLDER}/{}", snap::image_name(index))
}

/// The path of etcd's bbolt database, where a restore also writes its state.
pub fn backend() -> String {
    format!("{FOLDER}/{}", snap::BACKEND)
}

pub fn backend_sums() -> String {
    format!("{FOLDER}/{}", snap::BACKEND_SUMS)
}

pub fn sums(index: u64) -> String {
    format!("{FOLDER}/{}", snap::sums_name(index))
}

pub fn snap(term: u64, index: u64) -> String {
    format!("{FOLDER}/{}", snap::file_name(term, index))
}

/// The temporary path under which a file of the snap directory is written.
pub fn draft(path: &str) -> String {
    let name = path.rsplit('/').next().unwrap_or(path);
    format!("{FOLDER}/{}.{name}", snap::DRAFT)
}

pub fn spill() -> String {
    draft("spill")
}

pub fn broken(path: &str) -> String {
    format!("{path}{}", snap::BROKEN)
}

/// Replaces a small file atomically. Its name is durable only after `sync_dir`.
pub async fn save(disk: &impl Disk, path: &str, bytes: Bytes) -> io::Result<()> {
    let mut file = disk.open(&draft(path)).await?;
    file.truncate(0).await?;
    if !bytes.is_empty() {
        file.append(bytes).await?;
    }
    file.sync().await?;
    drop(file);
    disk.rename(&draft(path), path).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_etcds_and_read_back() {
        assert_eq!(image(0x1f), "member/snap/000000000000001f.snap.db");
        assert_eq!(snap(2, 0x1f), "member/snap/0000000000000002-000000000000001f.snap");
        let read = |path: &str| FileKind::parse(path.strip_prefix("member/snap/").unwrap());
        for path in [image(7), sums(7), snap(3, 7)] {
            assert_eq!(read(&path), Some(FileKind::Checkpoint(7)), "{path}");
            assert_eq!(read(&draft(&path)), Some(FileKind::Draft));
            assert_eq!(read(&broken(&path)), None);
        }
        for other in ["db", "db.tmp.123", "7.snap.db", "", "000000000000001F.snap.db", "x-y.snap", "7.sums"] {
            assert_eq!(FileKind::parse(other), None, "{other}");
        }
    }
}
