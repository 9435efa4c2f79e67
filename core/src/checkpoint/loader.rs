//! A sans-I/O bbolt reader: it names the next byte range, and the caller supplies the bytes.
//!
//! The file is untrusted. Every page id is bounds-checked and no page is visited twice, so time and memory are bounded
//! by the file's length. Keys must be in ascending order.
#![deny(clippy::indexing_slicing)]
use super::{
    LoadedState, StateBuilder,
    page::{
        BUCKET_HEADER_BYTES, Element, Elements, Header, META_BODY_BYTES, Meta, PAGE_HEADER_BYTES, u64_at,
    },
};
use crate::{
    Limits, SeededBugs,
    store::{HeapUsage, MappedFile},
};
use alloc::{collections::VecDeque, vec, vec::Vec};
use core::fmt;

/// The base-2 logarithms of the page sizes that bbolt may use.
const PAGE_SIZES_LOG2: core::ops::RangeInclusive<u32> = 9..=24;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The id of the page in which the corruption was found.
    pub page: u64,
    pub reason: &'static str,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "bolt: page {}: {}", self.page, self.reason)
    }
}

impl core::error::Error for Damage {}

/// Receives the buckets in the order of their names, each followed by its rows in the order of their keys.
pub trait RowSink {
    /// Called at the start of each bucket. Return false to skip its rows.
    fn enter_bucket(&mut self, bucket: &[u8]) -> bool;
    /// Called for each row. An error aborts the walk.
    fn visit_row(&mut self, key: &[u8], value: &[u8]) -> Result<(), &'static str>;
    /// Like `visit_row`, with the file offset of the row's value.
    fn visit_row_at(&mut self, key: &[u8], value: &[u8], _offset: u64) -> Result<(), &'static str> {
        self.visit_row(key, value)
    }
}

/// Walks all reachable pages of a bbolt file. Supply the bytes that [`PageWalker::next_read`] requests until it returns
/// `None`.
#[derive(Debug)]
pub struct PageWalker<S> {
    file_len: u64,
    phase: WalkPhase,
    page_size: u64,
    /// The transaction id of the active meta page, which is the valid meta page with the higher id.
    transaction_id: u64,
    /// The high-water mark: page ids at or above it are not in use.
    high_water: u64,
    /// One bit per visited page.
    visited: Vec<u64>,
    /// Pages still to visit, the next one last.
    stack: Vec<PendingPage>,
    /// Buckets still to visit, in the order of their names.
    buckets: VecDeque<(Vec<u8>, BucketLocation)>,
    /// Whether the walk has finished the root bucket and entered a named bucket.
    in_bucket: bool,
    /// The last key seen in the current bucket; empty before its first row.
    last_key: Vec<u8>,
    pending_read: (u64, usize),
    /// The readahead limit. Reads start at one page and double up to this size while access is sequential.
    read_bytes_max: usize,
    sink: S,
}

pub type Loader = PageWalker<StateBuilder>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WalkPhase {
    /// Reading the first meta page. `SecondMeta(n)` probes for the second meta page, assuming a page size of `1 << n`.
    FirstMeta,
    SecondMeta(u32),
    Pages,
    Done,
}

/// The location of a bucket's rows.
#[derive(Debug)]
enum BucketLocation {
    Root(u64),
    /// A leaf page stored inline in the root bucket.
    Inline(Vec<u8>),
}

#[derive(Debug)]
struct PendingPage {
    page: u64,
    /// The parent's separator key for this page: a lower bound for all keys in its subtree.
    lower_bound: Vec<u8>,
}

// Not in `Limits`: part of a format, or a unit.
const META_BYTES: usize = PAGE_HEADER_BYTES + META_BODY_BYTES;

impl Loader {
    /// `file_len` is in bytes; bytes after the last page are ignored.
    pub fn new(file_len: u64, bugs: SeededBugs) -> Loader {
        PageWalker::with_sink(file_len, StateBuilder::new(file_len, bugs))
    }

    /// Limits each read to `bytes_max` bytes, but to no less than a page.
    pub fn with_read_bytes_max(self, bytes_max: usize) -> Loader {
        Loader { read_bytes_max: bytes_max, ..self }
    }

    pub fn finish(self) -> Result<LoadedState, Damage> {
        // Not simulated: finishing before the walk is complete.
        self.into_sink()?.finish().map_err(|reason| Damage { page: 0, reason })
    }
}

