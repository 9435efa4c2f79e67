//! A client that renews its lease after just over a second, to race with the leader's lease checkpoint.
use super::{Client, Ended};
use crate::world::workload::Workload;
use detcd_jepsen_like::history::{Outcome, Request};

pub struct LeaseKeeper {
    pub client: Client,
}

impl LeaseKeeper {
    /// Renews each lease once and then lets it expire, to expose an early expiry.
    pub async fn work(mut self, stopped: impl Fn() -> bool) {
        let handle = self.client.cluster.handle().clone();
        let mut number = 0;
        while !stopped() {
            number += 1;
            let id = Workload::lease_id(&mut self.client.rng, self.client.number, number);
            let ttl = 2 + i64::from(self.client.rng.coin());
            let granted = self.client.perform(Request::LeaseGrant { id, ttl }).await;
            if !matches!(granted, Ended::Answered(Outcome::Ok(_))) {
                self.client.switch_member();
                handle.sleep(20_000_000).await;
                continue;
            }
            // Lease checkpoints run every 300 ms, and include a lease once a whole second of its TTL has passed.
            let pause_ns = self.client.rng.between(1_200_000_000, 1_300_000_000);
            handle.sleep(pause_ns).await;
            drop(self.client.keep_alive(id).await);
            handle.sleep(ttl.unsigned_abs() * 1_000_000_000 + 500_000_000).await;
        }
    }
}
