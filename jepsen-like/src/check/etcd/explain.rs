//! Formats the messages of violations.

use std::fmt::Write as _;

use super::{
    choices::can_write,
    constraints::{Constraints, Shown},
    execute::{Mismatch, describe_kv},
    keys::Keys,
    plan::{Candidate, Duplicate, Plan, Write},
    store::Store,
};
use crate::{
    check::{Violation, ViolationKind},
    history::{
        ClientError, Compare, CompareResult, CompareTarget, OpId, Operation, Outcome, RangeRequest, Request,
        Response, SortOrder, SortTarget, text::escape,
    },
};

pub(super) struct Impossible {
    pub revision: i64,
    pub violation: Violation,
}

/// A violation with its operations and their neighbours listed below the sentence.
pub(super) fn violation(
    ops: &[Operation],
    kind: ViolationKind,
    sentence: String,
    involved: Vec<OpId>,
    neighbours: &[OpId],
) -> Violation {
    let mut text = sentence;
    list(&mut text, "involved", ops, &involved);
    let others: Vec<_> = neighbours.iter().copied().filter(|id| !involved.contains(id)).collect();
    list(&mut text, "next to it", ops, &others);
    Violation { kind, text, ops: involved }
}

fn list(text: &mut String, title: &str, ops: &[Operation], ids: &[OpId]) {
    if ids.is_empty() {
        return;
    }
    write!(text, "\n  {title}:").expect("a String takes all");
    for &id in ids {
        write!(text, "\n    {}", line(id, &ops[id])).expect("a String takes all");
    }
}

/// A response at `revision` that differs from the model, or a known write that cannot have had its effect.
pub(super) fn mismatch(
    plan: &Plan<'_>,
    store: &Store<'_>,
    kind: ViolationKind,
    revision: i64,
    op: Option<OpId>,
    mismatch: &Mismatch,
    used_at: &[Option<i64>],
) -> Impossible {
    let who = op.map_or_else(String::new, |id| {
        format!("{} cannot be answered so at revision {revision}: ", short(id, plan.request(id)))
    });
    let guesses = used_at.iter().flatten().count();
    let guessed = if guesses == 0 {
        String::new()
    } else {
        format!(", whichever of the {} writes of unknown fate took effect", plan.candidates.len())
    };
    let mut neighbours = Vec::new();
    for &key in mismatch.keys.iter().take(KEYS_SHOWN) {
        let past = store.history_of(key);
        let newest = past.iter().rev().map(|version| version.revision).filter(|&r| r <= revision).take(2);
        neighbours.extend(newest.filter_map(|r| writer(plan, used_at, r)));
    }
    neighbours.extend(around(plan, used_at, revision));
    neighbours.sort_unstable();
    neighbours.dedup();
    let sentence = format!("{who}{}{guessed}", mismatch.text);
    Impossible {
        revision,
        violation: violation(plan.ops, kind, sentence, op.into_iter().collect(), &neighbours),
    }
}

/// A revision that no write can have made.
pub(super) fn gap(
    plan: &Plan<'_>,
    store: &Store<'_>,
    constraints: &Constraints<'_>,
    revision: i64,
    used_at: &[Option<i64>],
) -> Impossible {
    let mut involved = Vec::new();
    let mut neighbours = Vec::new();
    let (kind, mut sentence) = match constraints.facts(revision).first() {
        Some(fact) => {
            involved.push(fact.by);
            let what = match fact.shown {
                Shown::Pair { kv, .. } => format!("{}, written at", describe_kv(kv)),
                Shown::Creation(kv) => format!("{}, created at", describe_kv(kv)),
                Shown::Put => format!("that {} was put at", escape(plan.keys.name(fact.key))),
            };
            let sentence = format!(
                "{} shows {what} revision {revision}, and no write of this history can have done that",
                short(fact.by, plan.request(fact.by)),
            );
            let able = (0..plan.ops.len()).filter(|&id| can_write(plan, plan.request(id), fact));
            neighbours.extend(able.take(OPS_SHOWN));
            (ViolationKind::ReadMismatch, sentence)
        }
        None => {
            let witness = plan
                .ops
                .iter()
                .enumerate()
                .filter(|(_, op)| op.response().is_some_and(|response| response.revision() >= revision));
            involved.extend(witness.min_by_key(|(_, op)| op.ret).map(|(id, _)| id));
            let seen = involved
                .first()
                .map_or_else(String::new, |&id| format!(" (seen by {})", short(id, plan.request(id))));
            let sentence = format!(
                "the store went past revision {revision}{seen}, and no write of this history can have made it"
            );
            (ViolationKind::UnexplainedRevision, sentence)
        }
    };
    sentence.push_str(&unfit_candidates(plan, revision, used_at));
    for id in &neighbours {
        let place = plan.writes.iter().find(|(_, write)| **write == Write::Op(*id)).map(|(&r, _)| r);
        if let Some(place) = place {
            write!(sentence, "; #{id} writes such a pair, at revision {place}").expect("a String takes all");
        } else if matches!(plan.ops[*id].outcome, Outcome::Failed(_)) {
            write!(sentence, "; #{id} would have, and it was refused").expect("a String takes all");
        }
    }
    neighbours.extend(around(plan, used_at, revision.min(store.revision() + 1)));
    Impossible { revision, violation: violation(plan.ops, kind, sentence, involved, &neighbours) }
}

