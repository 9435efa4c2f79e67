//! The disk budget. A member keeps enough free space to write the next checkpoint, which lets it delete older files.
use super::FillLevel;
use crate::{checkpoint::PADDING_DIVISOR, quota};

/// A WAL segment is cut once it exceeds 1/`SEGMENT_SHARE_DIVISOR` of the disk, because only closed segments can be
/// deleted. This matters on small disks.
const SEGMENT_SHARE_DIVISOR: u64 = 64;
/// On a full disk, the WAL gets 1/`WAL_SHARE_DIVISOR` of the capacity between two checkpoints.
const WAL_SHARE_DIVISOR: u64 = 10;

/// Limits on a member's disk usage, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskBudget {
    /// Disk space that the member's files may always use in addition to three times the data size.
    pub floor: u64,
    /// Disk space kept free for the WAL records of deletes, compactions, votes and checkpoints.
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
    /// The size of the newest checkpoint.
    pub newest_checkpoint: u64,
    pub older_checkpoints: u64,
    /// The bytes written so far of the checkpoint in progress.
    pub partial_checkpoint: u64,
    /// The size of spill files, and of deleted files that are still open or mmapped.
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
    /// The size of a checkpoint's rows. Deleting every key would add `deletion_bytes` to it.
    pub data: u64,
    pub deletion_bytes: u64,
    /// The size of the values written to spill files since the newest checkpoint. The memory limit will add
    /// `pending_spill_bytes` to it.
    pub spilled_bytes: u64,
    pub pending_spill_bytes: u64,
    /// The part of `pending_spill_bytes` that a checkpoint would move off the heap instead.
    pub avoidable_spill_bytes: u64,
    pub is_checkpointing: bool,
    /// Whether a checkpoint could start now.
    pub may_checkpoint: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskPlan {
    pub fill: FillLevel,
    /// The minimum disk capacity for the state, in bytes.
    pub required_capacity: u64,
    /// Bytes by which the files may grow before they use the space reserved for the next checkpoint.
    pub growth_allowance: u64,
    pub checkpoint_fits: bool,
    /// Whether a checkpoint would free enough disk space to be worth its cost.
    pub wants_checkpoint: bool,
    /// Whether the files grow faster than a throttled checkpoint frees space.
    pub is_urgent: bool,
    /// Delete all checkpoints but the newest, and the WAL segments that only they need.
    pub drops_older_checkpoints: bool,
    /// Segments that a peer needs after its snapshot may stay nevertheless.
    pub spares_wal_for_peers: bool,
    pub cuts_segment: bool,
    /// Disk space is about to be freed, so writes should wait for it.
    pub expects_free_space: bool,
}

/// An upper bound on a checkpoint's size: rows, padding, branch pages and sidecar files.
fn image_bytes(data: u64) -> u64 {
    quota::image_bytes(data + data / PADDING_DIVISOR as u64 + data / 64).unsigned_abs()
}

impl DiskBudget {
    /// The disk capacity needed for `rows` bytes of rows, tombstones included: two checkpoints, the reserve, and the
    /// WAL's share.
    fn required_capacity(rows: u64, reserve: u64) -> u64 {
        (2 * image_bytes(rows) + reserve) / (WAL_SHARE_DIVISOR - 1) * WAL_SHARE_DIVISOR
    }

    /// The disk capacity at which writes never wait for space, for a state of `data` bytes.
    pub fn recommended_capacity(&self, data: u64) -> u64 {
        data.saturating_mul(3).saturating_add(self.floor)
    }

