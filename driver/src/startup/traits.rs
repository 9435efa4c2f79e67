//! The traits through which startup reaches the file system, clock and network. They are separate from
//! [`Runtime`](crate::Runtime), which needs the member identity and the locked data directory that startup produces.
use crate::Versions;
use bytes::Bytes;
use detcd_archive::Scratch;
use detcd_core::{ClusterId, Member, MemberId, MemoryBudget, Span};
use futures_util::future::BoxFuture;
use std::{
    io,
    path::{Path, PathBuf},
};

/// Blocking POSIX file operations, by path. New files and directories are accessible only to their owner.
///
/// A file's content is durable after [`OpenFile::sync`], and directory entries after [`FileSystem::sync_dir`].
pub trait FileSystem: Sync {
    /// Returns a file's metadata, following symlinks.
    fn stat(&self, path: &Path) -> io::Result<Metadata>;
    /// Like `stat`, but does not follow a symlink in the last path component.
    fn lstat(&self, path: &Path) -> io::Result<Metadata>;
    fn realpath(&self, path: &Path) -> io::Result<PathBuf>;
    fn read_link(&self, link: &Path) -> io::Result<PathBuf>;
    fn symlink(&self, target: &Path, link: &Path) -> io::Result<()>;
    /// The names in a directory, in any order. Names that are not UTF-8 are converted lossily.
    fn list(&self, directory: &Path) -> io::Result<Vec<String>>;
    fn mkdir(&self, path: &Path) -> io::Result<()>;
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Swaps two paths atomically. Not every file system supports this.
    fn exchange(&self, one: &Path, other: &Path) -> io::Result<()>;
    fn unlink(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory, which must be empty.
    fn rmdir(&self, path: &Path) -> io::Result<()>;
    fn sync_dir(&self, directory: &Path) -> io::Result<()>;
    fn open(&self, path: &Path, access: OpenMode) -> io::Result<Box<dyn OpenFile>>;
    /// The bytes that this process may still write to the file system of a directory.
    fn free_bytes(&self, directory: &Path) -> io::Result<u64>;
    /// Provides anonymous temporary files on the file system of `directory`.
    fn scratch(&self, directory: &Path, memory: Option<MemoryBudget>) -> io::Result<Box<dyn Scratch>>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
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
    /// Mmaps the whole file; see [`File::mmap`](crate::File::mmap).
    fn mmap(&self) -> io::Result<Bytes>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileType {
    File,
    Directory,
    Symlink,
}

/// A file's metadata. Timestamps are Unix nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metadata {
    pub kind: FileType,
    pub len: u64,
    pub device: u64,
    pub inode: u64,
    /// The file's birth time, if the file system records it.
    pub birth_time: Option<u64>,
    pub mtime: u64,
    /// The inode's change time (ctime), which a rename also updates.
    pub ctime: u64,
}

/// The clock and the network of a member that has no identity yet.
pub trait Host: Sync {
    /// Wall-clock time in Unix milliseconds.
    fn wall_ms(&self) -> u64;
    /// Formats Unix milliseconds for the operator, in the local time zone.
    fn format_time(&self, ms: u64) -> String;
    fn sleep(&self, span: Span) -> BoxFuture<'_, ()>;
    /// `GET /members` at a peer URL. `None` if there is no usable response.
    fn members<'a>(&'a self, url: &'a str, role: BootstrapRole) -> BoxFuture<'a, Option<RemoteCluster>>;
    /// Sends `GET /version` to each member. Omits members that do not respond.
    fn versions<'a>(
        &'a self,
        members: &'a [Member],
        role: BootstrapRole,
    ) -> BoxFuture<'a, Vec<(MemberId, Versions)>>;
    /// Whether two lists of URLs resolve to the same addresses. Fails if a lookup fails.
    fn are_same_urls(&self, one: &[String], other: &[String]) -> Result<bool, String>;
}

/// A cluster as described by one of its members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteCluster {
    pub cluster: ClusterId,
    /// The cluster's members, sorted by ID.
    pub members: Vec<Member>,
}

/// The role of a starting member that queries its peers. It determines how long to wait for peers that are still
/// starting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BootstrapRole {
    /// A member of a new cluster. It usually gets no response, because its peers are starting too.
    Founder,
    /// A member that joins an existing cluster. It cannot start without a response.
    Joiner,
}

impl BootstrapRole {
    /// The timeout for querying `peers` peers. It is linear in their number, because etcd queries them sequentially.
    pub fn wait_max(self, peers: usize) -> Span {
        let secs_per_peer = match self {
            BootstrapRole::Founder => 1,
            BootstrapRole::Joiner => 10,
        };
        Span::secs(secs_per_peer * peers as u64)
    }
}
