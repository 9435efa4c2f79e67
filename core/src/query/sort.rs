//! Sorts the records of a range in slices. With a limit, only the top k are kept.
use super::Pace;
use crate::{meter, store::Record};
use alloc::vec::Vec;
use core::cmp::Ordering;
use detcd_proto::etcdserverpb::{
    RangeRequest,
    range_request::{SortOrder, SortTarget},
};

#[derive(Clone, Copy)]
pub(super) struct Order {
    pub target: SortTarget,
    pub descending: bool,
    /// Whether the request sets `sort_order`. A `sort_target` alone also sorts, but only the keys within the limit.
    pub was_asked_for: bool,
}

impl Order {
    pub fn of(request: &RangeRequest) -> Order {
        let order = SortOrder::try_from(request.sort_order).unwrap_or(SortOrder::None);
        Order {
            target: SortTarget::try_from(request.sort_target).unwrap_or(SortTarget::Key),
            descending: order == SortOrder::Descend,
            was_asked_for: order != SortOrder::None,
        }
    }

    /// Whether the order is ascending by key, which needs no sorting.
    pub fn is_natural(self) -> bool {
        self.target == SortTarget::Key && !self.descending
    }
}

/// A record with its sort key, so that most comparisons follow no pointer.
#[derive(Clone, Copy)]
pub(super) struct Entry<'a> {
    /// The sort key, ascending in the requested order. For a sort by value it holds only the first 8 bytes.
    rank: u64,
    /// The record's position in key order, used to break ties.
    pub nth: usize,
    pub record: &'a Record,
}

/// A top-k sorter: accepts records in any order and keeps the first `limit` in sort order.
pub(super) struct Sorter<'a> {
    order: Order,
    most: usize,
    entries: Vec<Entry<'a>>,
    spare: Vec<Entry<'a>>,
    /// The last of the top `limit` entries at the previous sort. Records that sort after it are discarded.
    threshold: Option<Entry<'a>>,
}

impl<'a> Sorter<'a> {
    pub fn new(order: Order, most: usize) -> Sorter<'a> {
        Sorter { order, most, entries: Vec::new(), spare: Vec::new(), threshold: None }
    }

    /// Adds a record. `value` is its checksum-verified value, and is used only for a sort by value.
    pub async fn add(&mut self, nth: usize, record: &'a Record, value: &[u8], pace: &mut Pace) {
        let unsigned = |number: i64| number.cast_unsigned() ^ (1 << 63);
        let rank = match self.order.target {
            SortTarget::Key => nth as u64,
            SortTarget::Version => unsigned(record.version()),
            SortTarget::Create => unsigned(record.create_revision()),
            SortTarget::Mod => unsigned(record.mod_revision()),
            SortTarget::Value => u64::from_be_bytes(core::array::from_fn(|at| *value.get(at).unwrap_or(&0))),
        };
        let entry = Entry { rank: if self.order.descending { !rank } else { rank }, nth, record };
        if self.threshold.is_some_and(|threshold| self.precedes(&threshold, &entry, pace)) {
            return;
        }
        self.entries.push(entry);
        if self.entries.len() / 2 >= self.most {
            self.sort(pace).await;
            self.threshold = self.entries.last().copied();
        }
    }

    pub async fn finish(mut self, pace: &mut Pace) -> Vec<Entry<'a>> {
        self.sort(pace).await;
        self.entries
    }

    #[inline]
    fn precedes(&self, a: &Entry<'_>, b: &Entry<'_>, pace: &mut Pace) -> bool {
        let by_value = || {
            if self.order.target != SortTarget::Value {
                return Ordering::Equal;
            }
            let (a, b) = (a.record.unverified_value(), b.record.unverified_value());
            meter::bytes(a.len().min(b.len()));
            pace.charge(0, a.len().min(b.len()));
            if self.order.descending { b.cmp(a) } else { a.cmp(b) }
        };
        a.rank.cmp(&b.rank).then_with(by_value).then(a.nth.cmp(&b.nth)).is_lt()
    }

    /// A bottom-up merge sort, because the standard library's sorts cannot yield between slices.
    async fn sort(&mut self, pace: &mut Pace) {
        let mut width = 1;
        while width < self.entries.len() {
            let mut merged = core::mem::take(&mut self.spare);
            merged.clear();
            merged.reserve_exact(self.entries.len());
            for runs in self.entries.chunks(2 * width) {
                let (mut left, mut right) = runs.split_at(width.min(runs.len()));
                while !(left.is_empty() && right.is_empty()) {
                    if pace.is_spent() {
                        pace.end_slice().await;
                    }
                    meter::records(1);
                    pace.charge(1, 0);
                    let is_left = match (left.first(), right.first()) {
                        (Some(a), Some(b)) => self.precedes(a, b, pace),
                        (first, _) => first.is_some(),
                    };
                    merged.extend(if is_left { &mut left } else { &mut right }.split_off_first());
                }
            }
            self.spare = core::mem::replace(&mut self.entries, merged);
            width *= 2;
        }
        self.entries.truncate(self.most);
    }
}
