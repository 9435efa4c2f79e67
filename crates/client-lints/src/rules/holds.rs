//! The times in which processes hold locks, or believe that they do.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::event;
use super::lifetime::Lifetime;
use crate::Evidence;
use crate::record::{Call, Record, Request, Span, Time};

pub struct Hold<'r> {
    /// The locked name: the key, without the lease's ID that clients append.
    pub name: Bytes,
    pub key: Bytes,
    pub lease: i64,
    pub call: &'r Call,
    /// False if the answer was lost. The process may have found out in another way that it holds the lock.
    pub is_sure: bool,
    /// True for the read side of a read-write lock.
    is_shared: bool,
    pub revision: i64,
    /// The request that got the lock while this hold was neither released nor expired.
    pub second_holder: Option<&'r Call>,
    pub from: Time,
    pub released: Option<Time>,
    /// The end of the lease, if it comes before the release.
    pub lost: Option<Time>,
    /// The release, or else the time at which the process begins anew with another lease.
    pub until: Option<Time>,
}

impl Hold<'_> {
    /// Whether this hold of the same lock could only begin once the key of `earlier` was gone.
    pub fn succeeds(&self, earlier: &Hold<'_>) -> bool {
        self.revision > earlier.revision && !(self.is_shared && earlier.is_shared)
    }

    /// Whether the process believes at the time of its call that it holds the lock.
    pub fn is_believed_by(&self, call: &Call) -> bool {
        call.client == self.call.client
            && self.from <= call.at
            && self.until.is_none_or(|until| call.at < until)
    }

    pub fn expiry(&self, at: Time) -> Evidence {
        event(at, self.call.client, format!("lease {:x} is over, and the lock with it", self.lease))
    }

    pub fn is_valid_for(&self, call: &Call) -> bool {
        self.is_believed_by(call) && self.lost.is_none_or(|lost| call.at < lost)
    }
}

/// Returns the holds sorted by name and revision.
pub fn all<'r>(record: &'r Record, lifetimes: &BTreeMap<i64, Lifetime>) -> Vec<Hold<'r>> {
    let mut holds = acquired(record);
    holds.sort_by(|left, right| (&left.name, left.revision).cmp(&(&right.name, right.revision)));
    let mut rest = &mut holds[..];
    while let Some((hold, later)) = rest.split_first_mut() {
        if let Some(lifetime) = lifetimes.get(&hold.lease) {
            let mut rivals = later.iter().take_while(|next| next.name == hold.name);
            let next = rivals.find(|next| next.is_sure && next.lease != hold.lease && next.succeeds(hold));
            set_end(hold, next, lifetime, record);
        }
        rest = later;
    }
    holds
}

fn set_end<'r>(hold: &mut Hold<'r>, next: Option<&Hold<'r>>, lifetime: &Lifetime, record: &Record) {
    let released = hold.released.unwrap_or(Time::MAX);
    let mut end = lifetime.end;
    match next.filter(|next| next.from < released) {
        Some(next) if lifetime.is_surely_alive(next.from) => {
            hold.second_holder = hold.is_sure.then_some(next.call)
        }
        // The successor proves the expiry, even if a late response has promised more time.
        Some(next) => end = end.min(next.from),
        None => {}
    }
    if end < released {
        hold.lost = Some(end);
        let mut own =
            record.calls.iter().filter(|call| call.client == hold.call.client && call.at < released);
        let restart =
            own.find(|call| matches!(call.request, Request::Grant { .. }) && call.at > end.max(hold.from));
        hold.until = restart.map(|call| call.at).or(hold.released);
    }
}

/// All holds, as if no lease expired.
fn acquired(record: &Record) -> Vec<Hold<'_>> {
    let (contended, turns) = (contended(record), turns(record));
    let mut holds = Vec::new();
    for (number, call) in record.calls.iter().enumerate() {
        let Some(answer) = call.answer.as_ref().filter(|answer| answer.succeeded) else { continue };
        let (is_sure, revision) = (call.received().is_some(), answer.revision);
        let mut add = |name: Bytes, key: &Bytes, lease: i64, from: Time, is_shared: bool| {
            let mut own = record.calls[number + 1..].iter().filter(|other| other.client == call.client);
            let released = own.find(|other| other.at >= from && releases(other, key, lease)).map(|it| it.at);
            holds.push(Hold {
                name,
                key: key.clone(),
                lease,
                call,
                is_sure,
                is_shared,
                revision,
                second_holder: None,
                from,
                released,
                lost: None,
                until: released,
            });
        };
        match &call.request {
            Request::Acquire { lease, .. } => {
                let name = queue(&answer.key, *lease).unwrap_or_else(|| answer.key.clone());
                add(name, &answer.key, *lease, call.ended(), false);
            }
            Request::Write(write) => {
                for change in answer.changes.iter().filter(|change| write.absent.contains(&change.key)) {
                    let (key, lease) = (&change.key, change.put.as_ref().map_or(0, |put| put.lease));
                    if lease == 0 {
                        continue;
                    }
                    let is_first = !answer.found.is_empty() && answer.found.iter().all(|it| it.key == key);
                    match (queue(key, lease), turns.get(&(call.client, revision))) {
                        (Some(name), _) if is_first || !is_sure => add(name, key, lease, call.ended(), false),
                        (_, Some((from, awaited))) => {
                            // A reader waits for the writers only, whose keys are next to the readers' keys.
                            let common = key.iter().zip(&awaited.key).take_while(|(a, b)| a == b).count();
                            add(key.slice(..common), key, lease, *from, !awaited.contains(key));
                        }
                        (None, None) if contended.contains(key) => {
                            add(key.clone(), key, lease, call.ended(), false)
                        }
                        _ => {}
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

/// By client and revision: when the client learned that a range has no key older than the revision.
fn turns(record: &Record) -> BTreeMap<(usize, i64), (Time, &Span)> {
    let mut turns = BTreeMap::new();
    for call in &record.calls {
        if let (Request::Read { span, created_max: older @ 1.., .. }, Some((at, answer))) =
            (&call.request, call.received())
            && answer.found.is_empty()
        {
            turns.entry((call.client, older.saturating_add(1))).or_insert((at, span));
        }
    }
    turns
}

/// The keys that a client found taken, or that several clients created. Other keys may be registrations.
fn contended(record: &Record) -> BTreeSet<&Bytes> {
    let (mut creators, mut contended) = (BTreeMap::new(), BTreeSet::new());
    for call in &record.calls {
        let (Request::Write(write), Some(answer)) = (&call.request, &call.answer) else { continue };
        for key in &write.absent {
            if !answer.succeeded || *creators.entry(key).or_insert(call.client) != call.client {
                contended.insert(key);
            }
        }
    }
    contended
}

fn releases(call: &Call, key: &Bytes, held: i64) -> bool {
    match &call.request {
        Request::Release { key: released } => released == key,
        Request::Revoke { lease } => *lease == held,
        _ => call.deletes(key),
    }
}
