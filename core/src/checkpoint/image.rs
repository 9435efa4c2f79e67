//! Writes a view sequentially as a bbolt file.
//!
//! A planning pass adds up the row sizes and assigns all page ids before anything is written. Each bucket's leaves
//! precede its branches, and the root bucket comes last. A leaf grows into overflow pages until little of it is
//! padding. Small buckets are inlined in the root bucket, as in bbolt. There are no free pages.
use super::{
    LogPosition, View,
    contents::{BackendContents, Bucket, Row, Rows},
    page::{
        self, BUCKET_FLAG, BUCKET_HEADER_BYTES, ELEMENT_BYTES, Header, INLINE_BYTES_MAX, Meta, PAGE_BYTES,
        PAGE_HEADER_BYTES,
    },
};

use alloc::{boxed::Box, vec::Vec};

// Not in `Limits`: part of a format, or a unit.
/// The number of meta pages at the start of a bbolt file.
const META_PAGES: u64 = 2;

// Not in `Limits`: relative to a setting or a measurement.
/// Padding takes at most 1/`PADDING_DIVISOR` of a leaf. With one row per leaf, rows slightly larger than half a page or
/// a whole page would double the file's size.
pub const PADDING_DIVISOR: usize = 16;

/// A checkpoint's bbolt file, encoded page by page.
#[derive(Debug)]
pub struct Image {
    contents: BackendContents,
    /// The B+trees in file order: the non-inline buckets, then the root bucket.
    trees: Vec<Tree>,
    /// The root bucket's rows: each bucket's name, and its root page id or inline content.
    root_rows: Vec<(Vec<u8>, Vec<u8>)>,
    page_count: u64,
    cursor: Cursor,
}

/// The next page to write.
#[derive(Clone, Copy, Debug)]
enum Cursor {
    MetaPages,
    Node { tree: usize, level: usize, node: usize },
    End,
}

/// The B+tree of one bucket. `bucket` is `None` for the root bucket.
#[derive(Debug)]
struct Tree {
    bucket: Option<Bucket>,
    /// The tree's nodes by level, leaves first. The last level holds only the root.
    levels: Vec<Vec<Node>>,
}

#[derive(Clone, Copy, Debug)]
struct Node {
    page: u64,
    /// The number of overflow pages after the node's first page.
    overflow: u32,
    /// The position of a leaf's first row, or of a branch's first child.
    first_entry: usize,
    /// The number of rows in a leaf, or of children in a branch.
    count: u16,
    /// The length of the first key in this node's subtree, in bytes.
    key_len: u32,
}

/// Lays out an image's pages in one incremental pass over all rows.
#[derive(Debug)]
pub struct ImagePlanner {
    image: Image,
    /// The index of the current bucket; `position` is its next row.
    bucket: usize,
    position: usize,
    leaves: Level,
}

impl ImagePlanner {
    pub fn new(view: View, log_position: &LogPosition) -> ImagePlanner {
        let image = Image {
            contents: BackendContents::new(view, log_position),
            trees: Vec::new(),
            root_rows: Vec::new(),
            page_count: META_PAGES,
            cursor: Cursor::MetaPages,
        };
        ImagePlanner { image, bucket: 0, position: 0, leaves: Level::new(META_PAGES) }
    }

    /// Overrides the schema version, which defaults to the cluster version. `None` omits it, as etcd did before 3.6.
    /// Call this before the first step.
    pub fn with_storage_version(mut self, version: Option<&str>) -> ImagePlanner {
        self.image.contents.set_storage_version(version);
        self
    }

    /// Lays out up to about `budget` rows. Returns false once all rows are done; then call [`ImagePlanner::finish`].
    pub fn step(&mut self, mut budget: usize) -> bool {
        while let Some(bucket) = Bucket::ALL.get(self.bucket).copied() {
            let mut next = None;
            for (at, row) in self.image.contents.rows(bucket, self.position) {
                if budget == 0 {
                    next = Some(at);
                    break;
                }
                budget -= 1;
                self.leaves.add_row(at, row);
            }
            if let Some(at) = next {
                self.position = at;
                return true;
            }
            self.finish_bucket(bucket);
        }
        false
    }

    fn finish_bucket(&mut self, bucket: Bucket) {
        let image = &mut self.image;
        let mut value = Vec::new();
        let (count, size) = self.leaves.single_node_size();
        if size <= INLINE_BYTES_MAX {
            // bbolt itself would store this bucket inline.
            value.reserve(BUCKET_HEADER_BYTES + size);
            value.extend_from_slice(&[0; BUCKET_HEADER_BYTES]);
            image.write_leaf(Some(bucket), (0, 0), 0, count, &mut value);
        } else {
            let leaves = core::mem::replace(&mut self.leaves, Level::new(0));
            let tree = image.build_tree(Some(bucket), leaves);
            value.extend_from_slice(&tree.root().to_le_bytes());
            value.extend_from_slice(&0u64.to_le_bytes());
            image.trees.push(tree);
        }
        image.root_rows.push((bucket.name().as_bytes().to_vec(), value));
        self.leaves = Level::new(image.page_count);
        (self.bucket, self.position) = (self.bucket + 1, 0);
    }

