//! Txn: evaluates the compares, checks every operation of the chosen branch, then executes them in order.
use super::{delete, put};
use crate::{
    ClientError, KeyRange, SeededBug, lease,
    query::{Plan, Step, header, range_in, readable_in_txn},
    store::{Change, Store, Write},
};
use alloc::vec::Vec;
use detcd_proto::etcdserverpb::{ResponseHeader, ResponseOp, TxnRequest, TxnResponse, response_op::Response};

/// Rejected as a whole, before anything is written, if an operation on the chosen path fails its check:
/// [`ClientError::FutureRev`], [`ClientError::Compacted`], [`ClientError::KeyNotFound`],
/// [`ClientError::LeaseNotFound`].
pub fn apply(
    store: &mut Store,
    leases: &mut lease::Table,
    request: &TxnRequest,
) -> Result<(TxnResponse, Vec<Change>), ClientError> {
    let plan = Plan::of(store.keyspace(), request, store.bugs);
    check(store, leases, &plan, &mut Vec::new())?;
    let mut write = store.begin();
    let responses = execute(&mut write, leases, &plan);
    let response = TxnResponse { header: header(write.revision()), succeeded: plan.succeeded, responses };
    let mut changes = write.finish();
    if store.bugs.has(SeededBug::DupOrGhostEvent) && changes.len() > 1 {
        changes.extend(changes.last().cloned());
    }
    Ok((response, changes))
}

/// `deleted` collects the ranges that earlier operations delete.
fn check(
    store: &Store,
    leases: &lease::Table,
    plan: &Plan<'_>,
    deleted: &mut Vec<KeyRange>,
) -> Result<(), ClientError> {
    let keyspace = store.keyspace();
    for step in &plan.steps {
        match step {
            // The bug lets the outcome depend on how far this member has removed compacted records.
            Step::Range(request)
                if store.bugs.has(SeededBug::TxnRangeAtCompactedRev)
                    && (store.compacted_physically()..keyspace.compact_revision())
                        .contains(&request.revision) => {}
            Step::Range(request) => readable_in_txn(keyspace, request.revision)?,
            Step::Put(request) => {
                put::lease_exists(leases, request)?;
                put::key_exists(keyspace, request)?;
                // An open-ended delete passes the duplicate-key rule, so it may have deleted the key by then.
                if put::keeps(request) && deleted.iter().any(|range| range.contains(&request.key)) {
                    return Err(ClientError::KeyNotFound);
                }
            }
            Step::DeleteRange(request) => {
                deleted.push(KeyRange::new(request.key.clone(), request.range_end.clone()));
            }
            Step::Txn(nested) => check(store, leases, nested, deleted)?,
            Step::Empty => {}
        }
    }
    Ok(())
}

fn execute(write: &mut Write<'_>, leases: &mut lease::Table, plan: &Plan<'_>) -> Vec<ResponseOp> {
    let run = |step: &Step<'_>| {
        let response = match step {
            Step::Range(request) => Some(Response::ResponseRange(range_in(write.keyspace(), request))),
            Step::Put(request) => Some(Response::ResponsePut(put::execute(write, leases, request))),
            Step::DeleteRange(request) => {
                Some(Response::ResponseDeleteRange(delete::execute(write, leases, request)))
            }
            Step::Txn(nested) => Some(Response::ResponseTxn(TxnResponse {
                header: Some(ResponseHeader::default()),
                succeeded: nested.succeeded,
                responses: execute(write, leases, nested),
            })),
            Step::Empty => None,
        };
        ResponseOp { response }
    };
    plan.steps.iter().map(run).collect()
}
