//! `--wal-dir`: a WAL outside `member/wal`.
//!
//! `member/wal` is a symlink to the given directory, so every tool finds the WAL, and a start without the flag keeps
//! using it. A start never creates a new WAL for existing member data, and never uses another data directory's WAL.
mod links;
mod owner;

pub(super) use links::{point, relink};

use super::{
    Files, self_restore,
    text::{describe, shell_word},
};
use crate::Level;
use detcd_core::{
    Line,
    checkpoint::{Located, snap},
    wal::SegmentName,
};
use links::{LOG, Location, ResolvedFolder, canonical, follow, place};
use owner::{Other, is_same};
use std::path::{Path, PathBuf};

/// The subdirectory that receives the imported WAL if `member/wal` is a symlink.
pub(super) const IMPORTED: &str = "imported";
/// The subdirectory of `--wal-dir` that keeps etcd's original WAL after an import.
const ASIDE: &str = "before-import";
/// Temporary names of the old and the new WAL's directories while they are swapped.
const OLD: &str = "import.old";
const NEW: &str = "import.new";

/// The action that sets up `member/wal` at startup.
enum Choice {
    /// Do nothing: `member/wal` is an ordinary directory, or missing.
    Stay,
    /// `member/wal` already resolves to this directory.
    Keep(PathBuf),
    /// Swap the imported WAL, which is in a subdirectory of `--wal-dir`, with etcd's WAL, or resume an interrupted
    /// swap.
    Exchange { dedicated: PathBuf, imported: Option<PathBuf> },
    /// Make `member/wal` a symlink to this directory.
    Link(PathBuf),
}

/// Fails if a start on this data directory would use another data directory's WAL, or miss its WAL. Changes nothing.
///
/// Returns whether `member/wal` links to another data directory's WAL, which `wal_dir_flag` replaces. Call this before
/// locking the directory, which can destroy the evidence.
pub(super) fn check(fs: Files, data_dir: &Path, given: Option<&Path>) -> Result<bool, String> {
    choose(fs, data_dir, given, false)?;
    Ok(matches!(follow(fs, data_dir, LOG)?, Some(ResolvedFolder { place: Location::Other(_), .. })))
}

/// Fails if `member/snap` leads to the checkpoints of another data directory.
pub fn check_snaps(fs: Files, data_dir: &Path) -> Result<(), String> {
    match follow(fs, data_dir, snap::FOLDER)? {
        Some(ResolvedFolder { folder, place: Location::Other(other) }) => {
            Err(of_copy(fs, data_dir, snap::FOLDER, &folder, &other))
        }
        _ => Ok(()),
    }
}

/// Links `member/wal` to `--wal-dir`. The caller has locked the data directory.
///
/// Fails if this member's WAL is elsewhere or missing, or if the directory holds another member's WAL. `is_copy` is the
/// result of [`check`].
pub(super) fn dedicate(
    fs: Files,
    data_dir: &Path,
    given: Option<&Path>,
    is_copy: bool,
) -> Result<(), String> {
    let link = data_dir.join(LOG);
    let dedicated = match choose(fs, data_dir, given, is_copy)? {
        Choice::Stay => return Ok(()),
        Choice::Exchange { dedicated, imported } => return exchange_logs(fs, data_dir, &dedicated, imported),
        Choice::Keep(folder) => folder,
        Choice::Link(given) => {
            fs.make_folder(&given)?;
            fs.make_folder(&data_dir.join("member"))?;
            let dedicated = fs.canonicalize(&given).map_err(|error| describe("open", &given, &error))?;
            if !fs.is_symlink(&link) {
                if canonical(fs, &link)?.as_ref() == Some(&dedicated) {
                    return Ok(());
                }
                fs.remove_folder(&link)?;
            }
            dedicated
        }
    };
    if point(fs, data_dir, &link, &dedicated)? {
        let line = Line::new("linked the dedicated WAL directory").text("path", link.display());
        fs.log(Level::Info, line.text("wal-dir", dedicated.display()));
    }
    Ok(())
}

