//! Resolves `member/wal` and `member/snap`, which can be symlinks, and finds the data directory that owns each target.
use super::owner::{self, Other, is_same};
use crate::startup::{
    Files,
    files::{draft_of, parent_of},
    text::describe,
};
use detcd_core::checkpoint::snap;
use std::{
    io, iter,
    path::{Path, PathBuf},
};

/// The WAL directory, relative to the data directory.
pub const LOG: &str = "member/wal";

/// The canonical path of a member's WAL or snap directory, and its location relative to the data directory.
pub struct ResolvedFolder {
    pub folder: PathBuf,
    pub place: Location,
}

pub enum Location {
    Inside,
    Outside,
    Other(Other),
}

/// Resolves `member/wal` or `member/snap`. `None` if it is missing or dangling.
///
/// In a copied data directory, an absolute symlink points into the original. It then resolves to the same relative path
/// in the copy.
pub fn follow(fs: Files, data_dir: &Path, name: &str) -> Result<Option<ResolvedFolder>, String> {
    let Some(folder) = canonical(fs, &data_dir.join(name))? else { return Ok(None) };
    let place = place(fs, data_dir, name, &folder);
    if let Location::Other(Other { inner: Some(inner), .. }) = &place
        && let Some(copy) = canonical(fs, &data_dir.join(inner))?
        && inside(fs, data_dir, &copy).is_some()
    {
        return Ok(Some(ResolvedFolder { folder: copy, place: Location::Inside }));
    }
    Ok(Some(ResolvedFolder { folder, place }))
}

/// Determines whether the canonical path `dir` is inside `data_dir`, outside it, or owned by another data directory.
pub fn place(fs: Files, data_dir: &Path, name: &str, folder: &Path) -> Location {
    if inside(fs, data_dir, folder).is_some() {
        return Location::Inside;
    }
    // An ancestor counts as another data directory only if it does not share both `member/wal` and `member/snap` with
    // ours.
    let other_half = if name == LOG { snap::FOLDER } else { LOG };
    let ours = fs.canonicalize(data_dir.join(other_half)).ok();
    let is_user = |above: &&Path| {
        fs.canonicalize(above.join(name)).is_ok_and(|used| used == folder)
            && fs.canonicalize(above.join(other_half)).is_ok_and(|half| Some(half) != ours)
    };
    if let Some(user) = folder.ancestors().skip(1).find(is_user) {
        let inner = folder.strip_prefix(user).ok().map(Path::to_path_buf);
        return Location::Other(Other { data_dir: Some(user.to_path_buf()), inner });
    }
    owner::other(fs, data_dir, folder).map_or(Location::Outside, Location::Other)
}

/// Points a symlink at `dir`. The target is relative if both are in the data directory, so that it survives copies and
/// moves. Returns whether the symlink changed.
pub fn point(fs: Files, data_dir: &Path, link: &Path, folder: &Path) -> Result<bool, String> {
    let path = relative(fs, data_dir, link, folder);
    let is_right = match &path {
        Some(path) => fs.read_link(link).is_ok_and(|now| now == *path),
        None => fs.is_symlink(link) && fs.canonicalize(link).is_ok_and(|now| now == folder),
    };
    if !is_right {
        relink(fs, link, path.as_deref().unwrap_or(folder))?;
    }
    Ok(!is_right)
}

/// Replaces a symbolic link, atomically and durably.
pub fn relink(fs: Files, link: &Path, target: &Path) -> Result<(), String> {
    let draft = draft_of(link);
    fs.remove_file(&draft)?;
    let made = fs.symlink(target, &draft).and_then(|()| fs.rename(&draft, link));
    made.map_err(|error| describe("symlink", link, &error))?;
    fs.sync_folder(parent_of(link))
}

/// Resolves a path; `None` if it is missing or not accessible. Opening the data directory reports that with a better error.
pub fn canonical(fs: Files, path: &Path) -> Result<Option<PathBuf>, String> {
    use io::ErrorKind::{NotADirectory, NotFound, PermissionDenied};
    match fs.canonicalize(path) {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory | PermissionDenied) => Ok(None),
        found => found.map(Some).map_err(|error| describe("open", path, &error)),
    }
}

fn relative(fs: Files, data_dir: &Path, link: &Path, folder: &Path) -> Option<PathBuf> {
    let from = fs.canonicalize(link.parent()?).ok()?;
    let depth = inside(fs, data_dir, &from)?.components().count();
    Some(iter::repeat_n("..", depth).collect::<PathBuf>().join(inside(fs, data_dir, folder)?))
}

/// The path of `dir` relative to the data directory, if it is inside. Compares inodes, because the data directory can
/// have several mount points.
fn inside<'a>(fs: Files, data_dir: &Path, folder: &'a Path) -> Option<&'a Path> {
    let root = folder.ancestors().find(|above| is_same(fs, above, data_dir))?;
    folder.strip_prefix(root).ok()
}
