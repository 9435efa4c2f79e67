//! Keeps a running member out of a directory that an operator has put in the place of its own, such as a restore.
use super::{create_dir_durably, with_path};
use std::{collections::BTreeMap, fs, io, os::unix::fs::MetadataExt as _, path::Path};

const MEMBER_DIR: &str = "member";

/// The directories that the member has used, by name. They stay open, so that no other directory gets their inode numbers.
#[derive(Default)]
pub struct OwnDirectories(BTreeMap<String, fs::File>);

impl OwnDirectories {
    /// Fails if `dir` or a parent below `root` is not the directory of its first use. Otherwise creates it if `creates`.
    pub fn enter(&mut self, root: &Path, dir: &str, creates: bool) -> io::Result<()> {
        if let Some((parent, _)) = dir.rsplit_once('/') {
            self.enter(root, parent, creates)?;
        }
        let path = root.join(dir);
        if let Some(own) = self.0.get(dir) {
            if is_at(own, &path) == Some(true) {
                return Ok(());
            }
            // A lost subdirectory can be filled again. But `kubeadm reset` deletes the data of a member that is still
            // stopping, and that must not come back.
            if dir == MEMBER_DIR || fs::read_dir(&path).is_ok_and(|mut entries| entries.next().is_some()) {
                return Err(replaced(&path));
            }
        }
        if creates {
            create_dir_durably(&path)?;
        }
        match fs::File::open(&path) {
            Ok(opened) => drop(self.0.insert(dir.into(), opened)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(with_path(&path)(error)),
        }
        Ok(())
    }
}

/// A backup that is unpacked over the data keeps the directories, but its segments take the place of the newest of `locked`.
pub fn check_wal(root: &Path, locked: &BTreeMap<String, fs::File>) -> io::Result<()> {
    let Some((name, newest)) = locked.last_key_value() else { return Ok(()) };
    let path = root.join(name);
    let is_foreign = |other: &Path| {
        other.extension().is_some_and(|end| end == "wal") && locked.keys().all(|own| root.join(own) != other)
    };
    let is_own = is_at(newest, &path).unwrap_or_else(|| {
        !fs::read_dir(path.with_file_name(""))
            .is_ok_and(|entries| entries.flatten().any(|entry| is_foreign(&entry.path())))
    });
    if is_own { Ok(()) } else { Err(replaced(&path)) }
}

/// Whether `path` names this file. `None` if it names nothing. Other errors prove no change.
pub fn is_at(file: &fs::File, path: &Path) -> Option<bool> {
    let id = |metadata: fs::Metadata| (metadata.dev(), metadata.ino());
    match (file.metadata(), fs::metadata(path)) {
        (Ok(open), Ok(named)) => Some(id(open) == id(named)),
        (_, Err(error)) if error.kind() == io::ErrorKind::NotFound => None,
        _ => Some(true),
    }
}

fn replaced(path: &Path) -> io::Error {
    io::Error::other(format!(
        "{} was deleted or replaced while the member ran, and is left alone until a restart",
        path.display()
    ))
}
