//! Which data directory uses a log that lies outside of it.
//!
//! A copy of a data directory has the links of its original, and would write into the original's log. So a file beside such a
//! log names the data directory that uses it. Times of birth tell a copy from a directory that was moved or is mounted
//! elsewhere, because no tool copies them.
use super::segments;
use crate::{
    data_dir::files::{self, sync_folder},
    go::describe,
};
use detcd_core::checkpoint::snap;
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, Metadata, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::{self, Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

/// The file that names the owner. If it is empty, the next data directory may claim the log.
pub const FILE: &str = "owner.json";
/// The resolution of a file system's times.
const TICK: Duration = Duration::from_millis(4);

/// Another data directory that uses a folder.
#[derive(Debug, Default)]
pub struct Other {
    /// The directory's path at its last start. Version 0.1.0 stored none.
    pub data_dir: Option<PathBuf>,
    /// The folder's path relative to that directory, if it lies inside.
    pub inner: Option<PathBuf>,
}

#[derive(Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
struct Owner {
    data_dir: String,
    /// The identities of the data directory and of its `member` folder. An import replaces one of the two.
    identities: Vec<String>,
    /// The identity of this file. It differs in a copy of the log, which any data directory may claim.
    file: String,
}

/// The owner of a folder outside of `data_dir`, unless that is `data_dir` itself. None if no directory uses it.
pub fn other(data_dir: &Path, folder: &Path) -> Option<Other> {
    let path = folder.join(FILE);
    let Ok(text) = fs::read(&path) else {
        return is_unused_copy(data_dir, folder).unwrap_or(false).then(Other::default);
    };
    let owner: Owner = serde_json::from_slice(&text).ok()?;
    if fs::metadata(&path).is_ok_and(|facts| identity(&facts) != owner.file) {
        return None;
    }
    let named = PathBuf::from(&owner.data_dir);
    let owns = |folder: &Path| identities(folder).iter().any(|one| owner.identities.contains(one));
    let is_ours = if owns(data_dir) {
        // A snapshot of a whole file system has the same times as the original.
        is_same(&named, data_dir) || !named.join("member").exists() || !owns(&named)
    } else {
        // As in etcd, a member whose data directory was emptied starts from its log.
        let is_empty = !data_dir.join(snap::FOLDER).join(snap::BACKEND).exists();
        is_empty && location(data_dir) == named
    };
    (!is_ours).then_some(Other { data_dir: Some(named), inner: None })
}

/// Names `data_dir` as the owner of a folder outside of it.
pub fn claim(data_dir: &Path, folder: &Path) -> Result<(), String> {
    let path = folder.join(FILE);
    let owner = |facts: Metadata| Owner {
        data_dir: location(data_dir).to_string_lossy().into_owned(),
        identities: identities(data_dir),
        file: identity(&facts),
    };
    let written = fs::read(&path).ok().and_then(|text| serde_json::from_slice::<Owner>(&text).ok());
    if fs::metadata(&path).is_ok_and(|facts| written == Some(owner(facts))) {
        return Ok(());
    }
    let draft = folder.join(format!("{FILE}.tmp"));
    let write = || -> io::Result<()> {
        if draft.exists() {
            fs::remove_file(&draft)?;
        }
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&draft)?;
        file.write_all(&serde_json::to_vec_pretty(&owner(file.metadata()?))?)?;
        file.sync_all()?;
        fs::rename(&draft, &path)
    };
    write().map_err(|error| describe("write", &path, &error))?;
    sync_folder(folder)
}

/// Removes the name of the owner.
pub fn release(folder: &Path) -> Result<(), String> {
    files::remove(&folder.join(FILE), fs::remove_file)
}

/// Leaves a folder to the first data directory that starts on it.
pub fn offer(folder: &Path) -> Result<(), String> {
    files::write(&folder.join(FILE), &[])
}

/// Whether two paths lead to one folder, also through different mounts.
pub fn is_same(one: &Path, other: &Path) -> bool {
    let place = |path| fs::metadata(path).map(|facts| (facts.dev(), facts.ino())).ok();
    place(one).is_some() && place(one) == place(other)
}

fn location(data_dir: &Path) -> PathBuf {
    let absolute = || path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_path_buf());
    fs::canonicalize(data_dir).unwrap_or_else(|_| absolute())
}

fn identities(data_dir: &Path) -> Vec<String> {
    let member = fs::symlink_metadata(data_dir.join("member")).ok().filter(Metadata::is_dir);
    let folders: Vec<Metadata> = member.into_iter().chain(fs::metadata(data_dir)).collect();
    let born: Vec<String> = folders.iter().filter(|facts| birth(facts).is_some()).map(identity).collect();
    if born.is_empty() { folders.first().map(identity).into_iter().collect() } else { born }
}

/// Identifies a file. The result survives a move within the file system and a mount elsewhere, but not a copy.
fn identity(facts: &Metadata) -> String {
    match birth(facts) {
        Some(age) => format!("born {}.{:09}", age.as_secs(), age.subsec_nanos()),
        None => format!("inode {}", facts.ino()),
    }
}

/// The time of birth since 1970. Some file systems have none, and some none for their root.
fn birth(facts: &Metadata) -> Option<Duration> {
    facts.created().ok()?.duration_since(UNIX_EPOCH).ok().filter(|age| !age.is_zero())
}

/// Whether no member has started on a data directory, and its log has been used. Version 0.1.0 named no owners.
fn is_unused_copy(data_dir: &Path, log: &Path) -> io::Result<bool> {
    let made = fs::metadata(data_dir.join("member"))?.created()?;
    let snaps = data_dir.join(snap::FOLDER);
    let (mut born, mut changed, mut has_image) = (UNIX_EPOCH, UNIX_EPOCH, false);
    for entry in fs::read_dir(&snaps)? {
        let entry = entry?;
        let facts = entry.metadata()?;
        born = born.max(facts.created()?);
        let (seconds, nanos) = (facts.ctime().unsigned_abs(), facts.ctime_nsec().unsigned_abs());
        changed = changed.max(UNIX_EPOCH + Duration::from_secs(seconds) + Duration::from_nanos(nanos));
        has_image |= entry.file_name().to_str().and_then(snap::parse_image_name).is_some();
    }
    // A restore renames its files when they are complete, and so does a member with its checkpoints.
    let newest = if has_image { born } else { born.max(changed) };
    // A start makes a file there for a moment, to see whether it may write.
    if fs::metadata(&snaps)?.modified()? > newest + TICK {
        return Ok(false);
    }
    let mut is_older = false;
    for name in segments(log).map_err(io::Error::other)? {
        let facts = fs::metadata(log.join(name))?;
        let born = facts.created()?;
        // A copied segment keeps a modification time from before its creation.
        is_older |= born < made && facts.modified()? >= born;
    }
    if !is_older && has_image {
        return Ok(false);
    }
    // The log of a restore is made with its data directory, and free until a member starts.
    let restored = files::replay(log).ok().and_then(|log| Some(log.restored?.index < log.last_index()));
    Ok(restored.unwrap_or(is_older))
}
