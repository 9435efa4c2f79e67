//! Checks an etcd history for strict serializability, using its revisions.
//!
//! Every response carries a revision, and every change gets a unique revision, so the order of writes is known. The
//! checker replays the writes in that order and compares each response with the model at the response's revision.
//! Real-time order reduces to comparing revisions. Only writes of unknown outcome need a search: an observed revision
//! without an acknowledged write (a gap) must belong to such a write. The responses that show the revision usually
//! leave one candidate; otherwise the checker tries each candidate.
//!
//! The rules for each kind of response:
//! - **Writes that changed something** have a revision of their own, above all that were seen before the call. Previous
//!   pairs, counts and comparisons are those of the revision before.
//! - **Linearizable reads**, and writes that changed nothing, show the contents of the revision they name, which is not
//!   below any that was seen before the call.
//! - **Serializable reads** show the contents of the revision they name, which may be old but not from the future.
//! - **Reads of an old revision** show its contents, unless it was compacted before the call.
//! - **Errors** have no effect, and the cause that they name must have existed.

mod arranged;
mod choices;
mod constraints;
mod errors;
mod execute;
mod explain;
mod keys;
mod order;
mod plan;
mod revision_log;
mod search;
mod shape;
mod store;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::revision_log::{Changed, Revision, RevisionLog};
pub(crate) use self::{execute::describe_kv, explain::describe_op, revision_log::read, shape::has_written};
use self::{
    plan::Plan,
    search::{Restarts, Search, SearchResult},
};
use super::{Report, Stats, Verdict, ViolationKind};
use crate::history::{History, KeyValue, Operation, Outcome, Request, Response};
#[doc(hidden)]
pub use crate::old_names::etcd::*;

/// The initial state, and what the checker may assume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Options {
    /// The store's revision before the first operation; 1 for a new one.
    pub initial_revision: i64,
    /// The store's contents before the first operation.
    pub initial: Vec<KeyValue>,
    /// Everything below this revision was compacted before the first operation; 0 if nothing was.
    pub initial_compacted: i64,
    /// Writes that no client asked for.
    pub internal: Vec<Internal>,
    /// The complete sets of changed keys, each key once, for callers that can look inside the store. A revision that is
    /// missing may have changed any key.
    pub changed: BTreeMap<i64, Vec<Vec<u8>>>,
    /// The requests in the members' WALs: every request that took effect, in order, from the first. Only
    /// [`super::check_all`] uses it.
    pub log: Option<Vec<Request>>,
    /// Whether a lease may expire at any time, deleting its keys.
    pub lease_expiry: bool,
    /// Whether the server may compact on its own.
    pub auto_compaction: bool,
    /// Model states that the search for operations of unknown outcome may visit, beyond one per revision.
    pub budget: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            initial_revision: 1,
            initial: Vec::new(),
            initial_compacted: 0,
            internal: Vec::new(),
            changed: BTreeMap::new(),
            log: None,
            lease_expiry: false,
            auto_compaction: false,
            budget: 2_000_000,
        }
    }
}

/// A write that no client asked for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Internal {
    /// `lease` expired, or was revoked outside the history, which deleted its keys at `revision`.
    LeaseExpired { revision: i64, lease: i64 },
}

/// Checks `history`. [`report`] also returns statistics.
pub fn check(history: &History, options: &Options) -> Verdict {
    report(history, options).verdict
}

pub fn report(history: &History, options: &Options) -> Report {
    run(history, options, Restarts::default(), &mut None)
}

/// [`report`], with the changes of each revision if the history is legal.
pub(super) fn report_with_log(history: &History, options: &Options) -> (Report, Option<RevisionLog>) {
    let mut log = Some(RevisionLog::default());
    let report = run(history, options, Restarts::default(), &mut log);
    (report, log)
}

#[cfg(test)]
fn report_with(history: &History, options: &Options, restarts: Restarts) -> Report {
    run(history, options, restarts, &mut None)
}

fn run(history: &History, options: &Options, restarts: Restarts, log: &mut Option<RevisionLog>) -> Report {
    let ops = history.ops();
    let mut stats =
        Stats { ops: ops.len() as u64, revision_max: options.initial_revision, ..Stats::default() };
    for op in ops {
        count(op, &mut stats);
    }
    let verdict = check_stages(history, options, restarts, &mut stats, log);
    Report { verdict, stats }
}

fn count(op: &Operation, stats: &mut Stats) {
    match &op.outcome {
        Outcome::Ok(response) => {
            stats.checked += 1;
            if has_written(response) {
                stats.writes += 1;
            } else if matches!(response, Response::Range(_) | Response::Txn(_)) {
                stats.reads += 1;
            }
            stats.revision_max = stats.revision_max.max(response.revision());
        }
        Outcome::Failed(_) => stats.refused += 1,
        Outcome::Unknown(_) => stats.unknown_fate += u64::from(op.request.can_write()),
    }
}

/// Checks the shape of responses, real time, the replay and errors, in this order. Fills `log` if the replay succeeds.
fn check_stages(
    history: &History,
    options: &Options,
    restarts: Restarts,
    stats: &mut Stats,
    log: &mut Option<RevisionLog>,
) -> Verdict {
    let ops = history.ops();
    let malformed = ops.iter().enumerate().find_map(|(id, op)| {
        let flaw = shape::flaw(op, options.initial_revision)?;
        let sentence = format!("{}: {flaw}", explain::short(id, &op.request));
        Some(explain::violation(ops, ViolationKind::Malformed, sentence, vec![id], &[]))
    });
    if let Some(violation) = malformed {
        return Verdict::Illegal(violation);
    }
    let floors = order::floors(ops, options.initial_revision);
    let plan = match Plan::new(history, options, &floors) {
        Ok(plan) => plan,
        Err(duplicate) => return Verdict::Illegal(explain::duplicate(ops, &duplicate)),
    };
    stats.keys = plan.keys.len() as u64;
    if let Some((id, by)) = order::first_violation(ops, &floors) {
        return Verdict::Illegal(explain::order(ops, id, by));
    }
    let mut search = Search::new(&plan, &options.initial, options.budget, restarts);
    let end = search.run();
    stats.states = search.states;
    stats.backtracks = search.backtracks;
    match end {
        SearchResult::Impossible(impossible) => return Verdict::Illegal(impossible.violation),
        SearchResult::OutOfBudget { revision } => {
            let hardest = search
                .hardest()
                .map_or_else(String::new, |text| format!("\n  the furthest way ends so: {text}"));
            return Verdict::Unknown(format!(
                "gave up after {} states at revision {revision} of {}: {} writes of unknown fate leave too many ways{hardest}",
                stats.states, plan.last, stats.unknown_fate
            ));
        }
        SearchResult::Explained => {}
    }
    (stats.unknown_placed, stats.expiries) = search.placed();
    if let Some(log) = log {
        *log = RevisionLog::of(search.store(), &plan.keys, |revision, key| search.is_certain(revision, key));
    }
    match errors::first_violation(&plan, options, &floors, search.store()) {
        Some(violation) => Verdict::Illegal(violation),
        None => Verdict::Ok { stats: stats.clone() },
    }
}
