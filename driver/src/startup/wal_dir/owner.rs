//! Tracks which data directory owns an external WAL directory.
//!
//! A copied data directory has the original's symlinks, and would write to the original's WAL. So a file beside the WAL
//! names its owner. Birth times distinguish a copy from a directory that was moved or remounted, because no tool copies
//! them.
use crate::startup::{FileType, Files, Metadata, files::temp_path_of};
use detcd_core::{checkpoint::snap, json};
use std::path::{Path, PathBuf};

/// The file that names the WAL's owner. If it is empty, the next data directory to start may claim the WAL.
pub const OWNER_FILE: &str = "owner.json";
// Not in `Limits`: part of a format, or a unit.
/// The resolution of file timestamps, in nanoseconds.
const TIMESTAMP_RESOLUTION_NS: u64 = 4_000_000;

/// Another data directory that owns a WAL or snap directory.
#[derive(Debug, Default)]
pub struct ForeignOwner {
    /// The owner's path at its last start. Version 0.1.0 did not store it.
    pub data_dir: Option<PathBuf>,
    /// The owned directory's path relative to the owning data directory, if it is inside.
    pub relative_path: Option<PathBuf>,
}

#[derive(PartialEq)]
struct Owner {
    data_dir: String,
    /// The birth times or inodes of the data directory and of its `member` directory. An import replaces one of the
    /// two.
    identities: Vec<String>,
    /// The birth time or inode of the owner file itself. It differs in a copied WAL, which any data directory may
    /// claim.
    file_identity: String,
}

impl Owner {
    fn decode(text: &[u8]) -> Option<Owner> {
        let value = json::parse(text)?;
        let text = |name| value.get(name)?.as_str().map(String::from);
        Some(Owner {
            data_dir: text("data-dir")?,
            identities: value.get("identities")?.as_strings()?,
            file_identity: text("file")?,
        })
    }

    fn encode(&self) -> String {
        let mut out = String::from("{\n  \"data-dir\": ");
        json::write_string(&self.data_dir, &mut out);
        out.push_str(",\n  \"identities\": ");
        json::write_strings(&self.identities, &mut out);
        out.push_str(",\n  \"file\": ");
        json::write_string(&self.file_identity, &mut out);
        out + "\n}"
    }
}

/// The owner of the external directory `dir`. `None` if it has no owner or belongs to `data_dir`.
pub fn other(fs: Files, data_dir: &Path, dir: &Path) -> Option<ForeignOwner> {
    let path = dir.join(OWNER_FILE);
    let Ok(text) = fs.read(&path) else {
        return is_unused_copy(fs, data_dir, dir).unwrap_or(false).then(ForeignOwner::default);
    };
    let owner = Owner::decode(&text)?;
    if fs.metadata(&path).is_ok_and(|metadata| identity(&metadata) != owner.file_identity) {
        return None;
    }
    let owner_path = PathBuf::from(&owner.data_dir);
    let owns = |dir: &Path| identities(fs, dir).iter().any(|one| owner.identities.contains(one));
    let is_ours = if owns(data_dir) {
        // A match is not enough: a file system snapshot has the same birth times as its original.
        is_same_inode(fs, &owner_path, data_dir)
            || !fs.exists(owner_path.join("member"))
            || !owns(&owner_path)
    } else {
        // As in etcd, a member whose data directory was emptied starts from its WAL.
        let is_empty = !fs.exists(data_dir.join(snap::SNAP_DIR).join(snap::BACKEND_FILE));
        is_empty && absolute_path(fs, data_dir) == owner_path
    };
    (!is_ours).then_some(ForeignOwner { data_dir: Some(owner_path), relative_path: None })
}

/// Records `data_dir` as the owner of the external directory `dir`.
pub fn claim(fs: Files, data_dir: &Path, dir: &Path) -> Result<(), String> {
    let path = dir.join(OWNER_FILE);
    let owner = |metadata: Metadata| Owner {
        data_dir: absolute_path(fs, data_dir).to_string_lossy().into_owned(),
        identities: identities(fs, data_dir),
        file_identity: identity(&metadata),
    };
    let written = fs.read(&path).ok().and_then(|text| Owner::decode(&text));
    if fs.metadata(&path).is_ok_and(|metadata| written == Some(owner(metadata))) {
        return Ok(());
    }
    // Reusing a leftover temporary file would keep its old birth time.
    fs.remove_file(&temp_path_of(&path))?;
    fs.write_with(&path, |file| file.append(owner(file.stat()?).encode().as_bytes()))?;
    fs.fsync_dir(dir)
}

/// Removes the owner file from `dir`.
pub fn release(fs: Files, dir: &Path) -> Result<(), String> {
    fs.remove_file(&dir.join(OWNER_FILE))
}

