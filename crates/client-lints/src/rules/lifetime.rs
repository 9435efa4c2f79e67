//! How long a lease lives, by what the application was told.

use std::collections::BTreeMap;

use crate::record::{Record, Request, SECOND, Time};

#[derive(Clone, Debug)]
pub struct Lifetime {
    pub ttl: i64,
    /// The call that granted the lease.
    pub grant: usize,
    /// The end, unless the application ended it before: the last answer's TTL is over, or an answer says that it has ended.
    pub end: Time,
    /// The time of the first answer that says that the lease has ended.
    pub told_ended: Option<Time>,
    pub revoked: Option<Time>,
    /// The lease cannot expire earlier, however late the responses were: the TTL counted from the last successful request.
    pub earliest_end: Time,
}

impl Lifetime {
    pub fn is_revoked_by(&self, at: Time) -> bool {
        self.revoked.is_some_and(|revoked| revoked <= at)
    }

    pub fn is_renewed_after(&self, at: Time) -> bool {
        self.earliest_end > at.saturating_add(span(self.ttl))
    }

    pub fn is_surely_alive(&self, at: Time) -> bool {
        at < self.earliest_end && !self.is_revoked_by(at)
    }
}

/// All leases that the application was granted.
pub fn all(record: &Record) -> BTreeMap<i64, Lifetime> {
    let mut all = BTreeMap::new();
    for (grant, call) in record.calls.iter().enumerate() {
        if let (Request::Grant { .. }, Some((at, answer))) = (&call.request, call.received()) {
            let end = at + span(answer.ttl);
            let new = Lifetime {
                ttl: answer.ttl,
                grant,
                end,
                told_ended: None,
                revoked: None,
                earliest_end: call.at + span(answer.ttl),
            };
            all.insert(answer.lease, new);
        }
    }
    let mut answers: Vec<(Time, i64, i64, Time)> = record
        .renewals
        .iter()
        .filter_map(|one| one.told.map(|(at, ttl)| (at, one.lease, ttl, one.at)))
        .collect();
    answers.sort_unstable();
    for (at, lease, ttl, sent) in answers {
        let Some(lifetime) = all.get_mut(&lease) else { continue };
        // An application may choose the ID, and grant it again.
        if lifetime.told_ended.is_some() || at < record.calls[lifetime.grant].at {
            continue;
        }
        if ttl > 0 {
            lifetime.end = at + span(ttl);
            lifetime.earliest_end = sent + span(ttl);
        } else {
            lifetime.end = lifetime.end.min(at);
            lifetime.earliest_end = lifetime.earliest_end.min(at);
            lifetime.told_ended = Some(at);
        }
    }
    for call in &record.calls {
        if let Request::Revoke { lease } = &call.request
            && let Some(lifetime) = all.get_mut(lease)
        {
            lifetime.revoked.get_or_insert(call.at);
        }
    }
    all
}

fn span(ttl: i64) -> Time {
    ttl.unsigned_abs().saturating_mul(SECOND)
}
