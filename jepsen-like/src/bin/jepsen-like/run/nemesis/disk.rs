//! A small file system for one member, which can be filled up. Mounting it needs privileges.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::util::at_path;

/// Mount options. The size is enough for a member with its preallocated segments.
const SIZE: &str = "size=512m,mode=0700";

/// A tmpfs that is unmounted when this is dropped.
pub struct Mount {
    pub folder: PathBuf,
}

impl Mount {
    /// Mounts a tmpfs at `folder`.
    pub fn new(folder: PathBuf) -> Result<Mount, String> {
        std::fs::create_dir_all(&folder).map_err(at_path(&folder))?;
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", SIZE, "jepsen-like"]).arg(&folder);
        let why = match mount.output() {
            Ok(output) if output.status.success() => return Ok(Mount { folder }),
            Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
            Err(error) => format!("mount: {error}"),
        };
        // Best effort: a leftover empty directory is harmless.
        std::fs::remove_dir(&folder).ok();
        Err(why)
    }

    /// Copies all files to `into` before the file system is unmounted.
    pub fn save(&self, into: &Path) -> Result<(), String> {
        std::fs::remove_file(filler(&self.folder)).ok();
        copy(&self.folder, into).map_err(at_path(&self.folder))
    }
}

fn copy(from: &Path, into: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(into)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let into = into.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &into)?;
        } else {
            std::fs::copy(entry.path(), into)?;
        }
    }
    Ok(())
}

impl Drop for Mount {
    fn drop(&mut self) {
        // A lazy unmount succeeds even while processes still have files open.
        let unmounted = Command::new("umount").arg("--lazy").arg(&self.folder).status();
        if !unmounted.is_ok_and(|status| status.success()) {
            eprintln!("jepsen-like: {} is still mounted", self.folder.display());
        }
        // A mount point can be removed only after unmounting.
        std::fs::remove_dir(&self.folder).ok();
    }
}

fn filler(folder: &Path) -> PathBuf {
    folder.join("ballast")
}

pub fn fill(folder: &Path) -> Result<(), String> {
    let path = filler(folder);
    let mut file = std::fs::File::create(&path).map_err(at_path(&path))?;
    let (mut chunk, zeros) = (1 << 20, vec![0; 1 << 20]);
    while chunk > 0 {
        // Write smaller chunks until not even a byte fits.
        if file.write_all(&zeros[..chunk]).is_err() {
            chunk /= 2;
        }
    }
    Ok(())
}

/// Frees the space that [`fill`] took.
pub fn free(folder: &Path) -> Result<(), String> {
    let path = filler(folder);
    std::fs::remove_file(&path).map_err(at_path(&path))
}