    /// Returns the planned image. Panics unless [`ImagePlanner::step`] has returned false.
    pub fn finish(self) -> Image {
        assert_eq!(self.bucket, Bucket::ALL.len(), "all rows were looked at");
        let mut image = self.image;
        let mut leaves = self.leaves;
        for (at, row) in image.rows(None, 0) {
            leaves.add_row(at, row);
        }
        let root = image.build_tree(None, leaves);
        image.trees.push(root);
        image
    }
}

impl Image {
    /// Plans the whole file in one walk over all rows.
    pub fn new(view: View, log_position: &LogPosition) -> Image {
        let mut planner = ImagePlanner::new(view, log_position);
        // Not simulated: a second step; the first step has an unlimited budget.
        while planner.step(usize::MAX) {}
        planner.finish()
    }

    /// The length of the whole file, in bytes.
    #[expect(clippy::len_without_is_empty, reason = "a file has metadata at least")]
    pub fn len(&self) -> u64 {
        self.page_count * PAGE_BYTES as u64
    }

    /// Appends the next pages in file order: about `bytes_max` bytes, but at least one page. Returns false if no page
    /// was left.
    pub fn write_next(&mut self, bytes_max: usize, into: &mut Vec<u8>) -> bool {
        let start = into.len();
        loop {
            match self.cursor {
                Cursor::End => break,
                Cursor::MetaPages => self.write_meta_pages(into),
                Cursor::Node { tree, level, node } => self.write_node(tree, level, node, into),
            }
            self.cursor = self.cursor_after(self.cursor);
            if into.len() - start + PAGE_BYTES > bytes_max {
                break;
            }
        }
        into.len() > start
    }

    fn cursor_after(&self, cursor: Cursor) -> Cursor {
        let (tree, level, node) = match cursor {
            // Not simulated: advancing past the end of the image.
            Cursor::End => return Cursor::End,
            Cursor::MetaPages => return Cursor::Node { tree: 0, level: 0, node: 0 },
            Cursor::Node { tree, level, node } => (tree, level, node + 1),
        };
        let levels = &self.trees[tree].levels;
        if node < levels[level].len() {
            Cursor::Node { tree, level, node }
        } else if level + 1 < levels.len() {
            Cursor::Node { tree, level: level + 1, node: 0 }
        } else if tree + 1 < self.trees.len() {
            Cursor::Node { tree: tree + 1, level: 0, node: 0 }
        } else {
            Cursor::End
        }
    }

    fn rows(&self, bucket: Option<Bucket>, from: usize) -> Rows<'_> {
        match bucket {
            Some(bucket) => self.contents.rows(bucket, from),
            None => {
                let rows = self.root_rows.iter().enumerate().skip(from);
                Box::new(rows.map(|(at, (name, value))| (at, Row::Pair(name, value))))
            }
        }
    }

    /// Builds the branch levels of a B+tree on top of `leaves`.
    fn build_tree(&mut self, bucket: Option<Bucket>, mut leaves: Level) -> Tree {
        leaves.close();
        leaves.nodes.shrink_to_fit();
        self.page_count = leaves.next_page;
        let mut levels = Vec::from([leaves.nodes]);
        while let Some(child_level) = levels.last().filter(|child_level| child_level.len() > 1) {
            let mut branches = Level::new(self.page_count);
            for (at, child) in child_level.iter().enumerate() {
                // No branch may have one child: bbolt panics when it rebalances that child.
                let count_min = if at + 1 == child_level.len() { u16::MAX } else { 2 };
                branches.add(at, child.key_len as usize, ELEMENT_BYTES + child.key_len as usize, count_min);
            }
            branches.close();
            self.page_count = branches.next_page;
            levels.push(branches.nodes);
        }
        Tree { bucket, levels }
    }

    fn write_meta_pages(&self, into: &mut Vec<u8>) {
        let root = self.trees.last().expect("the root bucket is the last").root();
        for page in 0..META_PAGES {
            let meta = Meta {
                page_size: PAGE_BYTES as u32,
                root,
                high_water: self.page_count,
                transaction_id: page,
            };
            meta.write(page, into);
        }
    }

    fn write_node(&self, tree: usize, level: usize, node: usize, into: &mut Vec<u8>) {
        let tree = &self.trees[tree];
        let Node { page, overflow, first_entry, count, .. } = tree.levels[level][node];
        let start = into.len();
        if level == 0 {
            self.write_leaf(tree.bucket, (page, overflow), first_entry, count, into);
        } else {
            Header { id: page, flags: page::BRANCH_FLAG, count, overflow }.write(into);
            let children = &tree.levels[level - 1][first_entry..first_entry + usize::from(count)];
            let mut key_offset = children.len() * ELEMENT_BYTES;
            for child in children {
                into.extend_from_slice(&(key_offset as u32).to_le_bytes());
                into.extend_from_slice(&child.key_len.to_le_bytes());
                into.extend_from_slice(&child.page.to_le_bytes());
                key_offset = key_offset + child.key_len as usize - ELEMENT_BYTES;
            }
            for child in children {
                let leaf = tree.first_leaf(level - 1, child);
                let (_, row) = self.rows(tree.bucket, leaf.first_entry).next().expect("a leaf has a row");
                row.write_key(into);
            }
        }
        let planned_end = start + (overflow as usize + 1) * PAGE_BYTES;
        assert!(into.len() <= planned_end, "a page takes no more than was planned for it");
        into.resize(planned_end, 0);
    }

    /// Writes `count` rows from `first` on as a leaf without padding.
    fn write_leaf(
        &self,
        bucket: Option<Bucket>,
        (id, overflow): (u64, u32),
        first: usize,
        count: u16,
        into: &mut Vec<u8>,
    ) {
        Header { id, flags: page::LEAF_FLAG, count, overflow }.write(into);
        let flags = if bucket.is_none() { BUCKET_FLAG } else { 0 };
        // Reserve space for the element headers. They precede the rows, but need the rows' encoded sizes.
        let mut element = into.len();
        into.resize(element + usize::from(count) * ELEMENT_BYTES, 0);
        for (_, row) in self.rows(bucket, first).take(count.into()) {
            let key = into.len();
            row.write_key(into);
            let value = into.len();
            row.write_value(into);
            let numbers = [flags, size(key - element), size(value - key), size(into.len() - value)];
            for (place, number) in into[element..element + ELEMENT_BYTES].chunks_exact_mut(4).zip(numbers) {
                place.copy_from_slice(&number.to_le_bytes());
            }
            element += ELEMENT_BYTES;
        }
    }
}

