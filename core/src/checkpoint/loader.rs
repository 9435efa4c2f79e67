//! A sans-I/O bbolt reader: it names the next byte range, and the caller supplies the bytes.
//!
//! The file is untrusted. Every page id is bounds-checked and no page is visited twice, so time and memory are bounded
//! by the file's length. Keys must be in ascending order.
#![deny(clippy::indexing_slicing)]
use super::{
    Loaded, Loading,
    page::{BUCKET, Element, Elements, HEADER, Header, META, Meta, u64_at},
};
use crate::{
    Limits, SeededBugs,
    store::{Heap, MappedFile},
};
use alloc::{collections::VecDeque, vec, vec::Vec};
use core::fmt;

/// The base-2 logarithms of the page sizes that bbolt may use.
const PAGE_SIZES: core::ops::RangeInclusive<u32> = 9..=24;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The id of the page in which the corruption was found.
    pub page: u64,
    pub why: &'static str,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "bolt: page {}: {}", self.page, self.why)
    }
}

impl core::error::Error for Damage {}

/// Receives the buckets in the order of their names, each followed by its rows in the order of their keys.
pub trait Sink {
    /// Called at the start of each bucket. Return false to skip its rows.
    fn enter(&mut self, bucket: &[u8]) -> bool;
    /// Called for each row. An error aborts the walk.
    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), &'static str>;
    /// Like `visit_row`, with the file offset of the row's value.
    fn row_at(&mut self, key: &[u8], value: &[u8], _offset: u64) -> Result<(), &'static str> {
        self.row(key, value)
    }
}

/// Walks all reachable pages of a bbolt file. Supply the bytes that [`PageWalker::next_read`] requests until it returns
/// `None`.
#[derive(Debug)]
pub struct Walk<S> {
    file_len: u64,
    step: Step,
    page_size: u64,
    /// The transaction id of the active meta page, which is the valid meta page with the higher id.
    transaction: u64,
    /// The high-water mark: page ids at or above it are not in use.
    high_water: u64,
    /// One bit per visited page.
    visited: Vec<u64>,
    /// Pages still to visit, the next one last.
    stack: Vec<Visit>,
    /// Buckets still to visit, in the order of their names.
    buckets: VecDeque<(Vec<u8>, Content)>,
    /// Whether the walk has finished the root bucket and entered a named bucket.
    in_bucket: bool,
    /// The last key seen in the current bucket; empty before its first row.
    last_key: Vec<u8>,
    want: (u64, usize),
    /// The readahead limit. Reads start at one page and double up to this size while access is sequential.
    read_bytes_max: usize,
    sink: S,
}

pub type Loader = Walk<Loading>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Reading the first meta page. `SecondMeta(n)` probes for the second meta page, assuming a page size of `1 << n`.
    FirstMeta,
    SecondMeta(u32),
    Pages,
    Done,
}

/// The location of a bucket's rows.
#[derive(Debug)]
enum Content {
    Root(u64),
    /// A leaf page stored inline in the root bucket.
    Inline(Vec<u8>),
}

#[derive(Debug)]
struct Visit {
    page: u64,
    /// The parent's separator key for this page: a lower bound for all keys in its subtree.
    lower: Vec<u8>,
}

const META_BYTES: usize = HEADER + META;

impl Loader {
    /// `file_len` is in bytes; bytes after the last page are ignored.
    pub fn new(file_len: u64, bugs: SeededBugs) -> Loader {
        Walk::through(file_len, Loading::new(file_len, bugs))
    }

    /// Limits each read to `bytes_max` bytes, but to no less than a page.
    pub fn with_reads(self, bytes_max: usize) -> Loader {
        Loader { read_bytes_max: bytes_max, ..self }
    }

    pub fn finish(self) -> Result<Loaded, Damage> {
        self.into_sink()?.finish().map_err(|why| Damage { page: 0, why })
    }
}

impl<S: AsMut<Loading>> Walk<S> {
    /// Borrows values from `image`, an mmap of the same file, instead of copying them. Borrows only large values unless
    /// `includes_small_values` is set.
    pub fn with_image(mut self, image: MappedFile, all: bool) -> Self {
        self.sink.as_mut().keyspace.map(image, all);
        self
    }

    /// Limits the loaded state to `memory` bytes. The caller must check [`PageWalker::heap_if_over_limit`] before it
    /// calls `finish`.
    pub fn within(mut self, memory: Option<u64>) -> Self {
        self.sink.as_mut().keyspace.limit_memory(memory);
        self
    }

    /// The memory that the state needs, if that exceeded the limit. Every row was still validated, but the result lacks
    /// keys and leases.
    pub fn excess(&mut self) -> Option<Heap> {
        self.sink.as_mut().keyspace.excess()
    }
}

