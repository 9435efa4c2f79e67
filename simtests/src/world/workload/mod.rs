//! The requests of clients. There are few keys, so that clients conflict, and unique values, so that every read
//! identifies the write it saw.
mod api;

use crate::plan::mix::Mix;
use detcd_jepsen_like::history::{
    Compare, CompareResult, CompareTarget, DeleteRequest, PutRequest, RangeRequest, Request, Response,
    TxnRequest,
};
use detcd_runtime_sim::Rng;
use detcd_testkit::keys::{self, push_number};
use std::collections::VecDeque;

#[derive(Clone, Debug)]
pub enum Step {
    Ask(Request),
    /// Renews a lease. Not part of the history, which has no time.
    KeepAlive(i64),
    /// Sends a request, and renews the lease before the response.
    Race {
        request: Request,
        lease: i64,
    },
    /// Renews a lease when it is about to expire, or transfers the leadership then.
    AtExpiry {
        lease: i64,
        after_ns: u64,
        transfer_leadership: bool,
    },
    TransferLeadership,
}

/// A lease that a client has not seen expire.
#[derive(Clone, Copy, Debug)]
struct Held {
    id: i64,
    /// The client renews the lease; otherwise it lets it expire.
    is_renewed: bool,
}

/// One client's source of requests.
pub struct Workload {
    client: u32,
    keys: u64,
    large_permille: u64,
    mix: Mix,
    next_value: u64,
    leases: Vec<Held>,
    next_lease: u64,
    /// The client grants, renews, revokes and attaches keys to leases that it has had before.
    pub reuses_lease_ids: bool,
    former_leases: Vec<i64>,
    /// The lease granted last, with its TTL in seconds.
    granted: Option<(i64, i64)>,
    /// The remaining requests of a sequence.
    script: VecDeque<Request>,
    /// The newest revision this client has seen.
    revision: i64,
    /// The revision of this client's last delete, until it has compacted there.
    deleted: i64,
    /// The revision of this client's last compaction.
    compacted: i64,
    /// The mod revision of each key when this client last saw it.
    seen: Vec<i64>,
}

impl Workload {
    pub fn new(client: u32, keys: u64, large_permille: u64, mix: Mix) -> Workload {
        Workload {
            client,
            keys,
            large_permille,
            mix,
            next_value: 0,
            leases: Vec::new(),
            next_lease: 0,
            reuses_lease_ids: false,
            former_leases: Vec::new(),
            granted: None,
            script: VecDeque::new(),
            revision: 0,
            deleted: 0,
            compacted: 0,
            seen: vec![0; keys as usize],
        }
    }

    /// Every key of every workload.
    pub fn all_keys() -> RangeRequest {
        RangeRequest { key: b"k".to_vec(), range_end: b"l".to_vec(), ..RangeRequest::default() }
    }

    fn value(&mut self, rng: &mut Rng) -> Vec<u8> {
        self.next_value += 1;
        let mut value = Vec::with_capacity(16);
        value.push(b'c');
        push_number(&mut value, u64::from(self.client));
        value.push(b'-');
        push_number(&mut value, self.next_value);
        if rng.permille(self.large_permille) {
            // Long enough for several sectors, none of which is all zeros.
            value.resize(value.len() + rng.below(3_000) as usize, b'.');
        }
        value
    }

    pub fn next(&mut self, rng: &mut Rng) -> Step {
        if let Some((id, ttl)) = self.granted.take() {
            let is_renewed = rng.coin();
            self.leases.push(Held { id, is_renewed });
            if !is_renewed && rng.coin() {
                // Within a few milliseconds of the expiry: before it, after it, or during the revocation.
                let after_ns =
                    (ttl as u64 * 1_000_000_000 + rng.below(60_000_000)).saturating_sub(20_000_000);
                return Step::AtExpiry { lease: id, after_ns, transfer_leadership: rng.permille(300) };
            }
        }
        if let Some(request) = self.script.pop_front() {
            return Step::Ask(request);
        }
        let others = self.mix.kv_weights().iter().sum();
        match rng.weighted(&[others, self.mix.lease]) {
            0 => Step::Ask(self.next_request(rng)),
            _ => self.next_of_leases(rng),
        }
    }

