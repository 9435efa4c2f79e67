//! Txn: evaluates the compares, checks every operation of the chosen branch, then executes them in order.
use super::{
    delete,
    job::{Command, Job, Slice},
    put,
};
use crate::{
    ClientError, KeyRange, Reply, SeededBug,
    deferred::{Read, Reads},
    lease,
    query::{Comparing, range_in, readable_in_txn},
    store::{Change, Keyspace, Record, Store},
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

/// The budget cost of reading a value, in record visits: the value can be large or on disk.
const VALUE_VISITS: usize = 16;

/// Applies a transaction without pausing. If an operation in a chosen branch is invalid, nothing is written and the
/// transaction fails with [`ClientError::FutureRev`], [`ClientError::Compacted`], [`ClientError::KeyNotFound`] or
/// [`ClientError::LeaseNotFound`].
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
pub(super) fn is_within(request: &TxnRequest, whole: usize, visits: &mut usize) -> bool {
    let ops = || request.success.iter().chain(&request.failure);
    let values = request.compare.iter().filter(|guard| compares_value(guard)).count()
        + ops().filter(|op| keeps_value(op)).count();
    // Values can be large or on disk, so each costs half the budget: a compare-and-swap fits, but two value reads do
    // not.
    let own = (request.compare.len() + request.success.len().max(request.failure.len()))
        .saturating_add(values.saturating_mul(whole / 2));
    let Some(left) = visits.checked_sub(own) else { return false };
    *visits = left;
    request.compare.iter().all(|guard| guard.range_end.is_empty())
        && ops().all(|op| match &op.request {
            Some(Request::RequestDeleteRange(delete)) => delete.range_end.is_empty(),
            Some(Request::RequestTxn(nested)) => is_within(nested, whole, visits),
            Some(Request::RequestRange(_) | Request::RequestPut(_)) | None => true,
        })
}

/// The cost of reading this record's value.
pub(crate) fn visits_of_value(record: &Record) -> usize {
    VALUE_VISITS * record.visits()
}

fn compares_value(guard: &Compare) -> bool {
    guard.target == CompareTarget::Value as i32
}

fn keeps_value(op: &RequestOp) -> bool {
    matches!(&op.request, Some(Request::RequestPut(put)) if put.ignore_value)
}

/// The saved progress of a transaction, from which it resumes after a pause.
#[derive(Clone, Debug, Default)]
pub(super) struct Progress {
    outermost: Level,
    /// The cursor of the compare that ran out of budget, if any.
    comparing: Option<Comparing>,
    /// The key ranges deleted by the operations validated so far.
    deleted: Vec<KeyRange>,
    is_planned: bool,
}

/// The progress of one nesting level of a transaction.
#[derive(Clone, Debug, Default)]
struct Level {
    /// The number of compares that have evaluated to true so far.
    compared: usize,
    succeeded: Option<bool>,
    /// The number of operations of the chosen branch that have been validated.
    checked: usize,
    /// The chosen branch's nested transactions, queued when their validation starts and removed once executed.
    nested: VecDeque<Level>,
    is_checking_nested: bool,
    responses: Vec<ResponseOp>,
}

impl Progress {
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
            let Progress { outermost, comparing, deleted, .. } = self;
            ready!(Planner { store, leases, comparing, deleted, budget }.plan(outermost, request, None))?;
            self.is_planned = true;
        }
        Poll::Ready(Ok(()))
    }

    /// Executes the transaction after `plan` has succeeded. The caller fills in the response header.
    pub fn execute(&mut self, slice: &mut Slice<'_>, request: &TxnRequest) -> Poll<TxnResponse> {
        self.outermost.execute(slice, request)
    }
}

struct Planner<'a> {
    store: &'a Store,
    leases: &'a lease::Table,
    comparing: &'a mut Option<Comparing>,
    deleted: &'a mut Vec<KeyRange>,
    budget: &'a mut usize,
}

