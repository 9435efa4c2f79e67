//! Draws an archive.
use crate::plan::{
    Plan,
    archive::{Archive, Outage, StoreFaults},
    faults::FaultKind,
};
use detcd_driver::ArchiveSettings;
use detcd_runtime_sim::{Concern, Latency, Rng};

/// Thousandths of the default profile's seeds that have an archive.
const ARCHIVE_PERMILLE: u64 = 100;
/// Maximum skew between synchronized wall clocks.
const WALL_SPREAD_NS: u64 = 20_000_000;

pub fn add_to_some(plan: &mut Plan) {
    if Rng::split(plan.seed, Concern::Plan, 400).permille(ARCHIVE_PERMILLE) {
        add(plan);
    }
}

pub fn add_if_missing(plan: &mut Plan) {
    if plan.archive.is_none() {
        add(plan);
    }
}

fn add(plan: &mut Plan) {
    let rng = &mut Rng::split(plan.seed, Concern::Plan, 401);
    let (storm_ms, usual) = (plan.storm_ns / 1_000_000, ArchiveSettings::default());
    // Other plans have wall clocks that differ by up to an hour. Retention would then remove the whole run.
    let is_stepped = plan.faults.iter().any(|fault| matches!(fault.kind, FaultKind::StepWall { .. }));
    let is_in_step = rng.permille(750) && !is_stepped;
    if is_in_step {
        plan.clocks.iter_mut().for_each(|clock| clock.wall_offset_ns %= WALL_SPREAD_NS);
    }
    let second_uploader = rng.permille(200).then(|| rng.index(plan.settings.slots()));
    let keeps_all = !is_in_step || second_uploader.is_some() || rng.coin();
    plan.archive = Some(Archive {
        interval_ms: *rng.pick(&[20, 50, 100, 400]),
        keep_ms: (!keeps_all).then(|| rng.between(storm_ms / 2, 2 * storm_ms).max(1_000)),
        copy_interval_ms: *rng.pick(&[storm_ms.max(1_500), 3_600_000]),
        copy_bytes: *rng.pick(&[1_000, 10_000, usual.copy_bytes]),
        buffer_bytes: *rng.pick(&[3_000, 20_000, usual.buffer_bytes, usual.buffer_bytes]),
        file_bytes: *rng.pick(&[2_000, usual.file_bytes]),
        part_bytes: *rng.pick(&[8_192, usual.part_bytes, usual.part_bytes]),
        slice_entries: *rng.pick(&[1, 3, usual.slice_entries]),
        second_uploader,
        predecessor: rng.permille(300).then(|| rng.below(3)),
        store: store_faults(rng, storm_ms),
    });
}

fn store_faults(rng: &mut Rng, storm_ms: u64) -> StoreFaults {
    let latencies = [
        StoreFaults::NONE.latency,
        Latency::new(2_000, 20_000, 50, 200_000),
        Latency::new(20_000, 100_000, 50, 600_000),
    ];
    let outage = |rng: &mut Rng| Outage {
        at_ms: rng.below(storm_ms),
        for_ms: rng.between(1, storm_ms / 2 + 2),
        is_full: rng.coin(),
    };
    StoreFaults {
        latency: *rng.pick(&latencies),
        failed_permille: *rng.pick(&[0, 0, 50, 300]),
        unanswered_permille: *rng.pick(&[0, 0, 50, 200]),
        overdue_permille: *rng.pick(&[0, 0, 50, 200]),
        list_lag_ms: *rng.pick(&[0, 0, 100, 500]),
        outages: (0..rng.weighted(&[3, 2, 1])).map(|_| outage(rng)).collect(),
    }
}
