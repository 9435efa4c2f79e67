//! Lease safety. After an acknowledged grant or renewal, a lease lives for at least its TTL, counted from when the
//! request was sent, unless a client revokes it. Once a lease was seen to be gone, no renewal succeeds.
//!
//! Times may come from several clocks, since a lease expires by the clock of whichever member leads. An expiry is early
//! only if the TTL had elapsed on no clock. All times of one [`Leases`] have the same unit. Late expiry is not checked
//! here: its bound depends on elections, which only the simulator sees.

use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default)]
pub struct Leases {
    promised: BTreeMap<i64, Promise>,
    /// The number of acknowledged grants and renewals.
    promises: u64,
    /// Leases that a client has asked to revoke.
    revoked: BTreeSet<i64>,
    /// When a lease was first seen to be gone.
    ended: BTreeMap<i64, u64>,
}

#[derive(Clone, Debug)]
struct Promise {
    /// The time on each clock just before the request was sent.
    asked: Vec<u64>,
    ttl: u64,
}

/// An early expiry: how much of the TTL had elapsed on the fastest clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Early {
    pub passed: u64,
    pub ttl: u64,
}

impl Leases {
    /// Records an acknowledged grant or renewal that was sent when the clocks showed `asked`.
    pub fn promise(&mut self, lease: i64, asked: Vec<u64>, ttl: u64) {
        self.promises += 1;
        let is_later = |known: &Promise| {
            known.asked.iter().zip(&asked).all(|(before, asked)| before + known.ttl > asked + ttl)
        };
        if !self.promised.get(&lease).is_some_and(is_later) {
            self.promised.insert(lease, Promise { asked, ttl });
        }
    }

    /// Records that a client is about to revoke the lease, which may then disappear at any time.
    pub fn revoke(&mut self, lease: i64) {
        self.revoked.insert(lease);
    }

    /// Records that a lease was seen to be gone. Returns whether that is the first time.
    pub fn end(&mut self, lease: i64, now: u64) -> bool {
        let is_news = !self.ended.contains_key(&lease);
        self.ended.entry(lease).or_insert(now);
        is_news
    }

    /// Returns the violation if the lease, gone when the clocks show `now`, has expired before its TTL.
    pub fn early(&self, lease: i64, now: &[u64]) -> Option<Early> {
        let Promise { asked, ttl } = self.promised.get(&lease).filter(|_| !self.revoked.contains(&lease))?;
        let passed = now.iter().zip(asked).map(|(now, asked)| now.saturating_sub(*asked)).max().unwrap_or(0);
        (passed < *ttl).then_some(Early { passed, ttl: *ttl })
    }

    /// How long the lease had been gone when a renewal was sent at `asked`. If this is `Some`, the renewal must fail.
    pub fn gone_before(&self, lease: i64, asked: u64) -> Option<u64> {
        self.ended.get(&lease).filter(|&&ended| ended < asked).map(|ended| asked - ended)
    }

    pub fn promises(&self) -> u64 {
        self.promises
    }

    /// The number of leases with an acknowledged grant or renewal.
    pub fn promised(&self) -> usize {
        self.promised.len()
    }

    /// The number of leases that were seen to be gone.
    pub fn ended(&self) -> usize {
        self.ended.len()
    }
}
