//! Applies committed log entries.
use super::{Lease, Model, Row};
use bytes::Bytes;
use detcd_proto::{
    Message as _,
    etcdserverpb::{
        AlarmRequest, AlarmType, CompactionRequest, Compare, DeleteRangeRequest, InternalRaftRequest,
        LeaseCheckpointRequest, LeaseGrantRequest, PutRequest, RequestOp, TxnRequest,
        alarm_request::AlarmAction,
        compare::{CompareResult, CompareTarget, TargetUnion},
        request_op::Request,
    },
    mvccpb::KeyValue,
    raftpb::{Entry, EntryType},
};
use std::cmp::Ordering;

/// The longest lease, in seconds.
pub(super) const TTL_MAX: i64 = 9_000_000_000;

/// The entry holds a password instead of its hash, as before etcd 3.5. The model cannot hash it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unmodelled;

/// The reason why a transaction changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    Compacted,
    FutureRevision,
    LeaseNotFound,
    KeyNotFound,
}

/// The changes that one request makes in one revision.
struct Changes<'a> {
    model: &'a mut Model,
    main: i64,
    sub: i64,
}

impl Model {
    pub fn apply(&mut self, entry: &Entry) -> Result<(), Unmodelled> {
        if entry.r#type != i32::from(EntryType::EntryNormal) {
            return Ok(());
        }
        let data = entry.data.clone().unwrap_or_default();
        // Members before etcd 3.6 publish themselves in another message, which changes no key.
        let Ok(request) = InternalRaftRequest::decode(data) else { return Ok(()) };
        let is_corrupt = self.has_alarm(AlarmType::Corrupt);
        let is_full = self.has_alarm(AlarmType::Nospace);
        let (user, revision) =
            request.header.as_ref().map_or(("", 0), |it| (&it.username[..], it.auth_revision));
        self.auth.apply(entry.index, user, &request)?;
        // Only the member that a client calls checks the right to compact, to grant a lease or to change an alarm.
        let rights = self.rights(user, revision);
        let is_allowed = request.put.as_ref().is_none_or(|put| rights.may_put(put))
            && request.txn.as_ref().is_none_or(|txn| rights.may_run(txn))
            && request.delete_range.as_ref().is_none_or(|delete| rights.may_delete(delete))
            && request.lease_revoke.as_ref().is_none_or(|revoke| rights.may_change_lease(revoke.id));
        if !is_allowed {
            return Ok(());
        }
        if let Some(alarm) = request.alarm {
            self.alarm(&alarm);
        } else if let Some(checkpoint) = request.lease_checkpoint {
            self.checkpoint(&checkpoint);
        } else if is_corrupt {
            // Members may hold different data, so none changes it.
        } else if let Some(put) = request.put {
            if !is_full {
                self.run(&[Request::RequestPut(put)]);
            }
        } else if let Some(txn) = request.txn {
            if !is_full || !puts(&txn) {
                let mut path = Vec::new();
                self.choose(&txn, &mut path);
                self.run(&path);
            }
        } else if let Some(delete) = request.delete_range {
            self.run(&[Request::RequestDeleteRange(delete)]);
        } else if let Some(compaction) = request.compaction {
            self.compact(compaction);
        } else if let Some(grant) = request.lease_grant {
            if !is_full {
                self.grant(grant);
            }
        } else if let Some(revoke) = request.lease_revoke {
            self.revoke(revoke.id);
        }
        Ok(())
    }

    pub(super) fn has_alarm(&self, kind: AlarmType) -> bool {
        self.alarms.iter().any(|&(_, active)| active == i32::from(kind))
    }

    fn alarm(&mut self, request: &AlarmRequest) {
        let alarm = (request.member_id, request.alarm);
        if request.alarm == i32::from(AlarmType::None) {
            return;
        }
        match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Activate) => {
                self.alarms.insert(alarm);
            }
            Ok(AlarmAction::Deactivate) => {
                self.alarms.remove(&alarm);
            }
            Ok(AlarmAction::Get) | Err(_) => {}
        }
    }

    fn grant(&mut self, request: LeaseGrantRequest) {
        if request.id != 0 && request.ttl <= TTL_MAX {
            let ttl = request.ttl.max(self.ttl_min);
            self.leases.entry(request.id).or_insert(Lease { ttl, remaining_ttl: 0 });
        }
    }

    fn checkpoint(&mut self, request: &LeaseCheckpointRequest) {
        for noted in &request.checkpoints {
            if let Some(lease) = self.leases.get_mut(&noted.id) {
                lease.remaining_ttl = noted.remaining_ttl;
            }
        }
    }

    fn revoke(&mut self, id: i64) {
        if self.leases.remove(&id).is_some() {
            let keys: Vec<Bytes> = self.keys_of(id).into_iter().cloned().collect();
            let mut changes = self.begin();
            keys.into_iter().for_each(|key| changes.delete(key));
        }
    }

    fn compact(&mut self, request: CompactionRequest) {
        if request.revision > self.compacted && request.revision <= self.revision {
            self.compactions.insert(request.revision, self.compacted);
            self.compacted = request.revision;
        }
    }

    /// Collects the operations that the transaction executes. All comparisons, nested ones too, see the state before
    /// the transaction.
    fn choose(&self, txn: &TxnRequest, path: &mut Vec<Request>) {
        let branch = if self.succeeds(txn) { &txn.success } else { &txn.failure };
        for request in branch.iter().filter_map(|op| op.request.as_ref()) {
            match request {
                Request::RequestTxn(nested) => self.choose(nested, path),
                Request::RequestRange(_) | Request::RequestPut(_) | Request::RequestDeleteRange(_) => {
                    path.push(request.clone());
                }
            }
        }
    }

    /// Executes all operations in one revision, or none if one of them cannot succeed.
    pub(super) fn run(&mut self, path: &[Request]) {
        if self.check_path(path).is_err() {
            return;
        }
        let mut changes = self.begin();
        for request in path {
            match request {
                Request::RequestPut(put) => changes.put(put),
                Request::RequestDeleteRange(delete) => changes.delete_range(delete),
                Request::RequestRange(_) | Request::RequestTxn(_) => {}
            }
        }
    }

    /// Checks whether the transaction can be executed in this state.
    pub fn check(&self, txn: &TxnRequest) -> Result<(), Refusal> {
        let mut path = Vec::new();
        self.choose(txn, &mut path);
        self.check_path(&path)
    }

    fn check_path(&self, path: &[Request]) -> Result<(), Refusal> {
        let exists = |key: &Bytes, earlier: &[Request]| {
            let deletes = |request: &Request| matches!(request, Request::RequestDeleteRange(delete) if covers(delete, key));
            self.get(key, self.revision).is_some() && !earlier.iter().any(deletes)
        };
        path.iter().enumerate().try_for_each(|(index, request)| match request {
            Request::RequestRange(range) if range.revision > self.revision => Err(Refusal::FutureRevision),
            Request::RequestRange(range) if range.revision != 0 && range.revision < self.compacted => {
                Err(Refusal::Compacted)
            }
            Request::RequestPut(put) if put.lease != 0 && !self.leases.contains_key(&put.lease) => {
                Err(Refusal::LeaseNotFound)
            }
            Request::RequestPut(put)
                if (put.ignore_value || put.ignore_lease) && !exists(&put.key, &path[..index]) =>
            {
                Err(Refusal::KeyNotFound)
            }
            _ => Ok(()),
        })
    }

    /// Whether all comparisons of the transaction hold.
    pub fn succeeds(&self, txn: &TxnRequest) -> bool {
        txn.compare.iter().all(|guard| self.holds(guard))
    }

    fn holds(&self, guard: &Compare) -> bool {
        let pairs = self.range(&guard.key, &guard.range_end, self.revision);
        if pairs.is_empty() {
            // A key that does not exist has no value to compare, and 0 in every other field.
            return guard.target != i32::from(CompareTarget::Value)
                && has_result(guard, &KeyValue::default());
        }
        pairs.into_iter().all(|pair| has_result(guard, pair))
    }

    fn begin(&mut self) -> Changes<'_> {
        let main = self.revision + 1;
        Changes { model: self, main, sub: 0 }
    }
}

