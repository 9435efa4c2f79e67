//! A transaction after its compares were evaluated: the operations to execute.
use super::compare;
use crate::{ClientError, SeededBug, SeededBugs, store::Keyspace};
use alloc::vec::Vec;
use detcd_proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, request_op::Request,
};

/// The chosen branch.
pub(crate) struct Plan<'a> {
    pub succeeded: bool,
    pub steps: Vec<Step<'a>>,
}

#[allow(dead_code)]
pub(crate) enum Step<'a> {
    Range(&'a RangeRequest),
    Put(&'a PutRequest),
    DeleteRange(&'a DeleteRangeRequest),
    Txn(Plan<'a>),
    /// An empty operation. Such requests are rejected before they are proposed, so only an old log can have one.
    Empty,
}

impl<'a> Plan<'a> {
    /// Evaluates every compare, nested ones too, in the state before the transaction.
    pub fn of(keyspace: &Keyspace, request: &'a TxnRequest, bugs: SeededBugs) -> Plan<'a> {
        Plan::inside(keyspace, request, bugs, None)
    }

    /// `parent`: the verdict of the transaction around this one.
    fn inside(
        keyspace: &Keyspace,
        request: &'a TxnRequest,
        bugs: SeededBugs,
        parent: Option<bool>,
    ) -> Plan<'a> {
        let holds = request.compare.iter().all(|guard| compare::holds(keyspace, guard, bugs));
        let succeeded =
            if bugs.has(SeededBug::NestedTxnParentVerdict) { parent.unwrap_or(holds) } else { holds };
        let branch = if succeeded { &request.success } else { &request.failure };
        let step = |op: &'a RequestOp| match &op.request {
            Some(Request::RequestRange(range)) => Step::Range(range),
            Some(Request::RequestPut(put)) => Step::Put(put),
            Some(Request::RequestDeleteRange(delete)) => Step::DeleteRange(delete),
            Some(Request::RequestTxn(txn)) => Step::Txn(Plan::inside(keyspace, txn, bugs, Some(succeeded))),
            None => Step::Empty,
        };
        Plan { succeeded, steps: branch.iter().map(step).collect() }
    }
}

/// Whether a range inside a transaction may read at this revision. Unlike for a plain range, negative ones are
/// compacted.
pub(crate) fn readable_in_txn(keyspace: &Keyspace, revision: i64) -> Result<(), ClientError> {
    if revision > keyspace.revision() {
        Err(ClientError::FutureRev)
    } else if revision != 0 && revision < keyspace.compact_revision() {
        Err(ClientError::Compacted)
    } else {
        Ok(())
    }
}
