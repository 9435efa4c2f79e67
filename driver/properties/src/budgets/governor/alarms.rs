//! The state wanders around a budget. NOSPACE, the transfer that precedes it, and the warning come exactly when due.
use super::{Host, MB, Rig, disk::sample};
use detcd_core::{MemoryBudget, Span, budget::DiskUsage};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::same;
use std::sync::atomic::Ordering::Relaxed;

pub fn check(host: &Host, rng: &mut Rng) -> Result<(), String> {
    let (is_disk, size) = (rng.permille(700), rng.between(500, 5_000) * MB);
    let (is_shared, is_learner) = (is_disk && rng.coin(), rng.permille(150));
    let memory = (!is_disk).then(|| MemoryBudget { state: size, ..MemoryBudget::from_limit(2 * size) });
    let mut rig = Rig::new(host, memory, is_disk);
    let transfer_pause =
        host.config.election_timeout.times(host.config.limits.pressure_transfer_timeouts as u64);
    let (mut was_full, mut has_warned, mut transferred_at) = (false, false, None);
    (rig.demand.leases, rig.demand.is_learner) = (100, is_learner);
    let (empty, foreign_bytes) =
        (DiskUsage { free: size, ..DiskUsage::default() }, size / if is_shared { 2 } else { 5 });
    rig.turn(Span::ZERO, Some(sample(&empty, foreign_bytes, rng)), None);
    host.lines.take("");
    for _ in 0..30 {
        let (demand, bytes, change) =
            (&mut rig.demand, rng.between(size / 4 * 3, size / 4 * 5), rng.below(4));
        match change {
            0 => demand.puts += 1,
            1 => demand.leases += 1,
            _ => demand.leases -= rng.index(2),
        }
        (demand.has_alarm, demand.is_leader, demand.is_fully_compacted) =
            (rng.permille(200), rng.permille(700), rng.coin());
        demand.has_successor = demand.is_leader && rng.permille(700);
        (demand.disk.data, demand.heap.tombstone_bytes, rig.backend.uncommitted_bytes) =
            (bytes / 7 * 6, size / 5, bytes);
        demand.heap.index_bytes = bytes + if demand.is_fully_compacted { size / 5 } else { 0 };
        // The disk is sampled only after the turn in which the state has grown.
        rig.turn(host.config.heartbeat_interval + Span(rng.below(transfer_pause.0 / 4)), None, None);
        let (first, files) = (rig.pressure, sample(&empty, foreign_bytes, rng));
        rig.turn(Span::ZERO, is_disk.then_some(files), None);

        let Rig { demand, pressure, now, .. } = rig;
        let needed = if is_disk { rig.meters.disk_needed.get() * u64::from(!is_learner) } else { bytes };
        let (is_full, lacks_room) = (needed >= size, needed >= size / 10 * 9);
        let must_act = (is_full || is_disk && was_full) && change < 2 && !demand.has_alarm;
        let transfers = must_act
            && is_shared
            && demand.has_successor
            && transferred_at.is_none_or(|at| now - at >= transfer_pause);
        let raises = must_act && !transfers && (!is_shared || demand.is_leader);
        let warning = if is_disk { "Warn the disk has no room" } else { "Warn keys and revisions fill" };
        let times = |first, second| usize::from(first) + usize::from(second);
        same(
            format_args!("alarms, transfers and warnings at {needed} of {size} bytes, with {demand:?}"),
            [
                times(first.raises_alarm, pressure.raises_alarm),
                times(first.transfers_leadership, pressure.transfers_leadership),
                host.lines.take(warning).len(),
                host.lines.take("Warn transferring").len(),
            ],
            [raises, transfers, is_full && !has_warned, transfers].map(usize::from),
        )?;
        same(
            format_args!("early refusals and a lasting alarm at {needed} of {size} bytes"),
            [rig.budgets.is_full.load(Relaxed), pressure.lacks_room],
            [is_full, lacks_room],
        )?;
        (was_full, has_warned) = (is_full, is_full || has_warned && lacks_room);
        transferred_at = transfers.then_some(now).or(transferred_at);
        if rng.coin() {
            rig.turn(Span::ZERO, None, None);
        }
    }
    Ok(())
}
