//! Lease deadlines, tracked by the leader.
//!
//! Deadlines are never stored or replicated. The leader periodically replicates the remaining TTL of long leases
//! (etcd's lease checkpoints). A new leader counts down from that, or from the granted TTL, and adds an election
//! timeout for the leaderless period. So a lease may outlive its TTL, but never expires early.
use super::schedule::Schedule;
use crate::{
    Limits, Moment, SeededBugs, Span, seeded,
    store::tree::{Counted, Tree},
};
use alloc::{collections::BTreeMap, vec::Vec};
use detcd_proto::etcdserverpb::LeaseCheckpoint;

// Not in `Limits`: etcd's value, which clients or peers observe.
/// A new leader spreads lease deadlines to at most this rate. A lower rate extends leases further.
const EXPIRIES_PER_SEC: u64 = 750;
// Not in `Limits`: a simulated run outlasts it.
/// The pause after a full batch of lease checkpoints, so that a million leases do not flood the log.
const CHECKPOINT_PAUSE: Span = Span::millis(1);

/// The deadline of each lease. Cloning is cheap, so the leases can be sorted on another thread.
#[derive(Clone, Debug, Default)]
pub struct ExpiryTimes(Tree<i64, Moment>);

impl Counted for Moment {}

impl ExpiryTimes {
    /// The ids of all leases, in the order in which they expire.
    pub fn ids_by_expiry(&self) -> Vec<i64> {
        let mut ends: Vec<(Moment, i64)> = self.0.iter().map(|(lease, end)| (*end, *lease)).collect();
        ends.sort_unstable();
        ends.into_iter().map(|(_, lease)| lease).collect()
    }
}

impl PartialEq for ExpiryTimes {
    fn eq(&self, other: &ExpiryTimes) -> bool {
        // Not simulated: comparing expiry times, which no member does.
        self.0.iter().eq(other.0.iter())
    }
}

#[derive(Clone, Debug, Default)]
pub struct Deadlines {
    ends: ExpiryTimes,
    /// When to revoke each lease: at its deadline, and again if the revocation failed.
    expiries: Schedule,
    not_before: Moment,
    /// The interval between two checkpoints of a long lease's remaining TTL.
    checkpoint_every: Span,
    checkpoints: Schedule,
    checkpoints_not_before: Moment,
    /// Maps a lease to the id of its latest checkpoint request that is proposed but not yet applied.
    checkpointing: BTreeMap<i64, u64>,
    limits: Limits,
    bugs: SeededBugs,
}

impl Deadlines {
    /// Builds a new leader's deadlines from each lease's remaining seconds plus `grace`. Leases with more than
    /// `checkpoint_every` left are checkpointed at that interval.
    pub fn for_new_leader(
        limits: Limits,
        now: Moment,
        leases: impl Iterator<Item = (i64, i64)>,
        grace: Span,
        checkpoint_every: Span,
        bugs: SeededBugs,
    ) -> Deadlines {
        let mut ends: Vec<(Moment, i64)> =
            leases.map(|(lease, remaining)| (now + secs(remaining) + grace, lease)).collect();
        if ends.len() >= limits.leases.spread {
            spread_deadlines(&mut ends);
        }
        // Built in bulk: this runs in one turn, and inserting each lease takes several times as long.
        ends.sort_unstable_by_key(|(_, lease)| *lease);
        let long_leases = ends.iter().filter(|(end, _)| *end - now > checkpoint_every);
        Deadlines {
            ends: ExpiryTimes(Tree::from_sorted(ends.iter().map(|(end, lease)| (*lease, *end)))),
            checkpoints: long_leases.map(|(_, lease)| (now + checkpoint_every, *lease)).collect(),
            expiries: ends.into_iter().collect(),
            checkpoint_every,
            limits,
            bugs,
            ..Deadlines::default()
        }
    }

    /// Tracks a new lease of `ttl` seconds. Each grant also shortens the pause between revocation batches, so that
    /// clients cannot grant leases faster than they are revoked.
    pub fn grant(&mut self, now: Moment, lease: i64, ttl: i64) {
        let credit = Span::millis(self.limits.store.upkeep as u64);
        self.not_before = Moment(self.not_before.0.saturating_sub(credit.0));
        self.renew(now, lease, ttl);
    }

    /// Resets the lease's deadline to `ttl` seconds from `now`.
    pub fn renew(&mut self, now: Moment, lease: i64, ttl: i64) {
        self.set_deadline(now, lease, now + secs(ttl));
    }

