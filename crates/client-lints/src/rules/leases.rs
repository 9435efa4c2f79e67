//! Finds leases that the application let expire while it still needed their keys.
//!
//! A lease that is never renewed is a time limit, which is a common use, even if the application revokes it in the end.
//! So the process must have shown that it counts on the lease: it renewed it. Even then it may have given the keys up, or
//! come back later. It is a mistake if the process acts as if it were still registered: it keeps renewing the expired
//! lease, or it runs on while others miss the key.

use std::collections::{BTreeMap, BTreeSet};

use super::calls::CallIndex;
use super::changes::{Changes, Version};
use super::holds::Hold;
use super::lifetime::Lifetime;
use super::running::{RECOVERY, RunningTime};
use super::{Rule, event, request, seconds};
use crate::record::{Call, Edit, Record, Request, SECOND, Time, shown};
use crate::{Finding, Level};

pub const RULE: &str = "lease-ran-out";
const ADVICE: &str = "Renew the lease every third of its TTL, and watch for the end of the renewals: a broken \
    stream, an answer with TTL 0, or no answer for as long as the TTL. Then take a new lease and write its keys again.";

const RETRY: &str =
    "Retry the put until it succeeds, with a new lease if the first lease has ended, and renew the lease.";

/// A key that is gone for less running time is not worth a question.
const GRACE: Time = 4 * SECOND;

/// This many renewals after a response with TTL 0 are more than a bounded retry.
const IGNORED: usize = 5;

/// A lease that expired although a process was renewing it. Holds what all its keys have in common, so that a key
/// costs no scan of the record.
struct Expiry<'r> {
    record: &'r Record,
    calls: &'r CallIndex<'r>,
    lease: i64,
    lifetime: &'r Lifetime,
    client: usize,
    ignored_refusals: usize,
    /// The process's revocations of the lease.
    revocations: Vec<&'r Call>,
    /// The process's calls once the lease could have ended: its grants, its first writes of keys, and those first
    /// writes with another lease.
    grants: Vec<&'r Call>,
    first_writes: Vec<&'r Call>,
    registrations: BTreeSet<(&'r [u8], Time)>,
}

