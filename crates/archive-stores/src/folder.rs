//! An archive in a folder, which several machines may share. Calls block their thread.
//!
//! The folder must exist. If it were created, a disk that is not mounted would look like an empty archive.
use bytes::Bytes;
use detcd_archive::{Answer, Listing, Object, Store, StoreError};
use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    hash::{BuildHasher as _, RandomState},
    io::{self, ErrorKind, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::Once,
    time::Duration,
};

/// The folder of objects that are being written.
const DRAFTS: &str = "drafts";
/// A draft of this age belongs to a member that died.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

pub struct Folder {
    root: PathBuf,
    swept: Once,
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> StoreError + '_ {
    move |error| StoreError::Failed(format!("{}: {error}", path.display()))
}

fn sync(folder: &Path) -> Result<(), StoreError> {
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(failed(folder))
}

impl Folder {
    pub fn new(root: PathBuf) -> Folder {
        Folder { root, swept: Once::new() }
    }

    fn require_root(&self) -> Result<(), StoreError> {
        match fs::read_dir(&self.root) {
            Err(error) if error.kind() == ErrorKind::NotFound => Err(StoreError::Failed(format!(
                "the folder {} does not exist: mount its disk, or create it",
                self.root.display()
            ))),
            read => read.map(drop).map_err(failed(&self.root)),
        }
    }

    /// Creates a folder below the root, durably.
    fn make(&self, folder: &str) -> Result<PathBuf, StoreError> {
        let mut path = self.root.clone();
        for name in folder.split('/') {
            let below = path.join(name);
            match DirBuilder::new().mode(0o700).create(&below) {
                Ok(()) => sync(&path)?,
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                Err(error) => return Err(self.require_root().err().unwrap_or_else(|| failed(&below)(error))),
            }
            path = below;
        }
        Ok(path)
    }

    fn write(&self, name: &str, bytes: &[u8]) -> Result<(), StoreError> {
        let drafts = self.make(DRAFTS)?;
        self.swept.call_once(|| sweep(&drafts));
        let draft = drafts.join(format!("{:016x}", RandomState::new().hash_one(name)));
        let folder = self.make(name.rsplit_once('/').map_or(".", |(folder, _)| folder))?;
        let written = || {
            let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&draft)?;
            file.write_all(bytes)?;
            file.sync_all()?;
            fs::rename(&draft, self.root.join(name))
        };
        if let Err(error) = written() {
            // The error matters more than a leftover file.
            fs::remove_file(&draft).ok();
            return Err(failed(&self.root.join(name))(error));
        }
        sync(&folder)
    }

    fn collect(&self, folder: &str, listing: &Listing, found: &mut Vec<Object>) -> Result<(), StoreError> {
        let path = self.root.join(folder);
        let entries = match fs::read_dir(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return self.require_root(),
            entries => entries.map_err(failed(&path))?,
        };
        for entry in entries {
            let entry = entry.map_err(failed(&path))?;
            let name = format!("{folder}/{}", entry.file_name().to_string_lossy());
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                self.collect(&name, listing, found)?;
            } else if listing.contains(&name) {
                match entry.metadata() {
                    Ok(metadata) => found.push(Object { name, bytes: metadata.len() }),
                    // Retention has removed it meanwhile.
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    Err(error) => return Err(failed(&entry.path())(error)),
                }
            }
        }
        Ok(())
    }
}

fn sweep(drafts: &Path) {
    for draft in fs::read_dir(drafts).into_iter().flatten().flatten() {
        let age = draft.metadata().ok().and_then(|metadata| metadata.modified().ok()?.elapsed().ok());
        if age.is_some_and(|age| age > ABANDONED_AFTER) {
            // The next start tries again.
            fs::remove_file(draft.path()).ok();
        }
    }
}

impl Store for Folder {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Answer<'a, ()> {
        Box::pin(async move { self.write(name, &bytes) })
    }

    fn get<'a>(&'a self, name: &'a str) -> Answer<'a, Bytes> {
        Box::pin(async move {
            let path = self.root.join(name);
            match fs::read(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    self.require_root().and(Err(StoreError::NotFound))
                }
                read => read.map(Bytes::from).map_err(failed(&path)),
            }
        })
    }

    fn list<'a>(&'a self, listing: &'a Listing) -> Answer<'a, Vec<Object>> {
        Box::pin(async move {
            let mut found = Vec::new();
            self.collect(&listing.folder, listing, &mut found).map(|()| found)
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Answer<'a, ()> {
        Box::pin(async move {
            let path = self.root.join(name);
            match fs::remove_file(&path) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(failed(&path)(error)),
                _ => {}
            }
            // Only an empty folder can be removed.
            path.parent().filter(|folder| *folder != self.root).map(fs::remove_dir);
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    fn done<T>(answer: Answer<'_, T>) -> Result<T, StoreError> {
        answer.now_or_never().unwrap()
    }

    #[test]
    fn a_missing_folder_is_no_empty_archive() {
        let folder = Folder::new(std::env::temp_dir().join("detcd-no-such-archive"));
        let errors = [
            done(folder.put("full/a", Bytes::new())).unwrap_err(),
            done(folder.get("full/a")).unwrap_err(),
            done(folder.list(&Listing::all("full"))).unwrap_err(),
        ];
        assert!(errors.iter().all(|error| error.to_string().contains("mount its disk")), "{errors:?}");
    }

    #[test]
    fn objects_are_written_listed_and_removed_with_their_folder() {
        let root = std::env::temp_dir().join(format!("detcd-folder-store-{}", std::process::id()));
        fs::create_dir_all(&root).unwrap();
        let folder = Folder::new(root.clone());
        for name in ["log/c/1", "log/c/2", "log/c/3", "log/d/2"] {
            done(folder.put(name, name.into())).unwrap();
        }
        let listing =
            Listing { after: Some("log/c/1".into()), before: Some("log/c/3".into()), ..Listing::all("log") };
        assert_eq!(done(folder.list(&listing)), Ok(vec![Object { name: "log/c/2".into(), bytes: 7 }]));
        assert_eq!(done(folder.get("log/d/2")), Ok("log/d/2".into()));
        for _ in 0..2 {
            done(folder.delete("log/d/2")).unwrap();
        }
        assert_eq!(done(folder.get("log/d/2")), Err(StoreError::NotFound));
        assert!(!root.join("log/d").exists() && fs::read_dir(root.join(DRAFTS)).unwrap().count() == 0);
        fs::remove_dir_all(root).unwrap();
    }
}