    /// Stops tracking a revoked lease.
    pub fn remove(&mut self, lease: i64) {
        self.ends.0.remove(&lease);
        seeded!(
            self.expiries.remove(lease),
            self.bugs,
            RevokedLeaseKeepsDeadline = self.expiries.unqueue(lease)
        );
        self.checkpoints.remove(lease);
        self.checkpointing.remove(&lease);
    }

    /// Whether the lease has expired but its revocation has not been applied yet.
    pub fn is_expired(&self, now: Moment, lease: i64) -> bool {
        self.ends.0.get(&lease).is_some_and(|end| *end <= now)
    }

    /// The lease's remaining TTL in whole seconds; negative if its revocation is overdue. `None` if the lease is not
    /// tracked.
    pub fn remaining_secs(&self, now: Moment, lease: i64) -> Option<i64> {
        let end = *self.ends.0.get(&lease)?;
        let (left, late) = ((end - now).as_secs(), (now - end).as_secs());
        Some(i64::try_from(left).unwrap_or(i64::MAX) - i64::try_from(late).unwrap_or(i64::MAX))
    }

    pub fn ends(&self) -> ExpiryTimes {
        self.ends.clone()
    }

    /// When to call `poll_expired` or `checkpoints` next.
    pub fn next_wakeup(&self) -> Option<Moment> {
        let expiry = self.expiries.first().map(|(at, _)| at.max(self.not_before));
        let checkpoint = self.checkpoints.first().map(|(at, _)| at.max(self.checkpoints_not_before));
        expiry.into_iter().chain(checkpoint).min()
    }

    /// The expired leases to revoke now, at most a batch. A lease that still exists after `retry` is returned again.
    pub fn poll_expired(&mut self, now: Moment, retry: Span) -> Vec<i64> {
        let mut batch = Vec::new();
        if now < self.not_before {
            return batch;
        }
        while batch.len() < self.limits.leases.revocations
            && let Some(lease) = self.expiries.peek_due(now)
        {
            batch.push(lease);
            self.reschedule_revocation(lease, now + retry);
        }
        if batch.len() == self.limits.leases.revocations {
            self.not_before = now + Span::millis(batch.len() as u64);
        }
        batch
    }

    /// Schedules a retry of a lease revocation that could not be proposed.
    pub fn on_revocation_rejected(&mut self, now: Moment, lease: i64) {
        self.reschedule_revocation(lease, now + self.limits.leases.revoke_retry);
    }

    fn reschedule_revocation(&mut self, lease: i64, at: Moment) {
        self.expiries.set(lease, seeded!(at, self.bugs, ExpiredNotRevoked = Moment(u64::MAX)));
    }

    /// Returns up to one batch of due lease checkpoints, with the remaining TTLs rounded up to seconds.
    pub fn checkpoints(&mut self, now: Moment) -> Vec<LeaseCheckpoint> {
        let mut batch = Vec::new();
        if now < self.checkpoints_not_before {
            return batch;
        }
        while batch.len() < self.limits.leases.checkpoints
            && let Some(id) = self.checkpoints.peek_due(now)
        {
            let left = self.ends.0.get(&id).map_or(Span::ZERO, |end| *end - now);
            self.schedule_checkpoint(now, id, left);
            if left > Span::ZERO {
                let remaining_ttl =
                    i64::try_from(left.as_nanos().div_ceil(1_000_000_000)).unwrap_or(i64::MAX);
                batch.push(LeaseCheckpoint { id, remaining_ttl });
            }
        }
        if batch.len() == self.limits.leases.checkpoints {
            self.checkpoints_not_before = now + CHECKPOINT_PAUSE;
        }
        batch
    }

    /// Records that a checkpoint request for these leases was proposed.
    pub fn checkpointing(&mut self, request: u64, leases: &[i64]) {
        self.checkpointing.extend(leases.iter().map(|lease| (*lease, request)));
    }

    /// Records that a lease checkpoint request was applied.
    pub fn on_checkpoint_applied(&mut self, request: u64, leases: &[i64]) {
        for lease in leases {
            if self.checkpointing.get(lease) == Some(&request) {
                self.checkpointing.remove(lease);
            }
        }
    }

    /// Whether a checkpoint of this lease is proposed but not yet applied.
    pub fn is_checkpointing(&self, lease: i64) -> bool {
        self.checkpointing.contains_key(&lease)
    }

    fn set_deadline(&mut self, now: Moment, lease: i64, end: Moment) {
        self.ends.0.insert(lease, end);
        self.expiries.set(lease, end);
        self.schedule_checkpoint(now, lease, end - now);
    }