impl<S: Sink> Walk<S> {
    pub fn through(file_len: u64, sink: S) -> Walk<S> {
        Walk {
            file_len,
            step: Step::FirstMeta,
            page_size: 0,
            transaction: 0,
            high_water: 0,
            visited: Vec::new(),
            stack: Vec::new(),
            buckets: VecDeque::new(),
            in_bucket: false,
            last_key: Vec::new(),
            want: (0, META_BYTES),
            read_bytes_max: Limits::default().checkpoint_read_bytes,
            sink,
        }
    }

    /// The size of all pages in bytes, including free pages; 0 until a meta page has been read.
    pub fn size(&self) -> u64 {
        self.high_water.saturating_mul(self.page_size)
    }

    /// The id of the last transaction committed to the file.
    pub fn transaction(&self) -> u64 {
        self.transaction
    }

    /// Returns the sink, or an error if the walk is incomplete.
    pub fn into_sink(self) -> Result<S, Damage> {
        if self.step == Step::Done {
            Ok(self.sink)
        } else {
            Err(Damage { page: 0, why: "not read to its end" })
        }
    }

    /// Offset and length of the next bytes to supply, within the file; `None` at the end of the walk.
    pub fn wants(&self) -> Option<(u64, usize)> {
        let (offset, len) = self.want;
        let left = self.file_len.saturating_sub(offset);
        (self.step != Step::Done).then(|| (offset, len.min(usize::try_from(left).unwrap_or(usize::MAX))))
    }

    /// Consumes the bytes that [`PageWalker::next_read`] requested. A short read means that the file is truncated.
    pub fn give(&mut self, bytes: &[u8]) -> Result<(), Damage> {
        match self.step {
            Step::FirstMeta | Step::SecondMeta(_) => self.metadata(bytes),
            Step::Pages => self.pages(bytes),
            Step::Done => Ok(()),
        }
    }

    /// Walks through a whole file in memory.
    pub fn give_all(&mut self, file: &[u8]) -> Result<(), Damage> {
        while let Some((offset, len)) = self.wants() {
            let rest = usize::try_from(offset).ok().and_then(|offset| file.get(offset..)).unwrap_or_default();
            self.give(rest.get(..len).unwrap_or(rest))?;
        }
        Ok(())
    }

    fn metadata(&mut self, bytes: &[u8]) -> Result<(), Damage> {
        let found = Meta::read(bytes)
            .filter(|meta| meta.page_size.is_power_of_two() && PAGE_SIZES.contains(&meta.page_size.ilog2()));
        match (self.step, found) {
            (Step::FirstMeta, Some(first)) => {
                self.begin(first);
                self.want = (self.page_size, META_BYTES);
                self.step = Step::SecondMeta(first.page_size.ilog2());
            }
            (Step::FirstMeta, None) => {
                let smallest = *PAGE_SIZES.start();
                self.want = (1 << smallest, META_BYTES);
                self.step = Step::SecondMeta(smallest);
            }
            (Step::SecondMeta(bits), found) => {
                let second = found.filter(|second| second.page_size.ilog2() == bits);
                match second {
                    // If both meta pages are valid, the higher transaction id wins. The first page is already active.
                    Some(second) if self.page_size == 0 || second.transaction > self.transaction => {
                        self.begin(second);
                    }
                    None if self.page_size == 0 => {
                        if bits == *PAGE_SIZES.end() {
                            return Err(Damage { page: 0, why: "no sound page of metadata" });
                        }
                        self.want = (1 << (bits + 1), META_BYTES);
                        self.step = Step::SecondMeta(bits + 1);
                        return Ok(());
                    }
                    _ => {}
                }
                return self.enter();
            }
            (Step::Pages | Step::Done, _) => {}
        }
        Ok(())
    }

    fn begin(&mut self, meta: Meta) {
        self.page_size = meta.page_size.into();
        self.high_water = meta.high_water;
        self.transaction = meta.transaction;
        self.stack = vec![Visit { page: meta.root, lower: Vec::new() }];
    }

    /// Starts walking the trees once a meta page has been chosen.
    fn enter(&mut self) -> Result<(), Damage> {
        let pages = self.file_len / self.page_size;
        if self.high_water > pages {
            return Err(Damage { page: self.high_water - 1, why: "the file ends before it" });
        }
        let words = usize::try_from(pages.div_ceil(64));
        self.visited =
            vec![0; words.map_err(|_| Damage { page: 0, why: "a file too long for this machine" })?];
        self.step = Step::Pages;
        self.want = (0, self.small_read());
        self.look_ahead();
        Ok(())
    }

    fn small_read(&self) -> usize {
        self.page_size as usize
    }

    /// Plans the next read: twice the previous length if access is sequential, otherwise one page.
    fn look_ahead(&mut self) {
        let Some(visit) = self.stack.last() else {
            self.step = Step::Done;
            return;
        };
        let (read, len) = self.want;
        let offset = visit.page.saturating_mul(self.page_size);
        let follows = offset == read.saturating_add(len as u64);
        let len = if follows {
            (len * 2).min(self.read_bytes_max.max(self.small_read()))
        } else {
            self.small_read()
        };
        self.want = (offset, len);
    }

