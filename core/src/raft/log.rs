//! The in-memory Raft log: contiguous entries after a base, which is the last compacted entry.
use alloc::{collections::VecDeque, vec::Vec};
use detcd_proto::raftpb::{Entry, EntryType};

/// An upper bound on an entry's encoding overhead in a message, in bytes.
const ENTRY_OVERHEAD_BYTES: u64 = 32;
/// Capacity for this number of entries is normal and not worth shrinking.
const USUAL_ENTRIES: usize = 4096;

#[derive(Clone, Debug)]
pub struct Log {
    base_index: u64,
    base_term: u64,
    /// The cumulative size in bytes of all entries evicted from this log.
    base_cost: u64,
    slots: VecDeque<Slot>,
    /// The indexes of the entries that change the membership, ascending.
    conf_changes: VecDeque<u64>,
    /// The first index that may have changed since the last `take_stable_prefix`.
    changed_from: u64,
}

#[derive(Clone, Debug)]
struct Slot {
    entry: Entry,
    /// The cumulative size in bytes of this entry and all earlier entries, evicted or not. The size of a range is the
    /// difference of two such totals, so no separate counter needs maintaining.
    cost_upto: u64,
}

impl Log {
    /// Panics if `entries` do not follow `base` without a gap: recovery passes a checked log.
    pub fn new(base: (u64, u64), entries: Vec<Entry>) -> Log {
        let mut log = Log {
            base_index: base.0,
            base_term: base.1,
            base_cost: 0,
            slots: VecDeque::with_capacity(entries.len()),
            conf_changes: VecDeque::new(),
            changed_from: base.0 + 1,
        };
        for entry in entries {
            log.append(entry);
        }
        log
    }

    pub fn base_index(&self) -> u64 {
        self.base_index
    }

    pub fn base_term(&self) -> u64 {
        self.base_term
    }

