//! The requests of clients. There are few keys, so that clients conflict, and unique values, so that every read
//! identifies the write it saw.
mod api;

pub use api::interval;

use detcd_jepsen_like::history::{
    Compare, CompareResult, CompareTarget, DeleteRequest, PutRequest, RangeRequest, Request, Response,
    TxnRequest,
};
use detcd_runtime_sim::Rng;
use serde::{Deserialize, Serialize};
use std::{collections::VecDeque, fmt};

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
    /// Transactions inside each other, with comparisons of every kind.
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
    pub fn only_puts_and_gets(&self) -> Mix {
        Mix {
            put: self.put.max(1),
            get: self.get.max(1),
            serializable_get: 0,
            range: 0,
            delete: 0,
            delete_range: 0,
            compare_and_put: 0,
            transfer: 0,
            old_get: 0,
            compact: 0,
            batch: 0,
            old_transaction: 0,
            lease: 0,
            query: 0,
            update: 0,
            delete_interval: 0,
            nested: 0,
        }
    }

    /// Leaves out some kinds: a run that does one thing often finds bugs that a balanced one does not.
    pub fn draw(rng: &mut Rng) -> Mix {
        let mut weight = |low: u64, high: u64, out_permille: u64| {
            let out = rng.permille(out_permille);
            let drawn = rng.between(low, high);
            if out { 0 } else { drawn }
        };
        Mix {
            put: weight(10, 60, 0),
            get: weight(10, 60, 50),
            serializable_get: weight(1, 10, 400),
            range: weight(1, 10, 300),
            delete: weight(1, 15, 300),
            delete_range: weight(1, 3, 600),
            compare_and_put: weight(1, 30, 300),
            transfer: weight(1, 10, 500),
            old_get: weight(1, 6, 500),
            compact: weight(1, 4, 600),
            batch: weight(1, 8, 600),
            old_transaction: weight(1, 8, 600),
            lease: weight(1, 20, 500),
            query: 0,
            update: 0,
            delete_interval: 0,
            nested: 0,
        }
    }
}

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
    /// Otherwise it expires.
    is_renewed: bool,
}

/// Appends a number in decimal. Clients name keys and values all the time, and `format!` costs several times as much.
fn push_number(text: &mut Vec<u8>, number: u64) {
    if number >= 10 {
        push_number(text, number / 10);
    }
    text.push(b'0' + (number % 10) as u8);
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
    /// The lease granted last, with its time to live in seconds.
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
            granted: None,
            script: VecDeque::new(),
            revision: 0,
            deleted: 0,
            compacted: 0,
            seen: vec![0; keys as usize],
        }
    }

    pub fn key(number: u64) -> Vec<u8> {
        let mut key = Vec::with_capacity(8);
        key.push(b'k');
        push_number(&mut key, number);
        key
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
        let mix = &self.mix;
        let others = mix.put
            + mix.get
            + mix.serializable_get
            + mix.range
            + mix.delete
            + mix.delete_range
            + mix.compare_and_put
            + mix.transfer
            + mix.old_get
            + mix.compact
            + mix.batch
            + mix.old_transaction
            + mix.query
            + mix.update
            + mix.delete_interval
            + mix.nested;
        match rng.weighted(&[others, mix.lease]) {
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
        let held = self.leases.get(rng.index(self.leases.len())).copied();
        let Some(Held { id: lease, is_renewed }) = held else { return self.grant(rng) };
        match rng.weighted(&[20, 30, 25, 8, 8, 8, 1]) {
            0 => self.grant(rng),
            1 => {
                let key = Workload::key(rng.below(self.keys));
                Step::Ask(self.put_under(rng, key, lease))
            }
            2 if is_renewed => Step::KeepAlive(lease),
            2 => Step::Ask(Request::get(Workload::key(rng.below(self.keys)))),
            3 => {
                self.lost(lease);
                let request = Request::LeaseRevoke { id: lease };
                if rng.coin() { Step::Race { request, lease } } else { Step::Ask(request) }
            }
            4 => {
                // Moves a key from one lease to another, and may revoke the first.
                let other = self.leases[rng.index(self.leases.len())].id;
                let key = Workload::key(rng.below(self.keys));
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
                    let put = self.put_under(rng, Workload::key(number), lease);
                    self.script.push_back(put);
                }
                Step::Ask(self.script.pop_front().expect("there is at least one key"))
            }
            _ => Step::TransferLeadership,
        }
    }

    fn grant(&mut self, rng: &mut Rng) -> Step {
        self.next_lease += 1;
        let id = Workload::lease_id(rng, self.client, self.next_lease);
        let request = Request::LeaseGrant { id, ttl: rng.weighted(&[5, 3, 2]) as i64 + 1 };
        if rng.permille(250) { Step::Race { request, lease: id } } else { Step::Ask(request) }
    }

    fn next_request(&mut self, rng: &mut Rng) -> Request {
        let mix = &self.mix;
        let kind = rng.weighted(&[
            mix.put,
            mix.get,
            mix.serializable_get,
            mix.range,
            mix.delete,
            mix.delete_range,
            mix.compare_and_put,
            mix.transfer,
            mix.old_get,
            mix.compact,
            mix.batch,
            mix.old_transaction,
            mix.query,
            mix.update,
            mix.delete_interval,
            mix.nested,
        ]);
        let number = rng.below(self.keys);
        let key = Workload::key(number);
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
                let other = Workload::key((number + 1) % self.keys.max(2));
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
                success.push(Request::put(Workload::key(number), self.value(rng)));
            }
        }
        if rng.permille(300) {
            // An open-ended range is not covered by the rule that a transaction changes no key twice.
            let key = Workload::key(rng.below(self.keys));
            success.push(Request::Delete(DeleteRequest { key, range_end: vec![0], prev_kv: rng.coin() }));
        }
        Request::Txn(TxnRequest { compares: Vec::new(), success, failure: Vec::new() })
    }

    /// The lease has ended.
    pub fn lost(&mut self, lease: i64) {
        self.leases.retain(|held| held.id != lease);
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
