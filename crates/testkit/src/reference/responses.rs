//! The responses that etcd gives in a state of the reference model, which itself only keeps the state.
use super::{Model, Refusal, Row};
use bytes::Bytes;
use detcd_core::{ClientError, store::KeyspaceHash};
use detcd_proto::{
    Message as _,
    etcdserverpb::{
        DeleteRangeResponse, InternalRaftRequest, PutResponse, RangeRequest, RangeResponse, RequestOp,
        ResponseHeader, ResponseOp, TxnRequest, TxnResponse, request_op::Request, response_op::Response,
    },
    mvccpb::KeyValue,
    raftpb::Entry,
};
use std::collections::BTreeSet;

/// etcd remembers the hashes of this many compactions.
const HASHES_KEPT: usize = 10;

pub fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..Default::default() })
}

pub fn apply(model: &mut Model, request: &InternalRaftRequest) {
    model
        .apply(&Entry { data: Some(request.encode_to_vec().into()), ..Entry::default() })
        .expect("the request has no plain password");
}

/// A transaction without comparisons.
pub fn all_of(requests: &[Request]) -> TxnRequest {
    let success = requests.iter().map(|request| RequestOp { request: Some(request.clone()) }).collect();
    TxnRequest { success, ..TxnRequest::default() }
}

/// Rejects a revision that cannot be read. Revisions below 1 mean the current one.
fn readable(model: &Model, revision: i64) -> Result<(), ClientError> {
    if revision > model.revision {
        Err(ClientError::FutureRev)
    } else if revision > 0 && revision < model.compacted {
        Err(ClientError::Compacted)
    } else {
        Ok(())
    }
}

pub fn range(model: &Model, request: &RangeRequest) -> Result<RangeResponse, ClientError> {
    readable(model, request.revision)?;
    let at = if request.revision > 0 { request.revision } else { model.revision };
    let mut kvs: Vec<KeyValue> =
        model.range(&request.key, &request.range_end, at).into_iter().cloned().collect();
    let (header, count) = (header(model.revision), kvs.len() as i64);
    if request.count_only {
        return Ok(RangeResponse { header, count, ..Default::default() });
    }
    let RangeRequest { max_mod_revision, min_mod_revision, .. } = *request;
    let RangeRequest { max_create_revision, min_create_revision, .. } = *request;
    let filters = [max_mod_revision, min_mod_revision, max_create_revision, min_create_revision];
    let limit = request.limit.max(0) as usize;
    if request.sort_order == 0 && filters == [0; 4] && limit > 0 {
        kvs.truncate(limit + 1);
    }
    kvs.retain(|pair| {
        (max_mod_revision == 0 || pair.mod_revision <= max_mod_revision)
            && (min_mod_revision == 0 || pair.mod_revision >= min_mod_revision)
            && (max_create_revision == 0 || pair.create_revision <= max_create_revision)
            && (min_create_revision == 0 || pair.create_revision >= min_create_revision)
    });
    kvs.sort_by(|a, b| {
        let ordering = match request.sort_target {
            0 => a.key.cmp(&b.key),
            1 => a.version.cmp(&b.version),
            2 => a.create_revision.cmp(&b.create_revision),
            3 => a.mod_revision.cmp(&b.mod_revision),
            _ => a.value.cmp(&b.value),
        };
        if request.sort_order == 2 { ordering.reverse() } else { ordering }
    });
    let more = limit > 0 && kvs.len() > limit;
    if more {
        kvs.truncate(limit);
    }
    if request.keys_only {
        kvs.iter_mut().for_each(|pair| pair.value = Bytes::new());
    }
    Ok(RangeResponse { header, kvs, more, count })
}

/// The response to a put, a delete or a transaction. `model` is the state before it.
pub fn write(model: &Model, request: &Request) -> Result<Response, ClientError> {
    model.check(&all_of(std::slice::from_ref(request))).map_err(|refusal| match refusal {
        Refusal::Compacted => ClientError::Compacted,
        Refusal::FutureRevision => ClientError::FutureRev,
        Refusal::LeaseNotFound => ClientError::LeaseNotFound,
        Refusal::KeyNotFound => ClientError::KeyNotFound,
    })?;
    let mut execution = Execution { before: model, executed: Vec::new(), now: model.clone() };
    let mut response = execution.respond(request);
    // Only the outermost transaction has a revision in its header.
    if let Response::ResponseTxn(txn) = &mut response {
        txn.header = header(execution.now.revision);
    }
    Ok(response)
}

/// A request in the middle of its operations, which all share one revision.
struct Execution<'a> {
    /// The state that comparisons see.
    before: &'a Model,
    executed: Vec<Request>,
    /// The state that the next operation sees.
    now: Model,
}

