//! Checks leases with [`lease::Leases`], on this process's clock.
//!
//! A lease counts as expired when a watcher receives the deletion of its key. Delays can only make a lease look longer,
//! so they cause no false alarm. A busy machine can delay an expiry, so `final_checks` verifies only that every lease
//! eventually expires after the faults.

use std::sync::{Arc, Mutex};

use detcd_jepsen_like::check::lease::{self, Early};

use crate::util::Locked as _;

/// The leases of a run. Times are in microseconds, as in the history.
#[derive(Clone, Default)]
pub struct Leases(Arc<Mutex<lease::Leases>>);

impl Leases {
    /// Records that a grant or renewal sent at `asked` was acknowledged with a TTL of `ttl` seconds.
    pub fn promise(&self, id: i64, asked: u64, ttl: i64) -> Result<(), String> {
        let mut leases = self.0.locked();
        if let Some(before) = leases.gone_before(id, asked) {
            return Err(format!(
                "lease {id} was gone for {} ms when somebody asked for it, and was told that it has {ttl} s",
                before / 1_000
            ));
        }
        leases.promise(id, vec![asked], ttl.unsigned_abs() * 1_000_000);
        Ok(())
    }

    /// Records that a client is about to revoke the lease or to delete its key.
    pub fn revoke(&self, id: i64) {
        self.0.locked().revoke(id);
    }

    /// Records that a watcher received the deletion of the lease's key at `now`.
    pub fn end(&self, id: i64, now: u64) -> Result<(), String> {
        let mut leases = self.0.locked();
        let is_first = leases.end(id, now);
        match leases.early(id, &[now]).filter(|_| is_first) {
            Some(Early { passed, ttl }) => Err(format!(
                "lease {id} ended {} ms after somebody had asked for {} ms and got them",
                passed / 1_000,
                ttl / 1_000
            )),
            None => Ok(()),
        }
    }

    /// The number of acknowledged leases, and the number of leases that were seen to be gone.
    pub fn checked(&self) -> (usize, usize) {
        let leases = self.0.locked();
        (leases.promised(), leases.ended())
    }
}