    /// Decides how to stay within the disk budget. `is_freeing` is true while old files are being released.
    pub fn plan(&self, usage: &DiskUsage, demand: &DiskDemand, is_freeing: bool) -> DiskPlan {
        let (data, image) = (demand.data, image_bytes(demand.data));
        let reserve = self.reserve.min(usage.capacity / 8);
        let partial_checkpoint = if demand.is_checkpointing { usage.partial_checkpoint } else { 0 };
        let reserved_bytes = image_bytes(data + demand.deletion_bytes).saturating_sub(partial_checkpoint)
            + demand.pending_spill_bytes
            + reserve;
        let wal_capacity = usage.wal_free.map_or(usage.capacity, |free| free + usage.wal);
        let wal_allowance =
            usage.wal_free.map(|free| free.saturating_sub(self.reserve.min(wal_capacity / 8)));
        let growth_allowance =
            usage.free.saturating_sub(reserved_bytes).min(wal_allowance.unwrap_or(u64::MAX));

        // The bytes that the next checkpoint frees, net of its own size.
        let stale_values = (usage.newest_checkpoint + demand.spilled_bytes).saturating_sub(image);
        // A spill cannot wait for disk space, so the checkpoint must come before the spill takes its room.
        let replaced_bytes = usage.newest_checkpoint + demand.spilled_bytes + demand.avoidable_spill_bytes;
        let is_worth_freeing =
            |garbage: u64, capacity: u64| garbage > growth_allowance.max(capacity / SEGMENT_SHARE_DIVISOR);
        let is_low_on_space = match usage.wal_free {
            Some(_) => {
                is_worth_freeing(replaced_bytes.saturating_sub(image), usage.capacity)
                    || is_worth_freeing(usage.wal_closed, wal_capacity)
            }
            None => {
                is_worth_freeing((replaced_bytes + usage.wal_closed).saturating_sub(image), usage.capacity)
            }
        };
        let older = usage.older_checkpoints + usage.wal_older;
        let current = usage.newest_checkpoint + usage.wal - usage.wal_older;
        // Leave headroom for the writes that arrive during a checkpoint.
        let bound = self.recommended_capacity(data) - data / 4 - self.floor / 8;
        let is_near_bound = current + demand.spilled_bytes + image > bound;
        let checkpoint_fits = image + reserve / 2 <= usage.free;
        let is_due = is_low_on_space
            || is_near_bound && usage.wal_closed > 0
            || stale_values > data / 3 + self.floor / 4;
        let wants_checkpoint = is_due && checkpoint_fits && demand.may_checkpoint;
        let next_checkpoint_bytes = if wants_checkpoint || demand.is_checkpointing { image } else { 0 };
        let required_capacity = DiskBudget::required_capacity(data + demand.deletion_bytes, reserve);
        let expects_free_space = is_freeing
            || next_checkpoint_bytes > 0
            || older > 0
            || usage.unlinked_bytes > demand.spilled_bytes + reserve / 2;
        // Another program has filled the disk. Only a checkpoint of a smaller state can free the WAL now.
        let is_stuck = !checkpoint_fits && !expects_free_space && usage.partial_checkpoint == 0;
        let returning_bytes =
            usage.older_checkpoints + usage.unlinked_bytes.saturating_sub(demand.spilled_bytes);
        let wal_room = wal_allowance.unwrap_or((usage.free + returning_bytes).saturating_sub(reserved_bytes));
        DiskPlan {
            fill: if is_stuck {
                FillLevel::Full
            } else {
                FillLevel::from_usage(required_capacity, usage.capacity)
            },
            required_capacity,
            growth_allowance,
            checkpoint_fits,
            wants_checkpoint,
            is_urgent: is_low_on_space || current + usage.unlinked_bytes + image > bound,
            drops_older_checkpoints: older > 0
                && (growth_allowance < older.max(reserve)
                    || older + current + usage.unlinked_bytes + next_checkpoint_bytes > bound),
            spares_wal_for_peers: wal_room >= usage.wal_older.max(reserve)
                && usage.wal_older <= self.recommended_capacity(data),
            cuts_segment: usage.wal_open > wal_capacity / SEGMENT_SHARE_DIVISOR,
            expects_free_space,
        }
    }
}

crate::saved::saved!(struct DiskBudget { floor, reserve });