/// Records this data directory as the owner of its external WAL and snap directories, so that a copy of it cannot use
/// them.
pub(super) fn claim(fs: Files, data_dir: &Path) -> Result<(), String> {
    for name in [LOG, snap::FOLDER] {
        let Some(ResolvedFolder { folder, place: Location::Outside }) = follow(fs, data_dir, name)? else {
            continue;
        };
        if let Err(error) = owner::claim(fs, data_dir, &folder) {
            // Only warn, so that a member with a full disk can still start.
            fs.log(
                Level::Warn,
                Line::new("a copy of this data directory would use the same log").text("error", error),
            );
        }
    }
    Ok(())
}

/// The directory that `member/wal` or `member/snap` resolves to, unless another data directory owns it.
pub(super) fn own_folder(fs: Files, data_dir: &Path, name: &str) -> Result<Option<PathBuf>, String> {
    let found = follow(fs, data_dir, name)?.filter(|found| !matches!(found.place, Location::Other(_)));
    Ok(found.map(|found| found.folder))
}

/// Links `member/wal` to a WAL that a restore wrote elsewhere. The WAL stays unowned until the first start, because the
/// restored data directory may still be copied into place.
pub(super) fn link_restored(fs: Files, data_dir: &Path, log: &Path) -> Result<(), String> {
    let link = data_dir.join(LOG);
    if fs.exists(&link) {
        return Ok(());
    }
    let log = fs.canonicalize(log).map_err(|error| describe("open", log, &error))?;
    point(fs, data_dir, &link, &log)?;
    if let Location::Inside = place(fs, data_dir, LOG, &log) { Ok(()) } else { owner::offer(fs, &log) }
}

/// The WAL directory of a stopped member, for read-only tools.
pub fn log_of(fs: Files, data_dir: &Path, warn: impl FnOnce(String)) -> PathBuf {
    match follow(fs, data_dir, LOG) {
        Ok(Some(found)) => {
            if let Location::Other(other) = found.place {
                warn(format!("{} is the log of {}", found.folder.display(), name_of(&other)));
            }
            found.folder
        }
        _ => data_dir.join(LOG),
    }
}

fn choose(fs: Files, data_dir: &Path, given: Option<&Path>, is_copy: bool) -> Result<Choice, String> {
    check_snaps(fs, data_dir)?;
    let link = data_dir.join(LOG);
    let (own, others) = match follow(fs, data_dir, LOG)? {
        Some(ResolvedFolder { folder, place: Location::Other(other) }) => (None, Some((folder, other))),
        Some(ResolvedFolder { place: Location::Outside, .. }) if is_copy => (None, None),
        found => (found.map(|found| found.folder), None),
    };
    let refuse = |others: Option<(PathBuf, Other)>| match others {
        Some((folder, other)) => Err(of_copy(fs, data_dir, LOG, &folder, &other)),
        None => Ok(()),
    };
    let keep = |own: Option<PathBuf>| {
        if !fs.is_symlink(&link) {
            return Ok(Choice::Stay);
        }
        check_log(fs, data_dir, own.as_ref().unwrap_or(&link))?;
        Ok(own.map_or(Choice::Stay, Choice::Keep))
    };
    let Some(given) = given else {
        refuse(others)?;
        return keep(own);
    };
    let is_used = own.as_deref().map_or(Ok(false), |own| fs.has_log(own))?;
    if let Some(dedicated) = canonical(fs, given)? {
        let is_import = |own: &PathBuf| {
            let name = own.strip_prefix(&dedicated).unwrap_or(Path::new("")).to_string_lossy();
            name.starts_with(IMPORTED) && !name.contains('/')
        };
        if is_used && own.as_ref().is_some_and(is_import) {
            return Ok(Choice::Exchange { dedicated, imported: own });
        }
        if own.as_ref().is_some_and(|own| is_same(fs, own, &dedicated)) && !fs.exists(dedicated.join(NEW)) {
            return keep(own);
        }
        let is_log = fs.has_log(&dedicated)? || fs.exists(dedicated.join(NEW));
        if is_log && let Location::Other(other) = place(fs, data_dir, LOG, &dedicated) {
            return Err(match own.filter(|_| is_used) {
                Some(own) => format!(
                    "--wal-dir {} is the log of {}, and that of {} is in {own}: start with `--wal-dir {own}`",
                    given.display(),
                    name_of(&other),
                    data_dir.display(),
                    own = word(&own)
                ),
                None if !fs.exists(data_dir.join(snap::FOLDER).join(snap::BACKEND)) => format!(
                    "--wal-dir {} is the log of {}: a new member needs an empty directory. If the other one no longer exists, \
                     `truncate -s 0 {}` lets this one continue the log",
                    given.display(),
                    name_of(&other),
                    word(&dedicated.join(owner::FILE))
                ),
                None => {
                    check_origin(fs, data_dir, &dedicated)?;
                    of_copy(fs, data_dir, LOG, &dedicated, &other)
                }
            });
        }
        if fs.exists(dedicated.join(NEW)) {
            return Ok(Choice::Exchange { dedicated, imported: own });
        }
    }
    let place = own.as_deref().unwrap_or(&link);
    match (is_used, fs.has_log(given)?) {
        (true, false) => {
            return Err(format!(
                "the log of this member is in {from}, and --wal-dir names {to}: start without the flag, or move the files \
                 there with `mkdir -p {to} && mv {from}/*.wal {to}`",
                from = word(place),
                to = word(given)
            ));
        }
        (true, true) => {
            return Err(format!(
                "there are two logs, in {0} and in --wal-dir {1}{2}: move away the one that this member does not use, with \
                 `mv {0} {0}.old` or `mv {1} {1}.old`",
                word(place),
                word(given),
                if are_equal(fs, place, given)? { ", with the same content" } else { "" }
            ));
        }
        (false, true) => check_origin(fs, data_dir, given)?,
        (false, false) => {
            refuse(others)?;
            check_log(fs, data_dir, given)?;
        }
    }
    Ok(Choice::Link(given.to_path_buf()))
}

