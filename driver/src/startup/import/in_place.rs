//! Imports the data directory of an etcd member in place, when the server starts on it.
//!
//! Writes a new `member` directory beside the old one, fsyncs it and swaps the two. The old directory is kept under
//! another name, and etcd can start on it again. After a crash, either the old directory is in place and the next start
//! repeats the import, or the new directory is, and the next start moves the old one to its final name.
use super::{lock, read};
use crate::{
    Level,
    startup::{
        Asker, FileType, Files, Host,
        text::describe,
        wal_dir::{IMPORTED, claim, dedicate, own_folder, point, relink},
    },
};
use detcd_core::{
    Line,
    checkpoint::{Located, snap},
    version::{PEER_MIN, Version},
};
use std::path::{Path, PathBuf};

/// The temporary directory in which the new `member` directory is built.
const WORK: &str = "import.tmp";
/// A marker file that stays in the new `member` directory until the import is complete.
const MARKER: &str = "importing";
/// The directory that keeps etcd's original files after the import.
const ASIDE: &str = "before-import";
/// The old `member` directory's temporary name on file systems without atomic exchange.
const ORIGINAL: &str = "original";

/// Imports the data directory if it belongs to etcd. First completes or rolls back an interrupted import. The caller
/// has locked the directory. `wal_dir` is `--wal-dir`; `is_copy` says that `member/wal` links to another data
/// directory's WAL.
pub async fn in_place(
    fs: Files<'_>,
    host: &dyn Host,
    data_dir: &Path,
    wal_dir: Option<&Path>,
    is_copy: bool,
) -> Result<(), String> {
    complete(fs, data_dir)?;
    dedicate(fs, data_dir, wal_dir, is_copy)?;
    let member = data_dir.join("member");
    if !is_of_etcd(fs, &member)? {
        return claim(fs, data_dir);
    }
    import(fs, host, data_dir, &member).await.map_err(|why| {
        let dir = data_dir.display();
        // Removes the incomplete import; if that fails, the next start does.
        let more = complete(fs, data_dir).err().map_or_else(String::new, |more| format!("; {more}"));
        format!("cannot import the etcd data in {dir}: {why}{more}. The original files are unchanged")
    })?;
    dedicate(fs, data_dir, wal_dir, false)?;
    claim(fs, data_dir)
}

