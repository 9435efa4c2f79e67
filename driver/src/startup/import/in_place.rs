//! Keeps a way back when the server first starts on the data directory of an etcd member. Without ample room for it,
//! recovery opens etcd's files as they are.
//!
//! Writes a new `member` directory beside the old one, fsyncs it and swaps the two. The old directory is kept under
//! another name, and etcd can start on it again. After a crash, either the old directory is in place and the next start
//! repeats the import, or the new directory is, and the next start moves the old one to its final name.
use super::{lock, read, require_space};
use crate::{
    Level,
    startup::{
        BootstrapRole, FileType, Files, Host,
        files::parent_of,
        text::format_path_error,
        wal_dir::{
            IMPORTED_DIR, claim_external_dirs, ensure_symlink, link_wal_dir, owned_dir, replace_symlink,
        },
    },
};
use detcd_backend::Origin;
use detcd_core::{
    Line,
    checkpoint::snap,
    version::{PEER_VERSION_MIN, Version},
};
use std::path::{Path, PathBuf};

/// The temporary directory in which the new `member` directory is built.
const WORK_DIR: &str = "import.tmp";
/// A marker file that stays in the new `member` directory until the import is complete.
const MARKER_FILE: &str = "importing";
/// The directory that keeps etcd's original files after the import.
const BACKUP_DIR: &str = "before-import";
/// The old `member` directory's temporary name on file systems without atomic exchange.
const ORIGINAL_TEMP_DIR: &str = "original";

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
    complete_or_roll_back(fs, data_dir)?;
    link_wal_dir(fs, data_dir, wal_dir, is_copy)?;
    let member = data_dir.join("member");
    if !is_written_by_etcd(fs, &member)? {
        return claim_external_dirs(fs, data_dir);
    }
    import(fs, host, data_dir, &member).await.map_err(|reason| {
        let dir = data_dir.display();
        // Removes the incomplete import; if that fails, the next start does.
        let cleanup_error = complete_or_roll_back(fs, data_dir)
            .err()
            .map_or_else(String::new, |cleanup_error| format!("; {cleanup_error}"));
        format!(
            "cannot import the etcd data in {dir}: {reason}{cleanup_error}. The original files are unchanged"
        )
    })?;
    link_wal_dir(fs, data_dir, wal_dir, false)?;
    claim_external_dirs(fs, data_dir)
}

/// Whether this server has run in a `member` directory.
fn has_run(fs: Files, member: &Path) -> bool {
    fs.exists(member.join("incarnations"))
}

/// Fails unless the member has as much room left for its own growth as the copy takes.
fn check_room(fs: Files, member: &Path) -> Result<(), String> {
    let bytes = fs.metadata(member.join("snap").join(snap::BACKEND_FILE)).map_or(0, |backend| backend.len);
    require_space(fs, &member.join("snap"), 2 * bytes)
}

/// Whether etcd wrote the newest state in this `member` directory.
fn is_written_by_etcd(fs: Files, member: &Path) -> Result<bool, String> {
    let (snap_dir, wal_dir) = (member.join("snap"), member.join("wal"));
    // Recovery reports a missing or corrupt WAL later.
    if !fs.has_independent_backend(&snap_dir) || !fs.is_dir(&wal_dir) {
        return Ok(false);
    }
    let backend = snap_dir.join(snap::BACKEND_FILE);
    // Lock the backend file before reading it: a running etcd modifies it.
    let _lock = lock(fs, &backend)?;
    let located = fs.read_log_position(&backend);
    // A restore or a tool has created such a file, and etcd has not run since.
    let is_restored = || {
        located
            .as_ref()
            .is_ok_and(|at| at.index == 0 || fs.exists(snap_dir.join(snap::file_name(at.term, at.index))))
    };
    match fs.origin(&backend)? {
        Some(Origin::Own) => return Ok(false),
        // Not simulated: a backend that is an unmodified image, or that has no valid meta page.
        Some(Origin::Image) | None if has_run(fs, member) || is_restored() => return Ok(false),
        _ => {}
    }
    let backend_index = located.as_ref().map_or(0, |located| located.index);
    let Ok(wal) = fs.replay_wal(&wal_dir, backend_index) else { return Ok(false) };
    let has_newer_checkpoint = wal.committed_checkpoints().any(|start| {
        let has = |name: String| fs.exists(snap_dir.join(name));
        start.index > backend_index
            && has(snap::image_name(start.index))
            && has(snap::checksums_name(start.index))
            && wal.check_continues_from(start).is_ok()
    });
    if has_newer_checkpoint {
        return Ok(false);
    }
    located.map(|_| true).map_err(|reason| {
        format!(
            "cannot read {}: {reason}. If other members are healthy, move {} away and let this member join again. If none \
             is: `etcdutl salvage` saves the log's content, and `etcdutl snapshot restore` creates a new data directory \
             from that or from an older snapshot",
            backend.display(),
            member.display()
        )
    })
}

