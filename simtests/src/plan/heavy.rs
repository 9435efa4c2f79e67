//! Heavy clients: requests that touch many keys, and many leases on one keep-alive stream.
use super::{Plan, faults::PermanentFailures};
use detcd_runtime_sim::Latency;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The prefix of the heavy client's keys, which separates them from other clients' keys.
pub const PREFIX: &[u8] = b"h";
pub const PREFIX_END: &[u8] = b"i";

/// Puts per transaction when the heavy client creates its keys. No request of a run has more operations.
pub const PUTS_PER_TXN: u64 = 16;

/// The TTL of a lease with many keys, in seconds: enough to attach them.
pub const LARGE_LEASE_TTL: i64 = 5;

/// The greatest value of a limit on a slice of work, in plans with heavy clients.
pub const SLICE_MAX: usize = 4;

/// An election timeout lasts at least as long as a visit of this many records. A turn visits a few dozen.
pub const RECORDS_PER_ELECTION_MIN: u64 = 300;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heavy {
    pub load: Load,
    pub keys: u64,
    /// Leases that are renewed on one stream during the load.
    pub leases: u64,
    /// The TTL of the leases, in seconds.
    pub ttl: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Load {
    /// Sorted and filtered ranges, also in transactions, and comparisons of ranges.
    Reads,
    /// Like `Reads`, but the callers cancel before the response.
    AbandonedReads,
    /// Many concurrent small reads at the leader.
    Volleys,
    /// All keys are deleted at once, with their previous values.
    Deletes,
    /// A lease with all keys is revoked, and renewed right after the response.
    Revocations,
    /// All of these, in a random order.
    Mixed,
    /// Nothing but the renewals.
    Renewals,
    /// The leader hangs, while the leases are renewed at a follower.
    HungLeader,
}

impl fmt::Display for Heavy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Heavy { load, keys, leases, ttl } = self;
        write!(f, "{leases} leases of {ttl} s on one stream")?;
        let load = match load {
            Load::Reads => "reads of",
            Load::AbandonedReads => "abandoned reads of",
            Load::Volleys => "volleys of small reads among",
            Load::Deletes => "deletes of",
            Load::Revocations => "revocations of a lease with",
            Load::Mixed => "requests of every kind for",
            Load::Renewals => return Ok(()),
            Load::HungLeader => return f.write_str(", at a follower whose leader hangs"),
        };
        write!(f, ", and {load} {keys} keys")
    }
}

pub fn key(number: u64) -> Vec<u8> {
    [PREFIX, format!("{number:03}").as_bytes()].concat()
}

impl Plan {
    /// Whether only the clients' load could cause an election or the loss of a renewed lease. It follows from the plan's
    /// contents, because branches add faults and shrinking removes small limits.
    pub fn is_fault_free(&self) -> bool {
        let (settings, disk) = (&self.settings, &self.disk);
        let election_ns = settings.election.as_nanos();
        let is_short = |it: Latency| {
            let tail_ns = if it.tail_permille > 0 { it.tail_ns } else { 0 };
            it.floor_ns + it.spread_ns + tail_ns <= election_ns / 10
        };
        let slices = [
            settings.limits.store.apply_slice_records,
            settings.limits.store.compaction_slice,
            settings.relocation_batch,
        ];
        self.heavy.is_some_and(|heavy| heavy.load != Load::Mixed)
            && self.faults.is_empty()
            && self.triggered_faults.is_empty()
            && self.permanent == PermanentFailures::default()
            && self.weather.loss_permille == 0
            && [self.weather.latency, disk.append, disk.sync, disk.answer].into_iter().all(is_short)
            && slices.into_iter().all(|slice| slice <= SLICE_MAX)
            && self.record_ns.iter().all(|ns| ns * RECORDS_PER_ELECTION_MIN <= election_ns)
    }
}
