//! Opens a file. One that another program has changed is adopted: its leaves stay, and get new branches with checksums.
use crate::{
    Backend, KEY_BUCKET, Origin, PageFile, PlacedRow, RowId, Transaction,
    branches::{Child, Node},
    damage,
    free_list::FreeList,
    meta::{self, META_PAGES, MetaPage},
    node::{self, Bucket, Content, Decoded, Extent, Link, Row},
    transaction::BUCKETS_MAX,
};
use bytes::Bytes;
use detcd_core::SeededBugs;
use detcd_core::checkpoint::{
    RowSink,
    page::{BUCKET_HEADER_BYTES, Element, Header, LEAF_FLAG, PAGE_BYTES},
};
use std::{collections::BTreeMap, io};

/// The pages that a walk has reached. None is reached twice, so the file's size bounds the walk.
struct Walk<'a> {
    sink: &'a mut (dyn RowSink + Send),
    /// Whether the sink wants the rows of the current bucket.
    wants_rows: bool,
    is_used: Vec<bool>,
    /// The pages that adoption replaces.
    replaced: Vec<Extent>,
}

impl Walk<'_> {
    /// `offset` is the leaf's place in the file, if it stays there.
    fn visit_leaf(&mut self, leaf: &[u8], offset: Option<u64>) -> Decoded<()> {
        node::rows(leaf)?.into_iter().filter(|_| self.wants_rows).try_for_each(
            |(key, value, at)| match offset {
                Some(offset) => self.sink.visit_row_at(key, value, offset + at as u64),
                None => self.sink.visit_row(key, value),
            },
        )
    }

    fn reach(&mut self, extent: Extent) -> io::Result<()> {
        let pages = self
            .is_used
            .get_mut(extent.first as usize..extent.end() as usize)
            .filter(|pages| !pages.is_empty());
        let pages = pages.ok_or("a page that cannot be there").map_err(damage(extent.first))?;
        if pages.contains(&true) {
            return Err(damage(extent.first)("it is used twice"));
        }
        pages.fill(true);
        Ok(())
    }
}

#[derive(Default)]
pub struct ForeignTrees {
    buckets: Vec<ForeignBucket>,
    replaced: Vec<Extent>,
}

struct ForeignBucket {
    name: Bytes,
    sequence: u64,
    leaves: Vec<Child>,
    /// The rows of a bucket that is stored in its parent.
    inline_rows: Vec<Row>,
}

