//! Imports the data directory of an etcd member in place, when the server starts on it.
//!
//! Writes a new `member` folder beside the old one, syncs it and exchanges the two. The old folder is kept under another name,
//! and etcd can start on it again. After a crash, either the old folder is in place and the next start repeats the import, or
//! the new one is, and the next start moves the old one to its final name.
use super::{lock, read};
use crate::{
    data_dir::{
        files,
        wal_dir::{IMPORTED, claim, dedicate, own_folder, point, relink},
    },
    go::describe,
};
use detcd_core::{
    checkpoint::{Located, snap},
    version::{PEER_MIN, Version},
};
use detcd_runtime_tokio::net::{self, Asker, Dialer};
use rustix::fs::{CWD, FlockOperation, RenameFlags, flock, renameat_with};
use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, symlink},
    path::{Path, PathBuf},
};

/// The temporary folder for the new `member` folder.
const WORK: &str = "import.tmp";
/// A file in the new folder until the import is complete.
const MARKER: &str = "importing";
/// The final name of the old folder.
const ASIDE: &str = "before-import";
/// The old folder's temporary name on file systems without atomic exchange.
const ORIGINAL: &str = "original";

/// Imports the directory if it belongs to etcd. Completes or undoes an interrupted import first. The caller has locked the
/// directory. `wal_dir`: the dedicated directory for the log; `is_copy`: `member/wal` leads to the log of another one.
pub async fn in_place(
    data_dir: &Path,
    wal_dir: Option<&Path>,
    is_copy: bool,
    dialer: &Dialer,
) -> Result<(), String> {
    complete(data_dir)?;
    dedicate(data_dir, wal_dir, is_copy)?;
    let member = data_dir.join("member");
    if !is_of_etcd(&member)? {
        return claim(data_dir);
    }
    import(data_dir, &member, dialer).await.map_err(|why| {
        let dir = data_dir.display();
        // Removes the incomplete import; if that fails, the next start does.
        let more = complete(data_dir).err().map_or_else(String::new, |more| format!("; {more}"));
        format!("cannot import the etcd data in {dir}: {why}{more}. The original files are unchanged")
    })?;
    dedicate(data_dir, wal_dir, false)?;
    claim(data_dir)
}

/// Whether etcd wrote the newest state in this folder.
fn is_of_etcd(member: &Path) -> Result<bool, String> {
    let (snaps, wals) = (member.join("snap"), member.join("wal"));
    // The start itself reports a missing or damaged log.
    if !files::has_backend(&snaps) || !wals.is_dir() {
        return Ok(false);
    }
    let backend = snaps.join(snap::BACKEND);
    // A running etcd modifies the file.
    let _lock = lock(&backend)?;
    let located = files::locate(&backend);
    if let Ok(Located { index, term, is_changed: false }) = located
        && (index == 0 || snaps.join(snap::file_name(term, index)).exists())
    {
        // A restore, an import or a migration created the file, and etcd has not run since.
        return Ok(false);
    }
    let Ok(log) = files::replay(&wals) else { return Ok(false) };
    let held = located.as_ref().map_or(0, |located| located.index);
    let has_newer_checkpoint = log.starts().any(|start| {
        let has = |name: String| snaps.join(name).exists();
        start.index > held
            && has(snap::image_name(start.index))
            && has(snap::sums_name(start.index))
            && log.check(start).is_ok()
    });
    if has_newer_checkpoint {
        return Ok(false);
    }
    located.map(|_| true).map_err(|why| {
        format!(
            "cannot read {}: {why}. If other members are healthy, move {} away and let this member join again. If none \
             is: `etcdutl salvage` saves the log's content, and `etcdutl snapshot restore` creates a new data directory \
             from that or from an older snapshot",
            backend.display(),
            member.display()
        )
    })
}

async fn import(data_dir: &Path, member: &Path, dialer: &Dialer) -> Result<(), String> {
    let dir = data_dir.display();
    let elsewhere = |why: String| {
        format!("{why}; `etcdutl import --from-data-dir {dir} --data-dir NEW` imports into another directory")
    };
    can_move(data_dir, member).map_err(elsewhere)?;
    tracing::info!("data-dir" = %data_dir.display(), "importing etcd data");
    let (old_snaps, old_wals) = (member.join("snap"), member.join("wal"));
    let source = read(&old_snaps, &old_wals, log)?;
    let index = source.index();
    let others = net::versions(&source.members_too_old(), Asker::Founder, dialer).await;
    if others
        .iter()
        .any(|(_, versions)| Version::parse(&versions.server).is_some_and(|version| version < PEER_MIN))
    {
        return Err(format!(
            "the cluster has members of etcd before {PEER_MIN}, which would crash on entries that this server writes. \
             Upgrade them first, or stop all members and start this server on each data directory"
        ));
    }

    let work = data_dir.join(WORK);
    let draft = work.join("member");
    files::make_folder(&draft)?;
    // The marker comes first: a non-empty folder without it counts as the old one.
    let marker = draft.join(MARKER);
    File::create(&marker).map_err(|error| describe("create", &marker, &error))?;
    files::sync_folder(&draft)?;
    let (snaps, wals) = (draft.join("snap"), draft.join("wal"));
    make_like(&old_snaps, &snaps)?;
    make_like(&old_wals, &wals)?;
    let lock = source.write(&snaps, &wals).map_err(elsewhere)?;
    for folder in [&draft, &work, data_dir] {
        files::sync_folder(folder)?;
    }

    // Relative links must survive the move to another folder.
    make_absolute(&old_snaps)?;
    make_absolute(&old_wals)?;
    if renameat_with(CWD, &draft, CWD, member, RenameFlags::EXCHANGE).is_err() {
        // The file system does not support the exchange.
        rename(member, &work.join(ORIGINAL))?;
    }
    files::sync_folder(&work)?;
    files::sync_folder(data_dir)?;
    complete(data_dir)?;
    drop(lock);
    tracing::info!("data-dir" = %data_dir.display(), "snapshot-index" = index, "imported etcd data");
    Ok(())
}