/// Removes an owner file that has outlived its WAL. It would make a new WAL in `dir` look foreign at the next start.
pub fn release_if_emptied(fs: Files, dir: &Path) -> Result<(), String> {
    if fs.has_wal(dir)? {
        return Ok(());
    }
    release(fs, dir).and_then(|()| fs.fsync_dir(dir))
}

/// Writes an empty owner file, so that the first data directory to start can claim `dir`.
pub fn mark_unowned(fs: Files, dir: &Path) -> Result<(), String> {
    fs.write(&dir.join(OWNER_FILE), &[])?;
    fs.fsync_dir(dir)
}

/// Whether two paths refer to the same directory, even through different mounts.
pub fn is_same_inode(fs: Files, one: &Path, other: &Path) -> bool {
    let inode = |path| fs.metadata(path).map(|metadata| (metadata.device, metadata.inode)).ok();
    inode(one).is_some() && inode(one) == inode(other)
}

fn absolute_path(fs: Files, data_dir: &Path) -> PathBuf {
    let absolute = || fs.canonicalize(".").unwrap_or_default().join(data_dir);
    fs.canonicalize(data_dir).unwrap_or_else(|_| absolute())
}

fn identities(fs: Files, data_dir: &Path) -> Vec<String> {
    let member =
        fs.lstat(&data_dir.join("member")).ok().filter(|metadata| metadata.kind == FileType::Directory);
    let dirs: Vec<Metadata> = member.into_iter().chain(fs.metadata(data_dir)).collect();
    let born: Vec<String> =
        dirs.iter().filter(|metadata| birth_time(metadata).is_some()).map(identity).collect();
    if born.is_empty() { dirs.first().map(identity).into_iter().collect() } else { born }
}

/// Identifies a file. The result survives a move within the file system and a mount elsewhere, but not a copy.
fn identity(metadata: &Metadata) -> String {
    match birth_time(metadata) {
        Some(nanos) => format!("born {}.{:09}", nanos / 1_000_000_000, nanos % 1_000_000_000),
        None => format!("inode {}", metadata.inode),
    }
}

/// A file's birth time in Unix nanoseconds. Some file systems record none, or none for their root.
fn birth_time(metadata: &Metadata) -> Option<u64> {
    metadata.birth_time.filter(|nanos| *nanos > 0)
}

/// Detects a copied data directory without an owner file, which version 0.1.0 did not write: no member has started on
/// the directory, yet its WAL has been used. `None` if the file system lacks the timestamps.
fn is_unused_copy(fs: Files, data_dir: &Path, wal: &Path) -> Option<bool> {
    let created_at = fs.metadata(data_dir.join("member")).ok()?.birth_time?;
    let snap_dir = data_dir.join(snap::SNAP_DIR);
    let backend = snap_dir.join(snap::BACKEND_FILE);
    let mut names = fs.list_sorted(&snap_dir).ok()?;
    let (mut born, mut changed, mut has_image) = (0, 0, false);
    let is_own = fs.is_own_backend(&backend);
    if is_own || fs.is_shutdown_copy(&backend) {
        // Ignore the files written at shutdown: their timestamps would mask the evidence of the start.
        names.retain(|name| ![&backend, &Files::checksums_path(&backend)].contains(&&snap_dir.join(name)));
        born = created_at;
    }
    for name in names {
        let metadata = fs.lstat(&snap_dir.join(&name)).ok()?;
        // Not simulated: a file that lacks a birth time while `member` has one, and a failed stat of `snap_dir`.
        born = born.max(metadata.birth_time?);
        changed = changed.max(metadata.ctime);
        has_image |= snap::parse_image_name(&name).is_some() || is_own && snap::parse_name(&name).is_some();
    }
    // Account for renames: a restore renames its files when they are complete, and so does a member with its
    // checkpoints.
    let newest = if has_image { born } else { born.max(changed) };
    // Every start updates the directory's mtime, because it creates a temporary file to probe for write access.
    if fs.metadata(&snap_dir).ok()?.mtime > newest + TIMESTAMP_RESOLUTION_NS {
        return Some(false);
    }
    let mut is_older = false;
    for segment in fs.segments(wal).ok()? {
        let metadata = fs.metadata(wal.join(segment.file_name())).ok()?;
        let born = metadata.birth_time?;
        // A copied segment keeps a modification time from before its creation.
        is_older |= born < created_at && metadata.mtime >= born;
    }
    if !is_older && has_image {
        return Some(false);
    }
    // A restore creates the WAL together with the data directory. That WAL is unused until a member appends to it.
    let restored = fs
        .replay_wal(wal, u64::MAX)
        .ok()
        .and_then(|wal| Some(wal.restored_snapshot?.index < wal.last_index()));
    Some(restored.unwrap_or(is_older))
}
