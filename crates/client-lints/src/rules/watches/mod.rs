//! Finds events that a process skips: between a list and its watch, or between a broken watch and the next.
//!
//! A process that has listed a range and goes on to watch it wants to know its state. A skipped event leaves that knowledge
//! wrong, unless the key changes again soon or the process reads it again. A single read long after is something else, such
//! as a test's last check.

mod abandoned;
mod skipped;

use std::collections::{BTreeMap, BTreeSet};

use super::changes::{Changes, Version};
use super::event;
use super::lifetime::Lifetime;
use super::running::{RECOVERY, RunningTime};
use crate::messages::span_text;
use crate::record::{Call, Record, Request, SECOND, Span, Time, Watch, WatchEnd};
use crate::{Evidence, Finding};

pub const RULE: &str = "missed-events";
const COMPACTED: &str = "After a compaction, read the whole range again, take the revision from the answer's header, and \
    watch from that revision + 1. Events before the compaction cannot be watched any more.";
const BROKEN: &str = "After an error, watch again from the last revision that you received + 1. A watch without a start \
    revision begins now, and skips what happened in between.";

/// A process has this much running time to learn of a change in another way.
const GRACE: Time = 2 * SECOND;

/// The requests of one process.
struct Watcher<'a, 'r> {
    client: usize,
    calls: Vec<&'r Call>,
    watches: Vec<&'r Watch>,
    present_until: Time,
    /// A gateway client may have no connection but its watch.
    alive_until: Time,
    /// The times of the renewals after the last renewal that got a response, newest first.
    unanswered_renewals: Vec<Time>,
    changes: &'a Changes<'r>,
    running: &'a RunningTime,
    record: &'r Record,
    /// The last versions of keys whose lease ended during the session, earliest first.
    expired: &'a [(&'a Version<'r>, &'a Lifetime)],
}

pub fn check<'r>(
    record: &'r Record,
    changes: &Changes<'r>,
    lifetimes: &BTreeMap<i64, Lifetime>,
    running: &RunningTime,
) -> Vec<Finding> {
    let clients: BTreeSet<usize> =
        record.watches.iter().map(|watch| record.owner(watch.connection)).collect();
    let leased =
        changes.keys().filter_map(|(_, all)| Some((all.last()?, lifetimes.get(&all.last()?.lease())?)));
    let mut expired = Vec::from_iter(leased.filter(|(_, lifetime)| lifetime.end < record.end));
    expired.sort_by_key(|(_, lifetime)| lifetime.end);
    let mut findings = Vec::new();
    for client in clients {
        let renewals = record.renewals.iter().rev().filter(|renewal| {
            record.streams.get(renewal.stream).is_some_and(|stream| record.owner(stream.connection) == client)
        });
        let watcher = Watcher {
            client,
            calls: record.calls.iter().filter(|call| call.client == client).collect(),
            watches: viable(record.watches.iter().filter(|watch| record.owner(watch.connection) == client)),
            present_until: record.present_until(client),
            alive_until: record.present_until(client).max(record.clients[client].alive_until.min(record.end)),
            unanswered_renewals: renewals.take_while(|it| it.told.is_none()).map(|it| it.at).collect(),
            changes,
            running,
            record,
            expired: &expired,
        };
        let takes_locks = watcher.calls.iter().any(|call| call.competes_for(b""));
        for watch in watcher.watches.iter().filter(|watch| !watch.is_filtered && watch.created.is_some()) {
            if !(takes_locks && waits_for_lock(changes, &watch.span)) {
                findings.extend(watcher.skipped(watch).into_iter().chain(watcher.abandoned(watch)));
            }
        }
    }
    findings
}