    fn schedule_checkpoint(&mut self, now: Moment, lease: i64, left: Span) {
        if left > self.checkpoint_every {
            self.checkpoints.set(lease, now + self.checkpoint_every);
        } else {
            self.checkpoints.remove(lease);
        }
    }
}

fn secs(ttl: i64) -> Span {
    Span::secs(u64::try_from(ttl).unwrap_or(0))
}

/// Postpones deadlines so that at most `EXPIRIES_PER_SEC` leases expire per second. No deadline becomes earlier.
fn spread_deadlines(ends: &mut [(Moment, i64)]) {
    ends.sort_unstable();
    let gap = Span(Span::secs(1).0 / EXPIRIES_PER_SEC);
    let mut earliest = Moment::default();
    for (end, _) in ends {
        *end = (*end).max(earliest);
        earliest = *end + gap;
    }
}

crate::saved::saved!(tuple ExpiryTimes(ends));
crate::saved::saved!(struct Deadlines {
    ends, expiries, not_before, checkpoint_every, checkpoints, checkpoints_not_before, checkpointing, limits, bugs
});

#[cfg(test)]
mod tests {
    use super::*;

    const RETRY: Span = Span::secs(7);
    const NEVER: Span = Span::secs(u64::MAX / 1_000_000_000);

    fn empty_deadlines(checkpoint_every: Span) -> Deadlines {
        Deadlines { checkpoint_every, ..Deadlines::default() }
    }

    fn new_leader_deadlines(
        now: Moment,
        leases: impl IntoIterator<Item = (i64, i64)>,
        grace: Span,
        bugs: SeededBugs,
    ) -> Deadlines {
        Deadlines::for_new_leader(Limits::default(), now, leases.into_iter(), grace, NEVER, bugs)
    }

    fn at(secs: u64) -> Moment {
        Moment::default() + Span::secs(secs)
    }

    #[test]
    fn an_expired_lease_is_returned_until_it_is_revoked() {
        let mut deadlines = empty_deadlines(NEVER);
        deadlines.renew(at(0), 5, 10);
        assert_eq!(deadlines.next_wakeup(), Some(at(10)));
        assert_eq!(deadlines.remaining_secs(at(4), 5), Some(6));
        assert!(deadlines.poll_expired(at(9), RETRY).is_empty() && !deadlines.is_expired(at(9), 5));
        assert_eq!(deadlines.poll_expired(at(10), RETRY), [5]);
        assert!(deadlines.is_expired(at(10), 5));
        assert_eq!(deadlines.remaining_secs(at(13), 5), Some(-3));
        assert!(deadlines.poll_expired(at(16), RETRY).is_empty());
        assert_eq!(deadlines.poll_expired(at(17), RETRY), [5]);
        deadlines.on_revocation_rejected(at(17), 5);
        assert_eq!(deadlines.next_wakeup(), Some(at(17) + Span::millis(500)));
        deadlines.remove(5);
        assert_eq!((deadlines.next_wakeup(), deadlines.remaining_secs(at(17), 5)), (None, None));
    }

    #[test]
    fn a_renewal_extends_the_lease() {
        let mut deadlines = empty_deadlines(NEVER);
        deadlines.renew(at(0), 5, 10);
        deadlines.renew(at(8), 5, 10);
        assert!(deadlines.poll_expired(at(17), RETRY).is_empty());
        assert_eq!(deadlines.next_wakeup(), Some(at(18)));
    }

    #[test]
    fn a_new_leader_adds_an_election_timeout_to_every_lease() {
        let deadlines = new_leader_deadlines(at(100), [(1, 30), (2, 5)], Span::secs(1), SeededBugs::NONE);
        assert_eq!(deadlines.next_wakeup(), Some(at(106)));
        assert_eq!(deadlines.remaining_secs(at(100), 1), Some(31));
    }

    #[cfg(feature = "seeded-bugs")]
    #[test]
    fn expired_not_revoked_returns_a_lease_once() {
        let bugs = SeededBugs::only(crate::SeededBug::ExpiredNotRevoked);
        let mut deadlines = new_leader_deadlines(at(0), [(5, 10)], Span::ZERO, bugs);
        assert_eq!(deadlines.poll_expired(at(10), RETRY), [5]);
        deadlines.on_revocation_rejected(at(11), 5);
        assert!(deadlines.poll_expired(at(10_000), RETRY).is_empty() && deadlines.is_expired(at(10_000), 5));
    }

