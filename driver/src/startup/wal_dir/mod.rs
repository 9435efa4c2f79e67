//! `--wal-dir`: a WAL outside `member/wal`.
//!
//! `member/wal` is a symlink to the given directory, so every tool finds the WAL, and a start without the flag keeps
//! using it. A start never creates a new WAL for existing member data, and never uses another data directory's WAL.
mod links;
mod owner;

pub(super) use links::{ensure_symlink, replace_symlink};

use super::{
    Files, self_restore,
    text::{format_path_error, shell_quote},
};
use crate::Level;
use detcd_core::{
    Line,
    checkpoint::{BackendPosition, snap},
    wal::SegmentName,
};
use links::{Location, ResolvedDir, WAL_DIR, location, resolve_member_dir, try_canonicalize};
use owner::{ForeignOwner, is_same_inode};
use std::path::{Path, PathBuf};

/// The subdirectory that receives the imported WAL if `member/wal` is a symlink.
pub(super) const IMPORTED_DIR: &str = "imported";
/// The subdirectory of `--wal-dir` that keeps etcd's original WAL after an import.
const BACKUP_DIR: &str = "before-import";
/// Temporary names of the old and the new WAL's directories while they are swapped.
const OLD_WAL_TEMP_DIR: &str = "import.old";
const NEW_WAL_TEMP_DIR: &str = "import.new";

/// The action that sets up `member/wal` at startup.
enum WalDirAction {
    /// Do nothing: `member/wal` is an ordinary directory, or missing.
    NoSymlink,
    /// `member/wal` already resolves to this directory.
    KeepSymlink(PathBuf),
    /// Swap the imported WAL, which is in a subdirectory of `--wal-dir`, with etcd's WAL, or resume an interrupted
    /// swap.
    SwapImportedWal { dedicated_dir: PathBuf, imported: Option<PathBuf> },
    /// Make `member/wal` a symlink to this directory.
    CreateSymlink(PathBuf),
}

/// Fails if a start on this data directory would use another data directory's WAL, or miss its WAL. Changes nothing.
///
/// Returns whether `member/wal` links to another data directory's WAL, which `wal_dir_flag` replaces. Call this before
/// locking the directory, which can destroy the evidence.
pub(super) fn check(fs: Files, data_dir: &Path, wal_dir_flag: Option<&Path>) -> Result<bool, String> {
    choose_action(fs, data_dir, wal_dir_flag, false)?;
    Ok(matches!(
        resolve_member_dir(fs, data_dir, WAL_DIR)?,
        Some(ResolvedDir { location: Location::Foreign(_), .. })
    ))
}

/// Fails if `member/snap` leads to the checkpoints of another data directory.
pub fn check_snap_dir(fs: Files, data_dir: &Path) -> Result<(), String> {
    match resolve_member_dir(fs, data_dir, snap::SNAP_DIR)? {
        Some(ResolvedDir { dir, location: Location::Foreign(other) }) => {
            Err(copied_dir_error(fs, data_dir, snap::SNAP_DIR, &dir, &other))
        }
        _ => Ok(()),
    }
}