impl Changes<'_> {
    fn put(&mut self, request: &PutRequest) {
        let before = self.model.get(&request.key, self.main);
        let value = before.filter(|_| request.ignore_value).map_or(&request.value, |pair| &pair.value);
        let lease = before.filter(|_| request.ignore_lease).map_or(request.lease, |pair| pair.lease);
        let pair = KeyValue {
            key: request.key.clone(),
            value: value.clone(),
            lease,
            create_revision: before.map_or(self.main, |pair| pair.create_revision),
            mod_revision: self.main,
            version: before.map_or(0, |pair| pair.version) + 1,
        };
        self.add(Row { pair, is_tombstone: false });
    }

    fn delete(&mut self, key: Bytes) {
        self.add(Row { pair: KeyValue { key, ..KeyValue::default() }, is_tombstone: true });
    }

    fn delete_range(&mut self, request: &DeleteRangeRequest) {
        let pairs = self.model.range(&request.key, &request.range_end, self.main);
        let keys: Vec<Bytes> = pairs.into_iter().map(|pair| pair.key.clone()).collect();
        keys.into_iter().for_each(|key| self.delete(key));
    }

    fn add(&mut self, row: Row) {
        self.model.add((self.main, self.sub), row);
        self.model.revision = self.main;
        self.sub += 1;
    }
}