impl<'r> Watcher<'_, 'r> {
    fn ran(&self, from: Time, until: Time) -> Time {
        self.running.between(self.client, from, until)
    }

    /// Also true if `at` comes first.
    fn is_soon(&self, since: Time, at: Time) -> bool {
        self.ran(since, at) < GRACE
    }

    /// Whether the event changes the value that the process knew at revision `known`.
    fn is_news(&self, event: &Version<'_>, known: i64) -> bool {
        self.changes.before(event.key, known + 1).and_then(Version::value) != event.value()
    }

    /// The expired keys that the process knew, and that neither a timely read nor another watch has shown to be gone.
    fn unseen_expiries(
        &self,
        watch: &Watch,
        known: i64,
        is_unwatched: impl Fn(&Lifetime) -> bool,
    ) -> impl Iterator<Item = (&Version<'r>, &Lifetime)> {
        self.expired.iter().copied().filter(move |(put, lease)| {
            let may_deliver = |other: &&Watch| {
                !std::ptr::eq(*other, watch)
                    && other.span.contains(put.key)
                    && other.end.as_ref().is_none_or(|(end, _)| *end > lease.earliest_end)
            };
            is_unwatched(lease)
                && watch.span.contains(put.key)
                && (put.revision <= known || self.next_read(put).is_some())
                && !self.watches.iter().any(may_deliver)
                && self
                    .reads_since(lease.earliest_end, put.key)
                    .enumerate()
                    .all(|(nth, call)| nth == 0 && self.ran(lease.end.max(watch.at), call.at) >= RECOVERY)
        })
    }

    fn reads_since(&self, at: Time, key: &[u8]) -> impl Iterator<Item = &'r Call> {
        self.calls.iter().copied().filter(move |call| call.ended() >= at && reads(call, key))
    }

    /// The time of the first read that makes up for the event.
    fn next_read(&self, event: &Version<'_>) -> Option<Time> {
        let read =
            self.calls.iter().find(|call| reads(call, event.key) && call.seen() >= Some(event.revision));
        read.map(|call| call.at)
    }

    fn begin_of(&self, watch: &Watch) -> Evidence {
        let keys = span_text(&watch.span.key, &watch.span.end);
        let start = if watch.start > 0 { format!("revision {}", watch.start) } else { "now".to_owned() };
        Evidence {
            caller: watch.caller.clone(),
            ..event(watch.at, self.client, format!("watch {keys} from {start}"))
        }
    }

    /// The end of a watch that the process did not close itself, with the advice for it.
    fn break_of(&self, watch: &Watch) -> Option<(Evidence, &'static str)> {
        let (at, advice) = match watch.end.as_ref()? {
            (_, WatchEnd::Closed) => return None,
            (at, WatchEnd::Compacted(_)) => (*at, COMPACTED),
            (at, WatchEnd::Broken(_)) => (*at, BROKEN),
        };
        Some((event(at, self.client, format!("the watch is {}", watch.outcome())), advice))
    }

    /// Whether any watch of the process delivers the event, or would have.
    fn is_watched(&self, event: &Version<'_>) -> bool {
        self.watches.iter().any(|watch| {
            let is_waiting =
                watch.end.as_ref().is_none_or(|(at, end)| *end == WatchEnd::Closed && *at >= event.call.at);
            watch.span.contains(event.key)
                && watch.first().is_some_and(|first| first <= event.revision)
                && (watch.received >= event.revision || is_waiting)
        })
    }

    /// Whether the process reads the key soon after `since`, or for its next watch, or again and again.
    fn is_read_again(&self, event: &Version<'_>, since: Time) -> bool {
        let is_later = |call: &&&Call| call.seen().map_or(call.at >= since, |seen| seen >= event.revision);
        let reads: Vec<&&Call> =
            self.calls.iter().filter(|call| reads(call, event.key)).filter(is_later).collect();
        let is_prompt = |call: &&&Call| {
            let is_near = |next: &&Watch| {
                next.at > since
                    && next.span.contains(event.key)
                    && self.is_soon(next.at, call.at)
                    && self.is_soon(call.ended(), next.at)
            };
            self.is_soon(since, call.at) || self.watches.iter().any(is_near)
        };
        let is_abandoned =
            |call: &&&Call| call.received().is_none() && self.ran(call.at, self.alive_until) >= RECOVERY;
        if reads.iter().all(is_abandoned) {
            return false;
        }
        // A fault may have delayed the next attempt beyond the end.
        let is_trying = reads.last().is_some_and(|call| call.received().is_none());
        is_trying
            || reads.iter().any(is_prompt)
            || reads.iter().filter(|call| call.received().is_some()).count() > 1
    }
}

/// Drops the watches that ask again for a revision whose compaction the process has been told.
fn viable<'r>(watches: impl Iterator<Item = &'r Watch>) -> Vec<&'r Watch> {
    let mut compactions = BTreeMap::new();
    let is_viable = |watch: &&'r Watch| {
        let (told, compacted) = compactions.entry((&watch.span.key, &watch.span.end)).or_insert((0, 0));
        let is_futile = *told <= watch.at && (1..*compacted).contains(&watch.start);
        if !is_futile && let Some((at, WatchEnd::Compacted(revision))) = watch.end {
            (*told, *compacted) = (at, revision);
        }
        !is_futile
    };
    watches.filter(is_viable).collect()
}

/// Whether the call has told the process the state of the span.
fn lists(call: &Call, watched: &Span) -> bool {
    call.received().is_some()
        && matches!(&call.request, Request::Read { span, is_complete: true, .. } if span.covers(watched))
}

fn reads(call: &Call, key: &[u8]) -> bool {
    match &call.request {
        Request::Read { span, is_complete, .. } => *is_complete && span.contains(key),
        Request::Write(write) => {
            let has_failed = call.answer.as_ref().is_some_and(|answer| !answer.succeeded);
            write
                .reads
                .iter()
                .chain(write.compared.iter().filter(|_| has_failed))
                .any(|span| span.contains(key))
        }
        _ => false,
    }
}

fn expiry(put: &Version<'_>, at: Time) -> Evidence {
    event(at, put.call.client, format!("lease {:x} is over", put.lease()))
}

/// The key of a finding about a watch.
fn selected(span: &Span) -> Vec<u8> {
    match (&*span.key, &*span.end) {
        (key, []) => key.to_vec(),
        ([0], _) => b"*".to_vec(),
        (key, _) => [key, b"*"].concat(),
    }
}

/// Whether the watch waits for the end of a single key with a lease, as clients do that queue for a lock. They begin anew
/// after an error, or give up.
fn waits_for_lock(changes: &Changes<'_>, span: &Span) -> bool {
    let has_lease = |version: &Version<'_>| version.put.is_some_and(|put| put.lease != 0);
    span.end.is_empty() && changes.of_key(&span.key).iter().any(has_lease)
}