pub fn check(
    record: &Record,
    calls: &CallIndex<'_>,
    changes: &Changes<'_>,
    lifetimes: &BTreeMap<i64, Lifetime>,
    holds: &[Hold<'_>],
    running: &RunningTime,
) -> Vec<Finding> {
    // Keys of locks are not meant to come back.
    let locks: BTreeSet<_> = holds.iter().map(|hold| &hold.key).collect();
    let mut last_puts: BTreeMap<i64, Vec<&Version<'_>>> = BTreeMap::new();
    for put in changes.keys().filter_map(|(_, versions)| versions.last()) {
        if put.lease() != 0 && !locks.contains(put.key) {
            last_puts.entry(put.lease()).or_default().push(put);
        }
    }
    let mut findings = Vec::new();
    for (lease, puts) in last_puts {
        let Some(lifetime) = lifetimes.get(&lease).filter(|it| !it.is_revoked_by(it.end)) else { continue };
        let Some((client, at, reason)) = reason(record, lease, lifetime) else { continue };
        let expiry = Expiry::new(record, calls, changes, (lease, lifetime), client);
        let found = puts.into_iter().filter_map(|put| expiry.judge(put, running));
        if let Some(mut finding) = found.min_by_key(|finding| finding.level) {
            finding.evidence.push(event(at, client, reason.to_owned()));
            findings.push(finding);
        }
    }
    findings
}

/// Finds a put with a lease that failed and was never retried, although its process deregisters long after.
pub fn failed_registrations(
    record: &Record,
    calls: &CallIndex<'_>,
    lifetimes: &BTreeMap<i64, Lifetime>,
    running: &RunningTime,
) -> Vec<Finding> {
    let judge = |failed: &Call| {
        let [Edit { span, put: Some(put) }] = failed.edits() else { return None };
        let (key, lifetime) = (&span.key, lifetimes.get(&put.lease)?);
        let uses = calls.about(key);
        let is_kept = failed.applied().is_some() && lifetime.is_renewed_after(failed.at);
        if is_kept || failed.competes_for(key) || uses.iter().filter(|call| call.puts(key)).count() > 1 {
            return None;
        }
        let delete = uses.into_iter().find(|call| call.at > failed.at && call.deletes(key))?;
        let since = if failed.applied().is_some() { lifetime.end } else { failed.at };
        let is_own = delete.client == failed.client && delete.edits().iter().any(|edit| edit.span == *span);
        (is_own && running.between(failed.client, since, delete.at) >= GRACE).then(|| {
            let text = format!(
                "The put of {} failed and was never retried. The process went on for {} before it deleted the key. Can it \
                 do without the key?",
                shown(key),
                seconds(delete.at - failed.at)
            );
            Rule(RULE, RETRY).found(Level::Question, key, failed.at, text, vec![request(failed), request(delete)])
        })
    };
    record.calls.iter().filter(|call| call.received().is_none()).filter_map(judge).collect()
}

impl<'r> Expiry<'r> {
    fn new(
        record: &'r Record,
        calls: &'r CallIndex<'r>,
        changes: &Changes<'_>,
        (lease, lifetime): (i64, &'r Lifetime),
        client: usize,
    ) -> Expiry<'r> {
        let own = record.calls.iter().filter(|call| call.client == client);
        let revocations = own.clone().filter(|call| call.request == Request::Revoke { lease }).collect();
        let (mut grants, mut first_writes, mut registrations) = (Vec::new(), Vec::new(), BTreeSet::new());
        for call in own.filter(|call| call.at >= lifetime.earliest_end) {
            grants.extend(matches!(call.request, Request::Grant { .. }).then_some(call));
            for Edit { span, put } in call.edits() {
                if !changes
                    .of_key(&span.key)
                    .iter()
                    .any(|it| it.call.client == client && it.call.at < call.at)
                {
                    first_writes.push(call);
                    let has_other_lease = put.as_ref().is_some_and(|put| ![0, lease].contains(&put.lease));
                    registrations.extend(has_other_lease.then_some((&span.key[..], call.at)));
                }
            }
        }
        let ignored_refusals = ignored_refusals(record, lease, lifetime);
        Expiry {
            record,
            calls,
            lease,
            lifetime,
            client,
            ignored_refusals,
            revocations,
            grants,
            first_writes,
            registrations,
        }
    }

    fn judge(&self, put: &Version<'_>, running: &RunningTime) -> Option<Finding> {
        let Expiry { record, lease, lifetime, client, .. } = *self;
        let (key, end) = (put.key, lifetime.end);
        let (uses, is_later) = (self.calls.about(key), |call: &&Call| call.at > put.call.at);
        let later = || uses.iter().copied().filter(is_later);
        let with_stem = self.stem(key).into_iter().flat_map(|stem| self.calls.with_prefix(stem));
        if later().chain(with_stem.filter(is_later)).any(|call| self.replaces(call, put)) {
            return None;
        }
        // A process that has deregistered or left needs its key no more.
        let delete = later().find(|call| call.deletes(key));
        let until = delete.map_or(Time::MAX, |call| call.at).min(record.present_until(client));
        let absence = lifetime.earliest_end.max(put.call.at + 1)..until;
        let is_in_absence = |call: &&Call| absence.contains(&call.at);
        let missed = later().filter(is_in_absence).find(|call| call.misses(key));
        // A key that was created like a lock counts as a registration only if it is looked up.
        if until < end || put.is_claim() && (missed.is_none() || self.stem(key).is_some()) {
            return None;
        }
        let noticed = lifetime.told_ended.map_or(end, |told| told.max(end));
        let grants = || self.grants.iter().copied().filter(is_in_absence);
        let grant = grants().next_back();
        let own_delete = later().find(|call| {
            call.client == client && call.deletes(key) && call.edits().iter().any(|edit| edit.span.key == key)
        });
        let deregistration = own_delete
            .into_iter()
            .chain(self.revocations.iter().copied().find(is_later))
            .min_by_key(|call| call.at);
        if self.sibling_times(key).any(|at| absence.contains(&at))
            && deregistration.is_none_or(|call| running.between(client, noticed, call.at) < RECOVERY)
        {
            return None;
        }
        // A late deregistration shows that the process still counted on the key. Without it, the process may be draining.
        let (left, allowed) =
            deregistration.map_or((until, 2 * RECOVERY), |call| (call.at.min(until), RECOVERY));
        // A process that turns to other keys may have noticed the loss and changed its role.
        let reaction = self.first_writes.iter().copied().find(is_in_absence);
        let has_reacted = reaction.is_some_and(|call| running.between(client, noticed, call.at) < GRACE);
        let is_unaware = !has_reacted
            && grant.is_none()
            && !put.is_claim()
            && running.between(client, noticed, left) >= allowed;
        // Faults may have delayed the put that follows a new grant. Once a new lease is unused, more grants excuse nothing.
        let attempt = grants().find(|grant| grant.received().is_some()).or(grant);
        let last_attempt = attempt.map_or(noticed, |grant| grant.ended().max(noticed));
        let ignored = self.ignored_refusals;
        let (level, verdict) = if ignored >= IGNORED && grant.is_none() {
            (
                Level::Mistake,
                format!("It renewed the lease {ignored} more times, each after a response with TTL 0."),
            )
        } else if is_unaware && (missed.is_some() || self.is_watched(key)) {
            (
                Level::Mistake,
                "It never registered again, and a lookup or a watcher missed the key.".to_owned(),
            )
        } else if running.between(client, last_attempt, until) >= GRACE || ignored > 1 {
            (Level::Question, "It never registered again. Can it do without the key?".to_owned())
        } else {
            return None;
        };
        let text = format!(
            "Lease {lease:x} of {} s ended, which deleted the key {}. The process went on for {} without the key. {verdict}",
            lifetime.ttl,
            shown(key),
            seconds(until - end),
        );
        let calls = [&record.calls[lifetime.grant], put.call].into_iter().chain(missed).chain(deregistration);
        let over = event(end, client, format!("lease {lease:x} is over, by the last answer"));
        let pattern = self.stem(key).map_or_else(|| key.to_vec(), |stem| [stem, b"*"].concat());
        Some(Rule(RULE, ADVICE).found(level, &pattern, end, text, calls.map(request).chain([over]).collect()))
    }

    /// Whether the lease has surely ended while a watcher followed the key.
    fn is_watched(&self, key: &[u8]) -> bool {
        let mut watches = self.record.watches.iter().filter(|watch| watch.span.contains(key));
        self.lifetime.told_ended.is_some_and(|ended| {
            watches.any(|watch| watch.at < ended && watch.end.as_ref().is_none_or(|(at, _)| *at > ended))
        })
    }

    /// The key without the lease's ID, which elections and some registrations append.
    fn stem<'k>(&self, key: &'k [u8]) -> Option<&'k [u8]> {
        [format!("{:x}", self.lease), self.lease.to_string()]
            .iter()
            .find_map(|id| key.strip_suffix(id.as_bytes()))
    }

    /// Whether the call tries to write the key with another lease, under that lease's ID if the key has an ID.
    fn replaces(&self, call: &Call, lost: &Version<'_>) -> bool {
        let mut moved =
            call.edits().iter().filter(|edit| edit.put.as_ref().is_some_and(|put| put.lease != self.lease));
        moved.any(|edit| {
            edit.span.key == lost.key
                || call.client == self.client
                    && self.stem(lost.key).is_some_and(|stem| edit.span.key.starts_with(stem))
        })
    }

    /// When the process registered new keys in the directory of the lost key, as a new incarnation does.
    fn sibling_times(&self, lost: &'r [u8]) -> impl Iterator<Item = Time> {
        let directory = &lost[..lost.iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1)];
        let from_directory = self.registrations.range((directory, 0)..);
        from_directory.take_while(move |(key, _)| key.starts_with(directory)).map(|(_, at)| *at)
    }
}

/// Counts renewals that were each sent after the previous refusal had arrived. Renewals in flight prove nothing.
fn ignored_refusals(record: &Record, lease: i64, lifetime: &Lifetime) -> usize {
    let Some(mut refused) = lifetime.told_ended else { return 0 };
    let mut count = 0;
    for renewal in record.renewals.iter().filter(|renewal| renewal.lease == lease) {
        if let Some((at, ..=0)) = renewal.told
            && renewal.at > refused
        {
            refused = at;
            count += 1;
        }
    }
    count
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
