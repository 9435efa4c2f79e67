//! Finds writes after the writer's lock was lost.
//!
//! The record does not say which writes a lock protects. A key counts as protected if it is written under the lock only,
//! except for one write before the first holder. The writer is the former holder if it releases the lock later, or if it
//! wrote the key without a comparison while it held the lock.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::lifetime::Lifetime;
use super::{Evidence, Finding, request, seconds};
use crate::serve::record::{Record, Request, SECOND, Time, Write, shown};

pub const RULE: &str = "write-after-lost-lock";
const ADVICE: &str = "Write in a transaction that compares the creation revision of the lock's key with the one that you \
    got. etcd then refuses the write of a former holder, however long it slept. A check of the lease before the write \
    is not enough.";

/// Clients notice the end of a lease by their own clocks, up to half a second late.
const MARGIN: Time = SECOND;

struct Hold {
    /// The locked name: the key, without the lease's ID that clients append.
    name: Bytes,
    key: Bytes,
    lease: i64,
    client: usize,
    call: usize,
    from: Time,
    released: Option<Time>,
    /// The time at which the client was gone without a release.
    left: Option<Time>,
    /// The end of the lease, if it comes before the release.
    lost: Option<Time>,
}

impl Hold {
    /// Whether the application believes at this time that it holds the lock.
    fn is_believed(&self, at: Time) -> bool {
        self.from <= at && self.released.into_iter().chain(self.left).all(|end| at < end)
    }

    fn is_valid(&self, at: Time) -> bool {
        self.is_believed(at) && self.lost.is_none_or(|lost| at < lost)
    }
}

pub fn check(record: &Record, lifetimes: &BTreeMap<i64, Lifetime>) -> Vec<Finding> {
    let holds = holds(record, lifetimes);
    let mut findings = Vec::new();
    for hold in &holds {
        let Some(lost) = hold.lost else { continue };
        let stale = (0..record.calls.len())
            .find_map(|call| Some((call, stale_key(record, &holds, hold, lost, call)?)));
        let Some((call, key)) = stale else { continue };
        let at = record.calls[call].at;
        let name = shown(&hold.name);
        let text = format!(
            "\"{}\" wrote {} at {}, but its lock {name} was lost at {}: lease {:x} had ended, by what the application \
             was told. Another client may have held the lock by then.",
            record.calls[call].text,
            shown(&key),
            seconds(at),
            seconds(lost),
            hold.lease
        );
        let ended =
            Evidence { at: lost, text: format!("lease {:x} is over, and the lock with it", hold.lease) };
        let mut evidence = vec![request(record, hold.call), ended, request(record, call)];
        evidence.sort_by_key(|one| one.at);
        findings.push(Finding { rule: RULE, at, text, advice: ADVICE, evidence });
    }
    findings
}

/// The protected key that a call writes after the lock was lost.
fn stale_key(record: &Record, holds: &[Hold], hold: &Hold, lost: Time, call: usize) -> Option<Bytes> {
    let call = &record.calls[call];
    let (write, answer) = call.applied()?;
    if write.is_guarded || call.at < hold.from.max(lost + MARGIN) || !hold.is_believed(call.at) {
        return None;
    }
    let mut others = holds.iter().filter(|other| other.name == hold.name && other.is_valid(call.at));
    let may_be_former = if call.client == hold.client {
        !others.any(|other| other.client == call.client)
    } else {
        // Some clients spread their requests over several connections.
        others.next().is_none()
    };
    if !may_be_former {
        return None;
    }
    let keys = answer.changes.iter().filter(|change| change.put.as_ref().is_none_or(|put| put.lease == 0));
    let mut keys = keys.map(|change| &change.key).filter(|key| **key != hold.key);
    keys.find(|key| {
        (hold.released.is_some() || is_written_under(record, hold, lost, key))
            && is_protected(record, holds, hold, key)
    })
    .cloned()
}

/// The times of unguarded writes of a key.
fn writes<'r>(record: &'r Record, key: &'r Bytes) -> impl Iterator<Item = Time> + 'r {
    record.calls.iter().filter_map(move |call| {
        let (write, answer) = call.applied()?;
        (!write.is_guarded && answer.changes.iter().any(|change| change.key == *key)).then_some(call.at)
    })
}