impl<S: AsMut<StateBuilder>> PageWalker<S> {
    /// Borrows values from `image`, an mmap of the same file, instead of copying them. Borrows only large values unless
    /// `includes_small_values` is set.
    pub fn with_image(mut self, image: MappedFile, includes_small_values: bool) -> Self {
        self.sink.as_mut().keyspace.use_mapped_file(image, includes_small_values);
        self
    }

    /// Limits the loaded state to `memory` bytes. The caller must check [`PageWalker::heap_if_over_limit`] before it
    /// calls `finish`.
    pub fn with_memory_limit(mut self, memory: Option<u64>) -> Self {
        self.sink.as_mut().keyspace.limit_memory(memory);
        self
    }

    /// The memory that the state needs, if that exceeded the limit. Every row was still validated, but the result lacks
    /// keys and leases.
    pub fn heap_if_over_limit(&mut self) -> Option<HeapUsage> {
        self.sink.as_mut().keyspace.usage_over_limit()
    }
}

impl<S: RowSink> PageWalker<S> {
    pub fn with_sink(file_len: u64, sink: S) -> PageWalker<S> {
        PageWalker {
            file_len,
            phase: WalkPhase::FirstMeta,
            page_size: 0,
            transaction_id: 0,
            high_water: 0,
            visited: Vec::new(),
            stack: Vec::new(),
            buckets: VecDeque::new(),
            in_bucket: false,
            last_key: Vec::new(),
            pending_read: (0, META_BYTES),
            read_bytes_max: Limits::default().backend.read_bytes,
            sink,
        }
    }

    /// The size of all pages in bytes, including free pages; 0 until a meta page has been read.
    pub fn size(&self) -> u64 {
        self.high_water.saturating_mul(self.page_size)
    }

    /// The id of the last transaction committed to the file.
    pub fn transaction_id(&self) -> u64 {
        self.transaction_id
    }

    /// Returns the sink, or an error if the walk is incomplete.
    pub fn into_sink(self) -> Result<S, Damage> {
        if self.phase == WalkPhase::Done {
            Ok(self.sink)
        } else {
            Err(Damage { page: 0, reason: "not read to its end" })
        }
    }

    /// Offset and length of the next bytes to supply, within the file; `None` at the end of the walk.
    pub fn next_read(&self) -> Option<(u64, usize)> {
        let (offset, len) = self.pending_read;
        let left = self.file_len.saturating_sub(offset);
        (self.phase != WalkPhase::Done)
            .then(|| (offset, len.min(usize::try_from(left).unwrap_or(usize::MAX))))
    }

    /// Consumes the bytes that [`PageWalker::next_read`] requested. A short read means that the file is truncated.
    pub fn feed(&mut self, bytes: &[u8]) -> Result<(), Damage> {
        match self.phase {
            WalkPhase::FirstMeta | WalkPhase::SecondMeta(_) => self.read_meta_page(bytes),
            WalkPhase::Pages => self.visit_pages(bytes),
            // Not simulated: bytes after the end of the walk, when `next_read` requests none.
            WalkPhase::Done => Ok(()),
        }
    }

    /// Walks through a whole file in memory.
    pub fn feed_all(&mut self, file: &[u8]) -> Result<(), Damage> {
        while let Some((offset, len)) = self.next_read() {
            let rest = usize::try_from(offset).ok().and_then(|offset| file.get(offset..)).unwrap_or_default();
            self.feed(rest.get(..len).unwrap_or(rest))?;
        }
        Ok(())
    }

