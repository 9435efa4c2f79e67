//! A timer queue with at most one timer per lease.
use crate::Moment;
use alloc::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default)]
pub struct Schedule {
    queue: BTreeSet<(Moment, i64)>,
    /// The time at which each lease is scheduled in `queue`.
    queued: BTreeMap<i64, Moment>,
}

impl Schedule {
    /// Schedules the lease for `at`, replacing its previous timer.
    pub fn set(&mut self, lease: i64, at: Moment) {
        if let Some(before) = self.queued.insert(lease, at) {
            self.queue.remove(&(before, lease));
        }
        self.queue.insert((at, lease));
    }

    pub fn remove(&mut self, lease: i64) {
        if let Some(at) = self.queued.remove(&lease) {
            self.queue.remove(&(at, lease));
        }
    }

    /// For `SeededBug::RevokedLeaseKeepsDeadline`: cancels the lease's timer, but leaks its entry in `queued`.
    pub fn unqueue(&mut self, lease: i64) {
        // Not simulated: only a seeded bug calls this function.
        if let Some(&at) = self.queued.get(&lease) {
            self.queue.remove(&(at, lease));
        }
    }

    pub fn first(&self) -> Option<(Moment, i64)> {
        self.queue.first().copied()
    }

    /// The earliest lease, if it is due. It stays queued until it is rescheduled or removed.
    pub fn peek_due(&self, now: Moment) -> Option<i64> {
        self.first().filter(|(at, _)| *at <= now).map(|(_, lease)| lease)
    }
}

impl FromIterator<(Moment, i64)> for Schedule {
    fn from_iter<I: IntoIterator<Item = (Moment, i64)>>(moments: I) -> Schedule {
        let queued: BTreeMap<i64, Moment> = moments.into_iter().map(|(at, lease)| (lease, at)).collect();
        Schedule { queue: queued.iter().map(|(lease, at)| (*at, *lease)).collect(), queued }
    }
}

crate::saved::saved!(struct Schedule { queue, queued });
