//! Opens a file. One that another program has changed is adopted: its leaves stay, and get new branches with checksums.
use crate::{
    Backend, PageFile,
    branches::Node,
    damage,
    free_list::FreeList,
    meta::{self, META_PAGES, MetaPage},
    node::{self, Bucket, Content, Decoded, Extent, Link, Row},
    transaction::BUCKETS_MAX,
};
use bytes::Bytes;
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

struct ForeignBucket {
    name: Bytes,
    sequence: u64,
    leaves: Vec<Node>,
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
            backend.begin(None).commit().await?;
        }
        Ok(backend)
    }

    /// Opens the newest commit with a valid meta page, verifies it, and hands its rows to `sink`. A file in which this or
    /// the sink finds damage stays unchanged.
    pub async fn open(mut file: Box<dyn PageFile>, sink: &mut (dyn RowSink + Send)) -> io::Result<Backend> {
        let (MetaPage { fields, root }, file_bytes) =
            (meta::read_newest(&mut *file).await?, file.size().await?);
        let mut backend = Backend::new(file, file_bytes, fields.page_size as usize, fields.transaction_id);
        let pages = node::page_id(fields.high_water).map_err(damage(0))?;
        if backend.offset(pages) > file_bytes {
            return Err(damage(pages - 1)("the file ends before it"));
        }
        let mut walk =
            Walk { sink, wants_rows: false, is_used: vec![false; pages as usize], replaced: Vec::new() };
        walk.reach(Extent { first: 0, len: META_PAGES })?;
        let foreign = match root {
            Some(root) => backend.walk_own(root, &mut walk).await.map(|()| None)?,
            None => Some(backend.walk_foreign(fields.root, &mut walk).await?),
        };
        backend.free_list = FreeList::new(&walk.is_used);
        // A killed process can leave its commit in the page cache. And the older meta page, or a stored free list,
        // refers to pages that count as free from now on.
        backend.file.sync().await?;
        for _ in 0..META_PAGES {
            backend.write_meta(fields.root, root).await?;
        }
        if let Some(buckets) = foreign {
            backend.adopt(buckets, walk.replaced).await?;
        }
        Ok(backend)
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
            is_in_doubt: false,
        }
    }

    async fn walk_own(&mut self, root: Link, walk: &mut Walk<'_>) -> io::Result<()> {
        walk.reach(root.extent)?;
        self.buckets = node::decode_buckets(&self.read(root).await?).map_err(damage(root.extent.first))?;
        self.root = Some(root);
        for (name, bucket) in self.buckets.clone() {
            walk.wants_rows = walk.sink.enter_bucket(&name);
            let mut stack = vec![bucket.root];
            while let Some(link) = stack.pop() {
                walk.reach(link.extent)?;
                let (id, page) = (link.extent.first, self.read(link).await?);
                if link.is_branch() {
                    stack.extend(
                        node::decode_branch(&page).map_err(damage(id))?.iter().rev().map(|(_, child)| *child),
                    );
                } else {
                    walk.visit_leaf(&page, Some(self.offset(id))).map_err(damage(id))?;
                }
            }
        }
        Ok(())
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

    async fn foreign_leaves(&mut self, root: u64, walk: &mut Walk<'_>) -> io::Result<Vec<Node>> {
        let (mut stack, mut leaves, mut last_key) = (vec![root], Vec::new(), Vec::new());
        while let Some((extent, page)) = self.next_foreign_leaf(&mut stack, walk).await? {
            let rows = ordered_rows(&page, &mut last_key).map_err(damage(extent.first))?;
            walk.visit_leaf(&page, Some(self.offset(extent.first))).map_err(damage(extent.first))?;
            let link = Link::to_leaf(extent, &page, &rows);
            match rows.first() {
                Some((key, _)) => leaves.push(Node::Stored((Bytes::copy_from_slice(key), link))),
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

    async fn adopt(&mut self, buckets: Vec<ForeignBucket>, replaced: Vec<Extent>) -> io::Result<()> {
        let mut transaction = self.begin(None);
        transaction.replaced = replaced;
        for ForeignBucket { name, sequence, leaves, inline_rows } in buckets {
            let root = match leaves.is_empty() {
                true => transaction.write(Content::Leaf(&inline_rows)).await?,
                false => transaction.write_tree(leaves).await?,
            };
            transaction.buckets.insert(name, Bucket { root, sequence });
        }
        transaction.commit().await.map(drop)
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
