//! A commit writes new nodes to free pages, fsyncs, writes a meta page, and fsyncs again.
use crate::{
    Backend, Edit, KEY_BUCKET, RowId,
    leaves::Pass,
    node::{Bucket, Content, Extent, Link},
};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, BTreeSet},
    io, mem,
    ops::Range,
};

/// Consecutive nodes share a write of about this size.
const WRITE_BYTES: usize = 256 << 10;
/// bbolt's limits.
const KEY_BYTES_MAX: usize = 32_768;
const VALUE_BYTES_MAX: usize = (1 << 31) - 2;
pub(crate) const BUCKETS_MAX: usize = 1024;

/// A row of [`KEY_BUCKET`] that a transaction has added or moved.
#[derive(Clone, Debug)]
pub struct PlacedRow {
    pub row: RowId,
    /// The place of its value in the file.
    pub value: Range<u64>,
}

/// Dropping a transaction discards it. After a call that has failed or was cancelled, it cannot commit.
/// [`Backend::trim`] returns the disk space that it took.
pub struct Transaction<'a> {
    pub(crate) backend: &'a mut Backend,
    pub(crate) buckets: BTreeMap<Bytes, Bucket>,
    allocated: BTreeSet<Extent>,
    pub(crate) replaced: Vec<Extent>,
    /// Nodes that are not written yet, and their offset.
    buffer: (Vec<u8>, u64),
    pub(crate) written_bytes: u64,
    placed: Vec<PlacedRow>,
    moves_root: bool,
    is_broken: bool,
}

impl Backend {
    /// Begins a transaction. It reuses no range of the file that a reader has pinned.
    pub async fn begin(
        &mut self,
        mut is_pinned: impl FnMut(Range<u64>) -> bool,
    ) -> io::Result<Transaction<'_>> {
        self.settle_meta_pages().await?;
        let offset = |page| u64::from(page) * self.page_bytes as u64;
        self.free_list.release(self.transaction_id.saturating_sub(1), |extent| {
            is_pinned(offset(extent.first)..offset(extent.end()))
        });
        let mut transaction = Transaction {
            buckets: self.buckets.clone(),
            allocated: BTreeSet::new(),
            replaced: Vec::new(),
            buffer: (Vec::new(), 0),
            written_bytes: 0,
            placed: Vec::new(),
            moves_root: false,
            is_broken: false,
            backend: self,
        };
        transaction.adopt().await?;
        Ok(transaction)
    }
}

