//! Draws tight memory budgets, and settings that move small values from the heap to disk.
use crate::plan::{
    Plan,
    memory::{Budget, Memory},
};
use detcd_runtime_sim::{Concern, Rng};

/// Thousandths of the seeds whose small values leave the heap.
const COLD_PERMILLE: u64 = 350;
/// The size of an empty keyspace in the quota.
const EMPTY_BYTES: u64 = 4 * 4096;

/// Multiplies a quota so that no run reaches it.
pub const QUOTA_FACTOR: i64 = 100;

pub fn add_to_some(plan: &mut Plan) {
    let rng = &mut Rng::split(plan.seed, Concern::Plan, 420);
    if !rng.permille(COLD_PERMILLE) {
        return;
    }
    let settings = &mut plan.settings;
    settings.relocation_batch = *rng.pick(&[3, 16, 64]);
    // A keyspace can cross the highest of these thresholds in both directions.
    settings.memory.cold_from_bytes = *rng.pick(&[0, 0, 1_000, 20_000]);
    if rng.permille(400) {
        return;
    }
    // Plans with few checkpoints expect a lagging member to catch up from entries, not from a snapshot.
    let has_snapshots = settings.snapshot_count <= 40;
    let mut budget = Budget {
        index_bytes: Memory::PLENTY,
        hot_bytes: *rng.pick(&[500, 3_000, 20_000]),
        log_bytes: if has_snapshots { *rng.pick(&[0, 2_000, Memory::PLENTY]) } else { Memory::PLENTY },
        checkpoint_entries: *rng.pick(&[0, Memory::PLENTY]),
    };
    if let Ok(quota @ 1..) = u64::try_from(settings.quota_bytes) {
        // The memory budget replaces the quota. A record takes about 1.5 times as much memory as quota.
        budget.index_bytes = (quota - EMPTY_BYTES) * 3 / 2;
        settings.quota_bytes *= QUOTA_FACTOR;
    }
    settings.memory.budget = Some(budget);
}
