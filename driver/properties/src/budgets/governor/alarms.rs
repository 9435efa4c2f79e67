//! A leader's state wanders around a budget, and its peers report their shortages or fall silent. NOSPACE, transfers and
//! the warning come exactly when due.
use super::{Host, MB, Rig, disk::sample};
use crate::budgets::obeys;
use detcd_core::{MemoryBudget, Span, budget::DiskUsage};
use detcd_proto::raftpb::Shortage::{Full, HasRoom, NearlyFull, Outgrown};
use detcd_runtime_sim::Rng;
use std::sync::atomic::Ordering::Relaxed;

pub fn check(host: &Host, rng: &mut Rng) -> Result<(), String> {
    let (is_disk, size) = (rng.coin(), rng.between(500, 5_000) * MB);
    let memory = (!is_disk).then(|| MemoryBudget { state: size, ..MemoryBudget::from_limit(4 * size) });
    let (mut rig, timeout) = (Rig::new(host, memory, is_disk), host.config.election_timeout);
    let empty = DiskUsage { free: size, ..DiskUsage::default() };
    (rig.voters, rig.demand.leases, rig.demand.is_leader) = (1 + rng.index(5), 100, true);
    rig.turn(Span::ZERO, Some(sample(&empty, rng)), None);
    let mut has_warned = false;
    for _ in 0..30 {
        let (demand, bytes, change) =
            (&mut rig.demand, rng.between(size / 4 * 3, size / 4 * 5), rng.below(4));
        match change {
            0 => demand.puts += 1,
            1 => demand.leases += 1,
            _ => demand.leases -= rng.index(2),
        }
        (demand.has_own_alarm, demand.has_successor, demand.is_fully_compacted) =
            (rng.permille(200), rig.voters > 1, rng.coin());
        (demand.disk.data, demand.heap.tombstone_bytes, rig.backend.uncommitted_bytes) =
            (bytes / 7 * 6, size / 5, bytes);
        demand.heap.index_bytes = bytes + if demand.is_fully_compacted { size / 5 } else { 0 };
        // The last peer is a learner.
        let shortages = [None, Some(HasRoom), Some(HasRoom), Some(NearlyFull), Some(Full), Some(Outgrown)];
        rig.reports = (1..=rig.voters).filter_map(|slot| Some((slot, (*rng.pick(&shortages))?))).collect();
        host.lines.take("");
        let pause = timeout.times(host.config.limits.cluster.pressure_transfer_timeouts as u64);
        rig.turn(pause, is_disk.then(|| sample(&empty, rng)), None);

        let Rig { demand, pressure, voters, .. } = rig;
        let needed = if is_disk { rig.meters.disk_needed.get() } else { bytes };
        let own =
            [HasRoom, NearlyFull, Full][usize::from(needed >= size / 10 * 9) + usize::from(needed >= size)];
        let peers = rig.reports.iter().filter(|(slot, _)| *slot < voters).map(|(_, shortage)| *shortage);
        let has_quorum_below =
            |bound| 2 * peers.clone().chain([own]).filter(|it| *it < bound).count() > voters;
        let is_alarm_due =
            !has_quorum_below(Full) && has_quorum_below(Outgrown) && change < 2 && !demand.has_own_alarm;
        let warning = if is_disk { "Warn the disk has no room" } else { "Warn keys and revisions fill" };
        obeys(&[
            ("NOSPACE needs a shortage of every quorum", true, pressure.raises_alarm == is_alarm_due),
            (
                "the log explains it",
                true,
                host.lines.take("Warn raising NOSPACE").len() == usize::from(is_alarm_due),
            ),
            ("it ends when a quorum has room", has_quorum_below(NearlyFull), !pressure.lacks_room),
            (
                "and no sooner",
                has_quorum_below(Outgrown) && !has_quorum_below(NearlyFull),
                pressure.lacks_room,
            ),
            (
                "a full leader gives way",
                own == Full && has_quorum_below(NearlyFull),
                pressure.transfers_leadership,
            ),
            (
                "but not to peers that are as full",
                pressure.transfers_leadership,
                own == Full && has_quorum_below(Full),
            ),
            (
                "a full member warns once",
                true,
                host.lines.take(warning).len() == usize::from(own == Full && !has_warned),
            ),
            ("it refuses early", true, rig.budgets.is_full.load(Relaxed) == (own == Full)),
        ])
        .map_err(|why| {
            format!("{why}: {needed} of {size} bytes, {voters} voters, {:?}, {demand:?}", rig.reports)
        })?;
        has_warned = own == Full || has_warned && own != HasRoom;
    }
    Ok(())
}
