//! Sorts the records of a range in slices. With a limit, only the top k are kept.
use super::ReadBudget;
use crate::{meter, store::RecordRef};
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
    pub is_explicit: bool,
}

impl Order {
    pub fn from_request(request: &RangeRequest) -> Order {
        let order = SortOrder::try_from(request.sort_order).unwrap_or(SortOrder::None);
        Order {
            target: SortTarget::try_from(request.sort_target).unwrap_or(SortTarget::Key),
            descending: order == SortOrder::Descend,
            is_explicit: order != SortOrder::None,
        }
    }

    /// Whether the order is ascending by key, which needs no sorting.
    pub fn is_ascending_by_key(self) -> bool {
        self.target == SortTarget::Key && !self.descending
    }
}

/// A record with its sort key, so that most comparisons follow no pointer.
#[derive(Clone)]
pub(super) struct SortEntry<'a> {
    /// The sort key, ascending in the requested order. For a sort by value it holds only the first 8 bytes.
    sort_key: u64,
    /// The record's position in key order, used to break ties.
    pub key_position: usize,
    pub record: RecordRef<'a>,
}

/// A top-k sorter: accepts records in any order and keeps the first `limit` in sort order.
pub(super) struct Sorter<'a> {
    order: Order,
    limit: usize,
    entries: Vec<SortEntry<'a>>,
    merge_buffer: Vec<SortEntry<'a>>,
    /// The last of the top `limit` entries at the previous sort. Records that sort after it are discarded.
    threshold: Option<SortEntry<'a>>,
}

impl<'a> Sorter<'a> {
    pub fn new(order: Order, limit: usize) -> Sorter<'a> {
        Sorter { order, limit, entries: Vec::new(), merge_buffer: Vec::new(), threshold: None }
    }

    /// Adds a record. `value` is its checksum-verified value, and is used only for a sort by value.
    pub async fn add(
        &mut self,
        key_position: usize,
        record: RecordRef<'a>,
        value: &[u8],
        budget: &mut ReadBudget,
    ) {
        let unsigned = |number: i64| number.cast_unsigned() ^ (1 << 63);
        let sort_key = match self.order.target {
            SortTarget::Key => key_position as u64,
            SortTarget::Version => unsigned(record.version()),
            SortTarget::Create => unsigned(record.create_revision()),
            SortTarget::Mod => unsigned(record.mod_revision()),
            SortTarget::Value => u64::from_be_bytes(core::array::from_fn(|at| *value.get(at).unwrap_or(&0))),
        };
        let entry = SortEntry {
            sort_key: if self.order.descending { !sort_key } else { sort_key },
            key_position,
            record,
        };
        if self.threshold.as_ref().is_some_and(|threshold| self.precedes(threshold, &entry, budget)) {
            return;
        }
        self.entries.push(entry);
        if self.entries.len() / 2 >= self.limit {
            self.sort(budget).await;
            self.threshold = self.entries.last().cloned();
        }
    }

    pub async fn finish(mut self, budget: &mut ReadBudget) -> Vec<SortEntry<'a>> {
        self.sort(budget).await;
        self.entries
    }

    #[inline]
    fn precedes(&self, a: &SortEntry<'_>, b: &SortEntry<'_>, budget: &mut ReadBudget) -> bool {
        let by_value = || {
            if self.order.target != SortTarget::Value {
                return Ordering::Equal;
            }
            let (a, b) = (a.record.unverified_value(), b.record.unverified_value());
            meter::bytes(a.len().min(b.len()));
            budget.charge(0, a.len().min(b.len()));
            if self.order.descending { b.cmp(a) } else { a.cmp(b) }
        };
        a.sort_key.cmp(&b.sort_key).then_with(by_value).then(a.key_position.cmp(&b.key_position)).is_lt()
    }

    /// A bottom-up merge sort, because the standard library's sorts cannot yield between slices.
    async fn sort(&mut self, budget: &mut ReadBudget) {
        let mut width = 1;
        while width < self.entries.len() {
            let mut merged = core::mem::take(&mut self.merge_buffer);
            merged.clear();
            merged.reserve_exact(self.entries.len());
            for runs in self.entries.chunks(2 * width) {
                let (mut left, mut right) = runs.split_at(width.min(runs.len()));
                while !(left.is_empty() && right.is_empty()) {
                    if budget.is_spent() {
                        budget.end_slice().await;
                    }
                    meter::records(1);
                    budget.charge(1, 0);
                    let is_left = match (left.first(), right.first()) {
                        (Some(a), Some(b)) => self.precedes(a, b, budget),
                        (first, _) => first.is_some(),
                    };
                    merged.extend(if is_left { &mut left } else { &mut right }.split_off_first().cloned());
                }
            }
            self.merge_buffer = core::mem::replace(&mut self.entries, merged);
            width *= 2;
        }
        self.entries.truncate(self.limit);
    }
}
