//! Resolves `member/wal` and `member/snap`, which can be symlinks, and finds the data directory that owns each target.
use super::owner::{self, ForeignOwner, is_same_inode};
use crate::startup::{
    Files,
    files::{parent_of, temp_path_of},
    text::format_path_error,
};
use detcd_core::checkpoint::snap;
use std::{
    io, iter,
    path::{Path, PathBuf},
};

/// The WAL directory, relative to the data directory.
pub const WAL_DIR: &str = "member/wal";

/// The canonical path of a member's WAL or snap directory, and its location relative to the data directory.
pub struct ResolvedDir {
    pub dir: PathBuf,
    pub location: Location,
}

pub enum Location {
    Inside,
    Outside,
    Foreign(ForeignOwner),
}

/// Resolves `member/wal` or `member/snap`. `None` if it is missing or dangling.
///
/// In a copied data directory, an absolute symlink points into the original. It then resolves to the same relative path
/// in the copy.
pub fn resolve_member_dir(fs: Files, data_dir: &Path, name: &str) -> Result<Option<ResolvedDir>, String> {
    let Some(dir) = try_canonicalize(fs, &data_dir.join(name))? else { return Ok(None) };
    let location = location(fs, data_dir, name, &dir);
    // Not simulated: an I/O error while resolving the path in the copy.
    if let Location::Foreign(ForeignOwner { relative_path: Some(inner), .. }) = &location
        && let Some(copy) = try_canonicalize(fs, &data_dir.join(inner))?
        && relative_to_data_dir(fs, data_dir, &copy).is_some()
    {
        return Ok(Some(ResolvedDir { dir: copy, location: Location::Inside }));
    }
    Ok(Some(ResolvedDir { dir, location }))
}

/// Determines whether the canonical path `dir` is inside `data_dir`, outside it, or owned by another data directory.
pub fn location(fs: Files, data_dir: &Path, name: &str, dir: &Path) -> Location {
    if relative_to_data_dir(fs, data_dir, dir).is_some() {
        return Location::Inside;
    }
    // An ancestor counts as another data directory only if it does not share both `member/wal` and `member/snap` with
    // ours.
    let other_half = if name == WAL_DIR { snap::SNAP_DIR } else { WAL_DIR };
    let ours = fs.canonicalize(data_dir.join(other_half)).ok();
    let is_user = |ancestor: &&Path| {
        fs.canonicalize(ancestor.join(name)).is_ok_and(|used| used == dir)
            && fs.canonicalize(ancestor.join(other_half)).is_ok_and(|half| Some(half) != ours)
    };
    if let Some(user) = dir.ancestors().skip(1).find(is_user) {
        let relative_path = dir.strip_prefix(user).ok().map(Path::to_path_buf);
        return Location::Foreign(ForeignOwner { data_dir: Some(user.to_path_buf()), relative_path });
    }
    owner::other(fs, data_dir, dir).map_or(Location::Outside, Location::Foreign)
}

/// Points a symlink at `dir`. The target is relative if both are in the data directory, so that it survives copies and
/// moves. Returns whether the symlink changed.
pub fn ensure_symlink(fs: Files, data_dir: &Path, link: &Path, dir: &Path) -> Result<bool, String> {
    let path = relative_target(fs, data_dir, link, dir);
    let is_right = match &path {
        Some(path) => fs.read_link(link).is_ok_and(|target| target == *path),
        None => fs.is_symlink(link) && fs.canonicalize(link).is_ok_and(|target| target == dir),
    };
    if !is_right {
        replace_symlink(fs, link, path.as_deref().unwrap_or(dir))?;
    }
    Ok(!is_right)
}

/// Replaces a symbolic link, atomically and durably.
pub fn replace_symlink(fs: Files, link: &Path, target: &Path) -> Result<(), String> {
    let temp_path = temp_path_of(link);
    fs.remove_file(&temp_path)?;
    let made = fs.symlink(target, &temp_path).and_then(|()| fs.rename(&temp_path, link));
    made.map_err(|error| format_path_error("symlink", link, &error))?;
    fs.fsync_dir(parent_of(link))
}

/// Resolves a path; `None` if it is missing or not accessible. Opening the data directory reports that with a better error.
pub fn try_canonicalize(fs: Files, path: &Path) -> Result<Option<PathBuf>, String> {
    use io::ErrorKind::{NotADirectory, NotFound, PermissionDenied};
    match fs.canonicalize(path) {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory | PermissionDenied) => Ok(None),
        found => found.map(Some).map_err(|error| format_path_error("open", path, &error)),
    }
}

fn relative_target(fs: Files, data_dir: &Path, link: &Path, dir: &Path) -> Option<PathBuf> {
    // Not simulated: a link without a parent directory.
    let from = fs.canonicalize(link.parent()?).ok()?;
    let depth = relative_to_data_dir(fs, data_dir, &from)?.components().count();
    Some(iter::repeat_n("..", depth).collect::<PathBuf>().join(relative_to_data_dir(fs, data_dir, dir)?))
}

/// The path of `dir` relative to the data directory, if it is inside. Compares inodes, because the data directory can
/// have several mount points.
fn relative_to_data_dir<'a>(fs: Files, data_dir: &Path, dir: &'a Path) -> Option<&'a Path> {
    let root = dir.ancestors().find(|ancestor| is_same_inode(fs, ancestor, data_dir))?;
    dir.strip_prefix(root).ok()
}
