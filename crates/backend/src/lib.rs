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
mod row_set;
mod sweep;
mod transaction;

pub use leaves::Edit;
pub use meta::{MetaPage, Origin, read_newest, read_position};
pub use sweep::{ROW_HEAP_BYTES, RowId, Sweep, SweepStep};
pub use transaction::{PlacedRow, Transaction};

use bytes::Bytes;
use detcd_core::{SeededBugs, checkpoint::Damage, seeded};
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

/// The only writer of a file. Corruption is an error for which [`is_damage`] holds.
pub struct Backend {
    file: Box<dyn PageFile>,
    /// At least the file's size.
    file_bytes: u64,
    page_bytes: usize,
    transaction_id: u64,
    /// The number of pages according to each meta page.
    high_waters: [u32; 2],
    /// The page that lists the buckets, and its link. That is `None` until this writer's first commit to a file.
    root_page: u64,
    root: Option<Link>,
    buckets: BTreeMap<Bytes, Bucket>,
    /// The trees of another program, which the next transaction adopts.
    foreign: open::ForeignTrees,
    free_list: FreeList,
    /// This many meta pages may refer to free pages, and are replaced before the next transaction.
    doubtful_meta_pages: u32,
    /// The whole file, while it is being opened.
    mapped: Option<Bytes>,
    bugs: SeededBugs,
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

    /// The bytes that [`Transaction::shrink`] would return at best.
    pub fn surplus_bytes(&self) -> u64 {
        self.offset(self.free_list.end().saturating_sub(self.free_list.compact_end()))
    }

    /// Truncates the pages that no meta page covers, such as those of a failed transaction.
    pub async fn trim(&mut self) {
        let needed_bytes = self.offset(self.high_waters[0].max(self.high_waters[1]));
        // After a failure, the next commit tries again.
        if self.doubtful_meta_pages == 0
            && needed_bytes < self.file_bytes
            && self.file.truncate(needed_bytes).await.is_ok()
        {
            self.file_bytes = needed_bytes;
        }
    }

    fn offset(&self, page: u32) -> u64 {
        u64::from(page) * self.page_bytes as u64
    }

    async fn read(&mut self, link: Link) -> io::Result<Bytes> {
        let page = self.read_unverified(link.extent).await?;
        if seeded!(link.matches(&page), self.bugs, ImageSumsIgnored = true) {
            Ok(page)
        } else {
            Err(damage(link.extent.first)("wrong checksum"))
        }
    }

    async fn read_unverified(&mut self, extent: Extent) -> io::Result<Bytes> {
        let len = extent.len as usize * self.page_bytes;
        let offset = self.offset(extent.first);
        let page = match &self.mapped {
            Some(file) => {
                file.slice_ref(file.get(offset as usize..offset as usize + len).unwrap_or_default())
            }
            None => self.file.read_at(offset, len).await?,
        };
        if page.len() == len { Ok(page) } else { Err(damage(extent.first)("the file ends in it")) }
    }
}

fn damage(page: u32) -> impl Fn(&'static str) -> io::Error {
    move |reason| damaged(Damage { page: page.into(), reason })
}

/// The error for a file that is readable but wrong. No system call fails with its kind.
pub fn damaged(reason: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.to_string())
}

pub fn is_damage(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData
}
