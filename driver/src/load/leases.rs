//! The owners of the leases that were granted through this member. The log does not record them.
use super::flow::Source;

/// Exact up to a bound. Beyond it, a lease also stands for leases that its owner was granted just before.
#[derive(Default)]
pub struct LeaseOwners(pub Vec<LeaseSample>);

pub struct LeaseSample {
    pub id: i64,
    pub owner: Source,
    pub count: u64,
}

impl LeaseOwners {
    pub fn add(&mut self, id: i64, owner: Source, samples_max: usize) {
        self.0.push(LeaseSample { id, owner, count: 1 });
        // Not simulated: more than `samples_max` samples.
        if self.0.len() > samples_max {
            self.thin_out();
        }
    }

    /// Merges pairs in the lighter half of the samples. A merged sample keeps the names that both have.
    fn thin_out(&mut self) {
        // Not simulated: more lease samples than `add` keeps.
        self.0.sort_by_key(|sample| std::cmp::Reverse(sample.count));
        let mut light = self.0.split_off(self.0.len() / 2);
        light.sort_by(|a, b| {
            (&a.owner.client, a.owner.connection).cmp(&(&b.owner.client, b.owner.connection))
        });
        // While there are few clients, no client loses a lease to the unnamed rest.
        let has_few_clients =
            light.chunk_by(|a, b| a.owner.client == b.owner.client).count() <= light.len() / 2;
        while let Some(mut kept) = light.pop() {
            if let Some(merged) =
                light.pop_if(|next| !has_few_clients || next.owner.client == kept.owner.client)
            {
                kept.count += merged.count;
                if kept.owner != merged.owner {
                    kept.owner.connection = None;
                }
                if kept.owner.client != merged.owner.client {
                    kept.owner.client = None;
                }
            }
            self.0.push(kept);
        }
    }
}
