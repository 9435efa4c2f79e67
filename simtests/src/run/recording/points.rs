//! Estimates the linearization points of operations. Revisions give their order, so only the times are missing.
use crate::check::checkers::READER;
use detcd_jepsen_like::history::{
    History, KeyValue, OpId, Operation, Outcome, PutRequest, Request, Response,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A linearization point: the earliest time that is consistent with the order of revisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    pub revision: i64,
    pub at: u64,
}

/// Returns each operation's point. An operation that contradicts the order of revisions has none. Nor has the operation
/// that the checker found `impossible`, since it would displace valid points. `times` maps the history's logical clock,
/// from 1, to simulated time.
pub fn points(history: &History, times: &[u64], impossible: Option<OpId>) -> Vec<Option<Point>> {
    let ops = history.ops();
    let time = |clock: u64| times.get((clock as usize).wrapping_sub(1)).copied().unwrap_or(0);
    let witnessed = witnessed(ops);
    let mut first_returns = BTreeMap::new();
    for (response, ret) in ops.iter().filter_map(|op| op.response().zip(op.ret)) {
        let first = first_returns.entry(response.revision()).or_insert(ret);
        *first = ret.min(*first);
    }
    let mut order: Vec<(i64, bool, u64, usize)> = ops
        .iter()
        .enumerate()
        .filter(|&(id, _)| Some(id) != impossible)
        .filter_map(|(id, op)| {
            let (revision, writes) = place(op, &witnessed)?;
            // If the revision was returned before the revocation was called, the revocation did not create it.
            let is_idle = matches!(op.request, Request::LeaseRevoke { .. })
                && first_returns.get(&revision).is_some_and(|first| *first < op.call);
            Some((revision, !writes || is_idle, op.call, id))
        })
        .collect();
    order.sort_unstable();
    let mut points = vec![None; ops.len()];
    let (mut clock, mut at) = (0, 0);
    for (revision, _, call, id) in order {
        let earliest = clock.max(call);
        // An operation that timed out may take effect later.
        let latest = if ops[id].is_decided() { ops[id].ret.unwrap_or(u64::MAX) } else { u64::MAX };
        if earliest <= latest {
            clock = earliest;
            at = at.max(time(earliest));
            points[id] = Some(Point { revision, at });
        }
    }
    points
}

/// The revision of an operation, and whether it made that revision. None if it has no place in the order.
fn place(op: &Operation, witnessed: &BTreeMap<(&[u8], &[u8]), i64>) -> Option<(i64, bool)> {
    if op.client == READER || op.request.is_serializable() {
        return None;
    }
    match (&op.request, &op.outcome) {
        (Request::Range(range), _) if range.revision > 0 => None,
        (Request::Put(put), Outcome::Unknown(_)) => {
            witnessed.get(&(&put.key[..], &put.value[..])).map(|&revision| (revision, true))
        }
        (_, Outcome::Ok(response)) => Some((response.revision(), changed(response))),
        (_, Outcome::Failed(_) | Outcome::Unknown(_)) => None,
    }
}

fn changed(response: &Response) -> bool {
    match response {
        Response::Put(_) => true,
        Response::Delete(delete) => delete.deleted > 0,
        Response::Txn(txn) => txn.responses.iter().any(changed),
        // The response does not say whether keys were deleted. It precedes reads at its revision.
        Response::LeaseRevoke { .. } => true,
        Response::Range(_) | Response::Compact { .. } | Response::LeaseGrant { .. } => false,
    }
}

/// The revision of each key-value pair that was read and that only one unanswered put can have written.
fn witnessed(ops: &[Operation]) -> BTreeMap<(&[u8], &[u8]), i64> {
    let mut writers: BTreeMap<(&[u8], &[u8]), usize> = BTreeMap::new();
    for op in ops {
        puts(&op.request, &mut |put| *writers.entry((&put.key, &put.value)).or_default() += 1);
    }
    let mut seen = BTreeMap::new();
    for response in ops.iter().filter_map(Operation::response) {
        pairs(response, &mut |kv| {
            let pair = (&kv.key[..], &kv.value[..]);
            if writers.get(&pair) == Some(&1) {
                // A later put can keep the value.
                let first = seen.entry(pair).or_insert(kv.mod_revision);
                *first = kv.mod_revision.min(*first);
            }
        });
    }
    seen
}

