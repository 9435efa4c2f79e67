//! The parts into which a member divides its memory limit.
use crate::{View, store::Heap};
use alloc::{format, string::String};

/// The program's threads, buffers and metrics.
const PROGRAM_BYTES: u64 = 12 << 20;

/// All sizes are in bytes. The simulator draws each by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryBudget {
    /// The memory that the kernel cannot reclaim, and at which it kills the process.
    pub limit: u64,
    /// For [`MemoryBudget::need`]; beyond it, the member raises NOSPACE.
    pub state: u64,
    /// Values on the heap; with more, they move to a spill file.
    pub hot: u64,
    /// Log entries for lagging members. Members that respond also get a part of what the state leaves.
    pub log: u64,
    /// A checkpoint is due after this many entries, however small they are: a start needs memory for each.
    pub checkpoint_entries: u64,
    /// Writes that are proposed and not applied; more wait.
    pub writes: u64,
    /// Responses and watch events that clients have not read; more wait, and stalled streams are cancelled.
    pub unread: u64,
}

impl MemoryBudget {
    /// A key of 60 bytes with a value of 256: its size in the database, and its [`MemoryBudget::need`].
    pub const USUAL_KEY: (u64, u64) = (364, 342);

    /// The limit of the manual's sizing table and of the Helm chart. It holds a full quota of values of 64 bytes.
    pub fn advised(quota: u64) -> u64 {
        quota.saturating_mul(3).saturating_add(256 << 20)
    }

    pub fn of_limit(limit: u64) -> MemoryBudget {
        MemoryBudget {
            limit,
            state: (limit - PROGRAM_BYTES.min(limit / 2)) / 4 * 3,
            hot: limit / 24,
            log: limit / 64,
            checkpoint_entries: limit / 4096,
            writes: limit / 24,
            unread: limit / 24,
        }
    }

    /// The most that a state can take without a further put: while every key is deleted in one revision, while a view
    /// holds its trees, or while a peer's snapshot is loaded beside it. A start takes less than each of these.
    ///
    /// Tombstones count once: a compaction leaves those of its own revision, and NOSPACE must end all the same.
    pub fn need(heap: Heap, has_peers: bool) -> u64 {
        // Loading sorts the records, which takes about half as much as their trees.
        let loaded = heap.index - heap.tombstones;
        let snapshot = if has_peers { loaded + heap.trees.min(loaded) / 2 } else { 0 };
        heap.index + heap.deletion.max(heap.trees).max(snapshot)
    }

    /// The lowest limit, in whole MiB, at which a member with this [`MemoryBudget::need`] takes writes.
    pub fn limit_for(need: u64) -> u64 {
        (need.div_ceil(super::ROOM_PERCENT * 3).saturating_mul(400) + PROGRAM_BYTES).next_multiple_of(1 << 20)
    }

    /// The error for a state that does not fit. `heap`: its size; `view` has its members.
    pub fn refusal(&self, heap: Heap, view: &View) -> String {
        let need = MemoryBudget::need(heap, view.members.len() > 1) + heap.values;
        format!(
            "the data needs a memory limit of about {} MiB, and the limit is {} MiB: raise the limit of the cgroup, or the server's --memory-limit-bytes",
            MemoryBudget::limit_for(need) >> 20,
            self.limit >> 20
        )
    }

    /// A state is loaded only within this.
    pub fn for_loading(&self) -> u64 {
        self.state.midpoint(self.limit).min(self.limit)
    }

    /// Large responses are refused unless they fit below this.
    pub fn for_requests(&self) -> u64 {
        self.limit / 100 * 75
    }

    /// Requests that need less are served without a look at the memory in use.
    pub fn small_request(&self) -> u64 {
        self.limit / 512
    }

    /// Whether the memory is tight with so many bytes in use. That ends well below where it begins.
    pub fn is_tight(&self, used: u64, was_tight: bool) -> bool {
        used >= self.limit / 100 * if was_tight { 75 } else { 85 }
    }
}

crate::saved::saved!(struct MemoryBudget { limit, state, hot, log, checkpoint_entries } since 6 { writes, unread });