    pub fn get(&self, index: u64) -> Option<&Entry> {
        self.slot(index).map(|slot| &slot.entry)
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Entry> {
        self.slots.iter().map(|slot| &slot.entry)
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Entry> {
        self.slots.iter_mut().map(|slot| &mut slot.entry)
    }

    /// Marks the entries from `index` on as changed, for tracing.
    pub fn changed_from(&mut self, index: u64) {
        self.changed_from = self.changed_from.min(index);
    }

    /// Returns the index up to which the log is unchanged since the previous call.
    pub fn take_unchanged(&mut self) -> u64 {
        let last = self.last_index();
        core::mem::replace(&mut self.changed_from, last + 1).min(last + 1).max(self.base_index + 1) - 1
    }

    pub fn last_index(&self) -> u64 {
        self.base_index + self.slots.len() as u64
    }

    pub fn last_term(&self) -> u64 {
        self.slots.back().map_or(self.base_term, |slot| slot.entry.term)
    }

    /// The term of the entry at `index`, or `None` if `index` is below the base or past the last entry.
    pub fn term(&self, index: u64) -> Option<u64> {
        if index == self.base_index {
            return Some(self.base_term);
        }
        self.slot(index).map(|slot| slot.entry.term)
    }

    fn slot(&self, index: u64) -> Option<&Slot> {
        let offset = index.checked_sub(self.base_index + 1)?;
        self.slots.get(usize::try_from(offset).ok()?)
    }

    /// Whether a log that ends with (`index`, `term`) is at least as up to date as this log. Raft paper §5.4.1.
    pub fn is_behind_or_equal(&self, index: u64, term: u64) -> bool {
        (term, index) >= (self.last_term(), self.last_index())
    }

    pub fn append(&mut self, entry: Entry) {
        assert_eq!(entry.index, self.last_index() + 1, "an entry must follow on the last one");
        if entry.r#type != EntryType::EntryNormal as i32 {
            self.conf_changes.push_back(entry.index);
        }
        self.changed_from(entry.index);
        let before = self.slots.back().map_or(self.base_cost, |slot| slot.cost_upto);
        let cost_upto = before + cost(&entry);
        self.slots.push_back(Slot { entry, cost_upto });
    }

    /// The highest index that can be evicted while keeping at least `bytes` of entries, or the base index if none can.
    pub fn last_surplus(&self, bytes: u64) -> u64 {
        let whole = self.cost_upto(self.last_index());
        let surplus = whole.saturating_sub(bytes);
        if surplus <= self.base_cost {
            return self.base_index;
        }
        self.base_index
            + partition_point(self.slots.len(), |offset| self.slots[offset].cost_upto <= surplus) as u64
    }

    /// Drops the entries after `last_kept`.
    pub fn truncate(&mut self, last_kept: u64) {
        assert!(last_kept >= self.base_index, "what lies below the base is committed");
        self.changed_from(last_kept + 1);
        self.slots.truncate((last_kept - self.base_index) as usize);
        while self.conf_changes.back().is_some_and(|index| *index > last_kept) {
            self.conf_changes.pop_back();
        }
    }

    /// Evicts the entries up to `upto` and makes it the new base. Does nothing if they are already evicted.
    pub fn forget_upto(&mut self, upto: u64) {
        let Some(slot) = self.slot(upto) else {
            assert!(upto <= self.base_index, "only what is there can be forgotten");
            return;
        };
        let (term, cost) = (slot.entry.term, slot.cost_upto);
        self.slots.drain(..(upto - self.base_index) as usize);
        // Release the excess capacity left over from startup or from retaining entries for a peer that was down.
        if self.slots.capacity() > 4 * self.slots.len().max(USUAL_ENTRIES) {
            self.slots.shrink_to(2 * self.slots.len());
        }
        (self.base_index, self.base_term, self.base_cost) = (upto, term, cost);
        while self.conf_changes.front().is_some_and(|index| *index <= upto) {
            self.conf_changes.pop_front();
        }
    }

    /// Finds the last index at or before `index` whose term is at most `term`. Returns that index and its term (0 if
    /// compacted). Leader and follower both use this for rejection hints, so that one round trip skips a whole term, as
    /// in etcd.
    pub fn last_possible_match(&self, index: u64, term: u64) -> (u64, u64) {
        let index = index.min(self.last_index());
        if index < self.base_index {
            return (index, 0);
        }
        let held = (index - self.base_index) as usize;
        // Terms never decrease along a log, so binary search finds the first entry above `term`.
        let fitting = partition_point(held, |offset| self.slots[offset].entry.term <= term);
        if fitting == 0 && self.base_term > term {
            return (self.base_index.saturating_sub(1), 0);
        }
        let found = self.base_index + fitting as u64;
        (found, self.term(found).unwrap_or(0))
    }

    /// Returns entries `from..=upto`, limited to `max_bytes` but at least one if the range is not empty. Payloads are
    /// shared, not copied.
    #[inline]
    pub fn slice(&self, from: u64, upto: u64, max_bytes: u64) -> Vec<Entry> {
        let upto = upto.min(self.last_index());
        // Fast path: most calls poll for new entries and find none.
        if from > upto || from <= self.base_index {
            return Vec::new();
        }
        self.slice_of_some(from, upto, max_bytes)
    }

    fn slice_of_some(&self, from: u64, upto: u64, max_bytes: u64) -> Vec<Entry> {
        let before = self.cost_upto(from - 1);
        let start = (from - self.base_index - 1) as usize;
        let len = (upto - from + 1) as usize;
        let fitting =
            partition_point(len, |offset| self.slots[start + offset].cost_upto - before <= max_bytes);
        self.slots.range(start..start + fitting.max(1)).map(|slot| slot.entry.clone()).collect()
    }

    /// The size of entries `after+1..=upto` in bytes, including per-entry overhead.
    pub fn cost_between(&self, after: u64, upto: u64) -> u64 {
        self.cost_upto(upto).saturating_sub(self.cost_upto(after))
    }

    fn cost_upto(&self, index: u64) -> u64 {
        if index <= self.base_index {
            return self.base_cost;
        }
        self.slot(index).map_or(0, |slot| slot.cost_upto)
    }

    /// The first membership change after `index`.
    pub fn conf_change_after(&self, index: u64) -> Option<u64> {
        let at = self.conf_changes.partition_point(|change| *change <= index);
        self.conf_changes.get(at).copied()
    }

    /// The index of the second-to-last membership change, or 0. It must be committed, because a leader proposes a
    /// change only after applying the previous change.
    pub fn proven_commit(&self) -> u64 {
        self.conf_changes.iter().rev().nth(1).copied().unwrap_or(0)
    }
}

fn cost(entry: &Entry) -> u64 {
    entry.data.as_ref().map_or(0, |data| data.len() as u64) + ENTRY_OVERHEAD_BYTES
}

/// Binary search for the length of the prefix of `0..len` that satisfies `predicate`.
fn partition_point(len: usize, holds: impl Fn(usize) -> bool) -> usize {
    let (mut low, mut high) = (0, len);
    while low < high {
        let middle = low + (high - low) / 2;
        if holds(middle) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    low
}

crate::saved::saved!(struct Log { base_index, base_term, base_cost, slots, conf_changes; changed_from });
crate::saved::saved!(struct Slot { entry, cost_upto });
