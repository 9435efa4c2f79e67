//! An archive in a directory, which several machines may share.
//!
//! The directory must exist. If it were created, a disk that is not mounted would look like an empty archive.
mod list;
mod mounts;

use crate::worker::{BlockingCalls, Progress};
use bytes::Bytes;
use detcd_archive::{Answer, Listing, Object, Store, StoreError};
use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    hash::{BuildHasher as _, RandomState},
    io::{self, ErrorKind, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::{Arc, Once},
    time::Duration,
};

/// The folder of objects that are being written.
const DRAFTS: &str = "drafts";
/// A draft of this age belongs to a member that died.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);
const RENAME_RETRIES: usize = 8;

pub struct Folder {
    tree: Arc<Tree>,
    calls: BlockingCalls,
}

/// The blocking half of a [`Folder`].
struct Tree {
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
        Folder { calls: BlockingCalls::new(root.clone()), tree: Arc::new(Tree { root, swept: Once::new() }) }
    }

    fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Tree, &Progress) -> Result<T, StoreError> + Send + 'static,
    ) -> Answer<'static, T> {
        let tree = self.tree.clone();
        self.calls.run(move |progress| {
            mounts::require_mounted(&tree.root)?;
            call(&tree, progress)
        })
    }
}

impl Tree {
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

    fn write(&self, name: &str, bytes: &[u8], progress: &Progress) -> Result<(), StoreError> {
        let drafts = self.make(DRAFTS)?;
        self.swept.call_once(|| sweep(&drafts));
        let draft = drafts.join(format!("{:016x}", RandomState::new().hash_one(name)));
        let parent = name.rsplit_once('/').map_or(".", |(parent, _)| parent);
        let folder = self.make(parent)?;
        let written = || {
            let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&draft)?;
            progress.advance(bytes.len() as u64)?;
            file.write_all(bytes)?;
            file.sync_all()?;
            progress.advance(0)?;
            let rename = || fs::rename(&draft, self.root.join(name));
            // A concurrent delete of the directory's last object also removes the directory.
            for _ in 0..RENAME_RETRIES {
                match rename() {
                    Err(error) if error.kind() == ErrorKind::NotFound && self.make(parent).is_ok() => {}
                    renamed => return renamed,
                }
            }
            rename()
        };
        if let Err(error) = written() {
            // The error matters more than a leftover file.
            fs::remove_file(&draft).ok();
            return Err(failed(&self.root.join(name))(error));
        }
        sync(&folder)
    }

    fn read(&self, name: &str, progress: &Progress) -> Result<Bytes, StoreError> {
        let path = self.root.join(name);
        let read = || {
            progress.advance(fs::metadata(&path)?.len())?;
            fs::read(&path)
        };
        match read() {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                self.require_root().and(Err(StoreError::NotFound))
            }
            read => read.map(Bytes::from).map_err(failed(&path)),
        }
    }

    fn remove(&self, name: &str, progress: &Progress) -> Result<(), StoreError> {
        let path = self.root.join(name);
        match progress.advance(0).and_then(|()| fs::remove_file(&path)) {
            Err(error) if error.kind() == ErrorKind::NotFound => self.require_root()?,
            removed => removed.map_err(failed(&path))?,
        }
        // Only an empty directory can be removed.
        path.parent().filter(|folder| *folder != self.root).map(fs::remove_dir);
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
        let name = name.to_owned();
        self.run(move |tree, progress| tree.write(&name, &bytes, progress))
    }

    fn get<'a>(&'a self, name: &'a str) -> Answer<'a, Bytes> {
        let name = name.to_owned();
        self.run(move |tree, progress| tree.read(&name, progress))
    }

    fn list<'a>(&'a self, listing: &'a Listing) -> Answer<'a, Vec<Object>> {
        let listing = listing.clone();
        self.run(move |tree, progress| {
            let mut found = Vec::new();
            list::Walk { root: &tree.root, listing: &listing, progress }
                .collect(&listing.folder, &mut found)?;
            tree.require_root().map(|()| found)
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Answer<'a, ()> {
        let name = name.to_owned();
        self.run(move |tree, progress| tree.remove(&name, progress))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::block_on as done;
    use std::os::unix::fs::symlink;

    #[test]
    fn a_limit_keeps_the_lowest_names_among_foreign_entries() {
        let root = std::env::temp_dir().join(format!("detcd-folder-limit-{}", std::process::id()));
        for empty in 0..1100 {
            fs::create_dir_all(root.join(format!("log/0-{empty}"))).unwrap();
        }
        let folder = Folder::new(root.clone());
        let names = ["log/a.txt", "log/a/1", "log/a/2", "log/a0/1", "log/b/1"];
        for name in names {
            done(folder.put(name, Bytes::new())).unwrap();
        }
        for (link, target) in [("loop", "loop"), ("up", ".."), ("dangling", "nowhere")] {
            symlink(target, root.join("log/a").join(link)).unwrap();
        }
        for after in ["", "log/a/1", "log/a/~", "log/b/~"] {
            for limit in [0, 1, 3, 9] {
                let listing =
                    Listing { after: Some(after.into()), limit: Some(limit), ..Listing::all("log") };
                let listed = done(folder.list(&listing)).unwrap();
                let expected = names.iter().filter(|name| listing.contains(name)).take(limit);
                assert!(listed.iter().map(|object| &object.name).eq(expected), "{listing:?}: {listed:?}");
            }
        }
        fs::remove_dir_all(root).unwrap();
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
