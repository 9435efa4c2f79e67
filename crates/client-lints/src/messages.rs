//! etcd's messages as entries of the record.

use bytes::Bytes;
use detcd_proto::{
    Message,
    etcdserverpb::{self as pb, compare, request_op, response_op},
    mvccpb, v3electionpb as election, v3lockpb as lock,
};

use crate::record::{Answer, Change, Edit, Pair, Put, Request, Span, Write, shown};

/// A unary request whose meaning the rules know, or at least its name.
#[derive(Clone, Debug)]
pub enum KnownRequest {
    Range(pb::RangeRequest),
    Put(pb::PutRequest),
    Delete(pb::DeleteRangeRequest),
    Txn(pb::TxnRequest),
    Grant(pb::LeaseGrantRequest),
    Revoke(pb::LeaseRevokeRequest),
    Lock(lock::LockRequest),
    Unlock(lock::UnlockRequest),
    Campaign(election::CampaignRequest),
    Resign(election::ResignRequest),
    /// A request that no rule needs, in words.
    Other(String),
}

impl KnownRequest {
    pub fn request(&self) -> Request {
        match self {
            KnownRequest::Range(range) => Request::Read {
                span: span(&range.key, &range.range_end),
                revision: range.revision,
                is_complete: is_complete(range),
                created_max: range.max_create_revision.max(range.max_mod_revision),
            },
            KnownRequest::Put(put) => {
                Request::Write(Write { edits: vec![put_edit(put)], ..Write::default() })
            }
            KnownRequest::Delete(delete) => {
                Request::Write(Write { edits: vec![delete_edit(delete)], ..Write::default() })
            }
            KnownRequest::Txn(txn) => {
                let mut write = Write::default();
                add_txn(txn, &mut write);
                Request::Write(write)
            }
            KnownRequest::Grant(grant) => Request::Grant { ttl: grant.ttl },
            KnownRequest::Revoke(revoke) => Request::Revoke { lease: revoke.id },
            KnownRequest::Lock(lock) => Request::Acquire { name: lock.name.clone(), lease: lock.lease },
            KnownRequest::Campaign(campaign) => {
                Request::Acquire { name: campaign.name.clone(), lease: campaign.lease }
            }
            KnownRequest::Unlock(unlock) => Request::Release { key: unlock.key.clone() },
            KnownRequest::Resign(resign) => Request::Release {
                key: resign.leader.as_ref().map(|leader| leader.key.clone()).unwrap_or_default(),
            },
            KnownRequest::Other(_) => Request::Other,
        }
    }

    /// The request in words.
    pub fn text(&self) -> String {
        match self {
            KnownRequest::Range(range) => format!("get {}", span_text(&range.key, &range.range_end)),
            KnownRequest::Put(put) => put_text(put),
            KnownRequest::Delete(delete) => format!("delete {}", span_text(&delete.key, &delete.range_end)),
            KnownRequest::Txn(txn) => txn_text(txn),
            KnownRequest::Grant(grant) => format!("grant a lease of {} s", grant.ttl),
            KnownRequest::Revoke(revoke) => format!("revoke lease {:x}", revoke.id),
            KnownRequest::Lock(lock) => format!("lock {} with lease {:x}", shown(&lock.name), lock.lease),
            KnownRequest::Unlock(unlock) => format!("unlock {}", shown(&unlock.key)),
            KnownRequest::Campaign(campaign) => {
                format!("campaign for {} with lease {:x}", shown(&campaign.name), campaign.lease)
            }
            KnownRequest::Resign(resign) => {
                let key = resign.leader.as_ref().map(|leader| shown(&leader.key));
                format!("resign {}", key.unwrap_or_default())
            }
            KnownRequest::Other(text) => text.clone(),
        }
    }

