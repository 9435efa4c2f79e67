//! Leases: after an answered grant or renewal the lease lives for its time to live, counted from before the client
//! asked, unless a client revokes it; and once its end was seen, no renewal succeeds.
//!
//! Times may come from several clocks, for a lease ends by the clock of any member that leads. It ended too early if
//! its time had passed by none of them. All times of one [`Leases`] have the same unit. When a lease must be gone at
//! the latest is not checked here: that depends on elections, which only the simulator sees.

use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default)]
pub struct Leases {
    promised: BTreeMap<i64, Promise>,
    /// The number of answered grants and renewals.
    promises: u64,
    /// Leases that a client has asked to revoke.
    revoked: BTreeSet<i64>,
    /// When a lease was first seen to be gone.
    ended: BTreeMap<i64, u64>,
}

#[derive(Clone, Debug)]
struct Promise {
    /// The time on each clock before the client asked.
    asked: Vec<u64>,
    ttl: u64,
}

/// How much of a lease's time had passed when it ended, by the fastest clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Early {
    pub passed: u64,
    pub ttl: u64,
}

impl Leases {
    /// A client asked when the clocks showed `asked`, and was told that the lease has all its time.
    pub fn promise(&mut self, lease: i64, asked: Vec<u64>, ttl: u64) {
        self.promises += 1;
        let is_later = |known: &Promise| {
            known.asked.iter().zip(&asked).all(|(before, asked)| before + known.ttl > asked + ttl)
        };
        if !self.promised.get(&lease).is_some_and(is_later) {
            self.promised.insert(lease, Promise { asked, ttl });
        }
    }

    /// A client is about to ask for the lease's end.
    pub fn revoke(&mut self, lease: i64) {
        self.revoked.insert(lease);
    }

    /// Records that a lease was seen to be gone. Returns whether that is the first time.
    pub fn end(&mut self, lease: i64, now: u64) -> bool {
        let is_news = !self.ended.contains_key(&lease);
        self.ended.entry(lease).or_insert(now);
        is_news
    }

    /// The promise that is broken if the lease is gone when the clocks show `now`.
    pub fn early(&self, lease: i64, now: &[u64]) -> Option<Early> {
        let Promise { asked, ttl } = self.promised.get(&lease).filter(|_| !self.revoked.contains(&lease))?;
        let passed = now.iter().zip(asked).map(|(now, asked)| now.saturating_sub(*asked)).max().unwrap_or(0);
        (passed < *ttl).then_some(Early { passed, ttl: *ttl })
    }

    /// How long the lease had been gone when a client asked to renew it; `None`: it was not. Such a renewal must fail.
    pub fn gone_before(&self, lease: i64, asked: u64) -> Option<u64> {
        self.ended.get(&lease).filter(|&&ended| ended < asked).map(|ended| asked - ended)
    }

    pub fn promises(&self) -> u64 {
        self.promises
    }

    /// The number of leases of which a client was promised anything.
    pub fn promised(&self) -> usize {
        self.promised.len()
    }

    /// The number of leases whose end was seen.
    pub fn ended(&self) -> usize {
        self.ended.len()
    }
}
