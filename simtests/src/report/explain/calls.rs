//! Facts about the requests of clients, and their texts.
use super::phrases::{milliseconds, shortened, without_padding};
use crate::{
    check::checkers::READER,
    run::recording::{Call, CallResult, Evidence, Recording},
};
use detcd_jepsen_like::history::{Request, Response};
use std::collections::BTreeSet;

/// The call whose response the linearizability checker found impossible. None if another checker gave the verdict.
pub fn impossible(recording: &Recording) -> Option<&Call> {
    let is_verdict = recording.verdict.checker == "linearizability";
    recording.calls.iter().find(|call| is_verdict && call.evidence == Evidence::Impossible)
}

/// Returns ` at m2`, or nothing if the member is not known.
pub fn at_member(call: &Call) -> String {
    call.member.map_or(String::new(), |member| format!(" at m{}", member + 1))
}

/// A call as one line: `#27 c1 at m2: get k3 → ok revision=41 (after 3.1 ms)`.
pub fn call_text(call: &Call) -> String {
    let member = at_member(call);
    let (answer, took) = match call.ret {
        Some(ret) => {
            (call.response.as_str(), format!(" (after {})", milliseconds(ret.saturating_sub(call.call))))
        }
        None => ("no answer", String::new()),
    };
    // Nested transactions can be very long.
    let request = shortened(&call.request, 100);
    let text = format!("#{} {}{member}: {request} → {answer}{took}", call.id, client(call));
    without_padding(&text)
}

pub fn client(call: &Call) -> String {
    if call.client >= READER { "the checker".to_owned() } else { format!("c{}", call.client) }
}

/// The revision in the response of a call that succeeded.
pub fn revision(call: &Call) -> Option<i64> {
    (call.result == CallResult::Ok).then(|| call.operation.response().map(Response::revision)).flatten()
}

pub fn is_write(request: &Request) -> bool {
    match request {
        Request::Put(_) | Request::Delete(_) | Request::LeaseRevoke { .. } => true,
        Request::Txn(txn) => txn.success.iter().chain(&txn.failure).any(is_write),
        _ => false,
    }
}

/// The lease that a request names.
pub fn lease(request: &Request) -> Option<i64> {
    match request {
        Request::Put(put) => Some(put.lease).filter(|&lease| lease != 0),
        Request::LeaseGrant { id, .. } | Request::LeaseRevoke { id } => Some(*id),
        Request::Txn(txn) => txn.success.iter().chain(&txn.failure).find_map(lease),
        _ => None,
    }
}

/// The keys that a request names, without those of ranges.
pub fn keys(request: &Request) -> BTreeSet<Vec<u8>> {
    match request {
        Request::Put(put) => [put.key.clone()].into(),
        Request::Range(range) if range.range_end.is_empty() => [range.key.clone()].into(),
        Request::Delete(delete) if delete.range_end.is_empty() => [delete.key.clone()].into(),
        Request::Txn(txn) => {
            let compared = txn.compares.iter().map(|compare| compare.key.clone());
            txn.success.iter().chain(&txn.failure).flat_map(keys).chain(compared).collect()
        }
        Request::Range(_)
        | Request::Delete(_)
        | Request::Compact { .. }
        | Request::LeaseGrant { .. }
        | Request::LeaseRevoke { .. } => BTreeSet::new(),
    }
}

/// The first write that was acknowledged before `read` was sent, and whose revision is above `seen`.
pub fn missed_by<'a>(read: &Call, seen: i64, calls: &'a [Call]) -> Option<&'a Call> {
    let is_missed = |call: &&Call| {
        is_write(&call.operation.request)
            && revision(call).is_some()
            && call.ret.is_some_and(|ret| ret < read.call)
            && call.point.is_some_and(|point| point.revision > seen)
    };
    calls.iter().filter(is_missed).min_by_key(|call| call.point.map(|point| point.revision))
}