    /// A unique id: mostly small, sometimes negative, or near the limits of 64 bits.
    pub fn lease_id(rng: &mut Rng, client: u32, number: u64) -> i64 {
        let id = i64::from(client + 1) * 10_000 + number as i64;
        match rng.weighted(&[6, 2, 1, 1]) {
            0 => id,
            1 => -id,
            2 => i64::MAX - id,
            _ => i64::MIN + id,
        }
    }

    fn put_under(&mut self, rng: &mut Rng, key: Vec<u8>, lease: i64) -> Request {
        let value = self.value(rng);
        Request::Put(PutRequest { key, value, lease, ..PutRequest::default() })
    }

    fn next_of_leases(&mut self, rng: &mut Rng) -> Step {
        if self.reuses_lease_ids && !self.former_leases.is_empty() && rng.permille(300) {
            return self.use_former_lease(rng);
        }
        let held = self.leases.get(rng.index(self.leases.len())).copied();
        let Some(Held { id: lease, is_renewed }) = held else { return self.grant(rng) };
        match rng.weighted(&[20, 30, 25, 8, 8, 8, 1]) {
            0 => self.grant(rng),
            1 => {
                let key = keys::key(rng.below(self.keys));
                Step::Ask(self.put_under(rng, key, lease))
            }
            2 if is_renewed => Step::KeepAlive(lease),
            2 => Step::Ask(Request::get(keys::key(rng.below(self.keys)))),
            3 => {
                self.lost(lease);
                let request = Request::LeaseRevoke { id: lease };
                if rng.coin() { Step::Race { request, lease } } else { Step::Ask(request) }
            }
            4 => {
                // Moves a key from one lease to another, and may revoke the first.
                let other = self.leases[rng.index(self.leases.len())].id;
                let key = keys::key(rng.below(self.keys));
                let first = self.put_under(rng, key.clone(), lease);
                let under = if rng.permille(200) { 0 } else { other };
                let second = self.put_under(rng, key.clone(), under);
                self.script.push_back(second);
                if rng.coin() {
                    self.lost(lease);
                    self.script.push_back(Request::LeaseRevoke { id: lease });
                }
                self.script.push_back(Request::get(key));
                Step::Ask(first)
            }
            5 => {
                for number in 0..self.keys.min(4) {
                    let put = self.put_under(rng, keys::key(number), lease);
                    self.script.push_back(put);
                }
                Step::Ask(self.script.pop_front().expect("there is at least one key"))
            }
            _ => Step::TransferLeadership,
        }
    }

    fn use_former_lease(&mut self, rng: &mut Rng) -> Step {
        let (id, key) = (
            *rng.pick(&self.former_leases[self.former_leases.len().saturating_sub(3)..]),
            keys::key(rng.below(self.keys)),
        );
        match rng.weighted(&[3, 1, 1, 1]) {
            0 => Step::Ask(Request::LeaseGrant { id, ttl: rng.between(1, 3) as i64 }),
            1 => Step::Ask(Request::LeaseRevoke { id }),
            2 => Step::Ask(self.put_under(rng, key, id)),
            _ => Step::KeepAlive(id),
        }
    }

    fn grant(&mut self, rng: &mut Rng) -> Step {
        self.next_lease += 1;
        let id = Workload::lease_id(rng, self.client, self.next_lease);
        let request = Request::LeaseGrant { id, ttl: rng.weighted(&[5, 3, 2]) as i64 + 1 };
        if rng.permille(250) { Step::Race { request, lease: id } } else { Step::Ask(request) }
    }

