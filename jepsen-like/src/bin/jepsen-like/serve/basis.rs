//! The traffic that a verdict rests on, and whether it is enough for a verdict.

use std::collections::BTreeSet;
use std::fmt;

use detcd_client_lints::record::{Call, Delivered, Record, Request, SECOND, Time};
use serde::{Deserialize, Serialize};

/// Substrings of the errors after which a request may still take effect.
const AMBIGUOUS: [&str; 5] =
    ["timed out", "deadline exceeded", "canceled", "leader changed", "server stopped"];

/// Counts of requests as the application saw them. Creating a watch and renewing a lease are requests too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Basis {
    pub ok: usize,
    pub failed: usize,
    pub unknown: usize,
    /// API calls and stream messages that the proxy forwarded without decoding them.
    pub not_judged: usize,
    pub faults: usize,
    /// The longest total stall of a client that watches or renews leases. A stalled process can exit before a rule's
    /// deadline, which hides a stale cache or a lost registration.
    pub stalled_seconds: u64,
}

impl Basis {
    pub fn of(record: &Record, not_judged: usize) -> Basis {
        Basis {
            not_judged,
            stalled_seconds: longest_stall(record) / SECOND,
            ..Basis::count(record, |_| true)
        }
    }

    fn count(record: &Record, includes: impl Fn(&&Call) -> bool) -> Basis {
        let mut basis = Basis { faults: record.faults.len(), ..Basis::default() };
        for call in record.calls.iter().filter(includes) {
            match &call.told {
                Some((_, Delivered::Answer)) => basis.ok += 1,
                Some((_, Delivered::Error(error))) if !AMBIGUOUS.iter().any(|part| error.contains(part)) => {
                    basis.failed += 1;
                }
                _ => basis.unknown += 1,
            }
        }
        for watch in &record.watches {
            match watch.created {
                Some(_) => basis.ok += 1,
                None => basis.unknown += 1,
            }
        }
        for renewal in &record.renewals {
            match renewal.told {
                Some((_, 1..)) => basis.ok += 1,
                Some(_) => basis.failed += 1,
                None => basis.unknown += 1,
            }
        }
        basis
    }

    pub fn plus(self, other: Basis) -> Basis {
        Basis {
            ok: self.ok + other.ok,
            failed: self.failed + other.failed,
            unknown: self.unknown + other.unknown,
            not_judged: self.not_judged + other.not_judged,
            faults: self.faults + other.faults,
            stalled_seconds: self.stalled_seconds + other.stalled_seconds,
        }
    }
}

impl fmt::Display for Basis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Basis { ok, failed, unknown, not_judged, faults, stalled_seconds } = self;
        write!(f, "requests: {ok} ok, {failed} failed, {unknown} unknown, {not_judged} not judged; ")?;
        write!(f, "faults injected: {faults}")?;
        if *stalled_seconds > 0 {
            write!(f, "; stalled for {stalled_seconds} s")?;
        }
        Ok(())
    }
}

/// The most time that a process with watches or renewals has lost to stalls.
fn longest_stall(record: &Record) -> Time {
    let watchers = record.watches.iter().map(|watch| watch.connection);
    let connections = watchers.chain(record.streams.iter().map(|stream| stream.connection));
    let clients = BTreeSet::from_iter(connections.map(|connection| record.owner(connection)));
    let total =
        |client: usize| record.clients[client].stalls.iter().map(|stall| stall.end - stall.start).sum();
    clients.into_iter().map(total).max().unwrap_or(0)
}

/// The reason why the absence of findings would prove nothing. The Python package matches "no request arrived".
pub fn why_inconclusive(record: &Record, not_judged: usize) -> Option<&'static str> {
    // Health checks must not stand in for the application's work.
    let Basis { ok, failed, unknown, .. } = Basis::count(record, |call| call.request != Request::Other);
    if not_judged > 0 && not_judged >= ok {
        Some(
            "too many requests passed without faults or rules, such as v2 API calls and compressed messages.",
        )
    } else if ok > 0 {
        None
    } else if failed + unknown > 0 {
        Some("no request about keys, leases or locks succeeded. record.txt has the errors.")
    } else if record.clients.is_empty() {
        Some("no request arrived. The application must connect to the addresses in ETCD_ENDPOINTS.")
    } else {
        Some("no request arrived that is about keys, leases or locks.")
    }
}

#[cfg(test)]
mod tests {
    use detcd_client_lints::messages::KnownRequest;

    use super::*;

    #[test]
    fn a_verdict_needs_more_successes_than_unjudged_requests() {
        let (put, status) = (KnownRequest::Put(Default::default()), KnownRequest::Other("status".to_owned()));
        let mut record = Record::default();
        let client = record.client("app".to_owned());
        let mut after = |request, told: Option<Delivered>| {
            let call = record.called(client, None, 0, request, None);
            record.calls[call].told = told.map(|told| (1, told));
            why_inconclusive(&record, 0)
        };
        assert!(after(&status, Some(Delivered::Answer)).unwrap().starts_with("no request arrived"));
        for error in [Some("etcdserver: permission denied"), Some("etcdserver: request timed out"), None] {
            let why = after(&put, error.map(|error| Delivered::Error(error.to_owned())));
            assert!(why.unwrap().contains("succeeded"));
        }
        for _ in 0..2 {
            assert_eq!(after(&put, Some(Delivered::Answer)), None);
        }
        assert_eq!(
            [1, 2, 2_000].map(|unread| why_inconclusive(&record, unread).is_some()),
            [false, true, true]
        );
        assert_eq!(
            Basis::of(&record, 7),
            Basis { ok: 3, failed: 1, unknown: 2, not_judged: 7, ..Basis::default() }
        );
    }
}