/// Links `member/wal` to `--wal-dir`. The caller has locked the data directory.
///
/// Fails if this member's WAL is elsewhere or missing, or if the directory holds another member's WAL. `is_copy` is the
/// result of [`check`].
pub(super) fn link_wal_dir(
    fs: Files,
    data_dir: &Path,
    wal_dir_flag: Option<&Path>,
    is_copy: bool,
) -> Result<(), String> {
    let link = data_dir.join(WAL_DIR);
    let dedicated_dir = match choose_action(fs, data_dir, wal_dir_flag, is_copy)? {
        WalDirAction::NoSymlink => return Ok(()),
        WalDirAction::SwapImportedWal { dedicated_dir, imported } => {
            return swap_wals(fs, data_dir, &dedicated_dir, imported);
        }
        WalDirAction::KeepSymlink(dir) => dir,
        WalDirAction::CreateSymlink(wal_dir_flag) => {
            fs.create_dir_all(&wal_dir_flag)?;
            fs.create_dir_all(&data_dir.join("member"))?;
            let dedicated_dir = fs
                .canonicalize(&wal_dir_flag)
                .map_err(|error| format_path_error("open", &wal_dir_flag, &error))?;
            if !fs.is_symlink(&link) {
                if try_canonicalize(fs, &link)?.as_ref() == Some(&dedicated_dir) {
                    return Ok(());
                }
                fs.remove_dir(&link)?;
            }
            owner::release_if_emptied(fs, &dedicated_dir)?;
            dedicated_dir
        }
    };
    if ensure_symlink(fs, data_dir, &link, &dedicated_dir)? {
        let line = Line::new("linked the dedicated WAL directory").with_text("path", link.display());
        fs.log(Level::Info, line.with_text("wal-dir", dedicated_dir.display()));
    }
    Ok(())
}

/// Records this data directory as the owner of its external WAL and snap directories, so that a copy of it cannot use
/// them.
pub(super) fn claim_external_dirs(fs: Files, data_dir: &Path) -> Result<(), String> {
    for name in [WAL_DIR, snap::SNAP_DIR] {
        let Some(ResolvedDir { dir, location: Location::Outside }) = resolve_member_dir(fs, data_dir, name)?
        else {
            continue;
        };
        if let Err(error) = owner::claim(fs, data_dir, &dir) {
            // Only warn, so that a member with a full disk can still start.
            fs.log(
                Level::Warn,
                Line::new("a copy of this data directory would use the same log").with_text("error", error),
            );
        }
    }
    Ok(())
}

/// The directory that `member/wal` or `member/snap` resolves to, unless another data directory owns it.
pub(super) fn owned_dir(fs: Files, data_dir: &Path, name: &str) -> Result<Option<PathBuf>, String> {
    // Not simulated: an I/O error while resolving the directory.
    let found = resolve_member_dir(fs, data_dir, name)?
        .filter(|found| !matches!(found.location, Location::Foreign(_)));
    Ok(found.map(|found| found.dir))
}

/// Links `member/wal` to a WAL that a restore wrote elsewhere. The WAL stays unowned until the first start, because the
/// restored data directory may still be copied into place.
pub(super) fn link_restored(fs: Files, data_dir: &Path, wal: &Path) -> Result<(), String> {
    let link = data_dir.join(WAL_DIR);
    if fs.exists(&link) {
        return Ok(());
    }
    let wal = fs.canonicalize(wal).map_err(|error| format_path_error("open", wal, &error))?;
    ensure_symlink(fs, data_dir, &link, &wal)?;
    if let Location::Inside = location(fs, data_dir, WAL_DIR, &wal) {
        Ok(())
    } else {
        owner::mark_unowned(fs, &wal)
    }
}

/// The WAL directory of a stopped member, for read-only tools.
pub fn resolve_for_reading(fs: Files, data_dir: &Path, warn: impl FnOnce(String)) -> PathBuf {
    match resolve_member_dir(fs, data_dir, WAL_DIR) {
        Ok(Some(found)) => {
            if let Location::Foreign(other) = found.location {
                warn(format!("{} is the log of {}", found.dir.display(), describe_owner(&other)));
            }
            found.dir
        }
        _ => data_dir.join(WAL_DIR),
    }
}

