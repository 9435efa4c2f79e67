//! Checks compactions and errors: the cause that an error names must have existed.
//!
//! Only certain facts count: an operation that completed before the call had taken effect, and an operation called
//! after the response had not. An operation of unknown outcome may or may not have been the cause.

use std::collections::BTreeMap;

use super::{
    Options, explain,
    keys::KeySet,
    order::Floor,
    plan::{Plan, Write},
    store::Store,
};
use crate::{
    check::{Violation, ViolationKind},
    history::{ClientError, OpId, Operation, Outcome, Request, Response},
};

/// A compaction that may have happened.
struct Compaction {
    id: OpId,
    revision: i64,
    call: u64,
    /// The time by which the compaction had certainly taken effect.
    done: Option<u64>,
}

pub(super) fn first_violation(
    plan: &Plan<'_>,
    options: &Options,
    floors: &[Floor],
    store: &Store<'_>,
) -> Option<Violation> {
    let compactions = Compactions::new(plan.ops);
    let doubtful = plan.candidates.iter().flat_map(|candidate| candidate.keys.iter().copied()).collect();
    let calls = newest_calls(plan);
    let leases = Leases::new(plan.ops);
    let checker = Checker { plan, options, floors, store, compactions, doubtful, calls, leases };
    let mut ids: Vec<OpId> = (0..plan.ops.len()).collect();
    ids.sort_by_key(|&id| (plan.ops[id].ret, id));
    ids.into_iter().find_map(|id| checker.check(id))
}

struct Compactions {
    /// The times of calls, ascending, each with the highest compaction called so far.
    called: Vec<(u64, i64, OpId)>,
    /// The times of responses, ascending, each with the highest compaction answered so far.
    done: Vec<(u64, i64, OpId)>,
}

impl Compactions {
    fn new(ops: &[Operation]) -> Self {
        let all: Vec<Compaction> = ops
            .iter()
            .enumerate()
            .filter_map(|(id, op)| match (&op.request, &op.outcome) {
                (_, Outcome::Failed(_)) => None,
                (Request::Compact { revision }, outcome) => Some(Compaction {
                    id,
                    revision: *revision,
                    call: op.call,
                    done: op.ret.filter(|_| matches!(outcome, Outcome::Ok(_))),
                }),
                _ => None,
            })
            .collect();
        let called = all.iter().map(|c| (c.call, c.revision, c.id)).collect();
        let done = all.iter().filter_map(|c| Some((c.done?, c.revision, c.id))).collect();
        Self { called: running_max(called), done: running_max(done) }
    }

    /// The highest compaction that may have taken effect by `time`.
    fn possible(&self, time: u64) -> Option<(i64, OpId)> {
        let upto = self.called.partition_point(|&(call, ..)| call <= time);
        self.called[..upto].last().map(|&(_, revision, id)| (revision, id))
    }

    /// The highest compaction that had certainly taken effect before `time`.
    fn certain(&self, time: u64) -> Option<(i64, OpId)> {
        let upto = self.done.partition_point(|&(ret, ..)| ret < time);
        self.done[..upto].last().map(|&(_, revision, id)| (revision, id))
    }
}

fn running_max(mut events: Vec<(u64, i64, OpId)>) -> Vec<(u64, i64, OpId)> {
    events.sort_unstable();
    for n in 1..events.len() {
        let (_, revision, id) = events[n - 1];
        if events[n].1 < revision {
            (events[n].1, events[n].2) = (revision, id);
        }
    }
    events
}

/// The revision of each client write, with the latest call time among the writes up to that revision.
fn newest_calls(plan: &Plan<'_>) -> Vec<(i64, u64)> {
    let mut newest = 0;
    let called = |(&revision, write): (&i64, &Write)| match write {
        Write::Op(id) => {
            newest = plan.ops[*id].call.max(newest);
            Some((revision, newest))
        }
        Write::Expiry { .. } => None,
    };
    plan.writes.iter().filter_map(called).collect()
}

#[derive(Default)]
struct Leases {
    /// For each lease, the response time and operation of its first acknowledged grant.
    granted: BTreeMap<i64, (u64, OpId)>,
    /// For each lease, the call time of its first revoke that did not fail.
    revoked: BTreeMap<i64, u64>,
}