/// The error message for a copied data directory that links to a directory of its original.
fn of_copy(fs: Files, data_dir: &Path, name: &str, folder: &Path, other: &Other) -> String {
    let copy = data_dir.join(name);
    let is_replaced = other.data_dir.as_deref().is_some_and(|path| is_same(fs, path, data_dir));
    format!(
        "{folder} belongs to {}{}. {} is a copy of that, or was moved from another disk. Stop the original and give the copy \
         files of its own: `rm -f {copy} && cp -a {folder} {copy}`, then start it{}. If the original no longer exists, \
         `truncate -s 0 {owner}` lets the next start have the files",
        name_of(other),
        if is_replaced { " that was there before" } else { "" },
        data_dir.display(),
        if name == LOG { " without --wal-dir" } else { "" },
        folder = word(folder),
        copy = word(&copy),
        owner = word(&folder.join(owner::FILE)),
    )
}

fn name_of(other: &Other) -> String {
    match &other.data_dir {
        Some(path) => format!("the data directory {}", path.display()),
        None => "another data directory".to_owned(),
    }
}

fn word(path: &Path) -> String {
    shell_word(&path.display().to_string())
}

/// Whether two WAL directories have identical segments.
fn are_equal(fs: Files, one: &Path, other: &Path) -> Result<bool, String> {
    let names = fs.segments(one)?;
    let content = |folder: &Path, name: &SegmentName| fs.read(folder.join(name.file_name())).ok();
    Ok(names == fs.segments(other)? && names.iter().all(|name| content(one, name) == content(other, name)))
}

