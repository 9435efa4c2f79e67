//! Commits batches of rows to a bbolt file by copy-on-write (ADR 21). bbolt can open the file at every instant.
//!
//! There are no lookups, because a member has its own index. So the heap holds only the free list and the root of each
//! bucket; a transaction reads the pages that it replaces.
#![forbid(unsafe_code)]

mod branches;
mod free_list;
mod leaves;
mod meta;
mod node;
mod open;
mod sweep;
mod transaction;

pub use leaves::Edit;
pub use sweep::{RowId, Sweep, SweepStep};
pub use transaction::{PlacedRow, Transaction};

use bytes::Bytes;
use detcd_core::checkpoint::Damage;
use free_list::FreeList;
use futures_util::future::BoxFuture;
use node::{Bucket, Extent, Link};
use std::{collections::BTreeMap, io};

/// The bucket of etcd's revisions.
pub const KEY_BUCKET: &[u8] = b"key";

/// A file that performs its calls in order. A power loss may keep any part of the changes since the last `sync`.
pub trait PageFile: Send {
    fn size(&mut self) -> BoxFuture<'_, io::Result<u64>>;
    /// Returns fewer bytes only at the end of the file.
    fn read_at(&mut self, offset: u64, len: usize) -> BoxFuture<'_, io::Result<Bytes>>;
    fn write_at(&mut self, offset: u64, bytes: Bytes) -> BoxFuture<'_, io::Result<()>>;
    fn truncate(&mut self, len: u64) -> BoxFuture<'_, io::Result<()>>;
    fn sync(&mut self) -> BoxFuture<'_, io::Result<()>>;
}

/// The only writer of a file. Corruption is an error of kind `InvalidData` that wraps a [`Damage`].
pub struct Backend {
    file: Box<dyn PageFile>,
    /// At least the file's size.
    file_bytes: u64,
    page_bytes: usize,
    transaction_id: u64,
    /// The number of pages according to each meta page.
    high_waters: [u32; 2],
    /// The page that lists the buckets. `None` until this writer's first commit to a file.
    root: Option<Link>,
    buckets: BTreeMap<Bytes, Bucket>,
    free_list: FreeList,
    /// A meta page may or may not have been written, so it is unknown which pages are free.
    is_in_doubt: bool,
}

impl Backend {
    /// The ID of the last commit.
    pub fn transaction_id(&self) -> u64 {
        self.transaction_id
    }

    /// The size of the pages that a meta page or a reader may refer to.
    pub fn used_bytes(&self) -> u64 {
        self.offset(self.free_list.used())
    }

    fn offset(&self, page: u32) -> u64 {
        u64::from(page) * self.page_bytes as u64
    }

    async fn read(&mut self, link: Link) -> io::Result<Bytes> {
        let page = self.read_unverified(link.extent).await?;
        if link.matches(&page) { Ok(page) } else { Err(damage(link.extent.first)("wrong checksum")) }
    }

    async fn read_unverified(&mut self, extent: Extent) -> io::Result<Bytes> {
        let len = extent.len as usize * self.page_bytes;
        let page = self.file.read_at(self.offset(extent.first), len).await?;
        if page.len() == len { Ok(page) } else { Err(damage(extent.first)("the file ends in it")) }
    }
}

fn damage(page: u32) -> impl Fn(&'static str) -> io::Error {
    move |reason| io::Error::new(io::ErrorKind::InvalidData, Damage { page: page.into(), reason })
}
