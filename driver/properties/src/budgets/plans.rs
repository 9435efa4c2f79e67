//! Rules that the disk plan obeys for any measurement, with the WAL on the same or on another file system.
use detcd_core::{
    DiskBudget,
    budget::{BackendLoad, DiskDemand, DiskUsage, FillLevel},
};
use detcd_runtime_sim::Rng;

pub fn check(rng: &mut Rng) -> Result<(), String> {
    let [free, wal_free, backend, wal_older, wal_closed, wal_open, data, deletion_bytes, uncommitted_bytes] =
        std::array::from_fn(|_| *rng.pick(&[0, 1 << 16, 1 << 20, 1 << 24]) * rng.below(100));
    let (wal_free, wal) = (rng.coin().then_some(wal_free), wal_older + wal_closed + wal_open);
    let capacity = free + backend + wal_free.map_or(wal, |_| 0);
    let usage = DiskUsage {
        free,
        capacity,
        wal_free,
        backend,
        wal,
        wal_older,
        wal_closed,
        wal_open,
        unlinked_bytes: 0,
    };
    let demand =
        DiskDemand { data, deletion_bytes, may_checkpoint: rng.permille(800), ..DiskDemand::default() };
    let (budget, load) = (
        DiskBudget::default(),
        BackendLoad { uncommitted_bytes, can_shrink: rng.coin(), ..BackendLoad::default() },
    );
    let plan = budget.plan(&usage, &demand, &load, false);
    let (wal_capacity, wal_room) = (wal_free.map_or(capacity, |free| free + wal), wal_free.unwrap_or(free));
    let (is_blocked, owed) = (plan.growth_allowance == 0, uncommitted_bytes + deletion_bytes);
    let is_roomy = plan.growth_allowance > budget.floor + data + wal;
    let rules = [
        ("a checkpoint frees something", plan.wants_checkpoint, wal_closed > 0),
        ("growth leaves room for a commit and for deletes", !is_blocked, plan.growth_allowance + owed < free),
        ("growth fits the WAL's disk", !is_blocked, plan.growth_allowance < wal_room),
        (
            "no second copy is reserved",
            free.min(wal_room) > 2 * owed + 2 * budget.reserve,
            !is_blocked && plan.fill < FillLevel::Full,
        ),
        (
            "a wanted checkpoint can start and is awaited",
            plan.wants_checkpoint,
            demand.may_checkpoint && plan.expects_free_space,
        ),
        (
            "a long WAL causes a checkpoint",
            demand.may_checkpoint && wal_closed > wal_room.min(budget.floor + data),
            plan.wants_checkpoint,
        ),
        ("a filling disk shrinks the backend", free < data / 20, plan.is_urgent),
        (
            "old segments give way",
            wal_older > wal_room.min(budget.floor + data),
            plan.drops_older_checkpoints,
        ),
        (
            "only existing segments are dropped",
            plan.drops_older_checkpoints,
            wal_older > 0 && plan.expects_free_space,
        ),
        (
            "a roomy disk is left alone",
            is_roomy && wal < budget.floor,
            !(plan.wants_checkpoint || plan.is_urgent || plan.drops_older_checkpoints),
        ),
        (
            "a full WAL volume does not wait for the backend to shrink",
            wal_free == Some(0)
                && free > 2 * owed + budget.reserve
                && wal_older + wal_closed + uncommitted_bytes == 0,
            !plan.expects_free_space,
        ),
        ("a large segment is cut", wal_open > wal_capacity / 32, plan.cuts_segment),
        ("a small segment stays open", is_roomy && wal_open <= wal_capacity / 128, !plan.cuts_segment),
        (
            "a disk without a way out is full",
            free <= deletion_bytes && wal_older + wal_closed + uncommitted_bytes == 0 && !load.can_shrink,
            plan.fill == FillLevel::Full,
        ),
    ];
    super::obeys(&rules).map_err(|why| format!("{why}: {plan:?}, {usage:?}, {demand:?}"))
}
