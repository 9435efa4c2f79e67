//! The room that a member keeps on its disk for the checkpoint that frees the rest.
use super::Fill;
use crate::{checkpoint::PADDING_ONE_IN, quota};

/// On a small disk, a WAL segment ends at this share of it: only closed segments can be removed.
const SEGMENT_ONE_IN: u64 = 64;
/// The share of a full disk that is left to the WAL between two checkpoints.
const WAL_ONE_IN: u64 = 10;

/// Sizes are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskBudget {
    /// The files may always take this much beside three times the data.
    pub floor: u64,
    /// Stays free for deletes, compactions, votes and the marks of checkpoints.
    pub reserve: u64,
}

impl Default for DiskBudget {
    /// The floor is two WAL segments, which etcd preallocates.
    fn default() -> DiskBudget {
        DiskBudget { floor: 128_000_000, reserve: 8 << 20 }
    }
}

/// One measurement of a member's files, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskUsage {
    /// On the file system of the checkpoints: what is free, and that plus the member's own files.
    pub free: u64,
    pub capacity: u64,
    /// `None` unless the WAL is on another file system.
    pub wal_free: Option<u64>,
    /// The newest checkpoint, and those before it.
    pub newest: u64,
    pub older: u64,
    /// The part of the next checkpoint that is written.
    pub draft: u64,
    /// Spill files, and removed files that are still open or mapped.
    pub unlinked: u64,
    /// The WAL: all of it, the segments that only older checkpoints need, those that the next checkpoint makes obsolete
    /// beside them, and the open segment.
    pub wal: u64,
    pub wal_older: u64,
    pub wal_closed: u64,
    pub wal_open: u64,
}

/// The state's demand for disk space, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskDemand {
    /// The rows of an image, and those that deleting every key adds.
    pub data: u64,
    pub deletion: u64,
    /// Values that are in spill files since the newest checkpoint, and values that a memory limit will put there.
    pub spilled: u64,
    pub unspilled: u64,
    pub is_checkpointing: bool,
    /// A checkpoint could begin now.
    pub may_checkpoint: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskPlan {
    pub fill: Fill,
    /// The capacity from which on the state fits.
    pub needed: u64,
    /// The files may grow by this before they touch the room for the next checkpoint.
    pub allowance: u64,
    pub checkpoint_fits: bool,
    /// A checkpoint would free enough to be worth its cost.
    pub wants_checkpoint: bool,
    /// The files grow faster than a paced checkpoint frees them.
    pub is_urgent: bool,
    /// Remove the checkpoints before the newest, and their WAL.
    pub drops_older: bool,
    pub cuts_segment: bool,
    /// Space is about to be freed, so it is worth waiting for an allowance.
    pub expects_relief: bool,
}

/// An upper bound of an image: its rows, padding, branches and small files.
fn image_bytes(data: u64) -> u64 {
    quota::image_bytes(data + data / PADDING_ONE_IN as u64 + data / 64).unsigned_abs()
}

impl DiskBudget {
    /// The capacity for a state of these rows, tombstones included: two images, the reserve, and the WAL's share.
    fn needed(rows: u64, reserve: u64) -> u64 {
        (2 * image_bytes(rows) + reserve) / (WAL_ONE_IN - 1) * WAL_ONE_IN
    }

    /// The capacity with which a state of this size never makes a write wait.
    pub fn advised(&self, data: u64) -> u64 {
        data.saturating_mul(3).saturating_add(self.floor)
    }

    /// `is_freeing`: files are being let go.
    pub fn plan(&self, usage: &DiskUsage, demand: &DiskDemand, is_freeing: bool) -> DiskPlan {
        let (data, image) = (demand.data, image_bytes(demand.data));
        let reserve = self.reserve.min(usage.capacity / 8);
        let draft = if demand.is_checkpointing { usage.draft } else { 0 };
        let kept = image_bytes(data + demand.deletion).saturating_sub(draft) + demand.unspilled + reserve;
        let wal_capacity = usage.wal_free.map_or(usage.capacity, |free| free + usage.wal);
        let wal_allowance =
            usage.wal_free.map(|free| free.saturating_sub(self.reserve.min(wal_capacity / 8)));
        let allowance = usage.free.saturating_sub(kept).min(wal_allowance.unwrap_or(u64::MAX));

        // The bytes that the next checkpoint frees, net of its own size.
        let stale_values = (usage.newest + demand.spilled).saturating_sub(image);
        let is_worth = |garbage: u64, capacity: u64| garbage > allowance.max(capacity / SEGMENT_ONE_IN);
        let is_pressed = match usage.wal_free {
            Some(_) => is_worth(stale_values, usage.capacity) || is_worth(usage.wal_closed, wal_capacity),
            None => is_worth(
                (usage.newest + demand.spilled + usage.wal_closed).saturating_sub(image),
                usage.capacity,
            ),
        };
        let older = usage.older + usage.wal_older;
        let current = usage.newest + usage.wal - usage.wal_older;
        // The rest is left to the writes during a checkpoint.
        let bound = self.advised(data) - data / 4 - self.floor / 8;
        let is_near_bound = current + demand.spilled + image > bound;
        let checkpoint_fits = image + reserve / 2 <= usage.free;
        let is_due =
            is_pressed || is_near_bound && usage.wal_closed > 0 || stale_values > data / 3 + self.floor / 4;
        let wants_checkpoint = is_due && checkpoint_fits && demand.may_checkpoint;
        let next = if wants_checkpoint || demand.is_checkpointing { image } else { 0 };
        let needed = DiskBudget::needed(data + demand.deletion, reserve);
        let expects_relief =
            is_freeing || next > 0 || older > 0 || usage.unlinked > demand.spilled + reserve / 2;
        // Another program has taken the room. Only the checkpoint of a smaller state can free the WAL now.
        let is_stuck = !checkpoint_fits && !expects_relief && usage.draft == 0;
        DiskPlan {
            fill: if is_stuck { Fill::Full } else { Fill::of(needed, usage.capacity) },
            needed,
            allowance,
            checkpoint_fits,
            wants_checkpoint,
            is_urgent: is_pressed || current + usage.unlinked + image > bound,
            drops_older: older > 0
                && (allowance < older.max(reserve) || older + current + usage.unlinked + next > bound),
            cuts_segment: usage.wal_open > wal_capacity / SEGMENT_ONE_IN,
            expects_relief,
        }
    }
}

crate::saved::saved!(struct DiskBudget { floor, reserve });