fn choose_action(
    fs: Files,
    data_dir: &Path,
    wal_dir_flag: Option<&Path>,
    is_copy: bool,
) -> Result<WalDirAction, String> {
    check_snap_dir(fs, data_dir)?;
    let link = data_dir.join(WAL_DIR);
    let (own, foreign) = match resolve_member_dir(fs, data_dir, WAL_DIR)? {
        Some(ResolvedDir { dir, location: Location::Foreign(other) }) => (None, Some((dir, other))),
        Some(ResolvedDir { location: Location::Outside, .. }) if is_copy => (None, None),
        found => (found.map(|found| found.dir), None),
    };
    let refuse = |foreign: Option<(PathBuf, ForeignOwner)>| match foreign {
        Some((dir, other)) => Err(copied_dir_error(fs, data_dir, WAL_DIR, &dir, &other)),
        None => Ok(()),
    };
    let keep = |own: Option<PathBuf>| {
        if !fs.is_symlink(&link) {
            return Ok(WalDirAction::NoSymlink);
        }
        require_wal(fs, data_dir, own.as_ref().unwrap_or(&link))?;
        Ok(own.map_or(WalDirAction::NoSymlink, WalDirAction::KeepSymlink))
    };
    let Some(wal_dir_flag) = wal_dir_flag else {
        refuse(foreign)?;
        return keep(own);
    };
    let is_used = own.as_deref().map_or(Ok(false), |own| fs.has_wal(own))?;
    if let Some(dedicated_dir) = try_canonicalize(fs, wal_dir_flag)? {
        let is_import = |own: &PathBuf| {
            let name = own.strip_prefix(&dedicated_dir).unwrap_or(Path::new("")).to_string_lossy();
            name.starts_with(IMPORTED_DIR) && !name.contains('/')
        };
        if is_used && own.as_ref().is_some_and(is_import) {
            return Ok(WalDirAction::SwapImportedWal { dedicated_dir, imported: own });
        }
        if own.as_ref().is_some_and(|own| is_same_inode(fs, own, &dedicated_dir))
            && !fs.exists(dedicated_dir.join(NEW_WAL_TEMP_DIR))
        {
            return keep(own);
        }
        let has_wal = fs.has_wal(&dedicated_dir)? || fs.exists(dedicated_dir.join(NEW_WAL_TEMP_DIR));
        if has_wal && let Location::Foreign(other) = location(fs, data_dir, WAL_DIR, &dedicated_dir) {
            return Err(match own.filter(|_| is_used) {
                Some(own) => format!(
                    "--wal-dir {} is the log of {}, and that of {} is in {own}: start with `--wal-dir {own}`",
                    wal_dir_flag.display(),
                    describe_owner(&other),
                    data_dir.display(),
                    own = quote_path(&own)
                ),
                None if !fs.exists(data_dir.join(snap::SNAP_DIR).join(snap::BACKEND_FILE)) => format!(
                    "--wal-dir {} is the log of {}: a new member needs an empty directory. If the other one no longer exists, \
                     `truncate -s 0 {}` lets this one continue the log",
                    wal_dir_flag.display(),
                    describe_owner(&other),
                    quote_path(&dedicated_dir.join(owner::OWNER_FILE))
                ),
                None => {
                    check_wal_matches_restore(fs, data_dir, &dedicated_dir)?;
                    copied_dir_error(fs, data_dir, WAL_DIR, &dedicated_dir, &other)
                }
            });
        }
        if fs.exists(dedicated_dir.join(NEW_WAL_TEMP_DIR)) {
            return Ok(WalDirAction::SwapImportedWal { dedicated_dir, imported: own });
        }
    }
    let place = own.as_deref().unwrap_or(&link);
    match (is_used, fs.has_wal(wal_dir_flag)?) {
        (true, false) => {
            return Err(format!(
                "the log of this member is in {from}, and --wal-dir names {to}: start without the flag, or move the files \
                 there with `mkdir -p {to} && mv {from}/*.wal {to}`",
                from = quote_path(place),
                to = quote_path(wal_dir_flag)
            ));
        }
        (true, true) => {
            return Err(format!(
                "there are two logs, in {0} and in --wal-dir {1}{2}: move away the one that this member does not use, with \
                 `mv {0} {0}.old` or `mv {1} {1}.old`",
                quote_path(place),
                quote_path(wal_dir_flag),
                if are_wals_equal(fs, place, wal_dir_flag)? { ", with the same content" } else { "" }
            ));
        }
        (false, true) => check_wal_matches_restore(fs, data_dir, wal_dir_flag)?,
        (false, false) => {
            refuse(foreign)?;
            require_wal(fs, data_dir, wal_dir_flag)?;
        }
    }
    Ok(WalDirAction::CreateSymlink(wal_dir_flag.to_path_buf()))
}

