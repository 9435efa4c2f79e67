//! A sequential etcd, written to be obviously right: it keeps the whole contents of every revision.

use std::collections::BTreeMap;

use super::Model;
use crate::{
    check::wgl::Call,
    history::{
        ClientError, Compare, CompareResult, CompareTarget, DeleteRequest, DeleteResponse, History, KeyValue,
        Outcome, PutRequest, PutResponse, RangeRequest, RangeResponse, Request, Response, TxnRequest,
        TxnResponse, is_in_interval,
    },
};

type Contents = BTreeMap<Vec<u8>, KeyValue>;

/// The contents of every revision that is not compacted.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Keyspace {
    /// Contents by revision. The last one is current.
    revisions: BTreeMap<i64, Contents>,
    /// The compacted revision; -1 before the first compaction.
    compacted: i64,
    leases: BTreeMap<i64, i64>,
}

impl Default for Keyspace {
    fn default() -> Self {
        Self { revisions: BTreeMap::from([(1, Contents::new())]), compacted: -1, leases: BTreeMap::new() }
    }
}

impl Keyspace {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn revision(&self) -> i64 {
        *self.revisions.keys().next_back().expect("there is always a present")
    }

    /// The current contents.
    pub fn contents(&self) -> &BTreeMap<Vec<u8>, KeyValue> {
        &self.revisions[&self.revision()]
    }

    /// Executes a request like etcd. The outcome is never unknown, and a failed request changes nothing.
    pub fn execute(&mut self, request: &Request) -> Outcome {
        match self.try_execute(request) {
            Ok(response) => Outcome::Ok(response),
            Err(error) => Outcome::Failed(error),
        }
    }

    /// Deletes the lease and its keys. Returns whether there were any keys.
    pub fn expire(&mut self, lease: i64) -> bool {
        self.leases.remove(&lease);
        let mut execution = Execution::of(self);
        execution.remove(|kv| kv.lease == lease);
        let after = execution.finish();
        self.adopt(after)
    }

    fn adopt(&mut self, after: Option<Contents>) -> bool {
        let revision = self.revision() + 1;
        let changed = after.is_some();
        self.revisions.extend(after.map(|contents| (revision, contents)));
        changed
    }

    fn try_execute(&mut self, request: &Request) -> Result<Response, ClientError> {
        match request {
            Request::Range(_) | Request::Put(_) | Request::Delete(_) | Request::Txn(_) => {
                self.check_preconditions(request, matches!(request, Request::Txn(_)))?;
                let mut execution = Execution::of(self);
                let response = execution.run(request);
                let after = execution.finish();
                self.adopt(after);
                Ok(response)
            }
            Request::Compact { revision } => {
                if *revision <= self.compacted {
                    return Err(ClientError::Compacted);
                }
                if *revision > self.revision() {
                    return Err(ClientError::FutureRevision);
                }
                self.compacted = *revision;
                self.revisions.retain(|at, _| at >= revision);
                Ok(Response::Compact { revision: self.revision() })
            }
            Request::LeaseGrant { id, ttl } => {
                let id =
                    if *id == 0 { self.leases.keys().next_back().map_or(1, |last| last + 1) } else { *id };
                if self.leases.contains_key(&id) {
                    return Err(ClientError::Other("etcdserver: lease already exists".into()));
                }
                self.leases.insert(id, *ttl);
                Ok(Response::LeaseGrant { revision: self.revision(), id, ttl: *ttl })
            }
            Request::LeaseRevoke { id } => {
                if !self.leases.contains_key(id) {
                    return Err(ClientError::LeaseNotFound);
                }
                self.expire(*id);
                Ok(Response::LeaseRevoke { revision: self.revision() })
            }
        }
    }

    /// Finds the errors with which etcd rejects a request before it changes anything.
    fn check_preconditions(&self, request: &Request, in_txn: bool) -> Result<(), ClientError> {
        match request {
            Request::Range(range) => {
                let names_one = if in_txn { range.revision != 0 } else { range.revision > 0 };
                if names_one && range.revision > self.revision() {
                    return Err(ClientError::FutureRevision);
                }
                if names_one && range.revision < self.compacted {
                    return Err(ClientError::Compacted);
                }
                Ok(())
            }
            Request::Put(put) => {
                if !in_txn && put.lease != 0 && !self.leases.contains_key(&put.lease) {
                    return Err(ClientError::LeaseNotFound);
                }
                if (put.ignore_value || put.ignore_lease) && !self.contents().contains_key(&put.key) {
                    return Err(ClientError::KeyNotFound);
                }
                if put.lease != 0 && !self.leases.contains_key(&put.lease) {
                    return Err(ClientError::LeaseNotFound);
                }
                Ok(())
            }
            Request::Txn(txn) => {
                let (_, branch) = choose(self.contents(), txn);
                branch.iter().try_for_each(|op| self.check_preconditions(op, true))
            }
            Request::Delete(_)
            | Request::Compact { .. }
            | Request::LeaseGrant { .. }
            | Request::LeaseRevoke { .. } => Ok(()),
        }
    }
}

