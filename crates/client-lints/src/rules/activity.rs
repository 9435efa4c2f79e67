//! Measures how long an application has demonstrably run. Wall-clock time also passes while a loaded machine stalls it.

use crate::record::{Record, SECOND, Time};

/// A longer pause may be a stall, so only this much of it counts.
const PAUSE_MAX: Time = SECOND / 2;

struct RoundTrip {
    sent: Time,
    answered: Time,
    client: usize,
}

/// The successful requests and renewals, in the order in which they were sent.
pub struct Activity(Vec<RoundTrip>);

impl Activity {
    pub fn of(record: &Record) -> Activity {
        let calls = record.calls.iter().filter_map(|call| {
            Some(RoundTrip { sent: call.at, answered: call.received()?.0, client: call.client })
        });
        let renewals = record.renewals.iter().filter_map(|renewal| {
            let client = record.owner(record.streams.get(renewal.stream)?.connection);
            Some(RoundTrip { sent: renewal.at, answered: renewal.told?.0, client })
        });
        let mut trips: Vec<RoundTrip> = calls.chain(renewals).collect();
        trips.sort_by_key(|trip| trip.sent);
        Activity(trips)
    }

    /// Whether `client`, or with `None` the whole application, ran for `duration` within the interval. Only the pauses
    /// between a response and the next request count, so slow members add nothing.
    pub fn has_run(&self, client: Option<usize>, from: Time, until: Time, duration: Time) -> bool {
        let later = self.0[self.0.partition_point(|trip| trip.sent < from)..].iter();
        let (mut total, mut idle_since) = (0, from);
        later
            .take_while(|trip| trip.sent <= until)
            .filter(|trip| client.is_none_or(|client| client == trip.client))
            .any(|trip| {
                total += trip.sent.saturating_sub(idle_since).min(PAUSE_MAX);
                idle_since = idle_since.max(trip.answered);
                total >= duration
            })
    }
}