impl Leases {
    fn new(ops: &[Operation]) -> Self {
        let mut leases = Self::default();
        for (id, op) in ops.iter().enumerate() {
            if let (Some(ret), Some(Response::LeaseGrant { id: lease, .. })) = (op.ret, op.response()) {
                let first = leases.granted.entry(*lease).or_insert((ret, id));
                *first = (ret, id).min(*first);
            }
            if let Request::LeaseRevoke { id: lease } = op.request
                && !matches!(op.outcome, Outcome::Failed(_))
            {
                let first = leases.revoked.entry(lease).or_insert(op.call);
                *first = op.call.min(*first);
            }
        }
        leases
    }
}

struct Checker<'a, 'h> {
    plan: &'a Plan<'h>,
    options: &'a Options,
    floors: &'a [Floor],
    store: &'a Store<'h>,
    compactions: Compactions,
    /// Keys that an operation of unknown outcome may have changed.
    doubtful: KeySet,
    calls: Vec<(i64, u64)>,
    leases: Leases,
}

impl Checker<'_, '_> {
    fn check(&self, id: OpId) -> Option<Violation> {
        let op = &self.plan.ops[id];
        match &op.outcome {
            Outcome::Ok(_) => self.ignored_compaction(id, op),
            Outcome::Failed(ClientError::Compacted) => self.not_compacted(id, op),
            Outcome::Failed(ClientError::FutureRevision) => self.not_future(id, op),
            Outcome::Failed(ClientError::KeyNotFound) => self.spurious_key_not_found(id, op),
            Outcome::Failed(ClientError::LeaseNotFound) => self.spurious_lease_not_found(id, op),
            Outcome::Failed(ClientError::Other(_)) | Outcome::Unknown(_) => None,
        }
    }

    /// Finds an operation that succeeded although it had to fail with "compacted".
    fn ignored_compaction(&self, id: OpId, op: &Operation) -> Option<Violation> {
        let (bound, by) = self.compactions.certain(op.call)?;
        let sentence = match &op.request {
            Request::Compact { revision } if *revision <= bound => {
                format!(
                    "{} was done, and revision {bound} was compacted before it started",
                    explain::short(id, &op.request)
                )
            }
            // A lagging member may not have applied the compaction.
            request if request.is_serializable() => return None,
            request => {
                let wanted = oldest_revision(request, op)?;
                if wanted >= bound {
                    return None;
                }
                format!(
                    "{} read revision {wanted}, and everything below {bound} was compacted before it started",
                    explain::short(id, request)
                )
            }
        };
        Some(self.violation(ViolationKind::Compaction, sentence, vec![id, by]))
    }

    /// Finds an operation that failed with "compacted" although no such compaction was asked for.
    fn not_compacted(&self, id: OpId, op: &Operation) -> Option<Violation> {
        // If the lowest revision of the request is not compacted, none is.
        let (wanted, is_compaction) = match &op.request {
            Request::Compact { revision } => (*revision, true),
            Request::Range(range) if range.revision <= 0 => {
                let sentence = format!(
                    "{} was refused as compacted, and it asked for the newest revision",
                    explain::short(id, &op.request)
                );
                return Some(self.violation(ViolationKind::Compaction, sentence, vec![id]));
            }
            request => (lowest_revision(request)?, false),
        };
        if wanted < 0 || self.options.auto_compaction {
            return None;
        }
        let is_reason = |bound: i64| if is_compaction { wanted <= bound } else { wanted < bound };
        if is_reason(self.options.initial_compacted) {
            return None;
        }
        let possible = self.compactions.possible(op.ret?);
        if possible.is_some_and(|(bound, _)| is_reason(bound)) {
            return None;
        }
        let sentence = format!(
            "{} was refused as compacted, and no compaction that far had been asked for",
            explain::short(id, &op.request)
        );
        let involved = [id].into_iter().chain(possible.map(|(_, by)| by)).collect();
        Some(self.violation(ViolationKind::Compaction, sentence, involved))
    }

