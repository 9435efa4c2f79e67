//! Tracks which data directory owns an external WAL directory.
//!
//! A copied data directory has the original's symlinks, and would write to the original's WAL. So a file beside the WAL
//! names its owner. Birth times distinguish a copy from a directory that was moved or remounted, because no tool copies
//! them.
use crate::startup::{FileType, Files, Metadata, files::draft_of};
use detcd_core::{checkpoint::snap, json};
use std::path::{Path, PathBuf};

/// The file that names the WAL's owner. If it is empty, the next data directory to start may claim the WAL.
pub const FILE: &str = "owner.json";
/// The resolution of file timestamps, in nanoseconds.
const TICK: u64 = 4_000_000;

/// Another data directory that owns a WAL or snap directory.
#[derive(Debug, Default)]
pub struct Other {
    /// The owner's path at its last start. Version 0.1.0 did not store it.
    pub data_dir: Option<PathBuf>,
    /// The owned directory's path relative to the owning data directory, if it is inside.
    pub inner: Option<PathBuf>,
}

#[derive(PartialEq)]
struct Owner {
    data_dir: String,
    /// The birth times or inodes of the data directory and of its `member` directory. An import replaces one of the
    /// two.
    identities: Vec<String>,
    /// The birth time or inode of the owner file itself. It differs in a copied WAL, which any data directory may
    /// claim.
    file: String,
}

impl Owner {
    fn decode(text: &[u8]) -> Option<Owner> {
        let value = json::parse(text)?;
        let text = |name| value.get(name)?.as_str().map(String::from);
        Some(Owner {
            data_dir: text("data-dir")?,
            identities: value.get("identities")?.as_strings()?,
            file: text("file")?,
        })
    }

    fn encode(&self) -> String {
        let mut out = String::from("{\n  \"data-dir\": ");
        json::write_string(&self.data_dir, &mut out);
        out.push_str(",\n  \"identities\": ");
        json::write_strings(&self.identities, &mut out);
        out.push_str(",\n  \"file\": ");
        json::write_string(&self.file, &mut out);
        out + "\n}"
    }
}

/// The owner of the external directory `dir`. `None` if it has no owner or belongs to `data_dir`.
pub fn other(fs: Files, data_dir: &Path, folder: &Path) -> Option<Other> {
    let path = folder.join(FILE);
    let Ok(text) = fs.read(&path) else {
        return is_unused_copy(fs, data_dir, folder).unwrap_or(false).then(Other::default);
    };
    let owner = Owner::decode(&text)?;
    if fs.metadata(&path).is_ok_and(|facts| identity(&facts) != owner.file) {
        return None;
    }
    let named = PathBuf::from(&owner.data_dir);
    let owns = |folder: &Path| identities(fs, folder).iter().any(|one| owner.identities.contains(one));
    let is_ours = if owns(data_dir) {
        // A match is not enough: a file system snapshot has the same birth times as its original.
        is_same(fs, &named, data_dir) || !fs.exists(named.join("member")) || !owns(&named)
    } else {
        // As in etcd, a member whose data directory was emptied starts from its WAL.
        let is_empty = !fs.exists(data_dir.join(snap::FOLDER).join(snap::BACKEND));
        is_empty && location(fs, data_dir) == named
    };
    (!is_ours).then_some(Other { data_dir: Some(named), inner: None })
}

/// Records `data_dir` as the owner of the external directory `dir`.
pub fn claim(fs: Files, data_dir: &Path, folder: &Path) -> Result<(), String> {
    let path = folder.join(FILE);
    let owner = |facts: Metadata| Owner {
        data_dir: location(fs, data_dir).to_string_lossy().into_owned(),
        identities: identities(fs, data_dir),
        file: identity(&facts),
    };
    let written = fs.read(&path).ok().and_then(|text| Owner::decode(&text));
    if fs.metadata(&path).is_ok_and(|facts| written == Some(owner(facts))) {
        return Ok(());
    }
    // Reusing a leftover temporary file would keep its old birth time.
    fs.remove_file(&draft_of(&path))?;
    fs.write_by(&path, |file| file.append(owner(file.stat()?).encode().as_bytes()))?;
    fs.sync_folder(folder)
}