impl Backend {
    /// Writes a backend without buckets to an empty file. The file is valid only afterwards, so give it its name then.
    pub async fn create(mut file: Box<dyn PageFile>) -> io::Result<Backend> {
        if file.size().await? > 0 {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let mut backend = Backend::new(file, 0, PAGE_BYTES, 0);
        for _ in 0..META_PAGES {
            backend.begin(|_| false).await?.commit().await?;
        }
        Ok(backend)
    }

    /// Opens the newest commit with a valid meta page, verifies it, and hands its rows to `sink`. The file stays unchanged
    /// until the first transaction. `mapped` is an mmap of it, which saves the reads.
    pub async fn open(
        mut file: Box<dyn PageFile>,
        mapped: Option<Bytes>,
        sink: &mut (dyn RowSink + Send),
        bugs: SeededBugs,
    ) -> io::Result<Backend> {
        let (newest, file_bytes) = (meta::read_newest(&mut *file).await?, file.size().await?);
        let MetaPage { fields, root } = newest;
        let mut backend = Backend::new(file, file_bytes, fields.page_size as usize, fields.transaction_id);
        let pages = node::page_id(fields.high_water).map_err(damage(0))?;
        if backend.offset(pages) > file_bytes {
            return Err(damage(pages - 1)("the file ends before it"));
        }
        let mut walk =
            Walk { sink, wants_rows: false, is_used: vec![false; pages as usize], replaced: Vec::new() };
        walk.reach(Extent { first: 0, len: META_PAGES })?;
        (backend.mapped, backend.bugs, backend.root_page) = (mapped, bugs, fields.root);
        match root {
            Some(root) => backend.walk_own(root, &mut walk).await?,
            None => backend.foreign.buckets = backend.walk_foreign(fields.root, &mut walk).await?,
        }
        (backend.mapped, backend.foreign.replaced) = (None, walk.replaced);
        (backend.free_list, backend.high_waters) = (FreeList::new(&walk.is_used), [pages; 2]);
        // The older meta page, or a stored free list, refers to pages that count as free from now on. An image has none.
        backend.doubtful_meta_pages =
            if newest.origin() == Origin::Image && !walk.is_used.contains(&false) { 0 } else { META_PAGES };
        Ok(backend)
    }

    /// Reads the places of all rows of [`KEY_BUCKET`] in the last commit of this writer.
    pub async fn placed_rows(&mut self) -> io::Result<Vec<PlacedRow>> {
        let (mut stack, mut placed) =
            (Vec::from_iter(self.buckets.get(KEY_BUCKET).map(|bucket| bucket.root)), Vec::new());
        while let Some((id, leaf)) = self.next_own_leaf(&mut stack, |_| Ok(())).await? {
            for (key, value, at) in node::rows(&leaf).map_err(damage(id))? {
                let start = self.offset(id) + at as u64;
                placed.extend(
                    RowId::from_key(key)
                        .map(|row| PlacedRow { row, value: start..start + value.len() as u64 }),
                );
            }
        }
        Ok(placed)
    }

    fn new(file: Box<dyn PageFile>, file_bytes: u64, page_bytes: usize, transaction_id: u64) -> Backend {
        Backend {
            file,
            file_bytes,
            page_bytes,
            transaction_id,
            high_waters: [0; 2],
            root: None,
            buckets: BTreeMap::new(),
            free_list: FreeList::new(&[true; META_PAGES as usize]),
            root_page: 0,
            foreign: ForeignTrees::default(),
            doubtful_meta_pages: 0,
            mapped: None,
            bugs: SeededBugs::NONE,
        }
    }

    async fn walk_own(&mut self, root: Link, walk: &mut Walk<'_>) -> io::Result<()> {
        walk.reach(root.extent)?;
        self.buckets = node::decode_buckets(&self.read(root).await?).map_err(damage(root.extent.first))?;
        self.root = Some(root);
        for (name, bucket) in self.buckets.clone() {
            walk.wants_rows = walk.sink.enter_bucket(&name);
            let mut stack = vec![bucket.root];
            while let Some((id, leaf)) = self.next_own_leaf(&mut stack, |extent| walk.reach(extent)).await? {
                walk.visit_leaf(&leaf, Some(self.offset(id))).map_err(damage(id))?;
            }
        }
        Ok(())
    }

    async fn next_own_leaf(
        &mut self,
        stack: &mut Vec<Link>,
        mut reach: impl FnMut(Extent) -> io::Result<()>,
    ) -> io::Result<Option<(u32, Bytes)>> {
        while let Some(link) = stack.pop() {
            reach(link.extent)?;
            let (id, page) = (link.extent.first, self.read(link).await?);
            if !link.is_branch() {
                return Ok(Some((id, page)));
            }
            stack.extend(
                node::decode_branch(&page).map_err(damage(id))?.iter().rev().map(|(_, child)| *child),
            );
        }
        Ok(None)
    }

    async fn walk_foreign(&mut self, root: u64, walk: &mut Walk<'_>) -> io::Result<Vec<ForeignBucket>> {
        let (mut stack, mut buckets) = (vec![root], Vec::new());
        let mut last_name = Vec::new();
        while let Some((extent, page)) = self.next_foreign_leaf(&mut stack, walk).await? {
            let damage = damage(extent.first);
            walk.replaced.push(extent);
            for element in node::elements(&page).map_err(&damage)? {
                let Element::Bucket { key, value } = element else {
                    return Err(damage("a pair outside of every bucket"));
                };
                check_order(&mut last_name, key).map_err(&damage)?;
                let (root, sequence) = node::decode_bucket_header(value).map_err(&damage)?;
                walk.wants_rows = walk.sink.enter_bucket(key);
                let (leaves, inline_rows) = if root == 0 {
                    let leaf = Bytes::copy_from_slice(&value[BUCKET_HEADER_BYTES..]);
                    let rows = ordered_rows(&leaf, &mut Vec::new()).map_err(&damage)?;
                    walk.visit_leaf(&leaf, None).map_err(&damage)?;
                    (Vec::new(), rows)
                } else {
                    (self.foreign_leaves(root, walk).await?, Vec::new())
                };
                buckets.push(ForeignBucket {
                    name: Bytes::copy_from_slice(key),
                    sequence,
                    leaves,
                    inline_rows,
                });
            }
            if buckets.len() > BUCKETS_MAX {
                return Err(damage("too many buckets for a backend of etcd"));
            }
        }
        Ok(buckets)
    }

    async fn foreign_leaves(&mut self, root: u64, walk: &mut Walk<'_>) -> io::Result<Vec<Child>> {
        let (mut stack, mut leaves, mut last_key) = (vec![root], Vec::new(), Vec::new());
        while let Some((extent, page)) = self.next_foreign_leaf(&mut stack, walk).await? {
            let rows = ordered_rows(&page, &mut last_key).map_err(damage(extent.first))?;
            walk.visit_leaf(&page, Some(self.offset(extent.first))).map_err(damage(extent.first))?;
            let link = Link::to_leaf(extent, &page, &rows);
            match rows.first() {
                Some((key, _)) => leaves.push((Bytes::copy_from_slice(key), link)),
                None if u64::from(extent.first) == root => walk.replaced.push(extent),
                None => return Err(damage(extent.first)("a leaf without rows")),
            }
        }
        Ok(leaves)
    }

    /// `stack` has the pages that are still to be visited, the next one last.
    async fn next_foreign_leaf(
        &mut self,
        stack: &mut Vec<u64>,
        walk: &mut Walk<'_>,
    ) -> io::Result<Option<(Extent, Bytes)>> {
        while let Some(id) = stack.pop() {
            let first = node::page_id(id).map_err(damage(0))?;
            let mut page = self.read_unverified(Extent { first, len: 1 }).await?;
            let header = Header::read(&page).filter(|header| header.id == id);
            let header = header.ok_or("it says that it is another page").map_err(damage(first))?;
            let extent = Extent { first, len: header.overflow.saturating_add(1) };
            walk.reach(extent)?;
            if extent.len > 1 {
                page = self.read_unverified(extent).await?;
            }
            if header.flags == LEAF_FLAG {
                return Ok(Some((extent, page)));
            }
            let children = node::elements(&page).map_err(damage(first))?;
            if children.is_empty() {
                return Err(damage(first)("a branch without children"));
            }
            for child in children.iter().rev() {
                if let Element::Child { page, .. } = child {
                    stack.push(*page);
                }
            }
            walk.replaced.push(extent);
        }
        Ok(None)
    }
}

impl Transaction<'_> {
    pub(crate) async fn adopt(&mut self) -> io::Result<()> {
        self.replaced.clone_from(&self.backend.foreign.replaced);
        for at in 0..self.backend.foreign.buckets.len() {
            let ForeignBucket { name, sequence, leaves, inline_rows } = &self.backend.foreign.buckets[at];
            let (name, sequence, rows) = (name.clone(), *sequence, inline_rows.clone());
            let root = match Vec::from_iter(leaves.iter().cloned().map(Node::Stored)) {
                leaves if leaves.is_empty() => self.write(Content::Leaf(&rows)).await?,
                leaves => self.write_tree(leaves).await?,
            };
            self.buckets.insert(name, Bucket { root, sequence });
        }
        Ok(())
    }
}

fn ordered_rows(leaf: &Bytes, last_key: &mut Vec<u8>) -> Decoded<Vec<Row>> {
    let rows = node::decode_leaf(leaf)?;
    rows.iter().try_for_each(|(key, _)| check_order(last_key, key))?;
    Ok(rows)
}

fn check_order(last_key: &mut Vec<u8>, key: &[u8]) -> Decoded<()> {
    if *key <= last_key[..] {
        return Err("keys out of order");
    }
    key.clone_into(last_key);
    Ok(())
}