/// Whether etcd wrote the newest state in this `member` directory.
fn is_of_etcd(fs: Files, member: &Path) -> Result<bool, String> {
    let (snaps, wals) = (member.join("snap"), member.join("wal"));
    // Recovery reports a missing or corrupt WAL later.
    if !fs.has_own_backend(&snaps) || !fs.is_dir(&wals) {
        return Ok(false);
    }
    let backend = snaps.join(snap::BACKEND);
    // Lock the backend file before reading it: a running etcd modifies it.
    let _lock = lock(fs, &backend)?;
    let located = fs.locate(&backend);
    if let Ok(Located { index, term, is_changed: false }) = located
        && (index == 0 || fs.exists(snaps.join(snap::file_name(term, index))))
    {
        // A restore, an import or a migration created the file, and etcd has not run since.
        return Ok(false);
    }
    let held = located.as_ref().map_or(0, |located| located.index);
    let Ok(log) = fs.replay(&wals, held) else { return Ok(false) };
    let has_newer_checkpoint = log.starts().any(|start| {
        let has = |name: String| fs.exists(snaps.join(name));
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

async fn import(fs: Files<'_>, host: &dyn Host, data_dir: &Path, member: &Path) -> Result<(), String> {
    let dir = data_dir.display();
    let elsewhere = |why: String| {
        format!("{why}; `etcdutl import --from-data-dir {dir} --data-dir NEW` imports into another directory")
    };
    can_move(fs, data_dir, member).map_err(elsewhere)?;
    fs.log(Level::Info, Line::new("importing etcd data").text("data-dir", &dir));
    let (old_snaps, old_wals) = (member.join("snap"), member.join("wal"));
    let source = read(fs, &old_snaps, &old_wals)?;
    source.require_memory(fs)?;
    let index = source.index();
    let others = host.versions(&source.members_too_old(), Asker::Founder).await;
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
    fs.make_folder(&draft)?;
    // Create the marker first: a non-empty directory without it is treated as etcd's original.
    fs.mark(&draft.join(MARKER))?;
    // Carry over the forced-cluster marker, so that a directory on which etcd has run since is not forced again.
    if fs.exists(data_dir.join(crate::startup::forcing::MARK)) {
        fs.mark(&work.join(crate::startup::forcing::MARK))?;
    }
    let (snaps, wals) = (draft.join("snap"), draft.join("wal"));
    make_like(fs, &old_snaps, &snaps)?;
    make_like(fs, &old_wals, &wals)?;
    let lock = source.write(fs, &snaps, &wals).map_err(elsewhere)?;
    for folder in [&draft, &work, data_dir] {
        fs.sync_folder(folder)?;
    }

    // Relative symlinks would break when the old `member` directory is moved.
    make_absolute(fs, &old_snaps)?;
    make_absolute(fs, &old_wals)?;
    fs.sync_folder(member)?;
    if fs.exchange(&draft, member).is_err() {
        // The file system has no atomic exchange: fall back to plain renames.
        fs.move_to(member, &work.join(ORIGINAL))?;
    }
    fs.sync_folder(&work)?;
    fs.sync_folder(data_dir)?;
    complete(fs, data_dir)?;
    drop(lock);
    fs.log(Level::Info, Line::new("imported etcd data").text("data-dir", &dir).with("snapshot-index", index));
    Ok(())
}

/// Completes an import whose new `member` directory is in place, and rolls back an import that did not get that far.
fn complete(fs: Files, data_dir: &Path) -> Result<(), String> {
    let (member, work) = (data_dir.join("member"), data_dir.join(WORK));
    let (draft, original) = (work.join("member"), work.join(ORIGINAL));
    if fs.exists(&work) {
        // The steps below rely on renames that a killed process may not have fsynced.
        fs.sync_folder(&work)?;
    }
    if fs.exists(&original) && !fs.exists(&member) {
        fs.move_to(&draft, &member)?;
    }
    if fs.exists(&original) {
        fs.move_to(&original, &draft)?;
    }
    if fs.exists(draft.join(MARKER)) || fs.is_empty_or_absent(&draft) {
        return if fs.exists(&work) { remove_draft(fs, data_dir, &work) } else { remove_marker(fs, &member) };
    }
    let aside = fs.free_name(data_dir, ASIDE);
    fs.move_to(&work, &aside)?;
    for name in ["snap", "wal"] {
        let link = aside.join("member").join(name);
        if let (true, Ok(folder)) = (fs.is_symlink(&link), fs.canonicalize(&link)) {
            point(fs, data_dir, &link, &folder)?;
        }
    }
    remove_marker(fs, &member)?;
    let line =
        Line::new("kept the original files; to go back, start etcd with this path as its data directory");
    fs.log(Level::Info, line.text("path", aside.display()));
    Ok(())
}

fn remove_marker(fs: Files, member: &Path) -> Result<(), String> {
    fs.remove_file(&member.join(MARKER))
}

fn remove_draft(fs: Files, data_dir: &Path, work: &Path) -> Result<(), String> {
    for name in ["snap", "wal"] {
        let Ok(elsewhere) = fs.read_link(&work.join("member").join(name)) else { continue };
        // In a copied data directory, the symlink may point to the original's unfinished import, which must be kept.
        let own = own_folder(fs, data_dir, &format!("member/{name}"))?;
        if own.is_some() && elsewhere.parent() == own.as_deref() {
            fs.remove_all(&elsewhere)?;
        }
    }
    let draft = work.join("member");
    if fs.exists(&draft) {
        // Remove the marker last: without it, the remaining files would be mistaken for etcd's.
        let names = fs.names(&draft)?;
        names.iter().filter(|name| *name != MARKER).try_for_each(|name| fs.remove_all(&draft.join(name)))?;
        fs.sync_folder(&draft)?;
    }
    fs.remove_all(work)
}

/// Checks that the `member` directory can be swapped, which needs all its directories on one file system.
fn can_move(fs: Files, data_dir: &Path, member: &Path) -> Result<(), String> {
    let facts = |path: &Path| fs.lstat(path).map_err(|error| describe("stat", path, &error));
    let disk = facts(&fs.canonicalize(data_dir).unwrap_or_else(|_| data_dir.to_path_buf()))?.device;
    for path in [member.to_path_buf(), member.join("snap"), member.join("wal")] {
        let found = facts(&path)?;
        if found.device != disk || (found.kind == FileType::Symlink && path == member) {
            return Err(format!("{} is another file system", path.display()));
        }
        let inside = |target: PathBuf| fs.canonicalize(member).is_ok_and(|member| target.starts_with(member));
        if found.kind == FileType::Symlink && fs.canonicalize(&path).is_ok_and(inside) {
            return Err(format!("{} leads to another folder in {}", path.display(), member.display()));
        }
    }
    Ok(())
}

/// Creates the directory `new`. If `old` is a symlink, `new` becomes a symlink to a new subdirectory of its target.
fn make_like(fs: Files, old: &Path, new: &Path) -> Result<(), String> {
    if fs.read_link(old).is_err() {
        return fs.make_folder(new);
    }
    let elsewhere = fs.canonicalize(old).map_err(|error| describe("open", old, &error))?;
    let folder = fs.free_name(&elsewhere, IMPORTED);
    fs.symlink(&folder, new).map_err(|error| describe("symlink", new, &error))?;
    fs.make_folder(&folder)?;
    fs.sync_folder(&elsewhere)
}

/// Rewrites a relative symlink as an absolute one, so that it can be moved.
fn make_absolute(fs: Files, link: &Path) -> Result<(), String> {
    if !fs.read_link(link).is_ok_and(|place| place.is_relative()) {
        return Ok(());
    }
    relink(fs, link, &fs.canonicalize(link).map_err(|error| describe("symlink", link, &error))?)
}