impl Tree {
    fn root(&self) -> u64 {
        self.levels.last().and_then(|level| level.first()).expect("a tree has a root").page
    }

    fn first_leaf<'a>(&'a self, mut level: usize, mut node: &'a Node) -> &'a Node {
        while level > 0 {
            level -= 1;
            node = &self.levels[level][node.first_entry];
        }
        node
    }
}

/// One level of a tree whose pages are being assigned.
#[derive(Debug)]
struct Level {
    nodes: Vec<Node>,
    next_page: u64,
    open_node: Option<(Node, usize)>,
}

impl Level {
    fn new(next_page: u64) -> Level {
        Level { nodes: Vec::new(), next_page, open_node: None }
    }

    /// The number of entries and of used bytes in the level's only page; `usize::MAX` bytes if it has more pages.
    fn single_node_size(&self) -> (u16, usize) {
        match &self.open_node {
            _ if !self.nodes.is_empty() => (0, usize::MAX),
            Some((node, size)) => (node.count, *size),
            None => (0, PAGE_HEADER_BYTES),
        }
    }

    fn add_row(&mut self, at: usize, row: Row<'_>) {
        let (key, value) = row.sizes();
        self.add(at, key, ELEMENT_BYTES + key + value, 1);
    }

    /// Adds an entry of `bytes` bytes, including its element header. A node stays open below `count_min` entries.
    fn add(&mut self, at: usize, key_len: usize, bytes: usize, count_min: u16) {
        match &mut self.open_node {
            Some((node, size)) if node.count < count_min || should_append(*size, bytes) => {
                node.count += 1;
                *size += bytes;
            }
            _ => {
                if self.open_node.is_some() {
                    self.close();
                }
                let node = Node { page: 0, overflow: 0, first_entry: at, count: 1, key_len: size(key_len) };
                self.open_node = Some((node, PAGE_HEADER_BYTES + bytes));
            }
        }
    }

    /// Closes the open node and assigns its pages. A level without entries gets one empty page.
    fn close(&mut self) {
        let empty = Node { page: 0, overflow: 0, first_entry: 0, count: 0, key_len: 0 };
        let (mut node, size) = self.open_node.take().unwrap_or((empty, PAGE_HEADER_BYTES));
        let pages = size.div_ceil(PAGE_BYTES);
        node.page = self.next_page;
        node.overflow = u32::try_from(pages - 1).expect("a row is far smaller than 16 TiB");
        self.next_page += pages as u64;
        self.nodes.push(node);
    }
}

/// Whether to append an entry to a node of `size` bytes: either the entry fits in the node's last page, or closing the
/// node would leave too much padding.
fn should_append(size: usize, entry: usize) -> bool {
    let padding = size.next_multiple_of(PAGE_BYTES) - size;
    entry <= padding || padding > size / PADDING_DIVISOR
}

fn size(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("a request is far smaller than 4 GiB")
}