    #[test]
    fn a_new_leader_spreads_leases_that_expire_together() {
        let leases = (1..=2000).map(|lease| (lease, 10));
        let mut deadlines = new_leader_deadlines(at(0), leases, Span::ZERO, SeededBugs::NONE);
        assert_eq!(deadlines.poll_expired(at(10) + Span::millis(999), Span::secs(100)).len(), 500);
        assert_eq!(deadlines.next_wakeup(), Some(at(11) + Span::millis(499)));
        let mut seen = 500;
        for half_second in 23..40 {
            seen += deadlines.poll_expired(at(0) + Span::millis(half_second * 500), Span::secs(100)).len();
        }
        assert_eq!(seen, 2000);
    }

    #[test]
    fn clients_that_grant_short_leases_do_not_outrun_the_revocations() {
        let mut deadlines = empty_deadlines(NEVER);
        let (mut revoked, mut lease_count_max) = (0, 0);
        // Grant ten leases per millisecond, each with a TTL of one second.
        for now in 0..10_000 {
            let now = Moment::default() + Span::millis(now);
            for _ in 0..10 {
                let granted = revoked + deadlines.ends.0.len() as i64;
                deadlines.grant(now, granted, 1);
            }
            for lease in deadlines.poll_expired(now, RETRY) {
                deadlines.remove(lease);
                revoked += 1;
            }
            lease_count_max = lease_count_max.max(deadlines.ends.0.len());
        }
        assert!((10_000..12_000).contains(&lease_count_max), "{lease_count_max}");
    }

    #[test]
    fn long_leases_are_checkpointed_periodically() {
        let mut deadlines = empty_deadlines(Span::secs(300));
        deadlines.renew(at(0), 1, 300);
        deadlines.renew(at(0), 2, 1000);
        let checkpoints = |deadlines: &mut Deadlines, now: u64| -> Vec<(i64, i64)> {
            let batch = deadlines.checkpoints(at(now) + Span::millis(500));
            batch.into_iter().map(|checkpoint| (checkpoint.id, checkpoint.remaining_ttl)).collect()
        };
        assert_eq!(deadlines.next_wakeup(), Some(at(300)));
        assert!(checkpoints(&mut deadlines, 299).is_empty());
        assert_eq!(checkpoints(&mut deadlines, 300), [(2, 700)]);
        assert!(checkpoints(&mut deadlines, 301).is_empty());
        deadlines.renew(at(400), 2, 1000);
        assert!(checkpoints(&mut deadlines, 601).is_empty(), "a renewal restarts the interval");
        assert_eq!(checkpoints(&mut deadlines, 700), [(2, 700)]);
        assert_eq!(checkpoints(&mut deadlines, 1200), [(2, 200)]);
        assert!(checkpoints(&mut deadlines, 5000).is_empty(), "a short rest is not noted");
    }

    #[test]
    fn a_lease_is_checkpointing_until_its_last_request_is_applied() {
        let mut deadlines = empty_deadlines(NEVER);
        deadlines.renew(at(0), 1, 10);
        deadlines.checkpointing(7, &[1]);
        deadlines.checkpointing(8, &[1]);
        deadlines.on_checkpoint_applied(7, &[1]);
        assert!(deadlines.is_checkpointing(1));
        deadlines.on_checkpoint_applied(8, &[1]);
        assert!(!deadlines.is_checkpointing(1));
    }

    /// Each lease costs only a few ordered-map operations, and no call returns more than one batch.
    #[test]
    fn many_leases_expire_in_batches() {
        let (mut deadlines, limits) = (empty_deadlines(Span::secs(300)), Limits::default());
        for lease in 0..100_000 {
            deadlines.renew(at(0), lease, 200 + lease % 400);
        }
        let (mut now, mut expired_count, mut checkpoints) = (at(0), 0, 0);
        while let Some(next) = deadlines.next_wakeup() {
            assert!(next >= now, "no deadline is skipped");
            now = next;
            let batch = deadlines.poll_expired(now, RETRY);
            assert!(batch.len() <= limits.leases.revocations);
            expired_count += batch.len();
            batch.into_iter().for_each(|lease| deadlines.remove(lease));
            let batch = deadlines.checkpoints(now);
            assert!(batch.len() <= limits.leases.checkpoints);
            checkpoints += batch.len();
        }
        assert_eq!(expired_count, 100_000);
        assert!(checkpoints >= 74_750 && now <= at(601), "{checkpoints} until {now:?}");
    }
}