/// Two writes with one revision.
pub(super) fn duplicate(ops: &[Operation], duplicate: &Duplicate) -> Violation {
    let name = |write: Write| match write {
        Write::Op(id) => short(id, &ops[id].request),
        Write::Expiry { lease } => format!("the end of lease {lease}"),
    };
    let sentence = format!(
        "{} and {} both say that they made revision {}",
        name(duplicate.second),
        name(duplicate.first),
        duplicate.revision
    );
    let involved = [duplicate.second, duplicate.first].into_iter().filter_map(|write| match write {
        Write::Op(id) => Some(id),
        Write::Expiry { .. } => None,
    });
    violation(ops, ViolationKind::DuplicateRevision, sentence, involved.collect(), &[])
}

/// A real-time violation: `id` returned a revision that `by` had already passed when `id` was called.
pub(super) fn order(ops: &[Operation], id: OpId, by: OpId) -> Violation {
    let revision = |id: OpId| ops[id].response().map_or(0, Response::revision);
    let sentence = format!(
        "{} is at revision {}, and {} had shown revision {} before it started",
        short(id, &ops[id].request),
        revision(id),
        short(by, &ops[by].request),
        revision(by)
    );
    violation(ops, ViolationKind::RealTimeOrder, sentence, vec![id, by], &[])
}

/// The reasons why no write of unknown outcome can have made `revision`.
fn unfit_candidates(plan: &Plan<'_>, revision: i64, used_at: &[Option<i64>]) -> String {
    let all = plan.candidates.iter().filter(|candidate| !candidate.reusable).count();
    if all == 0 {
        return String::new();
    }
    let used = used_at.iter().flatten().count();
    let in_time = |(candidate, used_at): &(&Candidate, &Option<i64>)| {
        used_at.is_none() && candidate.above < revision && revision <= candidate.upto
    };
    let left = plan.candidates.iter().zip(used_at).filter(in_time).count();
    let misfit =
        if left == 0 { String::new() } else { format!(", and {left} do not fit the answers around it") };
    let late = all.saturating_sub(used + left);
    let late = if late == 0 { String::new() } else { format!(", {late} were called too late") };
    format!("; of {all} writes of unknown fate {used} were used up before it{late}{misfit}")
}

const KEYS_SHOWN: usize = 4;
const OPS_SHOWN: usize = 4;

/// The writes of the revisions around `revision`.
fn around(plan: &Plan<'_>, used_at: &[Option<i64>], revision: i64) -> Vec<OpId> {
    (revision - 1..=revision.saturating_add(1)).filter_map(|r| writer(plan, used_at, r)).collect()
}

fn writer(plan: &Plan<'_>, used_at: &[Option<i64>], revision: i64) -> Option<OpId> {
    let guessed = || {
        let c = used_at.iter().position(|&at| at == Some(revision))?;
        Some(&plan.candidates[c].write)
    };
    match plan.writes.get(&revision).or_else(guessed)? {
        Write::Op(id) => Some(*id),
        Write::Expiry { .. } => None,
    }
}

pub(super) fn names(keys: &Keys<'_>, ids: &[usize]) -> String {
    let mut names: Vec<_> = ids.iter().take(KEYS_SHOWN).map(|&id| escape(keys.name(id))).collect();
    if ids.len() > KEYS_SHOWN {
        names.push(format!("and {} more", ids.len() - KEYS_SHOWN));
    }
    names.join(", ")
}

/// An operation's number and request, as the subject of a sentence.
pub(super) fn short(id: OpId, request: &Request) -> String {
    format!("#{id} ({})", describe_request(request))
}

fn line(id: OpId, op: &Operation) -> String {
    let ret = op.ret.map_or_else(|| "…".to_owned(), |ret| ret.to_string());
    format!("#{id} client {} [{}, {ret}] {}", op.client, op.call, describe_op(op))
}

/// An operation's request and outcome.
pub(crate) fn describe_op(op: &Operation) -> String {
    format!("{} -> {}", describe_request(&op.request), outcome(&op.outcome))
}

fn interval(key: &[u8], range_end: &[u8]) -> String {
    match range_end {
        [] => escape(key),
        [0] if matches!(key, [] | [0]) => "all keys".to_owned(),
        [0] => format!("{} and above", escape(key)),
        end => format!("{} up to {}", escape(key), escape(end)),
    }
}