async fn import(fs: Files<'_>, host: &dyn Host, data_dir: &Path, member: &Path) -> Result<(), String> {
    let dir = data_dir.display();
    let elsewhere = |reason: String| {
        format!(
            "{reason}; `etcdutl import --from-data-dir {dir} --data-dir NEW` imports into another directory"
        )
    };

    let (old_snap_dir, old_wal_dir) = (member.join("snap"), member.join("wal"));
    let source = read(fs, &old_snap_dir, &old_wal_dir)?;
    source.require_memory(fs)?;
    let index = source.index();
    let others = host.versions(&source.members_too_old(), BootstrapRole::Founder).await;
    if others.iter().any(|(_, versions)| {
        Version::parse(&versions.server).is_some_and(|version| version < PEER_VERSION_MIN)
    }) {
        return Err(format!(
            "the cluster has members of etcd before {PEER_VERSION_MIN}, which would crash on entries that this server writes. \
             Upgrade them first, or stop all members and start this server on each data directory"
        ));
    }

    let can_move = check_movable(fs, data_dir, member);
    let can_copy = can_move.clone().and_then(|()| check_room(fs, member));
    // A WAL that stays also serves lagging peers with the entries before its last snapshot.
    let keeps_wal = has_run(fs, member) || can_copy.is_err();
    if source.needs_conversion
        || keeps_wal && fs.replay_wal(&old_wal_dir, 0)?.entries.iter().any(super::is_v2_write)
    {
        // Not simulated: a conversion in an unmovable directory; below, no conversion after detcd has run here.
        can_move.map_err(elsewhere)?;
    } else if has_run(fs, member) {
        return Ok(());
    } else if let Err(reason) = can_copy {
        fs.log(
            Level::Warn,
            Line::new("using etcd's files in place, without keeping a copy")
                .with_text("data-dir", &dir)
                .with_text("reason", reason),
        );
        return Ok(());
    }
    fs.log(Level::Info, Line::new("importing etcd data").with_text("data-dir", &dir));
    // A rollback and the backup rely on symlinks that a killed process may not have fsynced.
    fs.fsync_dir(member)?;
    let work = data_dir.join(WORK_DIR);
    let staging_dir = work.join("member");
    fs.create_dir_all(&staging_dir)?;
    // Create the marker first: a non-empty directory without it is treated as etcd's original.
    fs.create_marker(&staging_dir.join(MARKER_FILE))?;
    // Carry over the forced-cluster marker, so that a directory on which etcd has run since is not forced again.
    if fs.exists(data_dir.join(crate::startup::force_new_cluster::MARKER_FILE)) {
        fs.create_marker(&work.join(crate::startup::force_new_cluster::MARKER_FILE))?;
    }
    let (snap_dir, wal_dir) = (staging_dir.join("snap"), staging_dir.join("wal"));
    create_dir_like(fs, &old_snap_dir, &snap_dir)?;
    create_dir_like(fs, &old_wal_dir, &wal_dir)?;
    let lock = source.write(fs, &snap_dir, &wal_dir).map_err(elsewhere)?;
    for directory in [&staging_dir, &work, data_dir] {
        fs.fsync_dir(directory)?;
    }

    // Relative symlinks would break when the old `member` directory is moved.
    make_absolute(fs, &old_snap_dir)?;
    make_absolute(fs, &old_wal_dir)?;
    if fs.exchange(&staging_dir, member).is_err() {
        // The file system has no atomic exchange: fall back to plain renames.
        fs.rename_durably(member, &work.join(ORIGINAL_TEMP_DIR))?;
    }
    fs.fsync_dir(&work)?;
    fs.fsync_dir(data_dir)?;
    complete_or_roll_back(fs, data_dir)?;
    drop(lock);
    fs.log(
        Level::Info,
        Line::new("imported etcd data").with_text("data-dir", &dir).with("snapshot-index", index),
    );
    Ok(())
}

