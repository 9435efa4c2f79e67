//! The parts into which a member divides its memory limit.
use crate::store::HeapUsage;
use alloc::{format, string::String};

// Not in `Limits`: an estimate, which is compared with a limit.
/// The process's fixed memory overhead: threads, buffers and metrics. A member of three takes 13 MiB at rest.
const PROCESS_OVERHEAD_BYTES: u64 = 16 << 20;

/// The shares of a member's memory limit, in bytes. The simulator randomizes each share independently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryBudget {
    /// The amount of unreclaimable memory at which the kernel OOM-kills the process.
    pub limit: u64,
    /// The budget for [`MemoryBudget::peak_state_bytes`]. Beyond it, the member is full.
    pub state: u64,
    /// The budget for values on the heap. Half of it makes a commit to the backend due.
    pub hot: u64,
    /// The budget for log entries retained for lagging members. Responsive members may also use part of the state's
    /// unused budget.
    pub log: u64,
    /// A checkpoint is due after this many entries, however small: recovery needs memory for each entry.
    pub checkpoint_entries: u64,
    /// The budget for writes that are proposed but not yet applied. Further writes wait.
    pub writes: u64,
    /// The least budget for responses and watch events that clients have not read; see [`MemoryBudget::unread_limits`].
    pub unread: u64,
}

impl MemoryBudget {
    // Not in `Limits`: an estimate, which is compared with a limit.
    /// The size of a share whose protection is switched off.
    pub const UNLIMITED: u64 = 1 << 60;

    /// The database size and the [`MemoryBudget::peak_state_bytes`] of a 60-byte key with a 256-byte value.
    pub const TYPICAL_KEY_BYTES: (u64, u64) = (364, 293);

    /// The memory limit that the manual's sizing table and the Helm chart recommend. It fits a full quota of 64-byte
    /// values.
    pub fn recommended_limit(quota: u64) -> u64 {
        // Not simulated: the server needs this limit only for a start-up notice.
        quota.saturating_mul(3).saturating_add(256 << 20)
    }

    pub fn from_limit(limit: u64) -> MemoryBudget {
        MemoryBudget {
            limit,
            state: (limit - PROCESS_OVERHEAD_BYTES.min(limit / 2)) / 4 * 3,
            hot: limit / 24,
            log: limit / 64,
            checkpoint_entries: limit / 4096,
            writes: limit / 24,
            unread: limit / 24,
        }
    }

    /// The peak memory that the state can reach without another put: while all keys are deleted in one revision, or
    /// while a snapshot is sent. One that does not fit beside the state is loaded by a restart.
    pub fn peak_state_bytes(heap: HeapUsage) -> u64 {
        heap.index_bytes + heap.delete_all_bytes.max(heap.snapshot_bytes)
    }

    /// The lowest memory limit, rounded up to a MiB, at which a member with these [`MemoryBudget::peak_state_bytes`]
    /// accepts writes.
    pub fn required_limit(peak_state_bytes: u64) -> u64 {
        (peak_state_bytes.div_ceil(super::ALARM_CLEAR_PERCENT * 3).saturating_mul(400)
            + PROCESS_OVERHEAD_BYTES)
            .next_multiple_of(1 << 20)
    }

    /// The error message for a state of size `heap` that exceeds the memory limit.
    pub fn over_limit_message(&self, heap: HeapUsage) -> String {
        let peak_state_bytes = MemoryBudget::peak_state_bytes(heap) + heap.value_bytes;
        format!(
            "the data needs a memory limit of about {} MiB, and the limit is {} MiB: raise the limit of the cgroup, or the server's --memory-limit-bytes",
            MemoryBudget::required_limit(peak_state_bytes) >> 20,
            self.limit >> 20
        )
    }

    /// The maximum memory that loading a state may use, in bytes.
    pub fn loading_bytes_max(&self) -> u64 {
        self.state.midpoint(self.limit).min(self.limit)
    }

    /// Whether a new process can load a state of this size. Sorting takes less than a twelfth of a record's memory.
    pub fn fits_after_restart(&self, heap: HeapUsage) -> bool {
        let bytes = heap.index_bytes + heap.value_bytes;
        bytes <= self.state && bytes + bytes / 12 <= self.loading_bytes_max()
    }

    /// Whether a member that no quorum needs accepts no entries, with these [`MemoryBudget::peak_state_bytes`] and this
    /// state at rest. Peers with the same limit have raised NOSPACE before, and a restart still fits.
    pub fn is_outgrown(&self, peak_bytes: u64, index_bytes: u64) -> bool {
        peak_bytes >= self.state + self.limit.saturating_sub(self.state) / 4
            || index_bytes >= self.resting_bytes_max()
    }

    /// The most that a state may take at rest. A long history has hardly any peak, and entries in flight need the rest.
    pub fn resting_bytes_max(&self) -> u64 {
        self.state + self.limit.saturating_sub(self.state) / 8
    }

    /// How many unread bytes all connections may have, and up to how many a connection without any is served, if that
    /// is more than [`MemoryBudget::unread`]. `other_bytes` is the rest of the measured memory.
    pub fn unread_limits(&self, other_bytes: u64, peak_state_bytes: u64) -> (u64, u64) {
        let shared = self.admission_threshold().saturating_sub(other_bytes.max(peak_state_bytes)) / 2;
        let first = self.tight_bytes().saturating_sub(other_bytes) / 4 * 3;
        (shared, first.max(shared))
    }

    /// A large response is rejected if it would raise memory usage above this many bytes.
    pub fn admission_threshold(&self) -> u64 {
        self.limit / 100 * 75
    }

    /// Requests that need fewer bytes than this skip the memory usage check.
    pub fn small_request_bytes(&self) -> u64 {
        self.limit / 512
    }

    /// Whether `used` bytes are close to the memory limit, with hysteresis.
    pub fn is_tight(&self, used: u64, was_tight: bool) -> bool {
        used >= if was_tight { self.admission_threshold() } else { self.tight_bytes() }
    }

    fn tight_bytes(&self) -> u64 {
        self.limit / 100 * 85
    }

    pub fn limits_responses(&self) -> bool {
        self.unread != MemoryBudget::UNLIMITED
    }
}

crate::saved::saved!(struct MemoryBudget { limit, state, hot, log, checkpoint_entries } since 6 { writes, unread });
