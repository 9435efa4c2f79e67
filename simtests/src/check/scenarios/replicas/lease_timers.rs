//! A leader's lease timers, driven directly with small batches and compared with plain maps of due times.
use super::{Checked, same};
use crate::check::scenarios::Context;
use detcd_core::{
    Limits, Moment, Span,
    lease::{Deadlines, Table},
    saved::collection_sizes,
};
use std::collections::BTreeMap;

const GRACE: Span = Span::secs(1);
const INTERVAL: Span = Span::millis(1700);
const RETRY: Span = Span::secs(7);

/// Due times, served in batches with a pause after each full batch.
#[derive(Default)]
struct Timers {
    due: BTreeMap<i64, Moment>,
    paused_until: Moment,
}

impl Timers {
    fn next(&self) -> Option<Moment> {
        self.due.values().min().map(|at| self.paused_until.max(*at))
    }

    fn take(&mut self, now: Moment, batch: usize, pause: Span) -> Vec<i64> {
        let ids = by_time(&self.due).into_iter().filter(|id| self.due[id].max(self.paused_until) <= now);
        let ids = Vec::from_iter(ids.take(batch));
        self.due.retain(|id, _| !ids.contains(id));
        if ids.len() == batch {
            self.paused_until = now + pause;
        }
        ids
    }
}

fn by_time(times: &BTreeMap<i64, Moment>) -> Vec<i64> {
    let mut ids = Vec::from_iter(times.keys().copied());
    ids.sort_by_key(|id| times[id]);
    ids
}

pub fn play(context: &mut Context) -> Checked {
    let (rng, mut now, mut table) = (&mut context.rng, Moment(0), Table::new());
    let batch = 1 + rng.index(4);
    let limits =
        Limits { lease_revocations: batch, lease_checkpoints: batch, leases_spread: 8, ..Limits::default() };
    (-3..rng.below(9) as i64).for_each(|id| table.restore(id, rng.between(1, 4) as i64, 0));
    table.raise_ttls(2);
    for _ in 0..8 {
        let (key, start) = ([rng.below(8) as u8], [rng.below(8) as u8]);
        table.attach(-1, &key);
        let lease = table.get(-1).ok_or("a restored lease is missing")?;
        same(
            "the next attached key",
            lease.first_key_from(&start),
            lease.keys().find(|key| key[..] >= start[..]),
        )?;
    }
    let ttls = || table.iter().map(|(id, lease)| (*id, lease.ttl));
    ensure!(ttls().all(|(_, ttl)| ttl >= 2), "a restored lease is shorter than the minimum");
    let mut deadlines = Deadlines::for_new_leader(limits, now, ttls(), GRACE, INTERVAL, context.bugs);

    // Like etcd, a new leader with many leases lets 750 expire per second.
    let gap = Span(if table.len() >= limits.leases_spread { 1_000_000_000 / 750 } else { 0 });
    let rank = |id, ttl| ttls().filter(|other| other.0 < id && other.1 == ttl).count() as u64;
    let mut ends = BTreeMap::from_iter(
        ttls().map(|(id, ttl)| (id, now + Span::secs(ttl as u64) + GRACE + gap.times(rank(id, ttl)))),
    );
    let mut expiries = Timers { due: ends.clone(), ..Timers::default() };
    let mut checkpoints =
        Timers { due: ends.keys().map(|id| (*id, now + INTERVAL)).collect(), ..Timers::default() };
    for step in 0..50 {
        let (next, id) =
            (expiries.next().into_iter().chain(checkpoints.next()).min(), rng.below(12) as i64 - 3);
        same("the next wake-up", deadlines.next_wakeup(), next)?;
        same("the leases by expiry", deadlines.ends().ids_by_expiry(), by_time(&ends))?;
        match rng.below(6) {
            0 => {
                let ttl = rng.between(2, 5);
                deadlines.grant(now, id, ttl as i64);
                ends.insert(id, now + Span::secs(ttl));
                expiries.due.insert(id, ends[&id]);
                expiries.paused_until.0 =
                    expiries.paused_until.0.saturating_sub(Span::millis(limits.upkeep as u64).0);
                checkpoints.due.insert(id, now + INTERVAL);
            }
            1 => {
                deadlines.remove(id);
                for times in [&mut ends, &mut expiries.due, &mut checkpoints.due] {
                    times.remove(&id);
                }
            }
            2 => {}
            _ => now = now.max(next.unwrap_or(now)),
        }
        let expired = expiries.take(now, batch, Span::millis(batch as u64));
        expiries.due.extend(expired.iter().map(|id| (*id, now + RETRY)));
        same("the revoked leases", deadlines.poll_expired(now, RETRY), expired)?;
        let ids = checkpoints.take(now, batch, Span::millis(1));
        checkpoints
            .due
            .extend(ids.iter().filter(|id| ends[id] > now + INTERVAL).map(|id| (*id, now + INTERVAL)));
        let found = Vec::from_iter(
            deadlines.checkpoints(now).iter().map(|lease| (lease.id, lease.remaining_ttl as u64)),
        );
        same(
            "the checkpoints",
            found,
            ids.iter().map(|id| (*id, (ends[id] - now).0.div_ceil(1_000_000_000))).collect(),
        )?;
        let applied = step + rng.below(2);
        deadlines.checkpointing(step, &ids);
        deadlines.on_checkpoint_applied(applied, &ids);
        ensure!(
            ids.iter().all(|id| deadlines.is_checkpointing(*id) == (applied != step)),
            "checkpoints in flight are miscounted"
        );
    }
    ends.keys().for_each(|id| deadlines.remove(*id));
    same(
        "the collections without leases",
        collection_sizes(&deadlines),
        collection_sizes(&Deadlines::default()),
    )
}