/// Completes an import whose new `member` directory is in place, and rolls back an import that did not get that far.
fn complete_or_roll_back(fs: Files, data_dir: &Path) -> Result<(), String> {
    let (member, work) = (data_dir.join("member"), data_dir.join(WORK_DIR));
    let (staging_dir, original) = (work.join("member"), work.join(ORIGINAL_TEMP_DIR));
    if fs.exists(&work) {
        // The steps below rely on renames that a killed process may not have fsynced.
        fs.fsync_dir(&work)?;
    }
    if fs.exists(&original) && !fs.exists(&member) {
        fs.rename_durably(&staging_dir, &member)?;
    }
    if fs.exists(&original) {
        fs.rename_durably(&original, &staging_dir)?;
    }
    if fs.exists(staging_dir.join(MARKER_FILE)) || fs.is_empty_or_absent(&staging_dir) {
        return if fs.exists(&work) {
            remove_staging_dir(fs, data_dir, &work)
        } else {
            remove_marker(fs, &member)
        };
    }
    let backup_dir = fs.unused_path(data_dir, BACKUP_DIR);
    fs.rename_durably(&work, &backup_dir)?;
    for name in ["snap", "wal"] {
        let link = backup_dir.join("member").join(name);
        if let (true, Ok(directory)) = (fs.is_symlink(&link), fs.canonicalize(&link)) {
            ensure_symlink(fs, data_dir, &link, &directory)?;
        }
    }
    remove_marker(fs, &member)?;
    let line =
        Line::new("kept the original files; to go back, start etcd with this path as its data directory");
    fs.log(Level::Info, line.with_text("path", backup_dir.display()));
    Ok(())
}

fn remove_marker(fs: Files, member: &Path) -> Result<(), String> {
    fs.remove_file(&member.join(MARKER_FILE))
}

fn remove_staging_dir(fs: Files, data_dir: &Path, work: &Path) -> Result<(), String> {
    for name in ["snap", "wal"] {
        let Ok(elsewhere) = fs.read_link(&work.join("member").join(name)) else { continue };
        // In a copied data directory, the symlink may point to the original's unfinished import, which must be kept.
        let own = owned_dir(fs, data_dir, &format!("member/{name}"))?;
        // Not simulated: a symlink to a directory that this one does not own; I/O errors of resolving and listing.
        if own.is_some() && elsewhere.parent() == own.as_deref() {
            fs.remove_all(&elsewhere)?;
            // The directory must not outlive its symlink.
            fs.fsync_dir(parent_of(&elsewhere))?;
        }
    }
    let staging_dir = work.join("member");
    if fs.exists(&staging_dir) {
        // Remove the marker last: without it, the remaining files would be mistaken for etcd's.
        let names = fs.list_sorted(&staging_dir)?;
        names
            .iter()
            .filter(|name| *name != MARKER_FILE)
            .try_for_each(|name| fs.remove_all(&staging_dir.join(name)))?;
        fs.fsync_dir(&staging_dir)?;
    }
    fs.remove_all(work)
}

/// Checks that the `member` directory can be swapped, which needs all its directories on one file system.
fn check_movable(fs: Files, data_dir: &Path, member: &Path) -> Result<(), String> {
    let lstat = |path: &Path| fs.lstat(path).map_err(|error| format_path_error("stat", path, &error));
    let disk = lstat(&fs.canonicalize(data_dir).unwrap_or_else(|_| data_dir.to_path_buf()))?.device;
    for path in [member.to_path_buf(), member.join("snap"), member.join("wal")] {
        let found = lstat(&path)?;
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
fn create_dir_like(fs: Files, old: &Path, new: &Path) -> Result<(), String> {
    if fs.read_link(old).is_err() {
        return fs.create_dir_all(new);
    }
    let elsewhere = fs.canonicalize(old).map_err(|error| format_path_error("open", old, &error))?;
    let directory = fs.unused_path(&elsewhere, IMPORTED_DIR);
    fs.symlink(&directory, new).map_err(|error| format_path_error("symlink", new, &error))?;
    // A rollback finds the directory only through the symlink, and would otherwise leave a copy of the keyspace behind.
    fs.fsync_dir(parent_of(new))?;
    fs.create_dir_all(&directory)?;
    fs.fsync_dir(&elsewhere)
}

/// Rewrites a relative symlink as an absolute one, so that it can be moved.
fn make_absolute(fs: Files, link: &Path) -> Result<(), String> {
    if !fs.read_link(link).is_ok_and(|target| target.is_relative()) {
        return Ok(());
    }
    // Not simulated: a relative symlink that cannot be resolved.
    replace_symlink(
        fs,
        link,
        &fs.canonicalize(link).map_err(|error| format_path_error("symlink", link, &error))?,
    )
}