/// Completes an import whose new folder is in place, and removes any other.
fn complete(data_dir: &Path) -> Result<(), String> {
    let (member, work) = (data_dir.join("member"), data_dir.join(WORK));
    let (draft, original) = (work.join("member"), work.join(ORIGINAL));
    if original.exists() && !member.exists() {
        rename(&draft, &member)?;
    }
    if original.exists() {
        rename(&original, &draft)?;
    }
    if draft.join(MARKER).exists() || files::is_empty_or_absent(&draft) {
        return if work.exists() { remove_draft(data_dir, &work) } else { remove_marker(&member) };
    }
    let aside = files::free_name(data_dir, ASIDE);
    rename(&work, &aside)?;
    for name in ["snap", "wal"] {
        let link = aside.join("member").join(name);
        if let (true, Ok(folder)) = (link.is_symlink(), fs::canonicalize(&link)) {
            point(data_dir, &link, &folder)?;
        }
    }
    remove_marker(&member)?;
    tracing::info!(
        path = %aside.display(),
        "kept the original files; to go back, start etcd with this path as its data directory"
    );
    Ok(())
}

fn remove_marker(member: &Path) -> Result<(), String> {
    files::remove(&member.join(MARKER), fs::remove_file)
}

fn remove_draft(data_dir: &Path, work: &Path) -> Result<(), String> {
    for name in ["snap", "wal"] {
        let Ok(elsewhere) = fs::read_link(work.join("member").join(name)) else { continue };
        // In a copy of the data directory, the link can lead to the original's draft.
        let own = own_folder(data_dir, &format!("member/{name}"))?;
        if own.is_some() && elsewhere.parent() == own.as_deref() {
            files::remove(&elsewhere, fs::remove_dir_all)?;
        }
    }
    files::remove(work, fs::remove_dir_all)
}

/// The exchange needs all folders on one file system.
fn can_move(data_dir: &Path, member: &Path) -> Result<(), String> {
    let facts = |path: &Path| fs::symlink_metadata(path).map_err(|error| describe("stat", path, &error));
    let disk = facts(&fs::canonicalize(data_dir).unwrap_or_else(|_| data_dir.to_path_buf()))?.dev();
    for path in [member.to_path_buf(), member.join("snap"), member.join("wal")] {
        let found = facts(&path)?;
        if found.dev() != disk || (found.is_symlink() && path == member) {
            return Err(format!("{} is another file system", path.display()));
        }
        let inside =
            |target: PathBuf| fs::canonicalize(member).is_ok_and(|member| target.starts_with(member));
        if found.is_symlink() && fs::canonicalize(&path).is_ok_and(inside) {
            return Err(format!("{} leads to another folder in {}", path.display(), member.display()));
        }
    }
    Ok(())
}

/// Creates a folder beside its predecessor; if that is a symbolic link, beside the link's target.
fn make_like(old: &Path, new: &Path) -> Result<(), String> {
    if fs::read_link(old).is_err() {
        return files::make_folder(new);
    }
    let elsewhere = fs::canonicalize(old).map_err(|error| describe("open", old, &error))?;
    let folder = files::free_name(&elsewhere, IMPORTED);
    symlink(&folder, new).map_err(|error| describe("symlink", new, &error))?;
    files::make_folder(&folder)?;
    files::sync_folder(&elsewhere)
}

/// Makes a symbolic link independent of its location.
fn make_absolute(link: &Path) -> Result<(), String> {
    if !fs::read_link(link).is_ok_and(|place| place.is_relative()) {
        return Ok(());
    }
    relink(link, &fs::canonicalize(link).map_err(|error| describe("symlink", link, &error))?)
}

/// Renames durably.
fn rename(from: &Path, to: &Path) -> Result<(), String> {
    fs::rename(from, to).map_err(|error| describe("rename", from, &error))?;
    for path in [from, to] {
        if let Some(folder) = path.parent() {
            files::sync_folder(folder)?;
        }
    }
    Ok(())
}

/// Opens etcd's backend file and locks it as etcd does, so that the two servers exclude each other. In detcd's directories the
/// file is empty: etcd refuses to start without it, and replaces it by the newest checkpoint. Returns `None` if it is missing
/// and `may_create` is false.
pub fn backend_file(data_dir: &Path, may_create: bool) -> Result<Option<File>, String> {
    let snaps = data_dir.join(snap::FOLDER);
    if may_create {
        files::make_folder(&snaps)?;
    }
    let path = snaps.join(snap::BACKEND);
    let file = match OpenOptions::new().read(true).append(true).create(may_create).mode(0o600).open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && !may_create => return Ok(None),
        opened => opened.map_err(|error| describe("open", &path, &error))?,
    };
    flock(&file, FlockOperation::NonBlockingLockExclusive)
        .map_err(|_| format!("{} is in use by another process", path.display()))?;
    Ok(Some(file))
}

fn log(level: &str, message: &str, fields: &serde_json::Value) {
    if level == "warn" {
        tracing::warn!(details = %fields, "{message}");
    } else {
        tracing::info!(details = %fields, "{message}");
    }
}
