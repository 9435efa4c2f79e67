//! The times in which processes hold locks, or believe that they do.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::lifetime::Lifetime;
use crate::record::{Call, Record, Request, Time};

pub struct Hold<'r> {
    /// The locked name: the key, without the lease's ID that clients append.
    pub name: Bytes,
    pub key: Bytes,
    pub lease: i64,
    pub call: &'r Call,
    /// False if the answer was lost. The process may have found out in another way that it holds the lock.
    pub is_sure: bool,
    pub from: Time,
    pub released: Option<Time>,
    /// The end of the lease, if it comes before the release.
    pub lost: Option<Time>,
    /// The release, or else the time at which the process begins anew with another lease.
    until: Option<Time>,
}

impl Hold<'_> {
    /// Whether the process believes at the time of its call that it holds the lock.
    pub fn is_believed_by(&self, call: &Call) -> bool {
        call.client == self.call.client
            && self.from <= call.at
            && self.until.is_none_or(|until| call.at < until)
    }

    pub fn is_valid_for(&self, call: &Call) -> bool {
        self.is_believed_by(call) && self.lost.is_none_or(|lost| call.at < lost)
    }
}

pub fn all<'r>(record: &'r Record, lifetimes: &BTreeMap<i64, Lifetime>) -> Vec<Hold<'r>> {
    let contended = contended(record);
    let mut holds = Vec::new();
    for (number, call) in record.calls.iter().enumerate() {
        let Some(answer) = call.answer.as_ref().filter(|answer| answer.succeeded) else { continue };
        let (is_sure, later) = (call.received().is_some(), &record.calls[number + 1..]);
        let own = || later.iter().filter(|other| other.client == call.client);
        let mut add = |key: &Bytes, lease: i64, from: Time| {
            let name = queue(key, lease).unwrap_or_else(|| key.clone());
            let released =
                own().find(|other| other.at >= from && releases(other, key, lease)).map(|it| it.at);
            let end = lifetimes.get(&lease).map(|lifetime| lifetime.end);
            let lost = end.filter(|end| released.is_none_or(|released| *end < released));
            let is_new_start = |other: &&Call| {
                matches!(other.request, Request::Grant { .. })
                    && lost.is_some_and(|lost| other.at > lost.max(from))
            };
            let until = own().take_while(|other| released.is_none_or(|at| other.at < at)).find(is_new_start);
            let until = until.map(|other| other.at).or(released);
            holds.push(Hold { name, key: key.clone(), lease, call, is_sure, from, released, lost, until });
        };
        match &call.request {
            Request::Acquire { lease, .. } => add(&answer.key, *lease, call.ended()),
            Request::Write(write) => {
                for change in answer.changes.iter().filter(|change| write.absent.contains(&change.key)) {
                    let Some(lease) = change.put.as_ref().map(|put| put.lease).filter(|lease| *lease != 0)
                    else {
                        continue;
                    };
                    let is_first =
                        !answer.found.is_empty() && answer.found.iter().all(|it| it.key == change.key);
                    let from = if queue(&change.key, lease).is_none() {
                        contended.contains(&change.key).then_some(call.ended())
                    } else if is_first || !is_sure {
                        Some(call.ended())
                    } else {
                        first_in_queue(own(), &change.key, answer.revision)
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
fn first_in_queue<'r>(mut later: impl Iterator<Item = &'r Call>, key: &Bytes, revision: i64) -> Option<Time> {
    later.find_map(|later| match (&later.request, later.received()) {
        (Request::Read { span, created_max, .. }, Some((at, answer)))
            if *created_max == revision - 1 && span.contains(key) && answer.found.is_empty() =>
        {
            Some(at)
        }
        _ => None,
    })
}

/// The keys that a client found taken. Others may be something else than a lock, such as a registration.
fn contended(record: &Record) -> BTreeSet<&Bytes> {
    let refused = record.calls.iter().filter_map(|call| match (&call.request, &call.answer) {
        (Request::Write(write), Some(answer)) if !answer.succeeded => Some(&write.absent),
        _ => None,
    });
    refused.flatten().collect()
}

fn releases(call: &Call, key: &Bytes, held: i64) -> bool {
    match &call.request {
        Request::Release { key: released } => released == key,
        Request::Revoke { lease } => *lease == held,
        Request::Write(write) => write.edits.iter().any(|edit| edit.put.is_none() && edit.span.contains(key)),
        _ => false,
    }
}
