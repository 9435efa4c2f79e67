//! Generates histories that are legal by construction: a sequential execution on the plain model, with longer
//! intervals, lost responses, and requests that are delayed or never executed. Every choice is a byte, so that proptest
//! can shrink.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    history::{
        Compare, CompareResult, CompareTarget, DeleteRequest, History, OpId, Outcome, PutRequest,
        RangeRequest, Request, SortOrder, SortTarget, TxnRequest,
    },
    model::etcd::Keyspace,
};

/// The choices of one operation.
pub type Bytes = [u8; 28];

/// The features that the generator may use.
#[derive(Clone, Copy, Debug)]
pub struct Features {
    pub keys: usize,
    /// Every put writes another value; otherwise values often repeat.
    pub has_unique_values: bool,
    /// How many of 16 operations have an unknown outcome.
    pub unknown_in_16: usize,
    pub has_serializable: bool,
    pub has_compaction: bool,
    pub has_leases: bool,
    pub has_expiry: bool,
    /// Puts with `ignore_value` that may fail for a missing key.
    pub has_errors: bool,
}

pub const FULL: Features = Features {
    keys: 4,
    has_unique_values: true,
    unknown_in_16: 4,
    has_serializable: true,
    has_compaction: true,
    has_leases: true,
    has_expiry: true,
    has_errors: true,
};

/// Histories that the general checker checks by exactly the same rules.
pub const PLAIN: Features = Features {
    keys: 2,
    has_unique_values: false,
    unknown_in_16: 7,
    has_serializable: false,
    has_compaction: false,
    has_leases: false,
    has_expiry: false,
    has_errors: false,
};

struct Rng<'a>(std::slice::Iter<'a, u8>);

impl Rng<'_> {
    /// Returns 0 once the bytes are used up.
    fn below(&mut self, n: usize) -> usize {
        self.0.next().map_or(0, |&byte| usize::from(byte) % n)
    }

    fn one_in(&mut self, n: usize) -> bool {
        self.below(n) == n - 1
    }
}

struct Generator<'c> {
    features: &'c Features,
    history: History,
    store: Keyspace,
    /// A lagging member.
    follower: Keyspace,
    /// Requests without a response that may be executed later.
    delayed: Vec<(OpId, Request)>,
    values: u32,
    leases: Vec<i64>,
    changed: Changed,
}

/// The keys that each revision changed.
pub type Changed = BTreeMap<i64, Vec<Vec<u8>>>;

pub fn generate(features: &Features, script: &[Bytes]) -> History {
    generate_with_changes(features, script).0
}

pub fn generate_with_changes(features: &Features, script: &[Bytes]) -> (History, Changed) {
    let mut generator = Generator {
        features,
        history: History::new(),
        store: Keyspace::new(),
        follower: Keyspace::new(),
        delayed: Vec::new(),
        values: 0,
        leases: Vec::new(),
        changed: Changed::new(),
    };
    for (n, bytes) in script.iter().enumerate() {
        generator.step(100 * (n as u64 + 1), &mut Rng(bytes.iter()));
    }
    (generator.history, generator.changed)
}

