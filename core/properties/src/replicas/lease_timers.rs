//! A leader's lease timers, driven directly with small batches and judged by what the holder of a lease can see.
use super::solo::Solo;
use detcd_core::{
    Config, Input, Limits, Moment, Span, Ticket,
    lease::{Deadlines, Table},
    saved::collection_sizes,
};
use detcd_proto::etcdserverpb as pb;
use detcd_testkit::{
    property::{Checked, Context, Stage, same},
    requests::message,
};
use std::collections::BTreeMap;

const GRACE: Span = Span::secs(1);
const INTERVAL: Span = Span::millis(1700);
const RETRY: Span = Span::secs(7);

/// How late a timer may be. Pauses between batches of a dozen leases add up to far less.
const SLACK: Span = Span::millis(100);

pub fn play(context: &mut Context) -> Checked {
    let (rng, mut now, mut table) = (&mut context.rng, Moment(0), Table::new());
    let batch = 1 + rng.index(4);
    let limits = Limits::default().with(|it| {
        it.leases.revocations = batch;
        it.leases.checkpoints = batch;
        it.leases.spread = 8;
    });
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

    // The promised end of each lease, and when its revocation and its checkpoint are due.
    let mut ends = BTreeMap::from_iter(ttls().map(|(id, ttl)| (id, now + Span::secs(ttl as u64) + GRACE)));
    let (mut revocations, mut checkpoints) =
        (ends.clone(), BTreeMap::from_iter(ends.keys().map(|id| (*id, now + INTERVAL))));
    for step in 0..50 {
        let (id, listed) = (rng.below(12) as i64 - 3, deadlines.ends().ids_by_expiry());
        ensure!(
            listed.len() == ends.len() && listed.is_sorted_by(|a, b| ends[a] <= ends[b] + SLACK),
            "leases are not listed by expiry"
        );
        let next = deadlines.next_wakeup();
        let due = revocations.values().chain(checkpoints.values()).min();
        ensure!(
            due.is_none_or(|due| next.is_some_and(|next| next.max(now) <= *due + SLACK)),
            "the leader sleeps past a timer"
        );
        match rng.below(6) {
            0 => {
                let ttl = rng.between(2, 5);
                deadlines.grant(now, id, ttl as i64);
                ends.insert(id, now + Span::secs(ttl));
                revocations.insert(id, ends[&id]);
                checkpoints.insert(id, now + INTERVAL);
            }
            1 => {
                deadlines.remove(id);
                for times in [&mut ends, &mut revocations, &mut checkpoints] {
                    times.remove(&id);
                }
            }
            _ => now = now.max(next.unwrap_or(now)),
        }
        let (expired, noted) = (deadlines.poll_expired(now, RETRY), deadlines.checkpoints(now));
        ensure!(expired.len().max(noted.len()) <= batch, "a batch exceeds its limit");
        ensure!(deadlines.next_wakeup().is_none_or(|next| next > now), "no pause follows a batch");
        for id in expired {
            ensure!(
                revocations.insert(id, now + RETRY).is_some_and(|due| due <= now),
                "lease {id} is revoked too early"
            );
        }
        for lease in &noted {
            let (id, noted_end) = (lease.id, now + Span::secs(lease.remaining_ttl.unsigned_abs()));
            let end = *ends.get(&id).ok_or("a checkpoint outlives its lease")?;
            ensure!(
                (end..=end + Span::secs(1) + SLACK).contains(&noted_end),
                "a checkpoint moves the end of lease {id}"
            );
            ensure!(
                checkpoints.remove(&id).is_none_or(|due| due <= now),
                "lease {id} is checkpointed too often"
            );
            checkpoints.extend((now + INTERVAL < end).then_some((id, now + INTERVAL)));
        }
        let ids = Vec::from_iter(noted.iter().map(|lease| lease.id));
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
    )?;
    check_grant_over_quota(context)
}

/// As in etcd, the grant that exceeds the quota fails and yet takes effect. Its lease must expire.
fn check_grant_over_quota(context: &mut Context) -> Checked {
    let config = Config { quota_backend_bytes: 1, bugs: context.bugs, ..Stage::config(0, 1) };
    let mut solo = Solo::boot(config, context.rng.u64());
    let mut has_lease_after = |seconds, input| {
        let end = solo.now + Span::secs(seconds);
        solo.turn(input);
        while let Some(inputs) = solo.next_inputs(end, true) {
            solo.turn(inputs);
        }
        solo.replica.last_update().view.leases.exists(1)
    };
    let request =
        message!(pb::InternalRaftRequest { lease_grant: Some(pb::LeaseGrantRequest { id: 1, ttl: 2 }) });
    has_lease_after(1, None);
    let grant = Input::Propose { ticket: Ticket(1), request: Box::new(request) };
    ensure!(has_lease_after(1, Some(grant)), "a grant over the quota has no effect");
    ensure!(!has_lease_after(2, None), "a lease that was granted over the quota does not expire");
    Ok(())
}