/// The error message for a copied data directory that links to a directory of its original.
fn copied_dir_error(fs: Files, data_dir: &Path, name: &str, dir: &Path, other: &ForeignOwner) -> String {
    let copy = data_dir.join(name);
    let is_replaced = other.data_dir.as_deref().is_some_and(|path| is_same_inode(fs, path, data_dir));
    format!(
        "{dir} belongs to {}{}. {} is a copy of that, or was moved from another disk. Stop the original and give the copy \
         files of its own: `rm -f {copy} && cp -a {dir} {copy}`, then start it{}. If the original no longer exists, \
         `truncate -s 0 {owner}` lets the next start have the files",
        describe_owner(other),
        if is_replaced { " that was there before" } else { "" },
        data_dir.display(),
        if name == WAL_DIR { " without --wal-dir" } else { "" },
        dir = quote_path(dir),
        copy = quote_path(&copy),
        owner = quote_path(&dir.join(owner::OWNER_FILE)),
    )
}

fn describe_owner(other: &ForeignOwner) -> String {
    match &other.data_dir {
        Some(path) => format!("the data directory {}", path.display()),
        None => "another data directory".to_owned(),
    }
}

fn quote_path(path: &Path) -> String {
    shell_quote(&path.display().to_string())
}

/// Whether two WAL directories have identical segments.
fn are_wals_equal(fs: Files, one: &Path, other: &Path) -> Result<bool, String> {
    let names = fs.segments(one)?;
    let content = |dir: &Path, name: &SegmentName| fs.read(dir.join(name.file_name())).ok();
    Ok(names == fs.segments(other)? && names.iter().all(|name| content(one, name) == content(other, name)))
}

/// Fails if a member has run on this data directory and its WAL is gone: the WAL's disk may not be mounted.
fn require_wal(fs: Files, data_dir: &Path, wal: &Path) -> Result<(), String> {
    let has_run = fs.exists(data_dir.join(snap::SNAP_DIR).join(snap::BACKEND_FILE))
        && !self_restore::is_unfinished(fs, data_dir);
    if !has_run || fs.has_wal(wal)? {
        return Ok(());
    }
    let place = fs.read_link(wal).unwrap_or_else(|_| wal.to_path_buf());
    let moved = find_moved_wal(fs, data_dir, &place)?.map_or_else(String::new, |wal| {
        format!(
            " If the data directory was moved, its log is now in {0}: start with `--wal-dir {0}`.",
            quote_path(&wal)
        )
    });
    Err(format!(
        "a member has run on {}, and its log is not in {}: is the disk mounted?{moved} If the member never served, move the \
         content of both directories aside to start it again",
        data_dir.display(),
        place.display()
    ))
}

/// Fails if the data directory was restored from a snapshot for which this WAL has no snapshot record. The WAL then
/// belongs to another member or predates the restore, and the snapshot would be ignored.
fn check_wal_matches_restore(fs: Files, data_dir: &Path, wal: &Path) -> Result<(), String> {
    let snap_dir = data_dir.join(snap::SNAP_DIR);
    let backend = snap_dir.join(snap::BACKEND_FILE);
    if !fs.has_independent_backend(&snap_dir) || fs.is_own_backend(&backend) {
        return Ok(());
    }
    // Recovery reports corrupt files later.
    let Ok(BackendPosition { index, term, .. }) = fs.read_log_position(&backend) else { return Ok(()) };
    let Ok(replayed) = fs.replay_wal(wal, index) else { return Ok(()) };
    let is_restored = fs.exists(snap_dir.join(snap::file_name(term, index)));
    let is_known = replayed.snapshots.iter().any(|mark| (mark.term, mark.index) == (term, index));
    // After newer checkpoints, the segment with the snapshot record may have been purged.
    let is_purged = replayed.snapshots.iter().all(|mark| mark.index > index)
        && replayed.entries.first().is_none_or(|first| first.index > index.saturating_add(1));
    if !is_restored || is_known || is_purged {
        return Ok(());
    }
    Err(format!(
        "the log in --wal-dir {} is older than the snapshot that {} was restored from: name the --wal-dir of the restore, or \
         restore again with an empty one",
        wal.display(),
        data_dir.display()
    ))
}

