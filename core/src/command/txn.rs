//! Txn: evaluates the compares, checks every operation of the chosen branch, then executes them in order.
use super::{delete, job::StepContext, put};
use crate::{
    ClientError, KeyRange,
    deferred::{DeferredRead, DeferredReads},
    lease,
    query::{CompareCursor, check_readable_in_txn, range_unchecked},
    seeded,
    store::{Keyspace, Record, Store},
};
use alloc::{boxed::Box, collections::VecDeque, vec::Vec};
use core::{
    mem,
    task::{Poll, ready},
};
use detcd_proto::etcdserverpb::{
    Compare, RangeRequest, RangeResponse, RequestOp, ResponseHeader, ResponseOp, TxnRequest, TxnResponse,
    compare::CompareTarget, request_op::Request, response_op::Response,
};
#[cfg(test)]
use {
    super::job::{Command, Job},
    crate::{Reply, store::Change},
};

// Not in `Limits`: an estimate, which is compared with a limit.
/// The budget cost of reading a value, in record visits: the value can be large or on disk.
const VALUE_READ_COST: usize = 16;

/// Applies a transaction without pausing. If an operation in a chosen branch is invalid, nothing is written and the
/// transaction fails with [`ClientError::FutureRev`], [`ClientError::Compacted`], [`ClientError::KeyNotFound`] or
/// [`ClientError::LeaseNotFound`].
#[cfg(test)]
pub fn apply(
    store: &mut Store,
    leases: &mut lease::Table,
    request: &TxnRequest,
) -> Result<(TxnResponse, Vec<Change>), ClientError> {
    match Job::run(Command::Txn(request.clone()), store, leases)? {
        (Reply::Txn(response), changes) => Ok((response, changes)),
        other => unreachable!("a transaction ended with {other:?}"),
    }
}

/// Whether the transaction compares and deletes only single keys, and has at most `visits` compares and operations.
/// `turn_budget` is the full work budget of one turn.
pub(super) fn fits_budget(request: &TxnRequest, turn_budget: usize, visits: &mut usize) -> bool {
    let ops = || request.success.iter().chain(&request.failure);
    let values = request.compare.iter().filter(|compare| compares_value(compare)).count()
        + ops().filter(|op| keeps_value(op)).count();
    // Values can be large or on disk, so each costs half the budget: a compare-and-swap fits, but two value reads do
    // not.
    let cost = (request.compare.len() + request.success.len().max(request.failure.len()))
        .saturating_add(values.saturating_mul(turn_budget / 2));
    let Some(left) = visits.checked_sub(cost) else { return false };
    *visits = left;
    request.compare.iter().all(|compare| compare.range_end.is_empty())
        && ops().all(|op| match &op.request {
            Some(Request::RequestDeleteRange(delete)) => delete.range_end.is_empty(),
            Some(Request::RequestTxn(nested)) => fits_budget(nested, turn_budget, visits),
            Some(Request::RequestRange(_) | Request::RequestPut(_)) | None => true,
        })
}

/// The cost of reading this record's value.
pub(crate) fn value_read_cost(record: &Record) -> usize {
    VALUE_READ_COST * record.visit_cost()
}

fn compares_value(compare: &Compare) -> bool {
    compare.target == CompareTarget::Value as i32
}

fn keeps_value(op: &RequestOp) -> bool {
    matches!(&op.request, Some(Request::RequestPut(put)) if put.ignore_value)
}

/// The saved progress of a transaction, from which it resumes after a pause.
#[derive(Clone, Debug, Default)]
pub(super) struct TxnProgress {
    outermost: NestingLevel,
    /// The cursor of the compare that ran out of budget, if any.
    compare_cursor: Option<CompareCursor>,
    /// The key ranges deleted by the operations validated so far.
    deleted_ranges: Vec<KeyRange>,
    is_planned: bool,
}

