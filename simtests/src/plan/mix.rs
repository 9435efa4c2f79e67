//! The mix of operations that clients of the workload send.
use detcd_runtime_sim::Rng;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The weight of each kind of operation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mix {
    pub put: u64,
    pub get: u64,
    pub serializable_get: u64,
    pub range: u64,
    pub delete: u64,
    pub delete_range: u64,
    /// Puts if the key has not changed since this client last saw it.
    pub compare_and_put: u64,
    /// Reads, puts and deletes in one transaction.
    pub transfer: u64,
    /// Reads an old revision.
    pub old_get: u64,
    pub compact: u64,
    pub batch: u64,
    /// A put and a read of an old revision in one transaction, near the last compaction.
    pub old_transaction: u64,
    pub lease: u64,
    /// Reads any interval, in any order, with filters and a limit.
    #[serde(default)]
    pub query: u64,
    /// Puts that may keep the value or the lease of their key.
    #[serde(default)]
    pub update: u64,
    #[serde(default)]
    pub delete_interval: u64,
    /// Nested transactions, with comparisons of every kind.
    #[serde(default)]
    pub nested: u64,
}

impl fmt::Display for Mix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kinds = [
            ("put", self.put),
            ("get", self.get),
            ("serializable get", self.serializable_get),
            ("range", self.range),
            ("delete", self.delete),
            ("delete range", self.delete_range),
            ("compare and put", self.compare_and_put),
            ("transfer", self.transfer),
            ("old get", self.old_get),
            ("compact", self.compact),
            ("batch", self.batch),
            ("old transaction", self.old_transaction),
            ("lease", self.lease),
            ("query", self.query),
            ("update", self.update),
            ("delete interval", self.delete_interval),
            ("nested", self.nested),
        ];
        let mut between = "";
        for (kind, weight) in kinds.into_iter().filter(|&(_, weight)| weight > 0) {
            write!(f, "{between}{kind} {weight}")?;
            between = ", ";
        }
        Ok(())
    }
}

impl Mix {
    /// The weights of all operations but those on leases.
    pub fn kv_weights(&self) -> [u64; 16] {
        [
            self.put,
            self.get,
            self.serializable_get,
            self.range,
            self.delete,
            self.delete_range,
            self.compare_and_put,
            self.transfer,
            self.old_get,
            self.compact,
            self.batch,
            self.old_transaction,
            self.query,
            self.update,
            self.delete_interval,
            self.nested,
        ]
    }

    pub fn only_puts_and_gets(&self) -> Mix {
        Mix { put: self.put.max(1), get: self.get.max(1), ..Mix::default() }
    }

    /// Leaves out some kinds: a run that does one thing often finds bugs that a balanced one does not.
    pub fn draw(rng: &mut Rng) -> Mix {
        Mix {
            put: weight(rng, 10, 60, 0),
            get: weight(rng, 10, 60, 50),
            serializable_get: weight(rng, 1, 10, 400),
            range: weight(rng, 1, 10, 300),
            delete: weight(rng, 1, 15, 300),
            delete_range: weight(rng, 1, 3, 600),
            compare_and_put: weight(rng, 1, 30, 300),
            transfer: weight(rng, 1, 10, 500),
            old_get: weight(rng, 1, 6, 500),
            compact: weight(rng, 1, 4, 600),
            batch: weight(rng, 1, 8, 600),
            old_transaction: weight(rng, 1, 8, 600),
            lease: weight(rng, 1, 20, 500),
            ..Mix::default()
        }
    }

    /// Draws the weights of the operations that use every field of the KV API.
    pub fn draw_api(&mut self, rng: &mut Rng) {
        self.query = weight(rng, 2, 20, 300);
        self.update = weight(rng, 1, 10, 500);
        self.delete_interval = weight(rng, 1, 3, 600);
        self.nested = weight(rng, 2, 25, 300);
    }
}

/// A weight between `low` and `high`, or 0 with a chance of `zero_permille`.
fn weight(rng: &mut Rng, low: u64, high: u64, zero_permille: u64) -> u64 {
    let is_zero = rng.permille(zero_permille);
    let drawn = rng.between(low, high);
    if is_zero { 0 } else { drawn }
}
