//! The disk budget. A member keeps enough free space to commit its state and the deletion of every key.
use super::FillLevel;
use crate::{checkpoint::PADDING_DIVISOR, quota};

// Not in `Limits`: relative to a setting or a measurement.
/// A WAL segment is cut once it exceeds 1/`SEGMENT_SHARE_DIVISOR` of the disk, because only closed segments can be
/// deleted. This matters on small disks.
pub const SEGMENT_SHARE_DIVISOR: u64 = 64;
// Not in `Limits`: an estimate, which is compared with a limit.
/// The pages that even a compact backend has beyond an image: the small buckets, and the copies of the last commits.
pub const COPIED_BYTES: u64 = 80 << 10;

/// Limits on a member's disk usage, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskBudget {
    /// Disk space that the WAL may use in addition to a quarter of the data size.
    pub floor: u64,
    /// Disk space kept free for the WAL records of deletes and votes, and for the pages that a commit copies.
    pub reserve: u64,
}

impl Default for DiskBudget {
    /// `floor` defaults to the size of two WAL segments, which etcd preallocates.
    fn default() -> DiskBudget {
        DiskBudget { floor: 128_000_000, reserve: 8 << 20 }
    }
}

/// One measurement of a member's files, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskUsage {
    /// Free space on the checkpoints' file system. `capacity` is the free space plus the member's own files.
    pub free: u64,
    pub capacity: u64,
    /// Free space on the WAL's file system; `None` if the WAL is on the same file system as the checkpoints.
    pub wal_free: Option<u64>,
    pub backend: u64,
    /// The size of deleted files that are still open or mmapped.
    pub unlinked_bytes: u64,
    /// The WAL's total size. Its parts are `wal_older` (segments that only older checkpoints need), `wal_closed`
    /// (further segments that the next checkpoint makes obsolete) and `wal_open` (the open segment).
    pub wal: u64,
    pub wal_older: u64,
    pub wal_closed: u64,
    pub wal_open: u64,
}

/// The state's demand for disk space, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskDemand {
    /// The size of the rows. Deleting every key would add `deletion_bytes` to it.
    pub data: u64,
    pub deletion_bytes: u64,
    pub is_checkpointing: bool,
    /// Whether a checkpoint could start now.
    pub may_checkpoint: bool,
}

/// The work that the backend's writer has before it.
#[derive(Clone, Copy, Debug, Default)]
pub struct BackendLoad {
    /// The size of the records that are not committed yet.
    pub uncommitted_bytes: u64,
    /// The size of the replaced pages that readers keep from being reused.
    pub pinned_bytes: u64,
    /// Whether a commit is running, or its values are being relocated.
    pub is_busy: bool,
    /// Whether further commits can make the file smaller.
    pub can_shrink: bool,
    /// Whether the last commit has failed.
    pub has_failed: bool,
    /// Whether values stay on the heap, for that reason or for lack of mmap.
    pub holds_values: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskPlan {
    pub fill: FillLevel,
    /// Only the reserve is left, and nothing can be freed.
    pub is_stuck: bool,
    /// The minimum disk capacity for the state, in bytes.
    pub required_capacity: u64,
    /// Bytes by which the files may grow before they use the reserved space.
    pub growth_allowance: u64,
    /// Whether a checkpoint would free enough disk space to be worth its cost.
    pub wants_checkpoint: bool,
    /// Whether the backend should return its free space at any cost.
    pub is_urgent: bool,
    /// Delete all checkpoints but the newest, and the WAL segments that only they need.
    pub drops_older_checkpoints: bool,
    /// Segments that a peer needs after its snapshot may stay nevertheless.
    pub spares_wal_for_peers: bool,
    pub cuts_segment: bool,
    /// Disk space is about to be freed, so writes should wait for it.
    pub expects_free_space: bool,
}

/// An upper bound on the pages for `rows` bytes of rows: padding, branches, and the free pages of a compact file.
fn page_bytes(rows: u64) -> u64 {
    rows + 2 * rows / PADDING_DIVISOR as u64 + rows / 64
}

impl DiskBudget {
    /// An upper bound on the size of a compact backend or a snapshot, for `data` bytes of rows.
    pub fn image_bytes(data: u64) -> u64 {
        quota::image_bytes(page_bytes(data)).unsigned_abs()
    }

    /// The disk capacity at which writes never wait for space, for a state of `data` bytes. It has room for a leader's
    /// snapshot beside the backend.
    pub fn recommended_capacity(&self, data: u64) -> u64 {
        data.saturating_mul(3).saturating_add(self.floor)
    }

    /// Decides how to stay within the disk budget. `is_freeing` is true while files or pages are being released.
    pub fn plan(
        &self,
        usage: &DiskUsage,
        demand: &DiskDemand,
        backend: &BackendLoad,
        is_freeing: bool,
    ) -> DiskPlan {
        let reserve = self.reserve.min(usage.capacity / 8);
        let (uncommitted, deletion) =
            (page_bytes(backend.uncommitted_bytes), page_bytes(demand.deletion_bytes));
        let compact_backend = DiskBudget::image_bytes(demand.data) + COPIED_BYTES;
        // On a very small disk, the copies of a commit exceed the reserve.
        let kept_free = reserve.max(COPIED_BYTES);
        let backend_allowance = usage.free.saturating_sub(uncommitted + deletion + kept_free);
        let wal_capacity = usage.wal_free.map_or(usage.capacity, |free| free + usage.wal);
        let wal_allowance = usage
            .wal_free
            .map_or(backend_allowance, |free| free.saturating_sub(self.reserve.min(wal_capacity / 8)));
        let growth_allowance = backend_allowance.min(wal_allowance);

        let wal_max = self.floor + demand.data / 4;
        let is_worth_freeing = |wal_bytes: u64| wal_bytes > 0 && wal_allowance < wal_bytes.max(reserve);
        let is_due = is_worth_freeing(usage.wal_closed)
            || usage.wal_closed > 0 && usage.wal - usage.wal_older > wal_max;
        let wants_checkpoint = is_due && demand.may_checkpoint;
        let expects_free_space = is_freeing
            || usage.wal_older > 0
            || !backend.has_failed
                && (wants_checkpoint
                    || demand.is_checkpointing
                    || backend.can_shrink && backend_allowance <= wal_allowance
                    || uncommitted > 0);

        // A second reserve is the room in which the WAL works.
        let required_capacity =
            compact_backend.min(usage.backend + uncommitted) + deletion + kept_free + reserve;
        // Fragmentation or a reader keeps the backend larger than its data.
        let is_stuck = backend_allowance == 0 && !expects_free_space;
        DiskPlan {
            fill: if is_stuck {
                FillLevel::Full
            } else {
                FillLevel::from_usage(required_capacity, usage.capacity)
            },
            is_stuck,
            required_capacity,
            growth_allowance,
            wants_checkpoint,
            is_urgent: backend_allowance < 2 * reserve + demand.data / 16,
            drops_older_checkpoints: is_worth_freeing(usage.wal_older)
                || usage.wal_older > 0 && usage.wal > wal_max,
            spares_wal_for_peers: wal_allowance >= usage.wal_older.max(reserve)
                && usage.wal_older <= self.recommended_capacity(demand.data),
            cuts_segment: usage.wal_open
                > (wal_capacity / SEGMENT_SHARE_DIVISOR).min(wal_allowance.max(reserve / 4)),
            expects_free_space,
        }
    }
}

crate::saved::saved!(struct DiskBudget { floor, reserve });