impl Transaction<'_> {
    pub fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    /// Takes the places so far, which the result of the commit then lacks.
    pub fn take_placed(&mut self) -> Vec<PlacedRow> {
        mem::take(&mut self.placed)
    }

    /// Applies `edits`, whose keys must ascend. Creates the bucket if necessary.
    pub async fn edit(&mut self, bucket: &[u8], edits: &[Edit]) -> io::Result<()> {
        self.rewrite(bucket, &mut Pass::new(edits, u64::MAX)).await
    }

    /// Moves about `bytes_max` of nodes from the end of a sparse file into its holes. Later commits truncate the file.
    pub async fn shrink(&mut self, bytes_max: u64) -> io::Result<()> {
        let end = self.backend.free_list.compact_end();
        let mut pass = Pass { end, ..Pass::new(&[], self.written_bytes.saturating_add(bytes_max)) };
        for name in self.buckets.clone().keys() {
            self.rewrite(name, &mut pass).await?;
        }
        self.moves_root = self.backend.root.is_some_and(|root| self.should_move(root, end));
        Ok(())
    }

    pub(crate) fn should_move(&self, Link { extent, .. }: Link, end: u32) -> bool {
        extent.end() > end && self.backend.free_list.find(extent.len) < extent.first
    }

    pub(crate) async fn rewrite(&mut self, name: &[u8], pass: &mut Pass<'_>) -> io::Result<()> {
        self.begin_call()?;
        let (old, replaced_before) = (self.buckets.get(name).copied(), self.replaced.len());
        if !is_valid(name, pass.edits) || old.is_none() && self.buckets.len() >= BUCKETS_MAX {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "keys out of order, or beyond a limit of the file",
            ));
        }
        let mut bucket = match old {
            Some(bucket) => bucket,
            None => Bucket { root: self.write(Content::Leaf(&[])).await?, sequence: 0 },
        };
        let nodes = self.rewrite_nodes(vec![(Bytes::new(), bucket.root)], None, pass).await?;
        bucket.root = self.write_tree(nodes).await?;
        self.buckets.insert(Bytes::copy_from_slice(name), bucket);
        self.placed.extend(pass.placed.drain(..).filter(|_| name == KEY_BUCKET));
        // Nothing else refers to this transaction's own nodes, so many small edits take no more room than one.
        for extent in self.replaced.extract_if(replaced_before.., |extent| self.allocated.remove(extent)) {
            self.backend.free_list.free(extent);
        }
        self.is_broken = false;
        Ok(())
    }

    fn begin_call(&mut self) -> io::Result<()> {
        match mem::replace(&mut self.is_broken, true) {
            true => Err(io::Error::other("an earlier write to the backend has failed")),
            false => Ok(()),
        }
    }

    /// Makes the transaction durable. Of several places of a row in the result, the last is valid.
    ///
    /// Without changes, it writes a meta page only if that frees pages. Repeating it until the transaction ID stays the
    /// same returns all free pages at the end of the file.
    pub async fn commit(mut self) -> io::Result<Vec<PlacedRow>> {
        self.begin_call()?;
        let unchanged_root =
            self.backend.root.filter(|_| self.buckets == self.backend.buckets && !self.moves_root);
        let root = match unchanged_root {
            Some(root) => root,
            None => self.write_root().await?,
        };
        let backend = &mut *self.backend;
        let frees_pages = backend.free_list.has_pages_replaced_by(backend.transaction_id)
            || backend.high_waters != [backend.free_list.end(); 2];
        if unchanged_root.is_none() || frees_pages {
            backend.write_meta(root.extent.first.into(), Some(root)).await?;
            backend.free_list.free_later(backend.transaction_id, mem::take(&mut self.replaced));
            (backend.foreign, backend.buckets) = (Default::default(), mem::take(&mut self.buckets));
            self.allocated.clear();
        }
        backend.trim().await;
        Ok(mem::take(&mut self.placed))
    }

    /// Writes the list of buckets, and fsyncs all new nodes.
    async fn write_root(&mut self) -> io::Result<Link> {
        let (rows, links): (Vec<_>, Vec<_>) =
            self.buckets.iter().map(|(name, bucket)| ((name.clone(), bucket.header()), bucket.root)).unzip();
        self.replaced.extend(self.backend.root.map(|root| root.extent));
        let root = self.write(Content::Buckets(&rows, &links)).await?;
        self.flush().await?;
        self.backend.file.sync().await?;
        Ok(root)
    }

    pub(crate) async fn write(&mut self, content: Content<'_>) -> io::Result<Link> {
        let len = content.bytes().div_ceil(self.backend.page_bytes) as u32;
        let extent = self.backend.free_list.allocate(len).ok_or(io::ErrorKind::FileTooLarge)?;
        self.allocated.insert(extent);
        self.written_bytes += self.backend.offset(len);
        let offset = self.backend.offset(extent.first);
        if offset != self.buffered().end || self.buffer.0.len() >= WRITE_BYTES {
            self.flush().await?;
            self.buffer.1 = offset;
        }
        self.buffer.0.reserve(len as usize * self.backend.page_bytes);
        Ok(content.encode(extent, self.backend.page_bytes, &mut self.buffer.0))
    }

    pub(crate) async fn read(&mut self, link: Link) -> io::Result<Bytes> {
        if self.buffered().contains(&self.backend.offset(link.extent.first)) {
            self.flush().await?;
        }
        self.backend.read(link).await
    }

    fn buffered(&self) -> Range<u64> {
        self.buffer.1..self.buffer.1 + self.buffer.0.len() as u64
    }

    async fn flush(&mut self) -> io::Result<()> {
        self.backend.file_bytes = self.backend.file_bytes.max(self.buffered().end);
        let (bytes, offset) = mem::take(&mut self.buffer);
        if bytes.is_empty() { Ok(()) } else { self.backend.file.write_at(offset, bytes.into()).await }
    }
}

impl Drop for Transaction<'_> {
    fn drop(&mut self) {
        self.allocated.iter().for_each(|extent| self.backend.free_list.free(*extent));
    }
}

fn is_valid(bucket: &[u8], edits: &[Edit]) -> bool {
    let is_key = |key: &[u8]| (1..=KEY_BYTES_MAX).contains(&key.len());
    is_key(bucket)
        && edits.is_sorted_by(|one, next| one.key < next.key)
        && edits
            .iter()
            .all(|edit| is_key(&edit.key) && edit.value.as_ref().map_or(0, Bytes::len) <= VALUE_BYTES_MAX)
}
