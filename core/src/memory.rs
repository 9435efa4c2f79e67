//! The parts into which a member divides its memory limit.
use crate::store::Keyspace;

/// A new alarm is this far away when an old one is cleared, in percent of the index's budget.
const ROOM_PERCENT: u64 = 10;

/// All sizes are in bytes. The simulator draws each by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryBudget {
    /// The memory that the system cannot take back, and at which it ends the process.
    pub limit: u64,
    /// Keys and revisions; with more, the member raises NOSPACE.
    pub index: u64,
    /// Values on the heap; with more, they move to a spill file.
    pub hot: u64,
    /// Log entries for members that are silent. Those get a snapshot later.
    pub log: u64,
    /// A checkpoint is due after this many entries, however small they are: a start needs memory for each.
    pub checkpoint_entries: u64,
}

impl MemoryBudget {
    /// The index gets less than half, because a member that installs a snapshot has two of them for a moment.
    pub fn of_limit(limit: u64) -> MemoryBudget {
        MemoryBudget {
            limit,
            index: limit / 5 * 2,
            hot: limit / 16,
            log: limit / 16,
            checkpoint_entries: limit / 2048,
        }
    }

    /// Large requests are refused unless they fit below this.
    pub fn for_requests(&self) -> u64 {
        self.limit / 100 * 75
    }

    /// Requests that need less are served without a look at the memory in use.
    pub fn small_request(&self) -> u64 {
        self.limit / 512
    }

    /// Whether the memory is tight with so many bytes in use. That ends well below where it begins.
    pub fn is_tight(&self, used: u64, was_tight: bool) -> bool {
        used >= self.limit / 100 * if was_tight { 80 } else { 90 }
    }

    pub fn is_index_full(&self, keyspace: &Keyspace) -> bool {
        reaches(keyspace, self.index)
    }

    /// Whether an alarm can be cleared.
    pub fn index_has_room(&self, keyspace: &Keyspace) -> bool {
        !reaches(keyspace, self.index - self.index / 100 * ROOM_PERCENT)
    }
}

/// Whether the index has this size. A compaction leaves the tombstones of its own revision, and under NOSPACE there may be
/// no later one to compact. So they do not count.
fn reaches(keyspace: &Keyspace, bytes: u64) -> bool {
    let (all, records) = (keyspace.index_bytes(), keyspace.records().max(1) as u64);
    all >= bytes && all - all / records * keyspace.changes_at_bound() as u64 >= bytes
}

crate::saved::saved!(struct MemoryBudget { limit, index, hot, log, checkpoint_entries });
