//! Requests with every field of the KV API: ranges with options, puts that keep a value or a lease, deletes of any
//! interval, and nested transactions.
use super::Workload;
use detcd_jepsen_like::history::{
    Compare, CompareResult, CompareTarget, DeleteRequest, PutRequest, RangeRequest, Request, SortOrder,
    SortTarget, TxnRequest,
};
use detcd_runtime_sim::Rng;
use detcd_testkit::keys::{self, interval};
use std::ops::Range;

/// Levels of transactions below the outermost one.
const DEPTH_MAX: u64 = 3;

/// Clients refer to revisions about this far back.
const RECENT: u64 = 30;

impl Workload {
    fn recent(&self, rng: &mut Rng) -> i64 {
        (self.revision - rng.below(RECENT) as i64).max(1)
    }

    pub(super) fn query(&self, rng: &mut Rng) -> RangeRequest {
        let (key, range_end) = if rng.permille(100) { (vec![0], vec![0]) } else { interval(rng, self.keys) };
        let mut request = RangeRequest {
            key,
            range_end,
            revision: if rng.permille(200) { self.recent(rng) } else { 0 },
            limit: rng.below(4) as i64,
            serializable: rng.permille(200),
            keys_only: rng.permille(250),
            count_only: rng.permille(150),
            ..RangeRequest::default()
        };
        if rng.coin() {
            request.sort_order = *rng.pick(&[SortOrder::None, SortOrder::Ascend, SortOrder::Descend]);
            request.sort_target = *rng.pick(&[
                SortTarget::Key,
                SortTarget::Version,
                SortTarget::CreateRevision,
                SortTarget::ModRevision,
                SortTarget::Value,
            ]);
        }
        if rng.permille(300) {
            let bound = self.recent(rng);
            match rng.below(4) {
                0 => request.min_mod_revision = bound,
                1 => request.max_mod_revision = bound,
                2 => request.min_create_revision = bound,
                _ => request.max_create_revision = bound,
            }
        }
        request
    }

    /// A put with random options. It keeps the key's value, and its lease, each with a probability of `keeps`
    /// thousandths.
    pub(super) fn any_put(&mut self, rng: &mut Rng, key: Vec<u8>, keeps: u64) -> PutRequest {
        let (ignore_value, ignore_lease) = (rng.permille(keeps), rng.permille(keeps));
        let held = self.leases.get(rng.index(self.leases.len())).filter(|_| rng.permille(200));
        let lease = held.filter(|_| !ignore_lease).map_or(0, |held| held.id);
        let value = if ignore_value { Vec::new() } else { self.value(rng) };
        PutRequest { key, value, lease, prev_kv: rng.coin(), ignore_value, ignore_lease }
    }

    pub(super) fn delete_interval(&self, rng: &mut Rng) -> DeleteRequest {
        let (key, range_end) = interval(rng, self.keys);
        DeleteRequest { key, range_end, prev_kv: rng.coin() }
    }

    pub(super) fn nested(&mut self, rng: &mut Rng) -> TxnRequest {
        self.txn(rng, 0..self.keys, DEPTH_MAX)
    }

    /// A transaction that writes only these keys.
    fn txn(&mut self, rng: &mut Rng, keys: Range<u64>, depth: u64) -> TxnRequest {
        TxnRequest {
            compares: (0..rng.below(3)).map(|_| self.compare(rng)).collect(),
            success: self.branch(rng, keys.clone(), depth),
            failure: self.branch(rng, keys, depth),
        }
    }

    /// The operations of one branch. Each gets keys of its own: a transaction that writes a key twice is rejected.
    fn branch(&mut self, rng: &mut Rng, keys: Range<u64>, depth: u64) -> Vec<Request> {
        let mut branch = Vec::new();
        let mut first = keys.start;
        while first < keys.end && branch.len() < 4 {
            let end = first + 1 + rng.below(keys.end - first);
            let key = keys::key(first);
            branch.push(match rng.weighted(&[4, 1, 3, if depth > 0 { 5 } else { 0 }]) {
                0 => Request::Put(self.any_put(rng, key, 30)),
                1 => Request::Delete(DeleteRequest {
                    key,
                    range_end: if end == first + 1 { Vec::new() } else { keys::key(end) },
                    prev_kv: rng.coin(),
                }),
                2 => Request::Range(self.query(rng)),
                _ => Request::Txn(self.txn(rng, first..end, depth - 1)),
            });
            first = end;
        }
        branch
    }

    /// Comparisons that often hold for some keys of an interval, and not for others.
    fn compare(&self, rng: &mut Rng) -> Compare {
        let (key, range_end) = interval(rng, self.keys);
        let target = match rng.below(5) {
            0 => CompareTarget::Version(rng.below(4) as i64),
            1 => CompareTarget::CreateRevision(if rng.coin() { 0 } else { self.recent(rng) }),
            2 => CompareTarget::ModRevision(if rng.permille(200) { 0 } else { self.recent(rng) }),
            3 => CompareTarget::Value(format!("c{}-{}", rng.below(3), rng.below(100)).into_bytes()),
            _ => {
                let held = self.leases.get(rng.index(self.leases.len())).filter(|_| rng.coin());
                CompareTarget::Lease(held.map_or(0, |held| held.id))
            }
        };
        let result = *rng.pick(&[
            CompareResult::Equal,
            CompareResult::NotEqual,
            CompareResult::Less,
            CompareResult::Greater,
        ]);
        Compare { key, range_end, target, result }
    }
}