    /// Visits pending pages until the next page is not contained in `bytes`.
    fn pages(&mut self, bytes: &[u8]) -> Result<(), Damage> {
        let (start, wanted) = self.want;
        loop {
            let Some(Visit { page: id, .. }) = self.stack.last() else {
                let Some((name, content)) = self.buckets.pop_front() else { break };
                if self.sink.enter(&name) {
                    self.in_bucket = true;
                    self.last_key.clear();
                    self.content(content)?;
                }
                continue;
            };
            let id = *id;
            let damage = |why| Damage { page: id, why };
            if id < 2 || id >= self.high_water {
                return Err(damage("a page that cannot be there"));
            }
            let Some(rest) = id
                .checked_mul(self.page_size)
                .and_then(|offset| offset.checked_sub(start))
                .and_then(|from| bytes.get(usize::try_from(from).ok()?..))
                .filter(|rest| rest.len() >= HEADER)
            else {
                if id.saturating_mul(self.page_size) == start {
                    return Err(damage("the file ends in it"));
                }
                break;
            };
            let header = Header::read(rest).ok_or_else(|| damage("the file ends in it"))?;
            let whole = (u64::from(header.overflow) + 1).saturating_mul(self.page_size);
            if header.id != id {
                return Err(damage("it says that it is another page"));
            }
            if self.high_water - id <= u64::from(header.overflow) {
                return Err(damage("it runs over the end of the file"));
            }
            let whole = usize::try_from(whole).map_err(|_| damage("too long for this machine"))?;
            let Some(page) = rest.get(..whole) else {
                let offset = id * self.page_size;
                if offset == start && wanted >= whole {
                    return Err(damage("the file ends in it"));
                }
                self.want = (offset, whole);
                return Ok(());
            };
            for visited in id..=id + u64::from(header.overflow) {
                self.mark(visited).ok_or(Damage { page: visited, why: "it is used twice" })?;
            }
            let visit = self.stack.pop().expect("looked at above");
            self.page(&visit, page).map_err(damage)?;
        }
        self.look_ahead();
        Ok(())
    }

    fn mark(&mut self, page: u64) -> Option<()> {
        let word = self.visited.get_mut(usize::try_from(page / 64).ok()?)?;
        let bit = 1 << (page % 64);
        let is_new = *word & bit == 0;
        *word |= bit;
        is_new.then_some(())
    }

    fn page(&mut self, visit: &Visit, page: &[u8]) -> Result<(), &'static str> {
        let elements = Elements::of(page)?;
        let start = visit.page * self.page_size;
        let mut children: Vec<Visit> = Vec::new();
        for at in 0..elements.len() {
            match elements.get(at)? {
                Element::Child { key, page } => {
                    if children.last().map_or(*key < visit.lower[..], |before| *key <= before.lower[..]) {
                        return Err("keys out of order");
                    }
                    children.push(Visit { page, lower: key.to_vec() });
                }
                Element::Pair { key, value, value_at } => {
                    self.in_order(key, &visit.lower)?;
                    if !self.in_bucket {
                        return Err("a pair outside of every bucket");
                    }
                    self.sink.row_at(key, value, start + value_at as u64)?;
                }
                Element::Bucket { key, value } => {
                    self.in_order(key, &visit.lower)?;
                    if self.in_bucket {
                        return Err("a bucket within a bucket");
                    }
                    let root = u64_at(value, 0).ok_or("a bucket that is cut off")?;
                    let inline = value.get(BUCKET..).ok_or("a bucket that is cut off")?;
                    let content =
                        if root == 0 { Content::Inline(inline.to_vec()) } else { Content::Root(root) };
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
    fn in_order(&mut self, key: &[u8], lower: &[u8]) -> Result<(), &'static str> {
        if *key <= self.last_key[..] || *key < *lower {
            return Err("keys out of order");
        }
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
        Ok(())
    }

    fn content(&mut self, content: Content) -> Result<(), Damage> {
        match content {
            Content::Root(page) => {
                self.stack.push(Visit { page, lower: Vec::new() });
                Ok(())
            }
            // An inline bucket has no page id, so errors report page 0.
            Content::Inline(page) => self.inline(&page).map_err(|why| Damage { page: 0, why }),
        }
    }

    fn inline(&mut self, page: &[u8]) -> Result<(), &'static str> {
        let elements = Elements::of(page)?;
        for at in 0..elements.len() {
            let Element::Pair { key, value, .. } = elements.get(at)? else {
                return Err("a small bucket with more than rows in it");
            };
            self.in_order(key, &[])?;
            self.sink.row(key, value)?;
        }
        Ok(())
    }
}
