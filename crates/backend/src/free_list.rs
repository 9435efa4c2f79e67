//! Allocates pages. As in etcd, the list is not stored: it is what the trees do not reach.
use crate::node::Extent;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A compact file has this many free pages, and one more for every `SLACK_DIVISOR` used ones.
const SLACK_PAGES: u32 = 16;
const SLACK_DIVISOR: u32 = 16;

#[derive(Default)]
pub struct FreeList {
    /// The length of each hole by its first page. No hole touches another, or `end`.
    by_first: BTreeMap<u32, u32>,
    /// The same holes as length and first page.
    by_len: BTreeSet<(u32, u32)>,
    free_pages: u32,
    end: u32,
    /// The pages that each transaction has replaced, oldest first.
    replaced: VecDeque<(u64, Vec<Extent>)>,
}

impl FreeList {
    pub fn new(is_used: &[bool]) -> FreeList {
        let mut list = FreeList { end: is_used.len() as u32, ..FreeList::default() };
        let mut first = 0;
        for run in is_used.chunk_by(bool::eq) {
            if !run[0] {
                list.free(Extent { first, len: run.len() as u32 });
            }
            first += run.len() as u32;
        }
        list
    }

    /// All pages from here on are free.
    pub fn end(&self) -> u32 {
        self.end
    }

    pub fn used(&self) -> u32 {
        self.end - self.free_pages
    }

    /// The end of a compact file with the same data.
    pub fn compact_end(&self) -> u32 {
        self.used().saturating_add(self.used() / SLACK_DIVISOR + SLACK_PAGES)
    }

    /// The best fit within the compact file, or else the first fit. So large holes last, and the file's end empties.
    pub fn find(&self, len: u32) -> u32 {
        let (mut lowest, mut len_min) = (self.end, len);
        while let Some(&(hole_len, first)) = self.by_len.range((len_min, 0)..).next() {
            if first + len <= self.compact_end() {
                return first;
            }
            (lowest, len_min) = (lowest.min(first), hole_len + 1);
        }
        lowest
    }

    /// Returns `None` if the page IDs are exhausted.
    pub fn allocate(&mut self, len: u32) -> Option<Extent> {
        let first = self.find(len);
        match self.remove_hole(first) {
            Some(hole_len) if hole_len > len => self.insert_hole(first + len, hole_len - len),
            Some(_) => {}
            None => self.end = self.end.checked_add(len)?,
        }
        Some(Extent { first, len })
    }

    /// Makes pages available at once.
    pub fn free(&mut self, extent: Extent) {
        let end = extent.end() + self.remove_hole(extent.end()).unwrap_or(0);
        let before = self.by_first.range(..extent.first).next_back();
        let first = before
            .filter(|(first, len)| *first + *len == extent.first)
            .map_or(extent.first, |(first, _)| *first);
        self.remove_hole(first);
        if end == self.end { self.end = first } else { self.insert_hole(first, end - first) }
    }

    pub fn free_later(&mut self, transaction_id: u64, extents: Vec<Extent>) {
        self.replaced.extend((!extents.is_empty()).then_some((transaction_id, extents)));
    }

    pub fn has_pages_replaced_by(&self, newest_id: u64) -> bool {
        self.replaced.back().is_some_and(|(id, _)| *id == newest_id)
    }

    /// Frees the pages that only commits before `oldest_id` refer to, unless they are pinned.
    pub fn release(&mut self, oldest_id: u64, mut is_pinned: impl FnMut(Extent) -> bool) {
        let mut unused = Vec::new();
        for (_, extents) in self.replaced.iter_mut().filter(|(id, _)| *id <= oldest_id) {
            unused.extend(extents.extract_if(.., |extent| !is_pinned(*extent)));
        }
        self.replaced.retain(|(_, extents)| !extents.is_empty());
        unused.into_iter().for_each(|extent| self.free(extent));
    }

    fn insert_hole(&mut self, first: u32, len: u32) {
        self.by_first.insert(first, len);
        self.by_len.insert((len, first));
        self.free_pages += len;
    }

    fn remove_hole(&mut self, first: u32) -> Option<u32> {
        let len = self.by_first.remove(&first)?;
        self.by_len.remove(&(len, first));
        self.free_pages -= len;
        Some(len)
    }
}