/// A request that is being executed.
struct Execution<'a> {
    before: i64,
    past: &'a BTreeMap<i64, Contents>,
    contents: Contents,
    changed: bool,
}

impl<'a> Execution<'a> {
    fn of(keyspace: &'a Keyspace) -> Self {
        Self {
            before: keyspace.revision(),
            past: &keyspace.revisions,
            contents: keyspace.contents().clone(),
            changed: false,
        }
    }

    /// The new contents, if they have changed.
    fn finish(self) -> Option<Contents> {
        self.changed.then_some(self.contents)
    }

    fn reached(&self) -> i64 {
        self.before + i64::from(self.changed)
    }

    fn run(&mut self, request: &Request) -> Response {
        match request {
            Request::Range(range) => Response::Range(self.range(range)),
            Request::Put(put) => Response::Put(self.put(put)),
            Request::Delete(delete) => Response::Delete(self.delete(delete)),
            Request::Txn(txn) => {
                let mut response = self.txn(&self.past[&self.before], txn);
                response.revision = self.reached();
                Response::Txn(response)
            }
            // These requests cannot be in a transaction, and `try_execute` handles them alone.
            Request::Compact { .. } | Request::LeaseGrant { .. } | Request::LeaseRevoke { .. } => {
                Response::LeaseRevoke { revision: self.reached() }
            }
        }
    }

    fn range(&self, request: &RangeRequest) -> RangeResponse {
        let contents = if request.revision > 0 { &self.past[&request.revision] } else { &self.contents };
        let mut kvs: Vec<KeyValue> = contents
            .values()
            .filter(|kv| is_in_interval(&kv.key, &request.key, &request.range_end))
            .cloned()
            .collect();
        let mut response =
            RangeResponse { revision: self.reached(), count: kvs.len() as i64, ..Default::default() };
        if request.count_only {
            return response;
        }
        kvs = request.arrange(kvs, |kv| kv.into());
        response.more = kvs.len() > request.limit();
        kvs.truncate(request.limit());
        if request.keys_only {
            kvs.iter_mut().for_each(|kv| kv.value.clear());
        }
        response.kvs = kvs;
        response
    }

    fn put(&mut self, request: &PutRequest) -> PutResponse {
        let old = self.contents.get(&request.key).cloned();
        let revision = self.before + 1;
        let fresh = KeyValue { key: request.key.clone(), create_revision: revision, ..Default::default() };
        let mut new = old.clone().unwrap_or(fresh);
        new.mod_revision = revision;
        new.version += 1;
        if !request.ignore_value {
            new.value = request.value.clone();
        }
        if !request.ignore_lease {
            new.lease = request.lease;
        }
        self.contents.insert(request.key.clone(), new);
        self.changed = true;
        PutResponse { revision, prev_kv: old.filter(|_| request.prev_kv) }
    }

    fn delete(&mut self, request: &DeleteRequest) -> DeleteResponse {
        let removed = self.remove(|kv| is_in_interval(&kv.key, &request.key, &request.range_end));
        DeleteResponse {
            revision: self.reached(),
            deleted: removed.len() as i64,
            prev_kvs: if request.prev_kv { removed } else { Vec::new() },
        }
    }

    fn remove(&mut self, is_removed: impl Fn(&KeyValue) -> bool) -> Vec<KeyValue> {
        let removed: Vec<KeyValue> = self.contents.values().filter(|kv| is_removed(kv)).cloned().collect();
        self.contents.retain(|_, kv| !is_removed(kv));
        self.changed |= !removed.is_empty();
        removed
    }

    fn txn(&mut self, before: &'a Contents, request: &TxnRequest) -> TxnResponse {
        let (succeeded, branch) = choose(before, request);
        let responses = branch
            .iter()
            .map(|op| match op {
                // etcd returns an empty header for a nested transaction.
                Request::Txn(inner) => Response::Txn(self.txn(before, inner)),
                op => self.run(op),
            })
            .collect();
        TxnResponse { revision: 0, succeeded, responses }
    }
}