impl Execution<'_> {
    fn respond(&mut self, request: &Request) -> Response {
        match request {
            Request::RequestRange(read) => {
                Response::ResponseRange(range(&self.now, read).expect("its revision was checked"))
            }
            Request::RequestPut(put) => {
                let prev_kv = self.now.get(&put.key, self.now.revision).filter(|_| put.prev_kv).cloned();
                Response::ResponsePut(PutResponse { header: self.execute(request), prev_kv })
            }
            Request::RequestDeleteRange(delete) => {
                let pairs = self.now.range(&delete.key, &delete.range_end, self.now.revision);
                let deleted = pairs.len() as i64;
                let prev_kvs = pairs.into_iter().filter(|_| delete.prev_kv).cloned().collect();
                let header = self.execute(request);
                Response::ResponseDeleteRange(DeleteRangeResponse { header, deleted, prev_kvs })
            }
            Request::RequestTxn(txn) => {
                let succeeded = self.before.succeeds(txn);
                let branch = if succeeded { &txn.success } else { &txn.failure };
                let respond =
                    |op: &RequestOp| ResponseOp { response: op.request.as_ref().map(|op| self.respond(op)) };
                let responses = branch.iter().map(respond).collect();
                Response::ResponseTxn(TxnResponse { header: header(0), succeeded, responses })
            }
        }
    }

    /// Executes a put or a delete, and returns the header of its response.
    fn execute(&mut self, request: &Request) -> Option<ResponseHeader> {
        self.executed.push(request.clone());
        self.now = self.before.clone();
        self.now.run(&self.executed);
        header(self.now.revision)
    }
}

pub fn compaction(model: &Model, revision: i64) -> Result<Option<ResponseHeader>, ClientError> {
    if revision <= model.compacted {
        return Err(ClientError::Compacted);
    }
    readable(model, revision).map(|()| header(model.revision))
}

pub fn hash_kv(model: &Model, revision: i64) -> Result<KeyspaceHash, ClientError> {
    let mut remembered = model.compactions.iter().rev().take(HASHES_KEPT);
    if let Some((_, &previous)) = remembered.find(|(bound, _)| **bound == revision) {
        let hash = model.compaction_hash(previous, revision);
        return Ok(KeyspaceHash { hash, compact_revision: previous, hash_revision: revision });
    }
    readable(model, revision)?;
    let at = if revision == 0 { model.revision } else { revision };
    Ok(KeyspaceHash {
        hash: model.hash(model.compacted, at),
        compact_revision: model.compacted,
        hash_revision: at,
    })
}

/// The previous pair in the event of a change at revision `main`. There is none if the change creates its key, or if
/// the revision before it is compacted.
pub fn prev_kv(model: &Model, main: i64, row: &Row) -> Option<KeyValue> {
    let has_none = row.pair.create_revision == main || main <= model.compacted;
    model.get(&row.pair.key, main - 1).filter(|_| !has_none).cloned()
}

/// The keys that a branch puts, and the intervals that it deletes.
type Written = (BTreeSet<Bytes>, Vec<(Bytes, Bytes)>);

/// None if etcd rejects the branch for a duplicate key.
pub fn written(branch: &[RequestOp]) -> Option<Written> {
    let (mut puts, mut deletes): Written = Default::default();
    // etcd does not see the overlap with a delete of all keys from one on.
    let is_deleted = |deletes: &[(Bytes, Bytes)], key: &Bytes| {
        deletes.iter().any(|(start, end)| match end[..] {
            [] => key == start,
            [0] => false,
            _ => key >= start && key < end,
        })
    };
    for op in branch {
        if let Some(Request::RequestDeleteRange(delete)) = &op.request {
            deletes.push((delete.key.clone(), delete.range_end.clone()));
        }
    }
    for op in branch {
        if let Some(Request::RequestTxn(nested)) = &op.request {
            let (then_puts, then_deletes) = written(&nested.success)?;
            let (else_puts, else_deletes) = written(&nested.failure)?;
            // Only one of the two branches runs, so both may put the same key.
            for key in then_puts.union(&else_puts) {
                if !puts.insert(key.clone()) || is_deleted(&deletes, key) {
                    return None;
                }
            }
            deletes.extend(then_deletes);
            deletes.extend(else_deletes);
        }
    }
    for op in branch {
        if let Some(Request::RequestPut(put)) = &op.request
            && (!puts.insert(put.key.clone()) || is_deleted(&deletes, &put.key))
        {
            return None;
        }
    }
    Some((puts, deletes))
}