/// Removes the owner file from `dir`.
pub fn release(fs: Files, folder: &Path) -> Result<(), String> {
    fs.remove_file(&folder.join(FILE))
}

/// Writes an empty owner file, so that the first data directory to start can claim `dir`.
pub fn offer(fs: Files, folder: &Path) -> Result<(), String> {
    fs.write(&folder.join(FILE), &[])?;
    fs.sync_folder(folder)
}

/// Whether two paths refer to the same directory, even through different mounts.
pub fn is_same(fs: Files, one: &Path, other: &Path) -> bool {
    let inode = |path| fs.metadata(path).map(|facts| (facts.device, facts.inode)).ok();
    inode(one).is_some() && inode(one) == inode(other)
}

fn location(fs: Files, data_dir: &Path) -> PathBuf {
    let absolute = || fs.canonicalize(".").unwrap_or_default().join(data_dir);
    fs.canonicalize(data_dir).unwrap_or_else(|_| absolute())
}

fn identities(fs: Files, data_dir: &Path) -> Vec<String> {
    let member = fs.lstat(&data_dir.join("member")).ok().filter(|facts| facts.kind == FileType::Directory);
    let folders: Vec<Metadata> = member.into_iter().chain(fs.metadata(data_dir)).collect();
    let born: Vec<String> = folders.iter().filter(|facts| birth(facts).is_some()).map(identity).collect();
    if born.is_empty() { folders.first().map(identity).into_iter().collect() } else { born }
}

/// Identifies a file. The result survives a move within the file system and a mount elsewhere, but not a copy.
fn identity(facts: &Metadata) -> String {
    match birth(facts) {
        Some(age) => format!("born {}.{:09}", age / 1_000_000_000, age % 1_000_000_000),
        None => format!("inode {}", facts.inode),
    }
}

/// A file's birth time in Unix nanoseconds. Some file systems record none, or none for their root.
fn birth(facts: &Metadata) -> Option<u64> {
    facts.born.filter(|age| *age > 0)
}

/// Detects a copied data directory without an owner file, which version 0.1.0 did not write: no member has started on
/// the directory, yet its WAL has been used. `None` if the file system lacks the timestamps.
fn is_unused_copy(fs: Files, data_dir: &Path, log: &Path) -> Option<bool> {
    let made = fs.metadata(data_dir.join("member")).ok()?.born?;
    let snaps = data_dir.join(snap::FOLDER);
    let backend = snaps.join(snap::BACKEND);
    let mut names = fs.names(&snaps).ok()?;
    let (mut born, mut changed, mut has_image) = (0, 0, false);
    if fs.is_stop_copy(&backend) {
        // Ignore the files written at shutdown: their timestamps would mask the evidence of the start.
        names.retain(|name| ![&backend, &Files::sums_of(&backend)].contains(&&snaps.join(name)));
        born = made;
    }
    for name in names {
        let facts = fs.lstat(&snaps.join(&name)).ok()?;
        born = born.max(facts.born?);
        changed = changed.max(facts.changed);
        has_image |= snap::parse_image_name(&name).is_some();
    }
    // Account for renames: a restore renames its files when they are complete, and so does a member with its
    // checkpoints.
    let newest = if has_image { born } else { born.max(changed) };
    // Every start updates the directory's mtime, because it creates a temporary file to probe for write access.
    if fs.metadata(&snaps).ok()?.modified > newest + TICK {
        return Some(false);
    }
    let mut is_older = false;
    for segment in fs.segments(log).ok()? {
        let facts = fs.metadata(log.join(segment.file_name())).ok()?;
        let born = facts.born?;
        // A copied segment keeps a modification time from before its creation.
        is_older |= born < made && facts.modified >= born;
    }
    if !is_older && has_image {
        return Some(false);
    }
    // A restore creates the WAL together with the data directory. That WAL is unused until a member appends to it.
    let restored = fs.replay(log, u64::MAX).ok().and_then(|log| Some(log.restored?.index < log.last_index()));
    Some(restored.unwrap_or(is_older))
}