fn is_written_under(record: &Record, hold: &Hold, lost: Time, key: &Bytes) -> bool {
    writes(record, key).any(|at| (hold.from..lost).contains(&at))
}

fn is_protected(record: &Record, holds: &[Hold], hold: &Hold, key: &Bytes) -> bool {
    let same = || holds.iter().filter(|other| other.name == hold.name);
    let first = same().map(|other| other.from).min().unwrap_or(0);
    let outside: Vec<Time> =
        writes(record, key).filter(|at| !same().any(|other| other.is_believed(*at))).collect();
    match outside[..] {
        [] => true,
        [only] => only < first,
        _ => false,
    }
}

fn holds(record: &Record, lifetimes: &BTreeMap<i64, Lifetime>) -> Vec<Hold> {
    let mut holds = Vec::new();
    for (number, call) in record.calls.iter().enumerate() {
        let Some((told, answer)) = call.received() else { continue };
        let mut add = |key: &Bytes, lease: i64, from: Time| {
            let name = queue(key, lease).unwrap_or_else(|| key.clone());
            let released = released(record, key, lease, from);
            let end = lifetimes.get(&lease).map(|lifetime| lifetime.end);
            let lost = end.filter(|end| released.is_none_or(|released| *end < released));
            let (key, client, left) = (key.clone(), call.client, record.left(call.client));
            holds.push(Hold { name, key, lease, client, call: number, from, released, left, lost });
        };
        match &call.request {
            Request::Acquire { lease, .. } => add(&answer.key, *lease, told),
            Request::Write(write) if answer.succeeded => {
                for change in answer.changes.iter().filter(|change| write.absent.contains(&change.key)) {
                    let Some(lease) = change.put.as_ref().map(|put| put.lease).filter(|lease| *lease != 0)
                    else {
                        continue;
                    };
                    let from = if queue(&change.key, lease).is_none() {
                        is_contended(record, &change.key).then_some(told)
                    } else if !answer.found.is_empty()
                        && answer.found.iter().all(|found| found.key == change.key)
                    {
                        Some(told)
                    } else {
                        first_in_queue(record, number, &change.key, answer.revision)
                    };
                    if let Some(from) = from {
                        add(&change.key, lease, from);
                    }
                }
            }
            _ => {}
        }
    }
    holds
}

/// The lock's name, if the key is a place in its queue: etcd's clients append the lease's ID to the name.
fn queue(key: &Bytes, lease: i64) -> Option<Bytes> {
    let name = key.strip_suffix(format!("{lease:x}").as_bytes())?;
    (!name.is_empty()).then(|| key.slice(..name.len()))
}

/// The time at which a client learns that no older key is in the queue.
fn first_in_queue(record: &Record, call: usize, key: &Bytes, revision: i64) -> Option<Time> {
    record.calls[call..].iter().find_map(|later| match (&later.request, later.received()) {
        (Request::Read { span, created_max, .. }, Some((at, answer)))
            if *created_max == revision - 1 && span.contains(key) && answer.found.is_empty() =>
        {
            Some(at)
        }
        _ => None,
    })
}

/// Whether another client found the key taken. Without that, it may be something else than a lock, such as a registration.
fn is_contended(record: &Record, key: &Bytes) -> bool {
    record.calls.iter().any(|call| match (&call.request, &call.answer) {
        (Request::Write(Write { absent, .. }), Some(answer)) => !answer.succeeded && absent.contains(key),
        _ => false,
    })
}

fn released(record: &Record, key: &Bytes, held: i64, from: Time) -> Option<Time> {
    let mut later = record.calls.iter().filter(|call| call.at >= from);
    let release = later.find(|call| match &call.request {
        Request::Release { key: released } => released == key,
        Request::Revoke { lease } => *lease == held,
        Request::Write(write) => write.edits.iter().any(|edit| edit.put.is_none() && edit.span.contains(key)),
        _ => false,
    });
    release.map(|call| call.at)
}