    fn read_meta_page(&mut self, bytes: &[u8]) -> Result<(), Damage> {
        let found = Meta::read(bytes).filter(|meta| {
            meta.page_size.is_power_of_two() && PAGE_SIZES_LOG2.contains(&meta.page_size.ilog2())
        });
        match (self.phase, found) {
            (WalkPhase::FirstMeta, Some(first)) => {
                self.use_meta_page(first);
                self.pending_read = (self.page_size, META_BYTES);
                self.phase = WalkPhase::SecondMeta(first.page_size.ilog2());
            }
            (WalkPhase::FirstMeta, None) => {
                let smallest = *PAGE_SIZES_LOG2.start();
                self.pending_read = (1 << smallest, META_BYTES);
                self.phase = WalkPhase::SecondMeta(smallest);
            }
            (WalkPhase::SecondMeta(bits), found) => {
                let second = found.filter(|second| second.page_size.ilog2() == bits);
                match second {
                    // If both meta pages are valid, the higher transaction id wins. The first page is already active.
                    Some(second) if self.page_size == 0 || second.transaction_id > self.transaction_id => {
                        self.use_meta_page(second);
                    }
                    None if self.page_size == 0 => {
                        if bits == *PAGE_SIZES_LOG2.end() {
                            return Err(Damage { page: 0, reason: "no sound page of metadata" });
                        }
                        self.pending_read = (1 << (bits + 1), META_BYTES);
                        self.phase = WalkPhase::SecondMeta(bits + 1);
                        return Ok(());
                    }
                    _ => {}
                }
                return self.start_walk();
            }
            // Not simulated: these phases; `feed` calls this function only for the meta pages.
            (WalkPhase::Pages | WalkPhase::Done, _) => {}
        }
        Ok(())
    }

    /// Walks the commit of this meta page, instead of choosing one.
    pub fn at_meta_page(mut self, meta: Meta) -> Result<PageWalker<S>, Damage> {
        self.use_meta_page(meta);
        self.start_walk().map(|()| self)
    }

    fn use_meta_page(&mut self, meta: Meta) {
        self.page_size = meta.page_size.into();
        self.high_water = meta.high_water;
        self.transaction_id = meta.transaction_id;
        self.stack = vec![PendingPage { page: meta.root, lower_bound: Vec::new() }];
    }

    /// Starts walking the trees once a meta page has been chosen.
    fn start_walk(&mut self) -> Result<(), Damage> {
        let pages = self.file_len / self.page_size;
        if self.high_water > pages {
            return Err(Damage { page: self.high_water - 1, reason: "the file ends before it" });
        }
        let words = usize::try_from(pages.div_ceil(64));
        // Not simulated: a bitmap length that overflows `usize`; impossible on a 64-bit target.
        self.visited =
            vec![0; words.map_err(|_| Damage { page: 0, reason: "a file too long for this machine" })?];
        self.phase = WalkPhase::Pages;
        self.pending_read = (0, self.read_bytes_min());
        self.plan_next_read();
        Ok(())
    }

    fn read_bytes_min(&self) -> usize {
        self.page_size as usize
    }

    /// Plans the next read: twice the previous length if access is sequential, otherwise one page.
    fn plan_next_read(&mut self) {
        let Some(visit) = self.stack.last() else {
            self.phase = WalkPhase::Done;
            return;
        };
        let (read, len) = self.pending_read;
        let offset = visit.page.saturating_mul(self.page_size);
        let is_sequential = offset == read.saturating_add(len as u64);
        let len = if is_sequential {
            (len * 2).min(self.read_bytes_max.max(self.read_bytes_min()))
        } else {
            self.read_bytes_min()
        };
        self.pending_read = (offset, len);
    }

    /// Visits pending pages until the next page is not contained in `bytes`.
    fn visit_pages(&mut self, bytes: &[u8]) -> Result<(), Damage> {
        let (start, requested_len) = self.pending_read;
        loop {
            let Some(PendingPage { page: id, .. }) = self.stack.last() else {
                let Some((name, content)) = self.buckets.pop_front() else { break };
                if self.sink.enter_bucket(&name) {
                    self.in_bucket = true;
                    self.last_key.clear();
                    self.visit_bucket(content)?;
                }
                continue;
            };
            let id = *id;
            let damage = |reason| Damage { page: id, reason };
            if id < 2 || id >= self.high_water {
                return Err(damage("a page that cannot be there"));
            }
            let Some(rest) = id
                .checked_mul(self.page_size)
                .and_then(|offset| offset.checked_sub(start))
                .and_then(|from| bytes.get(usize::try_from(from).ok()?..))
                .filter(|rest| rest.len() >= PAGE_HEADER_BYTES)
            else {
                if id.saturating_mul(self.page_size) == start {
                    return Err(damage("the file ends in it"));
                }
                break;
            };
            // Not simulated: a short header, which the filter above excludes, and sizes that overflow a 64-bit `usize`.
            let header = Header::read(rest).ok_or_else(|| damage("the file ends in it"))?;
            let node_bytes = (u64::from(header.overflow) + 1).saturating_mul(self.page_size);
            if header.id != id {
                return Err(damage("it says that it is another page"));
            }
            if self.high_water - id <= u64::from(header.overflow) {
                return Err(damage("it runs over the end of the file"));
            }
            let node_bytes = usize::try_from(node_bytes).map_err(|_| damage("too long for this machine"))?;
            let Some(page) = rest.get(..node_bytes) else {
                let offset = id * self.page_size;
                if offset == start && requested_len >= node_bytes {
                    return Err(damage("the file ends in it"));
                }
                self.pending_read = (offset, node_bytes);
                return Ok(());
            };
            for visited in id..=id + u64::from(header.overflow) {
                self.mark_visited(visited).ok_or(Damage { page: visited, reason: "it is used twice" })?;
            }
            let visit = self.stack.pop().expect("looked at above");
            self.visit_page(&visit, page).map_err(damage)?;
        }
        self.plan_next_read();
        Ok(())
    }

