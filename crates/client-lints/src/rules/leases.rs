//! Finds leases that the application let expire while it still needed their keys.
//!
//! A lease that is never renewed is a time limit, which is a common use, even if the application revokes it in the end.
//! So the process must have shown that it counts on the lease: it renewed it. Even then it may have given the keys up, or
//! come back later. The mistake is certain if it goes on to renew a lease that has ended.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::lifetime::Lifetime;
use super::{Rule, event, request, seconds};
use crate::record::{Record, Request, SECOND, Time, Write, shown};
use crate::{Finding, Level};

pub const RULE: &str = "lease-ran-out";
const ADVICE: &str = "Renew the lease every third of its TTL, and watch for the end of the renewals: a broken \
    stream, an answer with TTL 0, or no answer for as long as the TTL. Then take a new lease and write its keys again.";

/// An application has this long to notice the end and to write its keys again.
const GRACE: Time = 4 * SECOND;

/// So many renewals of a lease that has ended, over this time, show that the process ignores the answers.
const IGNORED: usize = 3;
const IGNORED_FOR: Time = 2 * SECOND;

pub fn check(record: &Record, lifetimes: &BTreeMap<i64, Lifetime>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (lease, lifetime) in lifetimes {
        let end = lifetime.end;
        if lifetime.revoked.is_some_and(|revoked| revoked <= end) {
            continue;
        }
        let Some((client, at, reason)) = reason(record, *lease, lifetime) else { continue };
        let own = record.renewals.iter().filter(|one| one.lease == *lease);
        let refusals: Vec<Time> =
            own.filter_map(|one| one.told.filter(|(_, ttl)| *ttl <= 0)).map(|it| it.0).collect();
        let is_ignored =
            refusals.len() >= IGNORED && refusals[refusals.len() - 1] >= refusals[0] + IGNORED_FOR;
        // A process that has left needs its keys no more.
        let last = record.present_until(client);
        let noticed = lifetime.told_ended.map_or(end, |told| told.max(end));
        let next_grant = last_grant(record, lifetime.grant, end);
        if !is_ignored && noticed.max(next_grant) + GRACE > last {
            continue;
        }
        let Some((call, key)) = lost_key(record, *lease, end) else { continue };
        // With another lease, the process may have written a key of another name.
        let (level, verdict) = if is_ignored && next_grant == 0 {
            (
                Level::Mistake,
                format!(
                    "It renewed the lease {} more times, though each answer had TTL 0.",
                    refusals.len() - 1
                ),
            )
        } else {
            (Level::Question, "Can it do without the key?".to_owned())
        };
        let text = format!(
            "Lease {lease:x} of {} s ended, and {} with it. The process went on for {} without the key. {verdict}",
            lifetime.ttl,
            shown(&key),
            seconds(last.saturating_sub(end)),
        );
        let evidence = vec![
            request(&record.calls[lifetime.grant]),
            request(&record.calls[call]),
            event(end, client, format!("lease {lease:x} is over, by the last answer")),
            event(at, client, reason.to_owned()),
        ];
        findings.push(Rule(RULE, ADVICE).found(level, &key, end, text, evidence));
    }
    findings
}

/// The last time after `end` at which the client asked for another lease. Faults may have delayed what it does next.
fn last_grant(record: &Record, grant: usize, end: Time) -> Time {
    let client = record.calls[grant].client;
    let grants = record.calls.iter().filter(|call| matches!(call.request, Request::Grant { .. }));
    grants.filter(|call| call.client == client && call.at > end).map(|call| call.at).max().unwrap_or(0)
}

/// A key that was lost with the lease and never came back, and the call that wrote it. Keys of locks are not meant to come
/// back.
fn lost_key(record: &Record, lease: i64, end: Time) -> Option<(usize, Bytes)> {
    let is_written_later = |call: usize, key: &Bytes| {
        record.calls[call + 1..].iter().any(|later| {
            let Request::Write(write) = &later.request else { return false };
            write.edits.iter().any(|edit| {
                let is_moved = edit.put.as_ref().is_some_and(|put| put.lease != lease);
                edit.span.contains(key) && (is_moved || later.at > end || edit.put.is_none())
            })
        })
    };
    // Elections and some registrations end their keys with the lease's ID. The next lease has another one.
    let ids = [format!("{lease:x}"), lease.to_string()];
    let is_named = |key: &Bytes| ids.iter().any(|id| key.ends_with(id.as_bytes()));
    record.calls.iter().enumerate().find_map(|(number, call)| {
        let (Write { absent, .. }, answer) = call.applied()?;
        let mut keys =
            answer.changes.iter().filter(|change| change.put.as_ref().is_some_and(|put| put.lease == lease));
        let key = keys.find(|change| {
            !absent.contains(&change.key) && !is_named(&change.key) && !is_written_later(number, &change.key)
        })?;
        Some((number, key.key.clone()))
    })
}

/// The process that renewed the lease, and when and why its renewals failed. `None` if it did not count on the lease.
fn reason(record: &Record, lease: i64, lifetime: &Lifetime) -> Option<(usize, Time, &'static str)> {
    let last = record.renewals.iter().rfind(|one| one.lease == lease)?;
    let stream = record.streams.get(last.stream)?;
    let (at, text) = match (lifetime.told_ended, stream.end) {
        (Some(at), _) => (at, "a renewal is answered with TTL 0: the lease has ended"),
        // An application that closes the stream gives the lease up. So does one that stops asking: Go's client has one
        // stream for all leases.
        (None, Some((_, true))) => return None,
        (None, Some((at, false))) if at <= lifetime.end => {
            (at, "the stream of renewals breaks, and no other is opened in time")
        }
        (None, _) if last.told.is_some() => return None,
        (None, _) => (last.at, "the last renewal, which is not answered"),
    };
    Some((record.owner(stream.connection), at, text))
}