/// The progress of one nesting level of a transaction.
#[derive(Clone, Debug, Default)]
struct NestingLevel {
    /// The number of compares that have evaluated to true so far.
    passed_compares: usize,
    succeeded: Option<bool>,
    /// The number of operations of the chosen branch that have been validated.
    checked_ops: usize,
    /// The chosen branch's nested transactions, queued when their validation starts and removed once executed.
    nested: VecDeque<NestingLevel>,
    is_checking_nested: bool,
    responses: Vec<ResponseOp>,
}

impl TxnProgress {
    /// Evaluates all compares, including nested compares, and validates the chosen operations against the state before
    /// the transaction.
    pub fn plan(
        &mut self,
        store: &Store,
        leases: &lease::Table,
        request: &TxnRequest,
        budget: &mut usize,
    ) -> Poll<Result<(), ClientError>> {
        if !self.is_planned {
            let TxnProgress { outermost, compare_cursor, deleted_ranges, .. } = self;
            ready!(
                Planner { store, leases, compare_cursor, deleted_ranges, budget }
                    .plan(outermost, request, None)
            )?;
            self.is_planned = true;
        }
        Poll::Ready(Ok(()))
    }

    /// Executes the transaction after `plan` has succeeded. The caller fills in the response header.
    pub fn execute(&mut self, context: &mut StepContext<'_>, request: &TxnRequest) -> Poll<TxnResponse> {
        self.outermost.execute(context, request)
    }
}

struct Planner<'a> {
    store: &'a Store,
    leases: &'a lease::Table,
    compare_cursor: &'a mut Option<CompareCursor>,
    deleted_ranges: &'a mut Vec<KeyRange>,
    budget: &'a mut usize,
}

impl Planner<'_> {
    /// `parent_succeeded` is the compare result of the enclosing transaction, if any.
    fn plan(
        &mut self,
        level: &mut NestingLevel,
        request: &TxnRequest,
        parent_succeeded: Option<bool>,
    ) -> Poll<Result<(), ClientError>> {
        if level.succeeded.is_none() {
            let holds = ready!(self.compare_all(level, request));
            level.succeeded = Some(seeded!(
                holds,
                self.store.bugs,
                NestedTxnParentVerdict = parent_succeeded.unwrap_or(holds)
            ));
        }
        while let Some(op) = level.branch(request).get(level.checked_ops) {
            if *self.budget == 0 {
                return Poll::Pending;
            }
            if let Some(Request::RequestTxn(nested)) = &op.request {
                if !mem::replace(&mut level.is_checking_nested, true) {
                    level.nested.push_back(NestingLevel::default());
                }
                let inner = level.nested.back_mut().expect("its check has begun");
                ready!(self.plan(inner, nested, level.succeeded))?;
                level.is_checking_nested = false;
            } else {
                self.check(op)?;
            }
            *self.budget = self.budget.saturating_sub(1);
            level.checked_ops += 1;
        }
        Poll::Ready(Ok(()))
    }

    fn compare_all(&mut self, level: &mut NestingLevel, request: &TxnRequest) -> Poll<bool> {
        while let Some(compare) = request.compare.get(level.passed_compares) {
            if !ready!(self.compare(compare)) {
                return Poll::Ready(false);
            }
            level.passed_compares += 1;
        }
        Poll::Ready(true)
    }

    fn compare(&mut self, compare: &Compare) -> Poll<bool> {
        if *self.budget == 0 {
            return Poll::Pending;
        }
        let weight = if compares_value(compare) { VALUE_READ_COST } else { 1 };
        let compare_budget = self.budget.div_ceil(weight);
        let (mut compare_cursor, mut left) =
            (self.compare_cursor.take().unwrap_or_else(|| CompareCursor::new(compare)), compare_budget);
        let holds = compare_cursor.step(self.store.keyspace(), compare, self.store.bugs, &mut left);
        *self.budget = self.budget.saturating_sub((compare_budget - left).max(1).saturating_mul(weight));
        if holds.is_none() {
            *self.compare_cursor = Some(compare_cursor);
        }
        holds.map_or(Poll::Pending, Poll::Ready)
    }

    fn check(&mut self, op: &RequestOp) -> Result<(), ClientError> {
        let keyspace = self.store.keyspace();
        match &op.request {
            Some(Request::RequestRange(request)) => seeded!(
                check_readable_in_txn(keyspace, request.revision)?,
                self.store.bugs,
                TxnRangeAtCompactedRev = if !(self.store.physical_compact_revision()
                    ..keyspace.compact_revision())
                    .contains(&request.revision)
                {
                    check_readable_in_txn(keyspace, request.revision)?
                }
            ),
            Some(Request::RequestPut(request)) => {
                put::check_lease_exists(self.leases, request)?;
                put::check_key_exists(keyspace, request)?;
                if put::keeps_value_or_lease(request) {
                    *self.budget = self.budget.saturating_sub(self.deleted_ranges.len());
                    // An open-ended delete passes the duplicate-key check, so it may delete the key before this put
                    // runs.
                    if self.deleted_ranges.iter().any(|range| range.contains(&request.key)) {
                        return Err(ClientError::KeyNotFound);
                    }
                }
            }
            Some(Request::RequestDeleteRange(request)) => {
                self.deleted_ranges.push(KeyRange::new(request.key.clone(), request.range_end.clone()));
            }
            // Empty operations are rejected before they are proposed, so only an old log can have one.
            Some(Request::RequestTxn(_)) | None => {}
        }
        Ok(())
    }
}