/// Fails if a member has run on this data directory and its WAL is gone: the WAL's disk may not be mounted.
fn check_log(fs: Files, data_dir: &Path, log: &Path) -> Result<(), String> {
    let has_run = fs.exists(data_dir.join(snap::FOLDER).join(snap::BACKEND))
        && !self_restore::is_unfinished(fs, data_dir);
    if !has_run || fs.has_log(log)? {
        return Ok(());
    }
    let place = fs.read_link(log).unwrap_or_else(|_| log.to_path_buf());
    let moved = moved_log(fs, data_dir, &place)?.map_or_else(String::new, |log| {
        format!(
            " If the data directory was moved, its log is now in {0}: start with `--wal-dir {0}`.",
            word(&log)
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
fn check_origin(fs: Files, data_dir: &Path, log: &Path) -> Result<(), String> {
    let snaps = data_dir.join(snap::FOLDER);
    let backend = snaps.join(snap::BACKEND);
    if !fs.has_own_backend(&snaps) {
        return Ok(());
    }
    // Recovery reports corrupt files later.
    let Ok(Located { index, term, .. }) = fs.locate(&backend) else { return Ok(()) };
    let Ok(replayed) = fs.replay(log, index) else { return Ok(()) };
    let is_restored = fs.exists(snaps.join(snap::file_name(term, index)));
    let is_known = replayed.snapshots.iter().any(|mark| (mark.term, mark.index) == (term, index));
    // After newer checkpoints, the segment with the snapshot record may have been purged.
    let is_forgotten = replayed.snapshots.iter().all(|mark| mark.index > index)
        && replayed.entries.first().is_none_or(|first| first.index > index.saturating_add(1));
    if !is_restored || is_known || is_forgotten {
        return Ok(());
    }
    Err(format!(
        "the log in --wal-dir {} is older than the snapshot that {} was restored from: name the --wal-dir of the restore, or \
         restore again with an empty one",
        log.display(),
        data_dir.display()
    ))
}

/// After an import, the new WAL is in a subdirectory of `--wal-dir`, and etcd's WAL in `--wal-dir` itself. Swaps them,
/// so that etcd finds the newest WAL if it is restarted with the same flag. After a crash, the next start resumes the
/// swap.
fn exchange_logs(
    fs: Files,
    data_dir: &Path,
    dedicated: &Path,
    imported: Option<PathBuf>,
) -> Result<(), String> {
    let (old, new) = (dedicated.join(OLD), dedicated.join(NEW));
    owner::release(fs, dedicated)?;
    // The steps below rely on renames that a killed process may not have fsynced.
    fs.sync_folder(dedicated)?;
    if !fs.exists(&new) {
        if fs.exists(&old) || fs.has_log(dedicated)? {
            fs.make_folder(&old)?;
            move_log(fs, dedicated, &old)?;
            let aside = fs.free_name(dedicated, ASIDE);
            let members = fs.names(data_dir)?.into_iter().map(|name| data_dir.join(name).join("member"));
            for member in members.filter(|member| fs.is_symlink(member.join("wal"))) {
                let link = member.join("wal");
                if fs.canonicalize(&link).is_ok_and(|target| target == *dedicated) {
                    point(fs, data_dir, &link, &aside)?;
                }
                fs.sync_folder(&member)?;
            }
            fs.move_to(&old, &aside)?;
            fs.log(Level::Info, Line::new("kept the original log").text("path", aside.display()));
        }
        fs.move_to(&imported.ok_or("the imported log is missing")?, &new)?;
    }
    move_log(fs, &new, dedicated)?;
    point(fs, data_dir, &data_dir.join(LOG), dedicated)?;
    fs.sync_folder(&data_dir.join("member"))?;
    owner::release(fs, &new)?;
    // Move stray files too, such as a write-access probe left by a power loss. They would make the `rmdir` fail at
    // every start.
    for name in fs.names(&new)? {
        fs.move_to(&new.join(&name), &dedicated.join(&name))?;
    }
    fs.remove_folder(&new)
}

/// Looks for the WAL of a moved data directory, by trying each suffix of `stale_path` under `data_dir`.
fn moved_log(fs: Files, data_dir: &Path, gone: &Path) -> Result<Option<PathBuf>, String> {
    let mut end = gone.components();
    while end.next().is_some() {
        let inner = data_dir.join(end.as_path());
        if end.as_path().is_relative() && end.as_path() != Path::new("") && fs.has_log(&inner)? {
            return Ok(Some(inner));
        }
    }
    Ok(None)
}

fn move_log(fs: Files, from: &Path, to: &Path) -> Result<(), String> {
    for name in fs.segments(from)?.iter().map(SegmentName::file_name) {
        let path = from.join(&name);
        fs.rename(&path, &to.join(&name)).map_err(|error| describe("rename", &path, &error))?;
    }
    fs.sync_folder(to)?;
    fs.sync_folder(from)
}
