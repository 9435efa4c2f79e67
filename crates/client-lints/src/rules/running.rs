//! The clock of the rules: the time in which a process could have acted. Wall-clock time also passes while a loaded
//! machine stalls the process or the members.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::record::{Record, Request, SECOND, Time};

/// The running time that a process has to recover from a loss. It allows for the common backoff of five seconds.
pub const RECOVERY: Time = 6 * SECOND;
/// This much of each wait for a response counts, or the clock of a process that is always in a call would stand still.
const USUAL_LATENCY: Time = SECOND / 50;

struct Pause {
    span: Range<Time>,
    /// The length of all earlier pauses.
    earlier: Time,
}

/// The sorted, disjoint pauses of each client.
pub struct RunningTime(Vec<Vec<Pause>>);

impl RunningTime {
    pub fn of(record: &Record) -> RunningTime {
        let mut spans: Vec<_> = record.clients.iter().map(|client| client.stalls.clone()).collect();
        let mut next_request = vec![Time::MAX; spans.len()];
        let closed = record.connections.iter().filter_map(|it| Some((it.client, it.end?)));
        let closed = BTreeSet::from_iter(closed);
        for call in record.calls.iter().rev() {
            // The record lacks the time at which a caller gave up. Its next request or disconnect stands in.
            let next = next_request[call.client].max(call.at);
            let given_up =
                || closed.range((call.client, call.at)..(call.client, next)).next().map_or(next, |it| it.1);
            let end = call.told.as_ref().map_or_else(given_up, |(at, _)| *at);
            // The wait for a lock depends on its holder, not on the machine.
            if !matches!(call.request, Request::Acquire { .. }) {
                spans[call.client].push(call.at + USUAL_LATENCY..end);
            }
            next_request[call.client] = call.at;
        }
        RunningTime(spans.into_iter().map(merged).collect())
    }

    /// Zero if `until` is not after `from`.
    pub fn between(&self, client: usize, from: Time, until: Time) -> Time {
        let pauses = &self.0[client];
        let reading = |at: Time| {
            let last = pauses[..pauses.partition_point(|pause| pause.span.start < at)].last();
            at - last.map_or(0, |last| last.earlier + (last.span.end.min(at) - last.span.start))
        };
        reading(until).saturating_sub(reading(from))
    }
}

fn merged(mut spans: Vec<Range<Time>>) -> Vec<Pause> {
    spans.retain(|span| !span.is_empty());
    spans.sort_unstable_by_key(|span| span.start);
    let mut pauses: Vec<Pause> = Vec::new();
    for span in spans {
        match pauses.last_mut() {
            Some(last) if span.start <= last.span.end => last.span.end = last.span.end.max(span.end),
            last => {
                let earlier = last.map_or(0, |last| last.earlier + (last.span.end - last.span.start));
                pauses.push(Pause { span, earlier });
            }
        }
    }
    pauses
}
