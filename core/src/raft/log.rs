//! The in-memory Raft log: contiguous entries after a base, which is the last evicted entry.
use super::evicted::EvictedTerms;
use alloc::{collections::VecDeque, vec::Vec};
use detcd_proto::raftpb::{Entry, EntryType};

// Not in `Limits`: an estimate, which is compared with a limit.
/// An upper bound on an entry's encoding overhead in a message, in bytes.
const ENTRY_OVERHEAD_BYTES: u64 = 32;
// Not in `Limits`: no decision depends on spare capacity.
/// Capacity for this number of entries is normal and not worth shrinking.
const RETAINED_CAPACITY: usize = 4096;

#[derive(Clone, Debug)]
pub struct Log {
    base_index: u64,
    base_term: u64,
    /// The cumulative size in bytes of all entries evicted from this log.
    evicted_bytes: u64,
    slots: VecDeque<Slot>,
    /// The indexes of the entries that change the membership, ascending.
    conf_changes: VecDeque<u64>,
    /// The first index that may have changed since the last `take_stable_prefix`.
    changed_from: u64,
    /// `None` if evicted entries cannot be read back.
    evicted: Option<EvictedTerms>,
}

#[derive(Clone, Debug)]
struct Slot {
    entry: Entry,
    /// The cumulative size in bytes of this entry and all earlier entries, evicted or not. The size of a range is the
    /// difference of two such totals, so no separate counter needs maintaining.
    cumulative_bytes: u64,
}

impl Log {
    /// Panics if `entries` do not follow `base` without a gap: recovery passes a checked log.
    pub fn new(base: (u64, u64), entries: Vec<Entry>) -> Log {
        let mut log = Log {
            base_index: base.0,
            base_term: base.1,
            evicted_bytes: 0,
            slots: VecDeque::with_capacity(entries.len()),
            conf_changes: VecDeque::new(),
            changed_from: base.0 + 1,
            evicted: None,
        };
        for entry in entries {
            log.append(entry);
        }
        log
    }

    /// Replaces the log with an empty one.
    pub fn reset(&mut self, base: (u64, u64)) {
        let floor = self.evicted().map(EvictedTerms::floor);
        *self = Log::new(base, Vec::new());
        if let Some(floor) = floor {
            self.track_evicted();
            self.forget_evicted(floor);
        }
    }

    pub fn track_evicted(&mut self) {
        self.evicted = Some(EvictedTerms::new((self.base_index, self.base_term)));
    }

    pub fn forget_evicted(&mut self, upto: u64) {
        self.evicted.iter_mut().for_each(|evicted| evicted.forget_upto(upto));
    }

    pub fn evicted(&self) -> Option<&EvictedTerms> {
        self.evicted.as_ref()
    }

    /// The entries after this index can be sent, from memory or from the WAL.
    pub fn sendable_base(&self) -> u64 {
        self.evicted().map_or(u64::MAX, EvictedTerms::floor).min(self.base_index)
    }