/// After an import, the new WAL is in a subdirectory of `--wal-dir`, and etcd's WAL in `--wal-dir` itself. Swaps them,
/// so that etcd finds the newest WAL if it is restarted with the same flag. After a crash, the next start resumes the
/// swap.
fn swap_wals(
    fs: Files,
    data_dir: &Path,
    dedicated_dir: &Path,
    imported: Option<PathBuf>,
) -> Result<(), String> {
    let (old, new) = (dedicated_dir.join(OLD_WAL_TEMP_DIR), dedicated_dir.join(NEW_WAL_TEMP_DIR));
    owner::release(fs, dedicated_dir)?;
    // The steps below rely on renames that a killed process may not have fsynced.
    fs.fsync_dir(dedicated_dir)?;
    if !fs.exists(&new) {
        // Not simulated: I/O errors of this check, of listing `data_dir` or moving a stray file; no imported WAL.
        if fs.exists(&old) || fs.has_wal(dedicated_dir)? {
            fs.create_dir_all(&old)?;
            move_wal(fs, dedicated_dir, &old)?;
            let backup_dir = fs.unused_path(dedicated_dir, BACKUP_DIR);
            let members =
                fs.list_sorted(data_dir)?.into_iter().map(|name| data_dir.join(name).join("member"));
            for member in members.filter(|member| fs.is_symlink(member.join("wal"))) {
                let link = member.join("wal");
                if fs.canonicalize(&link).is_ok_and(|target| target == *dedicated_dir) {
                    ensure_symlink(fs, data_dir, &link, &backup_dir)?;
                }
                fs.fsync_dir(&member)?;
            }
            fs.rename_durably(&old, &backup_dir)?;
            fs.log(Level::Info, Line::new("kept the original log").with_text("path", backup_dir.display()));
        }
        fs.rename_durably(&imported.ok_or("the imported log is missing")?, &new)?;
    }
    move_wal(fs, &new, dedicated_dir)?;
    ensure_symlink(fs, data_dir, &data_dir.join(WAL_DIR), dedicated_dir)?;
    fs.fsync_dir(&data_dir.join("member"))?;
    owner::release(fs, &new)?;
    // Move stray files too, such as a write-access probe left by a power loss. They would make the `rmdir` fail at
    // every start.
    for name in fs.list_sorted(&new)? {
        fs.rename_durably(&new.join(&name), &dedicated_dir.join(&name))?;
    }
    fs.remove_dir(&new)
}

/// Looks for the WAL of a moved data directory, by trying each suffix of `stale_path` under `data_dir`.
fn find_moved_wal(fs: Files, data_dir: &Path, stale_path: &Path) -> Result<Option<PathBuf>, String> {
    let mut suffix = stale_path.components();
    while suffix.next().is_some() {
        let inner = data_dir.join(suffix.as_path());
        if suffix.as_path().is_relative() && suffix.as_path() != Path::new("") && fs.has_wal(&inner)? {
            return Ok(Some(inner));
        }
    }
    Ok(None)
}

fn move_wal(fs: Files, from: &Path, to: &Path) -> Result<(), String> {
    for name in fs.segments(from)?.iter().map(SegmentName::file_name) {
        let path = from.join(&name);
        fs.rename(&path, &to.join(&name)).map_err(|error| format_path_error("rename", &path, &error))?;
    }
    fs.fsync_dir(to)?;
    fs.fsync_dir(from)
}