    /// Finds an operation that failed with "future revision" although an earlier response had shown that revision.
    fn not_future(&self, id: OpId, op: &Operation) -> Option<Violation> {
        if op.request.is_serializable() {
            return None;
        }
        let wanted = match &op.request {
            Request::Compact { revision } => *revision,
            request => highest_revision(request)?,
        };
        let floor = self.floors[id];
        if wanted > floor.revision {
            return None;
        }
        let sentence = format!(
            "{} was refused as in the future, and revision {} had been seen before it started",
            explain::short(id, &op.request),
            floor.revision
        );
        Some(self.violation(ViolationKind::Refusal, sentence, [id].into_iter().chain(floor.by).collect()))
    }

    /// Finds a put with `ignore_value` or `ignore_lease` that failed although its key existed all the time.
    fn spurious_key_not_found(&self, id: OpId, op: &Operation) -> Option<Violation> {
        let Request::Put(put) = &op.request else { return None };
        let key = self.plan.keys.id(&put.key);
        if self.doubtful.contains(&key) {
            return None;
        }
        let (from, to) = (self.floors[id].revision, self.newest_before(op.ret?));
        let was_absent = self.store.live_at(key, from).is_none()
            || self
                .store
                .history_of(key)
                .iter()
                .any(|version| version.version == 0 && (from..=to).contains(&version.revision));
        if was_absent {
            return None;
        }
        let sentence = format!(
            "{} was refused for a missing key, and the key was there at every revision from {from} to {to}",
            explain::short(id, &op.request)
        );
        Some(self.violation(ViolationKind::Refusal, sentence, vec![id]))
    }

    /// The newest revision that can have existed at `time`: the next revision's write had not been called yet.
    fn newest_before(&self, time: u64) -> i64 {
        let earlier = self.calls.partition_point(|&(_, newest)| newest <= time);
        self.calls.get(earlier).map_or(self.plan.last, |&(revision, _)| revision - 1)
    }

    /// Finds an operation that failed for a missing lease that was granted and never revoked.
    fn spurious_lease_not_found(&self, id: OpId, op: &Operation) -> Option<Violation> {
        if self.options.lease_expiry || !self.options.internal.is_empty() {
            return None;
        }
        let lease = match &op.request {
            Request::Put(put) => put.lease,
            Request::LeaseRevoke { id } => *id,
            _ => return None,
        };
        let &(granted_by, granted) = self.leases.granted.get(&lease)?;
        let may_be_gone = self.leases.revoked.get(&lease).is_some_and(|&call| Some(call) <= op.ret);
        if granted_by >= op.call || may_be_gone || op.ret.is_none() {
            return None;
        }
        let sentence = format!(
            "{} was refused for a missing lease, and the lease had been granted and never revoked",
            explain::short(id, &op.request)
        );
        Some(self.violation(ViolationKind::Refusal, sentence, vec![id, granted]))
    }

    fn violation(&self, kind: ViolationKind, sentence: String, involved: Vec<OpId>) -> Violation {
        explain::violation(self.plan.ops, kind, sentence, involved, &[])
    }
}

/// The oldest explicit revision that a successful request read.
fn oldest_revision(request: &Request, op: &Operation) -> Option<i64> {
    fn walk(request: &Request, response: &Response) -> Option<i64> {
        match (request, response) {
            (Request::Range(range), _) => Some(range.revision).filter(|&revision| revision > 0),
            (Request::Txn(request), Response::Txn(response)) => {
                let branch = request.branch(response.succeeded);
                branch.iter().zip(&response.responses).filter_map(|(op, response)| walk(op, response)).min()
            }
            _ => None,
        }
    }
    walk(request, op.response()?)
}

/// The lowest revision that a request names, in any branch.
fn lowest_revision(request: &Request) -> Option<i64> {
    named_revisions(request).into_iter().min()
}

fn highest_revision(request: &Request) -> Option<i64> {
    named_revisions(request).into_iter().max()
}

fn named_revisions(request: &Request) -> Vec<i64> {
    match request {
        Request::Range(range) if range.revision != 0 => vec![range.revision],
        Request::Txn(txn) => txn.operations().flat_map(named_revisions).collect(),
        _ => Vec::new(),
    }
}