impl Generator<'_> {
    fn step(&mut self, now: u64, rng: &mut Rng<'_>) {
        let request = self.request(rng);
        let (early, late) = (rng.below(250) as u64, rng.below(250) as u64);
        let client = rng.below(4) as u32;
        let fate = rng.below(16);
        let call = now.saturating_sub(early);
        if rng.one_in(3) {
            self.follower = self.store.clone();
        }
        if !self.delayed.is_empty() && rng.one_in(3) {
            let (_, request) = self.delayed.remove(0);
            self.execute(&request);
        }
        if self.features.has_expiry && !self.leases.is_empty() && rng.one_in(8) {
            let lease = self.leases.remove(0);
            self.write(|store| store.expire(lease));
        }
        let id = self.history.call(client, call, request.clone());
        if fate + self.features.unknown_in_16 < 16 {
            let outcome = if request.is_serializable() && self.features.has_serializable {
                self.follower.execute(&request)
            } else {
                self.execute(&request)
            };
            self.history.ret(id, now + late, outcome);
            return;
        }
        match fate % 4 {
            // Executed, and the response got lost.
            0 | 1 => {
                self.execute(&request);
            }
            // Executed some time later, or never.
            2 => self.delayed.push((id, request)),
            // Never executed.
            _ => {}
        }
        if rng.one_in(2) {
            self.history.ret(id, now + late, Outcome::Unknown("etcdserver: request timed out".into()));
        }
    }

    fn execute(&mut self, request: &Request) -> Outcome {
        let outcome = self.write(|store| store.execute(request));
        if let (Request::LeaseGrant { id, .. }, Outcome::Ok(_)) = (request, &outcome) {
            self.leases.push(*id);
        }
        outcome
    }

    fn write<T>(&mut self, write: impl FnOnce(&mut Keyspace) -> T) -> T {
        let before = self.store.contents().clone();
        let result = write(&mut self.store);
        let after = self.store.contents();
        let keys: BTreeSet<&Vec<u8>> = before.keys().chain(after.keys()).collect();
        let changed: Vec<Vec<u8>> =
            keys.into_iter().filter(|&key| before.get(key) != after.get(key)).cloned().collect();
        if !changed.is_empty() {
            self.changed.insert(self.store.revision(), changed);
        }
        result
    }

    fn key(&self, rng: &mut Rng<'_>) -> Vec<u8> {
        vec![b'a' + rng.below(self.features.keys) as u8]
    }

    fn interval(&self, rng: &mut Rng<'_>) -> (Vec<u8>, Vec<u8>) {
        match rng.below(4) {
            0 => (vec![0], vec![0]),
            1 => (self.key(rng), vec![0]),
            2 => (b"a".to_vec(), self.key(rng)),
            _ => (self.key(rng), Vec::new()),
        }
    }

    fn value(&mut self, rng: &mut Rng<'_>) -> Vec<u8> {
        if self.features.has_unique_values {
            self.values += 1;
            return format!("v{}", self.values).into_bytes();
        }
        vec![b'x' + rng.below(2) as u8]
    }

    fn revision(&self, rng: &mut Rng<'_>) -> i64 {
        let back = rng.below(4) as i64;
        (self.store.revision() - back).max(0)
    }

    fn range(&mut self, rng: &mut Rng<'_>) -> RangeRequest {
        let (key, range_end) = if rng.one_in(3) { self.interval(rng) } else { (self.key(rng), Vec::new()) };
        let mut request = RangeRequest { key, range_end, ..Default::default() };
        match rng.below(10) {
            0 => request.limit = 1 + rng.below(2) as i64,
            1 => request.count_only = true,
            2 => request.keys_only = true,
            3 => request.revision = self.revision(rng),
            4 => request.serializable = self.features.has_serializable,
            5 => self.arrange(rng, &mut request),
            _ => {}
        }
        request
    }

    fn arrange(&mut self, rng: &mut Rng<'_>, request: &mut RangeRequest) {
        request.limit = rng.below(3) as i64;
        request.sort_order = [SortOrder::None, SortOrder::Ascend, SortOrder::Descend][rng.below(3)];
        let targets = [
            SortTarget::Key,
            SortTarget::Version,
            SortTarget::CreateRevision,
            SortTarget::ModRevision,
            SortTarget::Value,
        ];
        // The general checker does not allow for etcd's unstable sort. It must accept `PLAIN` histories, which have
        // repeated values, so such histories sort only by key.
        let known = if self.features.has_unique_values { targets.len() } else { 1 };
        request.sort_target = targets[rng.below(known)];
        match rng.below(6) {
            0 => request.min_mod_revision = self.revision(rng),
            1 => request.max_mod_revision = self.revision(rng),
            2 => request.min_create_revision = self.revision(rng),
            3 => request.max_create_revision = self.revision(rng),
            _ => {}
        }
    }

    fn put(&mut self, rng: &mut Rng<'_>) -> PutRequest {
        let mut request = PutRequest {
            key: self.key(rng),
            value: self.value(rng),
            prev_kv: rng.one_in(3),
            ..Default::default()
        };
        if self.features.has_leases && rng.one_in(3) {
            request.lease = 1 + rng.below(3) as i64;
        }
        if self.features.has_errors && rng.one_in(8) {
            request.ignore_value = true;
            request.value.clear();
        }
        request
    }

    fn delete(&mut self, rng: &mut Rng<'_>) -> DeleteRequest {
        let (key, range_end) = if rng.one_in(3) { self.interval(rng) } else { (self.key(rng), Vec::new()) };
        DeleteRequest { key, range_end, prev_kv: rng.one_in(2) }
    }

    fn compare(&mut self, rng: &mut Rng<'_>) -> Compare {
        let (key, range_end) = if rng.one_in(4) { self.interval(rng) } else { (self.key(rng), Vec::new()) };
        let target = match rng.below(5) {
            0 => CompareTarget::Version(rng.below(3) as i64),
            1 => CompareTarget::CreateRevision(if rng.one_in(2) { 0 } else { self.revision(rng) }),
            2 => CompareTarget::ModRevision(self.revision(rng)),
            3 => CompareTarget::Value(
                self.store.contents().get(&key).map_or(b"x".to_vec(), |kv| kv.value.clone()),
            ),
            _ => CompareTarget::Lease(rng.below(2) as i64),
        };
        let result = match rng.below(4) {
            0 => CompareResult::Greater,
            1 => CompareResult::Less,
            2 => CompareResult::NotEqual,
            _ => CompareResult::Equal,
        };
        Compare { key, range_end, target, result }
    }

    /// Branches without two writes to one key, as etcd demands.
    fn branch(&mut self, rng: &mut Rng<'_>, depth: usize) -> Vec<Request> {
        match rng.below(6) {
            0 => Vec::new(),
            1 => vec![Request::Range(self.range(rng))],
            2 => vec![Request::Put(self.put(rng)), Request::get("a"), Request::get("b")],
            3 => vec![Request::Delete(self.delete(rng)), Request::Range(self.range(rng))],
            4 if depth == 0 => {
                let inner = Request::Txn(self.txn(rng, 1));
                vec![Request::Range(self.range(rng)), inner]
            }
            _ => vec![Request::put("a", self.value(rng)), Request::put("b", self.value(rng))],
        }
    }

    fn txn(&mut self, rng: &mut Rng<'_>, depth: usize) -> TxnRequest {
        let compares = (0..rng.below(3)).map(|_| self.compare(rng)).collect();
        TxnRequest { compares, success: self.branch(rng, depth), failure: self.branch(rng, depth) }
    }

    fn request(&mut self, rng: &mut Rng<'_>) -> Request {
        match rng.below(16) {
            0..=3 => Request::Range(self.range(rng)),
            4..=8 => Request::Put(self.put(rng)),
            9 | 10 => Request::Delete(self.delete(rng)),
            11 if self.features.has_compaction => Request::Compact { revision: self.revision(rng) },
            12 if self.features.has_leases => Request::LeaseGrant { id: 1 + rng.below(3) as i64, ttl: 5 },
            13 if self.features.has_leases => Request::LeaseRevoke { id: 1 + rng.below(3) as i64 },
            _ => Request::Txn(self.txn(rng, 0)),
        }
    }
}