    fn mark_visited(&mut self, page: u64) -> Option<()> {
        // Not simulated: a page outside the bitmap; `visit_pages` has checked it against `high_water`.
        let word = self.visited.get_mut(usize::try_from(page / 64).ok()?)?;
        let bit = 1 << (page % 64);
        let is_new = *word & bit == 0;
        *word |= bit;
        is_new.then_some(())
    }

    fn visit_page(&mut self, visit: &PendingPage, page: &[u8]) -> Result<(), &'static str> {
        let elements = Elements::parse(page)?;
        let start = visit.page * self.page_size;
        let mut children: Vec<PendingPage> = Vec::new();
        for at in 0..elements.len() {
            match elements.get(at)? {
                Element::Child { key, page } => {
                    if children
                        .last()
                        .map_or(*key < visit.lower_bound[..], |before| *key <= before.lower_bound[..])
                    {
                        return Err("keys out of order");
                    }
                    children.push(PendingPage { page, lower_bound: key.to_vec() });
                }
                Element::Pair { key, value, value_offset } => {
                    self.check_key_order(key, &visit.lower_bound)?;
                    if !self.in_bucket {
                        return Err("a pair outside of every bucket");
                    }
                    self.sink.visit_row_at(key, value, start + value_offset as u64)?;
                }
                Element::Bucket { key, value } => {
                    self.check_key_order(key, &visit.lower_bound)?;
                    if self.in_bucket {
                        return Err("a bucket within a bucket");
                    }
                    let root = u64_at(value, 0).ok_or("a bucket that is cut off")?;
                    let inline = value.get(BUCKET_HEADER_BYTES..).ok_or("a bucket that is cut off")?;
                    let content = if root == 0 {
                        BucketLocation::Inline(inline.to_vec())
                    } else {
                        BucketLocation::Root(root)
                    };
                    self.buckets.push_back((key.to_vec(), content));
                }
            }
        }
        if elements.is_branch() && children.is_empty() {
            return Err("a branch without children");
        }
        self.stack.extend(children.into_iter().rev());
        Ok(())
    }

    /// Checks that keys ascend across pages, and that no key is below its parent's separator key.
    fn check_key_order(&mut self, key: &[u8], lower_bound: &[u8]) -> Result<(), &'static str> {
        if *key <= self.last_key[..] || *key < *lower_bound {
            return Err("keys out of order");
        }
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
        Ok(())
    }

    fn visit_bucket(&mut self, content: BucketLocation) -> Result<(), Damage> {
        match content {
            BucketLocation::Root(page) => {
                self.stack.push(PendingPage { page, lower_bound: Vec::new() });
                Ok(())
            }
            // An inline bucket has no page id, so errors report page 0.
            BucketLocation::Inline(page) => {
                self.visit_inline_bucket(&page).map_err(|reason| Damage { page: 0, reason })
            }
        }
    }

    fn visit_inline_bucket(&mut self, page: &[u8]) -> Result<(), &'static str> {
        let elements = Elements::parse(page)?;
        for at in 0..elements.len() {
            let Element::Pair { key, value, .. } = elements.get(at)? else {
                return Err("a small bucket with more than rows in it");
            };
            self.check_key_order(key, &[])?;
            self.sink.visit_row(key, value)?;
        }
        Ok(())
    }
}