    /// Reads the member's answer.
    pub fn answer(&self, bytes: Bytes) -> Option<Answer> {
        let plain = |header: Option<pb::ResponseHeader>| Answer {
            revision: header.map_or(0, |header| header.revision),
            succeeded: true,
            ..Answer::default()
        };
        Some(match self {
            KnownRequest::Range(_) => {
                let answer = pb::RangeResponse::decode(bytes).ok()?;
                Answer { found: found(&answer.kvs), ..plain(answer.header) }
            }
            KnownRequest::Put(put) => {
                let answer = pb::PutResponse::decode(bytes).ok()?;
                Answer { changes: vec![put_change(put)], ..plain(answer.header) }
            }
            KnownRequest::Delete(delete) => {
                let answer = pb::DeleteRangeResponse::decode(bytes).ok()?;
                let mut all = plain(answer.header);
                add_deleted(delete, &answer, &mut all);
                all
            }
            KnownRequest::Txn(txn) => {
                let answer = pb::TxnResponse::decode(bytes).ok()?;
                let mut all = Answer { succeeded: answer.succeeded, ..plain(answer.header) };
                add_answers(txn, &answer, &mut all);
                all
            }
            KnownRequest::Grant(_) => {
                let answer = pb::LeaseGrantResponse::decode(bytes).ok()?;
                Answer { lease: answer.id, ttl: answer.ttl, ..plain(answer.header) }
            }
            KnownRequest::Lock(_) => {
                let answer = lock::LockResponse::decode(bytes).ok()?;
                Answer { key: answer.key, ..plain(answer.header) }
            }
            KnownRequest::Campaign(_) => {
                let answer = election::CampaignResponse::decode(bytes).ok()?;
                let key = answer.leader.map(|leader| leader.key).unwrap_or_default();
                Answer { key, ..plain(answer.header) }
            }
            // The header is the first field of every answer; the others are skipped.
            KnownRequest::Revoke(_)
            | KnownRequest::Unlock(_)
            | KnownRequest::Resign(_)
            | KnownRequest::Other(_) => plain(pb::CompactionResponse::decode(bytes).ok()?.header),
        })
    }
}

pub fn span(key: &Bytes, end: &Bytes) -> Span {
    Span { key: key.clone(), end: end.clone() }
}

fn is_complete(range: &pb::RangeRequest) -> bool {
    let filters = [
        range.min_mod_revision,
        range.max_mod_revision,
        range.min_create_revision,
        range.max_create_revision,
    ];
    // The first page of a long range has a limit. The next ones follow.
    !range.count_only && filters == [0; 4]
}

fn put_edit(put: &pb::PutRequest) -> Edit {
    Edit { span: Span::of(&put.key), put: Some(Put { value: put.value.clone(), lease: put.lease }) }
}

fn put_change(put: &pb::PutRequest) -> Change {
    Change { key: put.key.clone(), put: Some(Put { value: put.value.clone(), lease: put.lease }) }
}

fn delete_edit(delete: &pb::DeleteRangeRequest) -> Edit {
    Edit { span: span(&delete.key, &delete.range_end), put: None }
}

fn add_deleted(delete: &pb::DeleteRangeRequest, answer: &pb::DeleteRangeResponse, all: &mut Answer) {
    if answer.deleted == 0 || !answer.prev_kvs.is_empty() {
        all.changes.extend(answer.prev_kvs.iter().map(|kv| Change { key: kv.key.clone(), put: None }));
    } else if delete.range_end.is_empty() {
        all.changes.push(Change { key: delete.key.clone(), put: None });
    } else {
        all.cleared.push(span(&delete.key, &delete.range_end));
    }
}

fn found(kvs: &[mvccpb::KeyValue]) -> Vec<Pair> {
    kvs.iter().map(|kv| Pair { key: kv.key.clone(), value: kv.value.clone() }).collect()
}

fn add_txn(txn: &pb::TxnRequest, write: &mut Write) {
    use compare::TargetUnion::{CreateRevision, ModRevision, Version};
    write.is_guarded |= !txn.compare.is_empty();
    let is_absent = |one: &&pb::Compare| {
        let operand = match one.target_union {
            Some(CreateRevision(operand) | ModRevision(operand) | Version(operand)) => operand,
            // A client may leave out a value of zero.
            None if one.target <= compare::CompareTarget::Mod as i32 => 0,
            _ => return false,
        };
        [(compare::CompareResult::Equal as i32, 0), (compare::CompareResult::Less as i32, 1)]
            .contains(&(one.result, operand))
    };
    write.absent.extend(txn.compare.iter().filter(is_absent).map(|one| one.key.clone()));
    write.compared.extend(txn.compare.iter().map(|one| span(&one.key, &one.range_end)));
    for op in &txn.failure {
        if let Some(request_op::Request::RequestRange(range)) = &op.request {
            write.reads.push(span(&range.key, &range.range_end));
        }
    }
    for op in &txn.success {
        match &op.request {
            Some(request_op::Request::RequestRange(range)) => {
                write.reads.push(span(&range.key, &range.range_end));
            }
            Some(request_op::Request::RequestPut(put)) => write.edits.push(put_edit(put)),
            Some(request_op::Request::RequestDeleteRange(delete)) => write.edits.push(delete_edit(delete)),
            Some(request_op::Request::RequestTxn(txn)) => add_txn(txn, write),
            None => {}
        }
    }
}

