//! Finds events that a process skips: between a list and its watch, or between a broken watch and the next.
//!
//! A process that has listed a range and goes on to watch it wants to know its state. A skipped event leaves that knowledge
//! wrong, unless the key changes again soon or the process reads it again. A single read long after is something else, such
//! as a test's last check.

use std::collections::{BTreeMap, BTreeSet};

use super::changes::{Changes, Version};
use super::lifetime::Lifetime;
use super::running::{RECOVERY, RunningTime};
use super::{Rule, event, request, seconds};
use crate::messages::span_text;
use crate::record::{Call, Record, Request, SECOND, Span, Time, Watch, WatchEnd, shown};
use crate::{Evidence, Finding, Level};

pub const RULE: &str = "missed-events";
const LISTED: &str = "Take the revision from the header of the list's answer, of its first page if it has several, and \
    watch from that revision + 1. A watch without a start revision begins now, and skips what happened since the list.";
const COMPACTED: &str = "After a compaction, read the whole range again, take the revision from the answer's header, and \
    watch from that revision + 1. Events before the compaction cannot be watched any more.";
const BROKEN: &str = "After an error, watch again from the last revision that you received + 1. A watch without a start \
    revision begins now, and skips what happened in between.";

/// A process has this much running time to learn of a change in another way.
const GRACE: Time = 2 * SECOND;
/// A list belongs to a watch that follows within this running time.
const LIST_AGE_MAX: Time = 5 * SECOND;

/// The requests of one process.
struct Watcher<'a, 'r> {
    client: usize,
    calls: Vec<&'r Call>,
    watches: Vec<&'r Watch>,
    present_until: Time,
    /// The times of the renewals after the last renewal that got a response, newest first.
    unanswered_renewals: Vec<Time>,
    changes: &'a Changes<'r>,
    running: &'a RunningTime,
    expiries: &'a [Expiry<'r>],
}

/// A key that went with its lease. The record has no revision for that, only bounds of its time.
struct Expiry<'r> {
    put: Version<'r>,
    earliest: Time,
    latest: Time,
    /// Whether a response has shown it. Otherwise a new leader or an unanswered renewal may have extended the lease.
    is_sure: bool,
}

/// A change that a process without a watch has missed.
struct Missed {
    /// Whether the process's copy stayed wrong for longer than a recovery takes.
    lasts: bool,
    text: String,
    evidence: Evidence,
}

/// The source of what a process knew about a range before it began a watch.
enum Basis<'r> {
    List(&'r Call),
    Watch(&'r Watch),
}

pub fn check<'r>(
    record: &'r Record,
    changes: &Changes<'r>,
    lifetimes: &BTreeMap<i64, Lifetime>,
    running: &RunningTime,
) -> Vec<Finding> {
    let clients: BTreeSet<usize> =
        record.watches.iter().map(|watch| record.owner(watch.connection)).collect();
    let expiries = expiries(record, changes, lifetimes);
    let mut findings = Vec::new();
    for client in clients {
        let renewals = record.renewals.iter().rev().filter(|renewal| {
            record.streams.get(renewal.stream).is_some_and(|stream| record.owner(stream.connection) == client)
        });
        let watcher = Watcher {
            client,
            calls: record.calls.iter().filter(|call| call.client == client).collect(),
            watches: record.watches.iter().filter(|watch| record.owner(watch.connection) == client).collect(),
            present_until: record.present_until(client),
            unanswered_renewals: renewals.take_while(|it| it.told.is_none()).map(|it| it.at).collect(),
            changes,
            running,
            expiries: &expiries,
        };
        for watch in watcher.watches.iter().filter(|watch| !watch.is_filtered && watch.created.is_some()) {
            if !waits_for_lock(changes, &watch.span) {
                findings.extend(watcher.skipped(watch).into_iter().chain(watcher.abandoned(watch)));
            }
        }
    }
    findings
}

