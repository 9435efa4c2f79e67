//! Rules that the disk plan obeys for any measurement, with the WAL on the same or on another file system.
use detcd_core::{
    DiskBudget,
    budget::{DiskDemand, DiskUsage, FillLevel},
};
use detcd_runtime_sim::Rng;

pub fn check(rng: &mut Rng) -> Result<(), String> {
    let [free, wal_free, newest_checkpoint, older_checkpoints, wal_closed, wal_open, data, deletion_bytes] =
        std::array::from_fn(|_| *rng.pick(&[0, 1 << 16, 1 << 20, 1 << 24]) * rng.below(100));
    let (wal_free, wal) = (rng.coin().then_some(wal_free), wal_closed + wal_open);
    let capacity = free + newest_checkpoint + older_checkpoints + wal_free.map_or(wal, |_| 0);
    let usage = DiskUsage {
        free,
        capacity,
        wal_free,
        newest_checkpoint,
        older_checkpoints,
        wal,
        wal_closed,
        wal_open,
        ..DiskUsage::default()
    };
    let demand =
        DiskDemand { data, deletion_bytes, may_checkpoint: rng.permille(800), ..DiskDemand::default() };
    let budget = DiskBudget::default();
    let plan = budget.plan(&usage, &demand, false);

    let (wal_capacity, advised) =
        (wal_free.map_or(capacity, |free| free + wal), budget.recommended_capacity(data));
    let (is_blocked, can_checkpoint) =
        (plan.growth_allowance == 0, plan.checkpoint_fits && demand.may_checkpoint);
    let (used, is_stale) = (newest_checkpoint + wal, newest_checkpoint > 2 * data + budget.floor);
    let wal_is_garbage = wal_closed > wal_capacity / 2 + wal_free.map_or(2 * data + (1 << 20), |_| 0);
    let is_idle = used + older_checkpoints + data < budget.floor / 4 && plan.growth_allowance > budget.floor;
    let with_partial_file = |is_checkpointing| {
        let usage = DiskUsage { partial_checkpoint: data / 2, ..usage };
        budget.plan(&usage, &DiskDemand { is_checkpointing, ..demand }, false).growth_allowance
    };
    let rules = [
        (
            "a running checkpoint is not reserved twice",
            !is_blocked && wal_free.is_none(),
            [false, true].map(with_partial_file) == [plan.growth_allowance, plan.growth_allowance + data / 2],
        ),
        ("a checkpoint frees something", plan.wants_checkpoint, wal_closed > 0 || newest_checkpoint > data),
        (
            "growth leaves room for a checkpoint",
            !is_blocked,
            plan.growth_allowance + data + deletion_bytes < free,
        ),
        ("growth fits the WAL's disk", !is_blocked, wal_free.is_none_or(|free| plan.growth_allowance < free)),
        ("a checkpoint fits", plan.checkpoint_fits, data < free),
        ("ample space fits a checkpoint", free > advised, plan.checkpoint_fits),
        (
            "a wanted checkpoint can start and is awaited",
            plan.wants_checkpoint,
            can_checkpoint && plan.expects_free_space,
        ),
        (
            "garbage causes a checkpoint",
            can_checkpoint && (is_stale || wal_is_garbage || wal_closed > advised),
            plan.wants_checkpoint,
        ),
        ("excess is urgent", wal_is_garbage || used > advised, plan.is_urgent),
        (
            "old checkpoints give way",
            older_checkpoints > 0 && (is_blocked || used + older_checkpoints > advised),
            plan.drops_older_checkpoints,
        ),
        (
            "only existing checkpoints are dropped",
            plan.drops_older_checkpoints,
            older_checkpoints > 0 && plan.expects_free_space,
        ),
        (
            "a roomy disk is left alone",
            is_idle,
            !(plan.wants_checkpoint || plan.is_urgent || plan.drops_older_checkpoints),
        ),
        ("a large segment is cut", wal_open > wal_capacity / 32, plan.cuts_segment),
        ("a small segment stays open", wal_open <= wal_capacity / 128, !plan.cuts_segment),
        (
            "a disk without a way out is full",
            capacity < 2 * data || free < data && older_checkpoints == 0,
            plan.fill == FillLevel::Full,
        ),
    ];
    super::obeys(&rules).map_err(|why| format!("{why}: {plan:?}, {usage:?}, {demand:?}"))
}