fn choose<'r>(before: &Contents, request: &'r TxnRequest) -> (bool, &'r [Request]) {
    let succeeded = request.compares.iter().all(|compare| holds(before, compare));
    (succeeded, request.branch(succeeded))
}

fn holds(before: &Contents, compare: &Compare) -> bool {
    let found: Vec<&KeyValue> =
        before.values().filter(|kv| is_in_interval(&kv.key, &compare.key, &compare.range_end)).collect();
    if found.is_empty() {
        let nothing = KeyValue::default();
        return !matches!(compare.target, CompareTarget::Value(_)) && holds_for(&nothing, compare);
    }
    found.into_iter().all(|kv| holds_for(kv, compare))
}

fn holds_for(kv: &KeyValue, compare: &Compare) -> bool {
    let ordering = match &compare.target {
        CompareTarget::Version(given) => kv.version.cmp(given),
        CompareTarget::CreateRevision(given) => kv.create_revision.cmp(given),
        CompareTarget::ModRevision(given) => kv.mod_revision.cmp(given),
        CompareTarget::Lease(given) => kv.lease.cmp(given),
        CompareTarget::Value(given) => kv.value.cmp(given),
    };
    match compare.result {
        CompareResult::Equal => ordering.is_eq(),
        CompareResult::NotEqual => ordering.is_ne(),
        CompareResult::Greater => ordering.is_gt(),
        CompareResult::Less => ordering.is_lt(),
    }
}

/// [`Keyspace`] as a model for the general checker.
#[derive(Clone, Copy, Debug, Default)]
pub struct Etcd;

impl Model for Etcd {
    type State = Keyspace;
    type Op = Request;
    type Ret = Outcome;
    /// A history has one part, since revisions connect all keys.
    type Part = ();

    fn init(&self) -> Keyspace {
        Keyspace::new()
    }

    fn step(
        &self,
        state: &Keyspace,
        op: &Request,
        ret: Option<&Outcome>,
    ) -> impl IntoIterator<Item = Keyspace> {
        let mut after = state.clone();
        let mut answer = match (op, ret) {
            // The server chose the ID.
            (Request::LeaseGrant { id: 0, ttl }, Some(Outcome::Ok(Response::LeaseGrant { id, .. }))) => {
                after.execute(&Request::LeaseGrant { id: *id, ttl: *ttl })
            }
            _ => after.execute(op),
        };
        if let Some(ret) = ret {
            accept_free_choices(&mut answer, ret);
            if answer != *ret {
                return None;
            }
        }
        Some(after)
    }

    fn part(&self, _op: &Request) {}
}

/// Accepts a longer TTL than requested, which a server may grant, and headers of operations that were not recorded.
fn accept_free_choices(answer: &mut Outcome, recorded: &Outcome) {
    fn inner(answer: &mut Response, recorded: &Response) {
        match (answer, recorded) {
            (Response::Range(answer), Response::Range(recorded)) if recorded.revision == 0 => {
                answer.revision = 0
            }
            (Response::Put(answer), Response::Put(recorded)) if recorded.revision == 0 => answer.revision = 0,
            (Response::Delete(answer), Response::Delete(recorded)) if recorded.revision == 0 => {
                answer.revision = 0
            }
            (Response::Txn(answer), Response::Txn(recorded)) => below(answer, recorded),
            _ => {}
        }
    }
    fn below(answer: &mut TxnResponse, recorded: &TxnResponse) {
        answer
            .responses
            .iter_mut()
            .zip(&recorded.responses)
            .for_each(|(answer, recorded)| inner(answer, recorded));
    }
    let (Outcome::Ok(answer), Outcome::Ok(recorded)) = (answer, recorded) else { return };
    match (answer, recorded) {
        (Response::Txn(answer), Response::Txn(recorded)) => below(answer, recorded),
        (Response::LeaseGrant { ttl, .. }, Response::LeaseGrant { ttl: recorded, .. }) => {
            *ttl = (*ttl).max(*recorded)
        }
        _ => {}
    }
}

/// The calls of a history for the general checker. Serializable reads, which may be stale, and errors that say nothing
/// about the store are left out.
pub fn calls(history: &History) -> Vec<Call<Request, Outcome>> {
    history
        .ops()
        .iter()
        .filter(|op| !(op.request.is_serializable() && op.response().is_some()))
        .filter_map(|op| {
            let answer = match &op.outcome {
                Outcome::Failed(ClientError::Other(_)) => return None,
                Outcome::Unknown(_) => None,
                known => Some((op.ret?, known.clone())),
            };
            Some(Call { call: op.call, op: op.request.clone(), answer })
        })
        .collect()
}

#[cfg(test)]
mod tests;