    /// Like [`Log::term`], down to [`Log::sendable_base`].
    pub fn sendable_term(&self, index: u64) -> Option<u64> {
        if index < self.base_index { self.evicted()?.term(index) } else { self.term(index) }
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
    pub fn take_stable_prefix(&mut self) -> u64 {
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
        // Not simulated: an offset beyond `usize`, which is impossible on a 64-bit target.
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
        let before = self.slots.back().map_or(self.evicted_bytes, |slot| slot.cumulative_bytes);
        let cumulative_bytes = before + size_bytes(&entry);
        self.slots.push_back(Slot { entry, cumulative_bytes });
    }

    /// The highest index that can be evicted while keeping at least `bytes` of entries, or the base index if none can.
    pub fn last_evictable_index(&self, bytes: u64) -> u64 {
        let total_bytes = self.cumulative_bytes(self.last_index());
        let surplus = total_bytes.saturating_sub(bytes);
        if surplus <= self.evicted_bytes {
            return self.base_index;
        }
        self.base_index
            + partition_point(self.slots.len(), |offset| self.slots[offset].cumulative_bytes <= surplus)
                as u64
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
    pub fn evict_upto(&mut self, upto: u64) {
        let Some(slot) = self.slot(upto) else {
            assert!(upto <= self.base_index, "only what is there can be forgotten");
            return;
        };
        let (term, size_bytes) = (slot.entry.term, slot.cumulative_bytes);
        for Slot { entry, .. } in self.slots.drain(..(upto - self.base_index) as usize) {
            self.evicted.iter_mut().for_each(|evicted| evicted.push(entry.index, entry.term));
        }
        // Release the excess capacity left over from startup or from retaining entries for a peer that was down.
        // Not simulated: a log that grows beyond 4 * `RETAINED_CAPACITY` slots and then shrinks to a quarter.
        if self.slots.capacity() > 4 * self.slots.len().max(RETAINED_CAPACITY) {
            self.slots.shrink_to(2 * self.slots.len());
        }
        (self.base_index, self.base_term, self.evicted_bytes) = (upto, term, size_bytes);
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
        let search_len = (index - self.base_index) as usize;
        // Terms never decrease along a log, so binary search finds the first entry above `term`.
        let prefix_len = partition_point(search_len, |offset| self.slots[offset].entry.term <= term);
        if prefix_len == 0 && self.base_term > term {
            return (self.base_index.saturating_sub(1), 0);
        }
        let found = self.base_index + prefix_len as u64;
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
        self.slice_non_empty(from, upto, max_bytes)
    }

    fn slice_non_empty(&self, from: u64, upto: u64, max_bytes: u64) -> Vec<Entry> {
        let before = self.cumulative_bytes(from - 1);
        let start = (from - self.base_index - 1) as usize;
        let len = (upto - from + 1) as usize;
        let prefix_len =
            partition_point(len, |offset| self.slots[start + offset].cumulative_bytes - before <= max_bytes);
        self.slots.range(start..start + prefix_len.max(1)).map(|slot| slot.entry.clone()).collect()
    }

    /// The size of entries `after+1..=upto` in bytes, including per-entry overhead.
    pub fn bytes_between(&self, after: u64, upto: u64) -> u64 {
        self.cumulative_bytes(upto).saturating_sub(self.cumulative_bytes(after))
    }

    fn cumulative_bytes(&self, index: u64) -> u64 {
        if index <= self.base_index {
            return self.evicted_bytes;
        }
        self.slot(index).map_or(0, |slot| slot.cumulative_bytes)
    }

    /// The first membership change after `index`.
    pub fn conf_change_after(&self, index: u64) -> Option<u64> {
        let at = self.conf_changes.partition_point(|change| *change <= index);
        self.conf_changes.get(at).copied()
    }

    /// The index of the second-to-last membership change, or 0. It must be committed, because a leader proposes a
    /// change only after applying the previous change.
    pub fn implied_commit_index(&self) -> u64 {
        self.conf_changes.iter().rev().nth(1).copied().unwrap_or(0)
    }
}

/// The size of an entry in the log and in a message.
pub fn size_bytes(entry: &Entry) -> u64 {
    entry.data.as_ref().map_or(0, |data| data.len() as u64) + ENTRY_OVERHEAD_BYTES
}

/// Binary search for the length of the prefix of `0..len` that satisfies `predicate`.
fn partition_point(len: usize, predicate: impl Fn(usize) -> bool) -> usize {
    let (mut low, mut high) = (0, len);
    while low < high {
        let middle = low + (high - low) / 2;
        if predicate(middle) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    low
}

crate::saved::saved!(struct Log { base_index, base_term, evicted_bytes, slots, conf_changes; changed_from } since 8 { evicted });
crate::saved::saved!(struct Slot { entry, cumulative_bytes });