impl NestingLevel {
    fn branch<'a>(&self, request: &'a TxnRequest) -> &'a [RequestOp] {
        if self.succeeded.expect("the compares come first") { &request.success } else { &request.failure }
    }

    fn execute(&mut self, context: &mut StepContext<'_>, request: &TxnRequest) -> Poll<TxnResponse> {
        let branch = self.branch(request);
        self.responses.reserve_exact(branch.len() - self.responses.len());
        while let Some(op) = branch.get(self.responses.len()) {
            if *context.budget == 0 {
                return Poll::Pending;
            }
            let reused_record = match &op.request {
                Some(Request::RequestPut(put)) if put.ignore_value => {
                    context.write.keyspace().current(&put.key)
                }
                _ => None,
            };
            let visits = reused_record.map_or(1, value_read_cost);
            let response = match &op.request {
                Some(Request::RequestRange(request)) => Some(Response::ResponseRange(defer_range(
                    context.write.keyspace(),
                    request,
                    context.reads,
                ))),
                Some(Request::RequestPut(request)) => Some(Response::ResponsePut(put::execute(
                    &mut context.write,
                    context.leases,
                    request,
                    context.reads,
                ))),
                Some(Request::RequestDeleteRange(request)) => {
                    Some(Response::ResponseDeleteRange(ready!(delete::execute(context, request))))
                }
                Some(Request::RequestTxn(nested)) => {
                    let inner = self.nested.front_mut().expect("it was planned");
                    let response = ready!(inner.execute(context, nested));
                    self.nested.pop_front();
                    Some(Response::ResponseTxn(response))
                }
                None => None,
            };
            *context.budget = context.budget.saturating_sub(visits);
            self.responses.push(ResponseOp { response });
        }
        Poll::Ready(TxnResponse {
            header: Some(ResponseHeader::default()),
            succeeded: self.succeeded == Some(true),
            responses: mem::take(&mut self.responses),
        })
    }
}

/// Defers the read of a range operation, and returns the part of its response that is known without reading a value.
fn defer_range(keyspace: &Keyspace, request: &RangeRequest, reads: &mut DeferredReads) -> RangeResponse {
    let mut response = RangeResponse::default();
    reads.record_operation(|| {
        if !request.range_end.is_empty() {
            return Some(DeferredRead::Range(Box::new((keyspace.clone(), request.clone()))));
        }
        response =
            range_unchecked(keyspace, &RangeRequest { keys_only: true, sort_target: 0, ..request.clone() });
        let has_value = !request.keys_only && !response.kvs.is_empty();
        has_value.then(|| {
            keyspace.get(&request.key, request.revision).map(|pair| DeferredRead::Pair(pair.into_owned()))
        })?
    });
    response
}
