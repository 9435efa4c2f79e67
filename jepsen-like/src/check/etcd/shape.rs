//! Responses that no etcd can give to their request, whatever its state.

use crate::history::{KeyValue, Operation, Request, Response, TxnRequest, TxnResponse};

/// The first error in the form of an operation's response.
pub(super) fn flaw(op: &Operation, origin: i64) -> Option<String> {
    let response = op.response()?;
    let revision = response.revision();
    if revision < origin {
        return Some(format!("its answer says revision {revision}, and the store began at {origin}"));
    }
    if has_written(response) && revision == origin {
        return Some(format!(
            "it changed the store, and its revision {revision} is the one the store began at"
        ));
    }
    if let Request::Range(range) = &op.request
        && range.revision > revision
    {
        return Some(format!("it read revision {}, and its answer says revision {revision}", range.revision));
    }
    if let Request::Compact { revision: wanted } = op.request
        && wanted > revision
    {
        return Some(format!("it compacted revision {wanted}, and its answer says revision {revision}"));
    }
    form(&op.request, response, revision)
}

fn form(request: &Request, response: &Response, upto: i64) -> Option<String> {
    match (request, response) {
        (Request::Range(_), Response::Range(response)) => newer(&response.kvs, upto),
        (Request::Put(_), Response::Put(response)) => newer(response.prev_kv.as_slice(), upto),
        (Request::Delete(_), Response::Delete(response)) => newer(&response.prev_kvs, upto),
        (Request::Txn(request), Response::Txn(response)) => txn_form(request, response, upto),
        (Request::Compact { .. }, Response::Compact { .. })
        | (Request::LeaseGrant { .. }, Response::LeaseGrant { .. })
        | (Request::LeaseRevoke { .. }, Response::LeaseRevoke { .. }) => None,
        _ => Some("its answer belongs to another kind of request".into()),
    }
}

fn txn_form(request: &TxnRequest, response: &TxnResponse, upto: i64) -> Option<String> {
    let branch = request.branch(response.succeeded);
    if branch.len() != response.responses.len() {
        return Some(format!("it has {} answers to {} operations", response.responses.len(), branch.len()));
    }
    branch.iter().zip(&response.responses).find_map(|(request, response)| form(request, response, upto))
}

/// Finds a pair that is newer than the revision of its own response.
fn newer(kvs: &[KeyValue], upto: i64) -> Option<String> {
    let kv = kvs.iter().find(|kv| kv.mod_revision > upto || kv.create_revision > kv.mod_revision)?;
    Some(format!("it shows {}, and its answer says revision {upto}", super::execute::describe_kv(kv)))
}

/// Whether the response says that the store changed. The response to a revoke never does.
pub(crate) fn has_written(response: &Response) -> bool {
    match response {
        Response::Put(_) => true,
        Response::Delete(delete) => delete.deleted > 0,
        Response::Txn(txn) => txn.responses.iter().any(has_written),
        Response::Range(_)
        | Response::Compact { .. }
        | Response::LeaseGrant { .. }
        | Response::LeaseRevoke { .. } => false,
    }
}