impl<'r> Watcher<'_, 'r> {
    /// Finds an event between what the process knew and the beginning of this watch.
    fn skipped(&self, watch: &Watch) -> Option<Finding> {
        let first = watch.first()?;
        let (known, basis) = self.basis(watch, first)?;
        let (before, advice) = match basis {
            Basis::List(list) if self.ran(list.ended(), watch.at) < LIST_AGE_MAX => (request(list), LISTED),
            Basis::List(_) => return None,
            Basis::Watch(earlier) => self.break_of(earlier)?,
        };
        let gap: Vec<&Version<'_>> = self.changes.between(&watch.span, known, first).collect();
        if gap.is_empty() || self.is_soon(watch.at, self.watched_until(watch)) {
            return None;
        }
        let counts_own = self.follows_own_writes(watch, &basis, &gap);
        let mut missed = gap.into_iter().filter(|event| {
            (counts_own || event.call.client != self.client)
                && !self.is_watched(event)
                && !self.is_read_again(event, watch.at)
        });
        let any = missed.next()?;
        let mut news = [any].into_iter().chain(missed).filter(|event| self.is_news(event, known));
        let lasting = news.find(|event| {
            let is_last =
                self.changes.before(event.key, first).is_some_and(|it| it.revision == event.revision);
            is_last && !self.is_replaced_soon(event, watch.at)
        });
        let has_listed =
            self.calls.iter().any(|call| lists(call, &watch.span) && self.is_soon(watch.at, call.at));
        let (level, end, event) = match lasting.filter(|_| has_listed) {
            Some(event) => (
                Level::Mistake,
                "The process had listed the keys, and went on with an outdated state.",
                event,
            ),
            None => (Level::Question, "May it skip events?", any),
        };
        let keys = span_text(&watch.span.key, &watch.span.end);
        let text = format!(
            "The process knew {keys} up to revision {known}, and watched from {first}. It never heard of \"{}\" at \
             revision {}. {end}",
            event.call.text, event.revision
        );
        let evidence = vec![before, request(event.call), self.begin_of(watch)];
        Some(Rule(RULE, advice).found(level, &selected(&watch.span), watch.at, text, evidence))
    }

    /// Finds an event after a broken watch that has no successor. The process may need no more events, or try again later.
    /// It is a mistake if its copy of a listed range stays stale while the application runs on.
    fn abandoned(&self, watch: &Watch) -> Option<Finding> {
        let (broken, advice) = self.break_of(watch)?;
        let is_followed = |later: &&Watch| later.at >= broken.at && later.span.covers(&watch.span);
        if self.watches.iter().any(is_followed) {
            return None;
        }
        // The watcher of a single key usually waits for one event, and may give up.
        let is_cache = !watch.span.end.is_empty()
            && self.calls.iter().any(|call| call.at < broken.at && lists(call, &watch.span));
        let missed =
            self.missed_write(watch, broken.at).into_iter().chain(self.missed_expiry(watch, broken.at));
        let missed = missed.min_by_key(|missed| !missed.lasts)?;
        let (level, end) = match is_cache && missed.lasts {
            true => (Level::Mistake, "The process had listed the keys, and its copy stayed stale."),
            false => (Level::Question, "Can it do without these events?"),
        };
        let text = format!(
            "The watch of {} ended after revision {}, and the process went on for {} without it. It never heard of {}. \
             {end}",
            span_text(&watch.span.key, &watch.span.end),
            watch.received,
            seconds(self.present_until - broken.at),
            missed.text
        );
        let (at, evidence) = (broken.at, vec![self.begin_of(watch), broken, missed.evidence]);
        Some(Rule(RULE, advice).found(level, &selected(&watch.span), at, text, evidence))
    }

    fn missed_write(&self, watch: &Watch, broken: Time) -> Option<Missed> {
        let unseen = || self.changes.between(&watch.span, watch.received, i64::MAX);
        // If the process's own writes go on across the break, one thread writes and another thread follows.
        let counts_own = unseen().next().is_some_and(|event| (watch.at..broken).contains(&event.call.at))
            && unseen().filter(|event| event.call.at > broken).nth(1).is_some();
        let mut missed = unseen().filter(|event| {
            (counts_own || event.call.client != self.client)
                && !self.is_soon(event.call.at.max(broken), self.present_until)
                && !self.is_watched(event)
                && !self.is_read_again(event, broken)
        });
        let first = missed.next()?;
        let mut news = [first].into_iter().chain(missed).filter(|event| self.is_news(event, watch.received));
        let lasting = news.find(|event| {
            let restored =
                self.changes.after(event).iter().find(|later| !self.is_news(later, watch.received));
            let healed = restored.map(|later| later.call.at).into_iter().chain(self.next_read(event)).min();
            self.stays_stale(broken, event.call.ended(), healed)
        });
        let call = lasting.unwrap_or(first).call;
        Some(Missed { lasts: lasting.is_some(), text: format!("\"{}\"", call.text), evidence: request(call) })
    }

    fn missed_expiry(&self, watch: &Watch, broken: Time) -> Option<Missed> {
        let unseen = self.expiries.iter().filter(|Expiry { put, earliest, latest, .. }| {
            let is_open = |other: &&Watch| other.end.as_ref().is_none_or(|(end, _)| end > earliest);
            watch.span.contains(put.key)
                && !self.is_soon(*latest, self.present_until)
                && (put.revision <= watch.received || self.next_read(put).is_some())
                && !self.watches.iter().any(|other| other.span.contains(put.key) && is_open(other))
                && !self.calls.iter().any(|call| call.ended() >= *earliest && reads(call, put.key))
        });
        let missed = unseen.map(|Expiry { put, latest, is_sure, .. }| Missed {
            lasts: *is_sure && self.stays_stale(broken, *latest, None),
            text: format!("the expiry of {}", shown(put.key)),
            evidence: event(*latest, put.call.client, format!("lease {:x} is over", put.lease())),
        });
        missed.min_by_key(|missed| !missed.lasts)
    }

    fn stays_stale(&self, broken: Time, changed: Time, healed: Option<Time>) -> bool {
        // The process may have been unable to reach any member since then.
        let cut_off = self.unanswered_renewals.iter().copied().rfind(|at| *at >= broken);
        let until = healed.into_iter().chain(cut_off).fold(self.present_until, Time::min);
        self.ran(broken.max(changed), until) >= RECOVERY
    }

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

    /// The time of the first read that makes up for the event.
    fn next_read(&self, event: &Version<'_>) -> Option<Time> {
        let read =
            self.calls.iter().find(|call| reads(call, event.key) && call.seen() >= Some(event.revision));
        read.map(|call| call.at)
    }

    /// The latest revision before `first` up to which the process knew the range.
    fn basis(&self, watch: &Watch, first: i64) -> Option<(i64, Basis<'r>)> {
        let listed =
            self.calls.iter().filter(|call| lists(call, &watch.span) && self.is_soon(watch.at, call.at));
        let listed = listed.filter_map(|call| Some((call.seen()?, call.ended(), Basis::List(call))));
        let earlier =
            self.watches.iter().filter(|other| other.created.is_some() && other.span.covers(&watch.span));
        let watched = earlier.filter_map(|other| {
            let (end, _) = other.end.as_ref().filter(|(end, _)| other.at < watch.at && *end <= watch.at)?;
            Some((other.received, *end, Basis::Watch(other)))
        });
        let known = listed.chain(watched).filter(|(known, ..)| *known < first);
        known.max_by_key(|(known, at, _)| (*known, *at)).map(|(known, _, basis)| (known, basis))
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

    /// The time at which the process closed this watch or one that continues it, or else left.
    fn watched_until(&self, watch: &Watch) -> Time {
        let later = self.watches.iter().filter(|later| later.at >= watch.at && later.span == watch.span);
        let mut closed =
            later.filter_map(|later| later.end.as_ref().filter(|(_, end)| *end == WatchEnd::Closed));
        closed.next().map_or(self.present_until, |(at, _)| *at)
    }

    /// A process knows what it has written, unless one thread writes and another follows. Then the writes go on across the
    /// beginning of the watch.
    fn follows_own_writes(&self, watch: &Watch, basis: &Basis<'_>, gap: &[&Version<'_>]) -> bool {
        let is_own = |event: &&Version<'_>| event.call.client == self.client;
        let skipped: BTreeSet<_> = gap.iter().copied().filter(is_own).map(|event| event.key).collect();
        let since = gap.last().map_or(0, |last| last.revision);
        let goes_on = self.changes.between(&watch.span, since, i64::MAX).filter(is_own).nth(1).is_some();
        goes_on && (matches!(basis, Basis::Watch(_)) || watch.start <= 0 && skipped.len() > 1)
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

    fn is_replaced_soon(&self, event: &Version<'_>, since: Time) -> bool {
        let later = self.changes.after(event).iter();
        // A stall of the writer must not turn a question into a mistake.
        later
            .take_while(|later| self.running.between(later.call.client, since, later.call.at) < GRACE)
            .any(|later| self.is_watched(later))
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
        // A fault may have delayed the next attempt beyond the end.
        let is_trying = reads.last().is_some_and(|call| call.received().is_none());
        is_trying
            || reads.iter().any(is_prompt)
            || reads.iter().filter(|call| call.received().is_some()).count() > 1
    }
}

/// The expiries of keys that a broken watch had covered, and that never came back.
fn expiries<'r>(
    record: &Record,
    changes: &Changes<'r>,
    lifetimes: &BTreeMap<i64, Lifetime>,
) -> Vec<Expiry<'r>> {
    let is_broken = |watch: &&Watch| watch.end.as_ref().is_some_and(|(_, end)| *end != WatchEnd::Closed);
    let broken = Vec::from_iter(record.watches.iter().filter(is_broken));
    let expiry = |put: &Version<'r>| {
        let lifetime = lifetimes.get(&put.lease())?;
        broken.iter().find(|watch| watch.span.contains(put.key))?;
        let later = &record.calls[record.calls.partition_point(|call| call.at < lifetime.end)..];
        let shown =
            lifetime.told_ended.or_else(|| later.iter().find(|call| call.misses(put.key)).map(Call::ended));
        let latest = shown.unwrap_or(lifetime.end);
        Some(Expiry { put: *put, earliest: lifetime.earliest_end, latest, is_sure: shown.is_some() })
    };
    changes.keys().filter_map(|(_, versions)| expiry(versions.last()?)).collect()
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
