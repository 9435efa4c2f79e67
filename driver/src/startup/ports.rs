//! The ports of start-up. They are apart from [`Runtime`](crate::Runtime), which needs a member's identity and a locked data
//! directory; start-up provides those.
use crate::Versions;
use bytes::Bytes;
use detcd_archive::Scratch;
use detcd_core::{ClusterId, Member, MemberId, MemoryBudget, Span};
use futures_util::future::BoxFuture;
use std::{
    io,
    path::{Path, PathBuf},
};

/// POSIX file operations, by path. They block. New files and directories are for their owner only.
///
/// A file's content is durable after [`OpenFile::sync`], and a change of names after [`FileSystem::sync_dir`].
pub trait FileSystem: Sync {
    /// Follows symbolic links.
    fn stat(&self, path: &Path) -> io::Result<Metadata>;
    /// Does not follow a symbolic link at the end of the path.
    fn lstat(&self, path: &Path) -> io::Result<Metadata>;
    fn realpath(&self, path: &Path) -> io::Result<PathBuf>;
    fn read_link(&self, link: &Path) -> io::Result<PathBuf>;
    fn symlink(&self, target: &Path, link: &Path) -> io::Result<()>;
    /// The names in a directory, in any order. Names that are not UTF-8 are converted lossily.
    fn list(&self, directory: &Path) -> io::Result<Vec<String>>;
    fn mkdir(&self, path: &Path) -> io::Result<()>;
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Swaps two names atomically. Not every file system can.
    fn exchange(&self, one: &Path, other: &Path) -> io::Result<()>;
    fn unlink(&self, path: &Path) -> io::Result<()>;
    /// The directory must be empty.
    fn rmdir(&self, path: &Path) -> io::Result<()>;
    fn sync_dir(&self, directory: &Path) -> io::Result<()>;
    fn open(&self, path: &Path, access: Access) -> io::Result<Box<dyn OpenFile>>;
    /// The bytes that this process may still write to the file system of a directory.
    fn free_bytes(&self, directory: &Path) -> io::Result<u64>;
    /// Files without names, on the file system of a directory.
    fn scratch(&self, directory: &Path, memory: Option<MemoryBudget>) -> io::Result<Box<dyn Scratch>>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Read,
    /// Reads and appends to a file that exists.
    Append,
    /// Like `Append`, but creates a missing file.
    Create,
    /// Like `Create`, but empties a file that exists.
    Truncate,
}

pub trait OpenFile: Send + Sync {
    fn stat(&self) -> io::Result<Metadata>;
    /// Fills the buffer unless the file ends first. Returns the number of bytes read.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;
    fn sync(&self) -> io::Result<()>;
    /// Takes an exclusive `flock` until the file is closed.
    ///
    /// Errors: `WouldBlock` if another process has it; any other if the file system cannot lock.
    fn try_lock(&self) -> io::Result<()>;
    /// See [`File::map`](crate::File::map).
    fn map(&self) -> io::Result<Bytes>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileType {
    File,
    Directory,
    Symlink,
}

/// Times are nanoseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metadata {
    pub kind: FileType,
    pub len: u64,
    pub device: u64,
    pub inode: u64,
    /// Not every file system records it.
    pub born: Option<u64>,
    pub modified: u64,
    /// The last change of the inode, which a rename is too.
    pub changed: u64,
}

/// The clock and the network of a member that has no identity yet.
pub trait Host: Sync {
    /// Milliseconds since 1970.
    fn wall_ms(&self) -> u64;
    /// Such a time for the operator, in the machine's time zone.
    fn format_time(&self, ms: u64) -> String;
    fn sleep(&self, span: Span) -> BoxFuture<'_, ()>;
    /// `GET /members` at a peer URL. `None` if there is no usable response.
    fn members<'a>(&'a self, url: &'a str, asker: Asker) -> BoxFuture<'a, Option<Remote>>;
    /// `GET /version`, of each member that responds.
    fn versions<'a>(
        &'a self,
        members: &'a [Member],
        asker: Asker,
    ) -> BoxFuture<'a, Vec<(MemberId, Versions)>>;
    /// Whether two lists of URLs resolve to the same addresses. Fails if a lookup fails.
    fn are_same_urls(&self, one: &[String], other: &[String]) -> Result<bool, String>;
}

/// A cluster as described by one of its members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remote {
    pub cluster: ClusterId,
    /// Ascending by ID.
    pub members: Vec<Member>,
}

/// The role of the member that asks. It decides how long to wait for peers that are still starting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asker {
    /// A member of a new cluster. Usually there is no answer, because the others are starting, too.
    Founder,
    /// A member that joins a cluster. It needs an answer.
    Joiner,
}

impl Asker {
    /// The timeout for asking `peers` peers. It grows as in etcd, which asks them one after the other.
    pub fn wait_max(self, peers: usize) -> Span {
        let each = match self {
            Asker::Founder => 1,
            Asker::Joiner => 10,
        };
        Span::secs(each * peers as u64)
    }
}
