//! Finds events that were never asked for again after a compaction or a broken watch.
//!
//! An event counts as asked for if a later watch begins before it, or if a read after the break returns a later revision.
//! Reads long after the break are something else, such as a test's last check, unless the application polls.

use super::{Evidence, Finding, seconds};
use crate::serve::record::{Call, Record, Request, SECOND, Span, Time, Watch, WatchEnd, shown};

pub const RULE: &str = "missed-events";
const COMPACTED: &str = "After a compaction, read the whole range again, take the revision from the answer's header, and \
    watch from that revision + 1. Events before the compaction cannot be watched any more.";
const BROKEN: &str = "After an error, watch again from the last revision that you received + 1. A watch without a start \
    revision begins now, and skips what happened in between.";

/// An application has this long to ask for an event again before it counts as missed.
const GRACE: Time = 2 * SECOND;
/// A failed attempt to read counts if it is one of the last requests: faults may have delayed the next one.
const PATIENCE: Time = 5 * SECOND;

struct Event<'r> {
    revision: i64,
    call: &'r Call,
    key: &'r [u8],
}

pub fn check(record: &Record) -> Vec<Finding> {
    let mut findings = Vec::new();
    let last = record.last_request();
    for watch in record.watches.iter().filter(|watch| !watch.is_filtered) {
        let Some((at, end)) = &watch.end else { continue };
        // A client that has left needs no more events.
        let last = record.left(watch.connection).map_or(last, |left| left.min(last));
        let (reason, advice) = match end {
            WatchEnd::Closed => continue,
            WatchEnd::Compacted(revision) => {
                (format!("ended by the compaction of revision {revision}"), COMPACTED)
            }
            WatchEnd::Broken(error) if error.is_empty() => ("ended by the member".to_owned(), BROKEN),
            WatchEnd::Broken(error) => (format!("broken: {error}"), BROKEN),
        };
        // Without a first answer, the application knows no revision to go on from, and has missed nothing yet.
        if watch.created.is_none() && watch.start <= 0 || waits_for_lock(record, &watch.span) {
            continue;
        }
        let missed = events(record, &watch.span).find(|event| {
            event.revision > watch.received
                && event.call.at.max(*at) + GRACE < last
                && !is_asked_again(record, watch, *at, event)
        });
        let Some(event) = missed else { continue };
        let key = shown(&watch.span.key);
        let text = format!(
            "The watch of {key} was {reason}, at {}. The application had its events up to revision {}, and never asked for \
             that of revision {}: \"{}\".",
            seconds(*at),
            watch.received,
            event.revision,
            event.call.text
        );
        let start = if watch.start > 0 { format!(" from revision {}", watch.start) } else { String::new() };
        let mut evidence = vec![
            Evidence { at: watch.at, text: format!("watch {key}{start}") },
            Evidence { at: *at, text: format!("the watch was {reason}") },
            Evidence { at: event.call.at, text: format!("{}: {}", event.call.text, event.call.outcome()) },
        ];
        evidence.extend(next(record, watch, *at).map(|next| Evidence {
            at: next.at,
            text: match next.first() {
                Some(first) => format!("the next watch of {key} begins with revision {first}"),
                None => format!("the next watch of {key}"),
            },
        }));
        evidence.sort_by_key(|one| one.at);
        findings.push(Finding { rule: RULE, at: *at, text, advice, evidence });
    }
    findings
}

/// The changes in a span, in the order of the requests.
fn events<'r>(record: &'r Record, span: &'r Span) -> impl Iterator<Item = Event<'r>> {
    record.calls.iter().filter_map(|call| Some((call, call.applied()?.1))).flat_map(move |(call, answer)| {
        let changes = answer.changes.iter().filter(move |change| span.contains(&change.key));
        changes.map(move |change| Event { revision: answer.revision, call, key: &change.key })
    })
}

fn next<'r>(record: &'r Record, watch: &Watch, end: Time) -> Option<&'r Watch> {
    record.watches.iter().find(|later| later.at >= end && later.span.covers(&watch.span))
}

fn is_asked_again(record: &Record, watch: &Watch, end: Time, event: &Event<'_>) -> bool {
    let is_watched = record.watches.iter().any(|later| {
        later.at >= end
            && later.span.contains(event.key)
            && later.first().is_none_or(|first| first <= event.revision)
            && (later.received >= event.revision || matches!(later.end, None | Some((_, WatchEnd::Closed))))
    });
    if is_watched {
        return true;
    }
    let last = record.last_request();
    let reads = record.calls.iter().filter(|call| call.at >= end && reads(call, event.key));
    let reads = reads.filter(|call| match call.received() {
        Some((_, answer)) => answer.revision >= event.revision,
        None => call.at + PATIENCE > last,
    });
    // The next watch waits for the answer, which a fault may have delayed.
    let told = |call: &Call| call.told.as_ref().map_or(call.at, |(at, _)| *at);
    let reads: Vec<(Time, Time)> = reads.map(|call| (call.at, told(call))).collect();
    let is_prompt = |(at, told): &(Time, Time)| {
        let mut later =
            record.watches.iter().filter(|later| later.at >= end && later.span.covers(&watch.span));
        *at < end + GRACE || later.any(|later| later.at + GRACE > *at && later.at < *told + GRACE)
    };
    // Repeated reads are polling.
    reads.len() > 1 || reads.iter().any(is_prompt)
}

fn reads(call: &Call, key: &[u8]) -> bool {
    match &call.request {
        Request::Read { span, is_complete, .. } => *is_complete && span.contains(key),
        Request::Write(write) => write.reads.iter().any(|span| span.contains(key)),
        _ => false,
    }
}

/// Whether the watch waits for the end of a single key with a lease, as clients do that queue for a lock. They begin anew
/// after an error, or give up.
fn waits_for_lock(record: &Record, span: &Span) -> bool {
    span.end.is_empty()
        && record.calls.iter().filter_map(Call::applied).any(|(_, answer)| {
            let mut changes = answer.changes.iter().filter(|change| change.key == span.key);
            changes.any(|change| change.put.as_ref().is_some_and(|put| put.lease != 0))
        })
}
