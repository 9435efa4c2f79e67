//! An open file of a [`MemoryFileSystem`].
use super::{
    MemoryFileSystem,
    tree::{Inode, ROOT},
};
use bytes::Bytes;
use detcd_driver::startup::{Metadata, OpenFile};
use std::{io, path::PathBuf, sync::Arc};

pub struct MemoryFile {
    pub system: MemoryFileSystem,
    pub inode: Inode,
    pub path: PathBuf,
    /// An `flock` lasts as long as this token.
    pub token: Arc<()>,
}

impl OpenFile for MemoryFile {
    fn stat(&self) -> io::Result<Metadata> {
        Ok(self.system.call("OpenFile::stat", &self.path)?.facts(self.inode))
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let data = &self.system.call("OpenFile::read_at", &self.path)?.tree.nodes[self.inode].data;
        io::Read::read(&mut data.get(offset as usize..).unwrap_or_default(), buffer)
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.system.call("OpenFile::append", &self.path)?;
        let tree = state.step("write", &self.path, true)?;
        tree.write(self.inode, [&tree.nodes[self.inode].data[..], bytes].concat().into());
        state.calls.peak_bytes = state.calls.peak_bytes.max(state.tree.bytes_below(ROOT));
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.system.call("OpenFile::sync", &self.path)?.step("fsync", &self.path, false)?.sync(self.inode);
        Ok(())
    }

    fn try_lock(&self) -> io::Result<()> {
        let mut state = self.system.call("OpenFile::try_lock", &self.path)?;
        if !state.features.flock {
            return Err(io::Error::other("No locks available"));
        }
        let holder = state.locks.entry(self.inode).or_default();
        if holder.upgrade().is_some_and(|holder| !Arc::ptr_eq(&holder, &self.token)) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        *holder = Arc::downgrade(&self.token);
        Ok(())
    }

    fn mmap(&self) -> io::Result<Bytes> {
        Ok(self.system.call("OpenFile::mmap", &self.path)?.tree.nodes[self.inode].data.clone())
    }
}