fn puts<'a>(request: &'a Request, found: &mut impl FnMut(&'a PutRequest)) {
    match request {
        // Pairs that are read without their values look as if they had an empty one.
        Request::Put(put) if put.value.is_empty() => {}
        Request::Put(put) => found(put),
        Request::Txn(txn) => txn.success.iter().chain(&txn.failure).for_each(|op| puts(op, found)),
        Request::Range(_)
        | Request::Delete(_)
        | Request::Compact { .. }
        | Request::LeaseGrant { .. }
        | Request::LeaseRevoke { .. } => {}
    }
}

fn pairs<'a>(response: &'a Response, found: &mut impl FnMut(&'a KeyValue)) {
    match response {
        Response::Range(range) => range.kvs.iter().for_each(found),
        Response::Put(put) => put.prev_kv.iter().for_each(found),
        Response::Delete(delete) => delete.prev_kvs.iter().for_each(found),
        Response::Txn(txn) => txn.responses.iter().for_each(|response| pairs(response, found)),
        Response::Compact { .. } | Response::LeaseGrant { .. } | Response::LeaseRevoke { .. } => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_jepsen_like::history::{PutResponse, RangeResponse};

    fn put(revision: i64) -> Outcome {
        Outcome::Ok(Response::Put(PutResponse { revision, prev_kv: None }))
    }

    fn read(revision: i64) -> Outcome {
        Outcome::Ok(Response::Range(RangeResponse { revision, ..RangeResponse::default() }))
    }

    fn found(history: &History, impossible: Option<OpId>) -> Vec<Option<(i64, u64)>> {
        let times: Vec<u64> = (1..=100).map(|clock| clock * 10).collect();
        points(history, &times, impossible).into_iter().map(|p| p.map(|p| (p.revision, p.at))).collect()
    }

    #[test]
    fn points_follow_the_revisions_and_stay_inside_their_operations() {
        let mut history = History::new();
        let late = history.call(1, 1, Request::put("a", "2"));
        let early = history.call(2, 3, Request::put("a", "1"));
        history.ret(early, 5, put(2));
        history.ret(late, 6, put(3));
        let get = history.call(2, 7, Request::get("a"));
        history.ret(get, 8, read(3));
        assert_eq!(found(&history, None), [Some((3, 30)), Some((2, 30)), Some((3, 70))]);
    }

    #[test]
    fn a_stale_read_has_no_point() {
        let mut history = History::new();
        let first = history.call(1, 1, Request::put("a", "1"));
        history.ret(first, 2, put(2));
        let second = history.call(1, 3, Request::put("a", "2"));
        history.ret(second, 4, put(3));
        let future = history.call(2, 5, Request::get("a"));
        history.ret(future, 6, read(2));
        // Either of the two could be wrong; the checker decides.
        assert_eq!(found(&history, None), [Some((2, 10)), None, Some((2, 50))]);
        assert_eq!(found(&history, Some(future)), [Some((2, 10)), Some((3, 30)), None]);
    }

    #[test]
    fn a_write_without_response_has_a_point_if_it_was_read() {
        let mut history = History::new();
        let lost = history.call(1, 1, Request::put("a", "1"));
        history.ret(lost, 2, Outcome::Unknown("lost".into()));
        let never = history.call(1, 3, Request::put("a", "never"));
        history.ret(never, 4, Outcome::Unknown("lost".into()));
        let kv = KeyValue { key: "a".into(), value: "1".into(), mod_revision: 2, ..KeyValue::default() };
        let get = history.call(2, 7, Request::get("a"));
        let seen = RangeResponse { revision: 2, kvs: vec![kv], more: false, count: 1 };
        history.ret(get, 8, Outcome::Ok(Response::Range(seen)));
        assert_eq!(found(&history, None), [Some((2, 10)), None, Some((2, 70))]);
    }
}
