//! Finds leases that the application let expire while it still needed their keys.
//!
//! A lease that is never renewed is a time limit, which is a common use, even if the application revokes it in the end.
//! So the application must have shown that it counts on the lease: it renewed it.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::lifetime::Lifetime;
use super::{Evidence, Finding, request, seconds};
use crate::serve::record::{Record, Request, SECOND, Time, Write, shown};

pub const RULE: &str = "lease-ran-out";
const ADVICE: &str = "Renew the lease every third of its TTL, and watch for the end of the renewals: a broken \
    stream, an answer with TTL 0, or no answer for as long as the TTL. Then take a new lease and write its keys again.";

/// An application has this long to notice the end and to write its keys again.
const GRACE: Time = 4 * SECOND;

pub fn check(record: &Record, lifetimes: &BTreeMap<i64, Lifetime>) -> Vec<Finding> {
    let last_request = record.last_request();
    let mut findings = Vec::new();
    for (lease, lifetime) in lifetimes {
        let end = lifetime.end;
        // A client that has left needs its keys no more.
        let last = left(record, *lease).map_or(last_request, |left| left.min(last_request));
        let noticed = lifetime.told_ended.map_or(end, |told| told.max(end));
        let noticed = noticed.max(last_grant(record, lifetime.grant, end));
        if lifetime.revoked.is_some_and(|revoked| revoked <= end) || noticed + GRACE > last {
            continue;
        }
        let Some((call, key)) = lost_key(record, *lease, end) else { continue };
        let Some(proof) = proof(record, *lease, lifetime) else { continue };
        let text = format!(
            "Lease {lease:x} of {} s ended at {}, and {} with it. The application went on for {} without it. {}",
            lifetime.ttl,
            seconds(end),
            shown(&key),
            seconds(last - end),
            proof.text
        );
        let ended = Evidence { at: end, text: format!("lease {lease:x} is over, by the last answer") };
        let mut evidence =
            vec![request(record, lifetime.grant), request(record, call), ended, proof.evidence];
        evidence.sort_by_key(|one| one.at);
        findings.push(Finding { rule: RULE, at: end, text, advice: ADVICE, evidence });
    }
    findings
}

/// The time at which the client that renewed the lease had left.
fn left(record: &Record, lease: i64) -> Option<Time> {
    let renewal = record.renewals.iter().rfind(|one| one.lease == lease)?;
    record.left(record.streams.get(renewal.stream)?.connection)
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

struct Proof {
    text: String,
    evidence: Evidence,
}

/// The proof that the application counted on the lease.
fn proof(record: &Record, lease: i64, lifetime: &Lifetime) -> Option<Proof> {
    let last = record.renewals.iter().rfind(|one| one.lease == lease)?;
    let (text, ended) = match (lifetime.told_ended, record.streams.get(last.stream)?.end) {
        (Some(at), _) => {
            let told = "a renewal was answered with TTL 0: the lease has ended";
            ("A renewal was answered with TTL 0, which says so.", (at, told))
        }
        // An application that closes the stream gives the lease up. So does one that stops asking: Go's client has one
        // stream for all leases.
        (None, Some((_, true))) => return None,
        (None, Some((at, false))) if at <= lifetime.end => {
            let broken = "the stream of renewals broke";
            ("The stream of renewals broke, and no other was opened in time.", (at, broken))
        }
        (None, _) if last.told.is_some() => return None,
        (None, _) => ("The last renewal was not answered.", (last.at, "the last renewal")),
    };
    let evidence = Evidence { at: ended.0, text: ended.1.to_owned() };
    Some(Proof { text: text.to_owned(), evidence })
}
