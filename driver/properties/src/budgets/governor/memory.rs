//! Writes wait only while that frees memory.
use super::{Host, MB, Rig};
use crate::budgets::{obeys, queues::Kind};
use detcd_core::{ClientError, MemoryBudget, Span, store::HeapUsage};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::same;

pub fn check(host: &Host, rng: &mut Rng) -> Result<(), String> {
    let budget = MemoryBudget::from_limit(rng.between(100, 5_000) * MB);
    let (mut rig, hot) = (Rig::new(host, Some(budget), false), budget.hot);

    for step in 0..100 {
        let [values, live, tombstones, deletes, log] =
            std::array::from_fn(|_| *rng.pick(&[0, 1, 8]) * rng.below(hot));
        let (demand, index) = (&mut rig.demand, live + tombstones);
        let snapshot = rng.below(index + 1);
        demand.heap = HeapUsage {
            snapshot_bytes: snapshot,
            index_bytes: index,
            value_bytes: values,
            tombstone_bytes: tombstones,
            delete_all_bytes: deletes,
        };
        (demand.is_leader, rig.backend.is_busy, rig.backend.holds_values) =
            (true, rng.coin(), rng.permille(200));
        (demand.log_bytes, demand.pending_bytes) = (log, log / 4);

        rig.turn(Span::secs(rng.below(9)), None, Some(Kind::Put.input(step, 10)));

        let Rig { demand, backend, pressure, has_admitted, .. } = rig;
        let needed = rig.meters.memory_needed.get();
        let (spare, has_backlog) =
            (budget.state.saturating_sub(needed), demand.pending_bytes >= budget.writes);
        let is_draining = backend.is_busy && !backend.holds_values;
        let [may_wait, must_wait] = [hot, 4 * hot].map(|limit| has_backlog || is_draining && values > limit);
        obeys(&[
            ("all memory is accounted", true, rig.meters.memory_accounted.get() == index + values + log),
            ("deletes and snapshots have room", true, needed >= index + deletes.max(snapshot)),
            ("values without a file have room", backend.holds_values, needed + hot >= index + values),
            ("nothing else is reserved", !backend.holds_values, needed <= index + deletes.max(snapshot)),
            (
                "the log keeps its share",
                true,
                pressure.log_bytes.is_some_and(|bytes| {
                    (budget.log.max(spare / 4)..=budget.log + spare / 4).contains(&bytes)
                }),
            ),
            ("writes wait for memory", must_wait, !has_admitted),
            ("a wait has a reason", !has_admitted, may_wait),
            ("a held write is retried", !has_admitted, rig.governor.retry_deadline(rig.now).is_some()),
            (
                "a refusal names the memory",
                rig.refusal.is_some(),
                rig.refusal == Some(ClientError::MemoryBusy),
            ),
        ])
        .map_err(|why| format!("{why}: {backend:?}, {budget:?}, {demand:?}"))?;
    }
    Ok(())
}

/// The error for an oversized state advises the lowest limit at which the governor has room for it.
pub fn check_advice(host: &Host, rng: &mut Rng) -> Result<(), String> {
    let heap = HeapUsage { index_bytes: rng.between(50 * MB, 5_000 * MB), ..HeapUsage::default() };
    let advice = MemoryBudget::from_limit(MB).over_limit_message(heap);
    let advised_mib: u64 =
        advice.split(' ').find_map(|word| word.parse().ok()).ok_or("no limit is advised")?;
    let lacks_room = [advised_mib - 2, advised_mib + 1].map(|mib| {
        let mut rig = Rig::new(host, Some(MemoryBudget::from_limit(mib << 20)), false);
        (rig.demand.heap, rig.demand.is_leader) = (heap, true);
        rig.turn(Span::ZERO, None, None);
        rig.pressure.lacks_room
    });
    same(format_args!("a shortage just below and above {advised_mib} MiB"), lacks_room, [true, false])
}