/// Adds what the executed branch found and changed.
fn add_answers(txn: &pb::TxnRequest, answer: &pb::TxnResponse, all: &mut Answer) {
    let branch = if answer.succeeded { &txn.success } else { &txn.failure };
    for (asked, answered) in branch.iter().zip(&answer.responses) {
        match (&asked.request, &answered.response) {
            (_, Some(response_op::Response::ResponseRange(range))) => all.found.extend(found(&range.kvs)),
            (Some(request_op::Request::RequestPut(put)), _) => all.changes.push(put_change(put)),
            (
                Some(request_op::Request::RequestDeleteRange(delete)),
                Some(response_op::Response::ResponseDeleteRange(answer)),
            ) => add_deleted(delete, answer, all),
            (
                Some(request_op::Request::RequestTxn(txn)),
                Some(response_op::Response::ResponseTxn(answer)),
            ) => {
                add_answers(txn, answer, all);
            }
            _ => {}
        }
    }
}

/// A key or range in words.
pub fn span_text(key: &Bytes, end: &Bytes) -> String {
    match &**end {
        [] => shown(key),
        [0] => format!("all keys from {}", shown(key)),
        // The end of a prefix is the prefix with its last byte increased.
        [front @ .., last] if key.strip_suffix(&[last.wrapping_sub(1)]) == Some(front) => {
            format!("{}*", shown(key))
        }
        end => format!("{} up to {}", shown(key), shown(end)),
    }
}

fn put_text(put: &pb::PutRequest) -> String {
    let lease = if put.lease == 0 { String::new() } else { format!(" with lease {:x}", put.lease) };
    format!("put {} = {}{lease}", shown(&put.key), shown(&put.value))
}

fn txn_text(txn: &pb::TxnRequest) -> String {
    let ops = txn.success.iter().map(|op| match &op.request {
        Some(request_op::Request::RequestRange(range)) => {
            format!("get {}", span_text(&range.key, &range.range_end))
        }
        Some(request_op::Request::RequestPut(put)) => put_text(put),
        Some(request_op::Request::RequestDeleteRange(delete)) => {
            format!("delete {}", span_text(&delete.key, &delete.range_end))
        }
        Some(request_op::Request::RequestTxn(txn)) => txn_text(txn),
        None => String::new(),
    });
    let ops = ops.collect::<Vec<_>>().join(", ");
    if txn.compare.is_empty() {
        return format!("transaction: {ops}");
    }
    let keys: Vec<String> = txn.compare.iter().map(|one| shown(&one.key)).collect();
    format!("if {} is as expected: {ops}", keys.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_tells_what_it_compared_and_changed() {
        use request_op::Request::{RequestDeleteRange, RequestPut};
        let key = Bytes::from_static(b"lock");
        let compare = pb::Compare {
            target: compare::CompareTarget::Create as i32,
            key: key.clone(),
            target_union: Some(compare::TargetUnion::CreateRevision(0)),
            ..pb::Compare::default()
        };
        let put = pb::PutRequest { key: key.clone(), lease: 7, ..pb::PutRequest::default() };
        let delete = pb::DeleteRangeRequest { key: "old".into(), ..pb::DeleteRangeRequest::default() };
        let op = |request| pb::RequestOp { request: Some(request) };
        let txn = pb::TxnRequest {
            compare: vec![compare],
            success: vec![op(RequestPut(put)), op(RequestDeleteRange(delete))],
            failure: Vec::new(),
        };
        let asked = KnownRequest::Txn(txn);
        let Request::Write(write) = asked.request() else { panic!("{asked:?}") };
        assert_eq!((write.is_guarded, write.absent, write.edits.len()), (true, vec![key.clone()], 2));

        let answers = [
            response_op::Response::ResponsePut(pb::PutResponse::default()),
            // The key did not exist.
            response_op::Response::ResponseDeleteRange(pb::DeleteRangeResponse::default()),
        ];
        let responses =
            answers.into_iter().map(|response| pb::ResponseOp { response: Some(response) }).collect();
        let mut answer = pb::TxnResponse { header: None, succeeded: true, responses };
        let changed = asked.answer(answer.encode_to_vec().into()).unwrap().changes;
        assert_eq!(changed, [Change { key, put: Some(Put { value: Bytes::new(), lease: 7 }) }]);
        answer.succeeded = false;
        assert!(asked.answer(answer.encode_to_vec().into()).unwrap().changes.is_empty());
    }

    #[test]
    fn ranges_are_named_as_people_do() {
        assert_eq!(span_text(&"a/".into(), &"a0".into()), "a/*");
        assert_eq!(span_text(&"a".into(), &"c".into()), "a up to c");
    }
}