    fn next_request(&mut self, rng: &mut Rng) -> Request {
        let kind = rng.weighted(&self.mix.kv_weights());
        let number = rng.below(self.keys);
        let key = keys::key(number);
        match kind {
            0 => Request::Put(PutRequest {
                key,
                value: self.value(rng),
                prev_kv: rng.permille(200),
                ..PutRequest::default()
            }),
            1 => Request::get(key),
            2 => Request::Range(RangeRequest { key, serializable: true, ..RangeRequest::default() }),
            3 => Request::Range(RangeRequest {
                limit: rng.below(3) as i64,
                serializable: rng.permille(100),
                ..Workload::all_keys()
            }),
            4 => Request::Delete(DeleteRequest { key, prev_kv: rng.coin(), ..DeleteRequest::default() }),
            5 => Request::Delete(DeleteRequest { key, range_end: b"l".to_vec(), prev_kv: rng.coin() }),
            6 => Request::Txn(TxnRequest {
                compares: vec![Compare {
                    key: key.clone(),
                    range_end: Vec::new(),
                    target: CompareTarget::ModRevision(self.seen[number as usize]),
                    result: CompareResult::Equal,
                }],
                success: vec![Request::put(key.clone(), self.value(rng))],
                failure: vec![Request::get(key)],
            }),
            7 => {
                let other = keys::key((number + 1) % self.keys.max(2));
                Request::Txn(TxnRequest {
                    compares: Vec::new(),
                    success: vec![
                        Request::get(key.clone()),
                        Request::put(key, self.value(rng)),
                        Request::delete(other.clone()),
                        Request::get(other),
                    ],
                    failure: Vec::new(),
                })
            }
            8 => {
                let back = rng.below(20) as i64;
                let revision = (self.revision - back).max(0);
                Request::Range(RangeRequest { revision, serializable: rng.coin(), ..Workload::all_keys() })
            }
            9 => {
                let behind = (self.revision - rng.between(1, 30) as i64).max(1);
                // Compacting at the revision of a delete is a special case.
                let exact = self.deleted > 0 && rng.permille(700);
                self.compacted = if exact { std::mem::take(&mut self.deleted) } else { behind };
                Request::Compact { revision: self.compacted }
            }
            10 => self.batch(rng),
            12 => Request::Range(self.query(rng)),
            13 => Request::Put(self.any_put(rng, key, 400)),
            14 => Request::Delete(self.delete_interval(rng)),
            15 => Request::Txn(self.nested(rng)),
            _ => {
                let revision = (self.compacted - 2 + rng.below(4) as i64).max(1);
                Request::Txn(TxnRequest {
                    compares: Vec::new(),
                    success: vec![
                        Request::Range(RangeRequest {
                            key: key.clone(),
                            revision,
                            ..RangeRequest::default()
                        }),
                        Request::put(key, self.value(rng)),
                    ],
                    failure: Vec::new(),
                })
            }
        }
    }

    fn batch(&mut self, rng: &mut Rng) -> Request {
        let mut success = Vec::new();
        for number in 0..self.keys {
            if rng.permille(700) {
                success.push(Request::put(keys::key(number), self.value(rng)));
            }
        }
        if rng.permille(300) {
            // An open-ended range is not covered by the rule that a transaction changes no key twice.
            let key = keys::key(rng.below(self.keys));
            success.push(Request::Delete(DeleteRequest { key, range_end: vec![0], prev_kv: rng.coin() }));
        }
        Request::Txn(TxnRequest { compares: Vec::new(), success, failure: Vec::new() })
    }

    /// Forgets a lease that is gone, or that the client is about to revoke.
    pub fn lost(&mut self, lease: i64) {
        self.former_leases.extend(self.leases.extract_if(.., |held| held.id == lease).map(|held| held.id));
    }

    /// Updates what this client knows.
    pub fn saw(&mut self, response: &Response) {
        self.revision = self.revision.max(response.revision());
        match response {
            Response::Range(range) => {
                for kv in &range.kvs {
                    let number = std::str::from_utf8(&kv.key).ok().and_then(|key| key.strip_prefix('k'));
                    if let Some(seen) = number
                        .and_then(|number| number.parse().ok())
                        .and_then(|n: usize| self.seen.get_mut(n))
                    {
                        *seen = (*seen).max(kv.mod_revision);
                    }
                }
            }
            Response::Delete(delete) if delete.deleted > 0 => self.deleted = delete.revision,
            Response::LeaseGrant { id, ttl, .. } => self.granted = Some((*id, *ttl)),
            Response::Txn(txn) => txn.responses.iter().for_each(|response| self.saw(response)),
            _ => {}
        }
    }
}