impl Planner<'_> {
    /// `parent_succeeded` is the compare result of the enclosing transaction, if any.
    fn plan(
        &mut self,
        level: &mut Level,
        request: &TxnRequest,
        parent: Option<bool>,
    ) -> Poll<Result<(), ClientError>> {
        if level.succeeded.is_none() {
            let holds = ready!(self.compare_all(level, request));
            let inherits = self.store.bugs.has(SeededBug::NestedTxnParentVerdict);
            level.succeeded = Some(parent.filter(|_| inherits).unwrap_or(holds));
        }
        while let Some(op) = level.branch(request).get(level.checked) {
            if *self.budget == 0 {
                return Poll::Pending;
            }
            if let Some(Request::RequestTxn(nested)) = &op.request {
                if !mem::replace(&mut level.is_checking_nested, true) {
                    level.nested.push_back(Level::default());
                }
                let inner = level.nested.back_mut().expect("its check has begun");
                ready!(self.plan(inner, nested, level.succeeded))?;
                level.is_checking_nested = false;
            } else {
                self.check(op)?;
            }
            *self.budget = self.budget.saturating_sub(1);
            level.checked += 1;
        }
        Poll::Ready(Ok(()))
    }

    fn compare_all(&mut self, level: &mut Level, request: &TxnRequest) -> Poll<bool> {
        while let Some(guard) = request.compare.get(level.compared) {
            if !ready!(self.compare(guard)) {
                return Poll::Ready(false);
            }
            level.compared += 1;
        }
        Poll::Ready(true)
    }

    fn compare(&mut self, guard: &Compare) -> Poll<bool> {
        if *self.budget == 0 {
            return Poll::Pending;
        }
        let weight = if compares_value(guard) { VALUE_VISITS } else { 1 };
        let granted = self.budget.div_ceil(weight);
        let (mut comparing, mut left) =
            (self.comparing.take().unwrap_or_else(|| Comparing::new(guard)), granted);
        let holds = comparing.step(self.store.keyspace(), guard, self.store.bugs, &mut left);
        *self.budget = self.budget.saturating_sub((granted - left).max(1).saturating_mul(weight));
        if holds.is_none() {
            *self.comparing = Some(comparing);
        }
        holds.map_or(Poll::Pending, Poll::Ready)
    }

    fn check(&mut self, op: &RequestOp) -> Result<(), ClientError> {
        let keyspace = self.store.keyspace();
        match &op.request {
            // The seeded bug makes the outcome depend on this member's progress in physical compaction.
            Some(Request::RequestRange(request))
                if self.store.bugs.has(SeededBug::TxnRangeAtCompactedRev)
                    && (self.store.compacted_physically()..keyspace.compact_revision())
                        .contains(&request.revision) => {}
            Some(Request::RequestRange(request)) => readable_in_txn(keyspace, request.revision)?,
            Some(Request::RequestPut(request)) => {
                put::lease_exists(self.leases, request)?;
                put::key_exists(keyspace, request)?;
                if put::keeps(request) {
                    *self.budget = self.budget.saturating_sub(self.deleted.len());
                    // An open-ended delete passes the duplicate-key check, so it may delete the key before this put
                    // runs.
                    if self.deleted.iter().any(|range| range.contains(&request.key)) {
                        return Err(ClientError::KeyNotFound);
                    }
                }
            }
            Some(Request::RequestDeleteRange(request)) => {
                self.deleted.push(KeyRange::new(request.key.clone(), request.range_end.clone()));
            }
            // Empty operations are rejected before they are proposed, so only an old log can have one.
            Some(Request::RequestTxn(_)) | None => {}
        }
        Ok(())
    }
}

impl Level {
    fn branch<'a>(&self, request: &'a TxnRequest) -> &'a [RequestOp] {
        if self.succeeded.expect("the compares come first") { &request.success } else { &request.failure }
    }

    fn execute(&mut self, slice: &mut Slice<'_>, request: &TxnRequest) -> Poll<TxnResponse> {
        let branch = self.branch(request);
        self.responses.reserve_exact(branch.len() - self.responses.len());
        while let Some(op) = branch.get(self.responses.len()) {
            if *slice.budget == 0 {
                return Poll::Pending;
            }
            let kept = match &op.request {
                Some(Request::RequestPut(put)) if put.ignore_value => slice.write.keyspace().get(&put.key, 0),
                _ => None,
            };
            let visits = kept.map_or(1, visits_of_value);
            let response = match &op.request {
                Some(Request::RequestRange(request)) => {
                    Some(Response::ResponseRange(defer(slice.write.keyspace(), request, slice.reads)))
                }
                Some(Request::RequestPut(request)) => Some(Response::ResponsePut(put::execute(
                    &mut slice.write,
                    slice.leases,
                    request,
                    slice.reads,
                ))),
                Some(Request::RequestDeleteRange(request)) => {
                    Some(Response::ResponseDeleteRange(ready!(delete::execute(slice, request))))
                }
                Some(Request::RequestTxn(nested)) => {
                    let inner = self.nested.front_mut().expect("it was planned");
                    let response = ready!(inner.execute(slice, nested));
                    self.nested.pop_front();
                    Some(Response::ResponseTxn(response))
                }
                None => None,
            };
            *slice.budget = slice.budget.saturating_sub(visits);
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
fn defer(keyspace: &Keyspace, request: &RangeRequest, reads: &mut Reads) -> RangeResponse {
    let mut response = RangeResponse::default();
    reads.operation(|| {
        if !request.range_end.is_empty() {
            return Some(Read::Range(Box::new((keyspace.clone(), request.clone()))));
        }
        response = range_in(keyspace, &RangeRequest { keys_only: true, sort_target: 0, ..request.clone() });
        let has_value = !request.keys_only && !response.kvs.is_empty();
        has_value.then(|| keyspace.get(&request.key, request.revision).cloned().map(Read::Pair))?
    });
    response
}