/// The order that a range asks for; empty if it asks for none.
fn sorting(range: &RangeRequest) -> String {
    let target = match range.sort_target {
        SortTarget::Key => "key",
        SortTarget::Version => "version",
        SortTarget::CreateRevision => "create revision",
        SortTarget::ModRevision => "mod revision",
        SortTarget::Value => "value",
    };
    match range.sort_order {
        SortOrder::None if range.sort_target == SortTarget::Key => String::new(),
        SortOrder::None => format!(" sorted by {target}"),
        SortOrder::Ascend => format!(" sorted by {target} ascending"),
        SortOrder::Descend => format!(" sorted by {target} descending"),
    }
}

fn describe_request(request: &Request) -> String {
    match request {
        Request::Range(range) => {
            let mut text = format!("get {}", interval(&range.key, &range.range_end));
            if range.revision > 0 {
                write!(text, " at revision {}", range.revision).expect("a String takes all");
            }
            if range.limit > 0 {
                write!(text, " limit {}", range.limit).expect("a String takes all");
            }
            for (is_set, name) in [
                (range.serializable, "serializable"),
                (range.keys_only, "keys only"),
                (range.count_only, "count only"),
            ] {
                if is_set {
                    write!(text, " {name}").expect("a String takes all");
                }
            }
            text.push_str(&sorting(range));
            for (bound, name) in [
                (range.min_mod_revision, "mod revision from"),
                (range.max_mod_revision, "mod revision up to"),
                (range.min_create_revision, "create revision from"),
                (range.max_create_revision, "create revision up to"),
            ] {
                if bound != 0 {
                    write!(text, " {name} {bound}").expect("a String takes all");
                }
            }
            text
        }
        Request::Put(put) => {
            let value =
                if put.ignore_value { "(its value)".into() } else { format!("{:?}", escape(&put.value)) };
            let lease = match (put.ignore_lease, put.lease) {
                (true, _) => " (its lease)".into(),
                (false, 0) => String::new(),
                (false, lease) => format!(" lease {lease}"),
            };
            format!("put {}={value}{lease}", escape(&put.key))
        }
        Request::Delete(delete) => format!("delete {}", interval(&delete.key, &delete.range_end)),
        Request::Txn(txn) => {
            let compares: Vec<_> = txn.compares.iter().map(comparison).collect();
            let branch = |ops: &[Request]| ops.iter().map(describe_request).collect::<Vec<_>>().join(", ");
            format!(
                "txn if [{}] then [{}] else [{}]",
                compares.join(", "),
                branch(&txn.success),
                branch(&txn.failure)
            )
        }
        Request::Compact { revision } => format!("compact {revision}"),
        Request::LeaseGrant { id, ttl } => format!("grant lease {id} for {ttl} s"),
        Request::LeaseRevoke { id } => format!("revoke lease {id}"),
    }
}

fn comparison(compare: &Compare) -> String {
    let sign = match compare.result {
        CompareResult::Equal => "=",
        CompareResult::Greater => ">",
        CompareResult::Less => "<",
        CompareResult::NotEqual => "!=",
    };
    let (target, given) = match &compare.target {
        CompareTarget::Version(given) => ("version", given.to_string()),
        CompareTarget::CreateRevision(given) => ("create", given.to_string()),
        CompareTarget::ModRevision(given) => ("mod", given.to_string()),
        CompareTarget::Value(given) => ("value", format!("{:?}", escape(given))),
        CompareTarget::Lease(given) => ("lease", given.to_string()),
    };
    format!("{target} of {} {sign} {given}", interval(&compare.key, &compare.range_end))
}

fn outcome(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Ok(response) => {
            format!("{} at revision {}", describe_response(response), response.revision())
        }
        Outcome::Failed(error) => format!("refused: {}", refused(error)),
        Outcome::Unknown(text) => format!("unknown: {text}"),
    }
}

fn refused(error: &ClientError) -> &str {
    match error {
        ClientError::Compacted => "the revision has been compacted",
        ClientError::FutureRevision => "the revision is in the future",
        ClientError::KeyNotFound => "there is no such key",
        ClientError::LeaseNotFound => "there is no such lease",
        ClientError::Other(text) => text,
    }
}

fn describe_response(response: &Response) -> String {
    match response {
        Response::Range(range) if range.kvs.is_empty() => format!("nothing, count {}", range.count),
        Response::Range(range) => {
            let mut kvs: Vec<_> = range.kvs.iter().take(KEYS_SHOWN).map(describe_kv).collect();
            if range.kvs.len() > KEYS_SHOWN {
                kvs.push(format!("and {} more", range.kvs.len() - KEYS_SHOWN));
            }
            kvs.join(", ")
        }
        Response::Put(put) => put
            .prev_kv
            .as_ref()
            .map_or_else(|| "done".into(), |kv| format!("done, before: {}", describe_kv(kv))),
        Response::Delete(delete) => format!("deleted {}", delete.deleted),
        Response::Txn(txn) => {
            let inner: Vec<_> = txn.responses.iter().map(describe_response).collect();
            format!("succeeded={} [{}]", txn.succeeded, inner.join("; "))
        }
        Response::Compact { .. } | Response::LeaseRevoke { .. } => "done".into(),
        Response::LeaseGrant { id, ttl, .. } => format!("lease {id} for {ttl} s"),
    }
}