fn covers(delete: &DeleteRangeRequest, key: &Bytes) -> bool {
    match &delete.range_end[..] {
        [] => delete.key == key,
        [0] => delete.key <= key,
        end => delete.key <= key && key[..] < *end,
    }
}

/// Whether either branch can put a key, which takes space.
pub(super) fn puts(txn: &TxnRequest) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure);
    operations.any(|RequestOp { request }| match request {
        Some(Request::RequestPut(_)) => true,
        Some(Request::RequestTxn(nested)) => puts(nested),
        Some(Request::RequestRange(_) | Request::RequestDeleteRange(_)) | None => false,
    })
}

fn has_result(guard: &Compare, pair: &KeyValue) -> bool {
    let target = CompareTarget::try_from(guard.target);
    // An operand that is missing, or belongs to another target, is 0 or empty.
    let number = match (target, &guard.target_union) {
        (Ok(CompareTarget::Version), Some(TargetUnion::Version(number)))
        | (Ok(CompareTarget::Create), Some(TargetUnion::CreateRevision(number)))
        | (Ok(CompareTarget::Mod), Some(TargetUnion::ModRevision(number)))
        | (Ok(CompareTarget::Lease), Some(TargetUnion::Lease(number))) => *number,
        _ => 0,
    };
    let text = if let Some(TargetUnion::Value(text)) = &guard.target_union { &text[..] } else { &[] };
    let ordering = match target {
        Ok(CompareTarget::Version) => pair.version.cmp(&number),
        Ok(CompareTarget::Create) => pair.create_revision.cmp(&number),
        Ok(CompareTarget::Mod) => pair.mod_revision.cmp(&number),
        Ok(CompareTarget::Lease) => pair.lease.cmp(&number),
        Ok(CompareTarget::Value) => pair.value[..].cmp(text),
        Err(_) => Ordering::Equal,
    };
    match CompareResult::try_from(guard.result) {
        Ok(CompareResult::Equal) => ordering.is_eq(),
        Ok(CompareResult::NotEqual) => ordering.is_ne(),
        Ok(CompareResult::Greater) => ordering.is_gt(),
        Ok(CompareResult::Less) => ordering.is_lt(),
        Err(_) => true,
    }
}
