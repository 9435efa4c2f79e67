//! Watches that break and are never reopened.

use super::{RULE, Watcher, expiry, lists, selected};
use crate::messages::span_text;
use crate::record::{Call, Request, Time, Watch, shown};
use crate::rules::lifetime::Lifetime;
use crate::rules::running::RECOVERY;
use crate::rules::{Rule, request, seconds};
use crate::{Evidence, Finding, Level};

/// A change that a process without a watch has missed.
struct Missed {
    /// Whether the process's copy stayed wrong for longer than a recovery takes.
    lasts: bool,
    text: String,
    evidence: Evidence,
}

impl Watcher<'_, '_> {
    /// Finds an event after a broken watch that has no successor. The process may need no more events, or try again later.
    /// It is a mistake if its copy of a listed range stays stale while the application runs on.
    pub fn abandoned(&self, watch: &Watch) -> Option<Finding> {
        let (broken, advice) = self.break_of(watch)?;
        let is_followed = |later: &&Watch| later.at >= broken.at && later.span.covers(&watch.span);
        if self.watches.iter().any(is_followed) {
            return None;
        }
        // The watcher of a single key usually waits for one event, and may give up.
        let is_cache = !watch.span.end.is_empty()
            && self.calls.iter().any(|call| call.at < broken.at && lists(call, &watch.span))
            && !self.falls_back_to_reads(watch, broken.at);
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
            seconds(self.alive_until.saturating_sub(broken.at)),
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
                && !self.is_soon(event.call.at.max(broken), self.alive_until)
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
        let is_after =
            |lease: &Lifetime| lease.earliest_end >= broken && !self.is_soon(lease.end, self.alive_until);
        let (put, lease) = self.unseen_expiries(watch, watch.received, is_after).next()?;
        // Only a response proves the expiry: a new leader or an unanswered renewal may have extended the lease.
        let mut later = self.record.calls.iter().filter(|call| call.at >= lease.end);
        let proven = lease.told_ended.or_else(|| later.find(|call| call.misses(put.key)).map(Call::ended));
        let healed = self.reads_since(lease.earliest_end, put.key).next().map(|call| call.at);
        Some(Missed {
            lasts: proven.is_some_and(|at| self.stays_stale(broken, at, healed)),
            text: format!("the expiry of {}", shown(put.key)),
            evidence: expiry(put, lease.end),
        })
    }

    /// A process that reads instead may have dropped its copy, or found the key that it waited for.
    fn falls_back_to_reads(&self, watch: &Watch, broken: Time) -> bool {
        self.calls.iter().filter(|call| call.at >= broken).any(|call| match &call.request {
            Request::Read { span, is_complete: true, .. } if span.covers(&watch.span) => {
                self.ran(broken, call.at) < RECOVERY
            }
            Request::Read { span, is_complete: true, .. } => watch.span.covers(span),
            _ => false,
        })
    }

    fn stays_stale(&self, broken: Time, changed: Time, healed: Option<Time>) -> bool {
        // The process may have been unable to reach any member since then.
        let cut_off = self.unanswered_renewals.iter().copied().rfind(|at| *at >= broken);
        let until = healed.into_iter().chain(cut_off).fold(self.present_until, Time::min);
        self.ran(broken.max(changed), until) >= RECOVERY
    }
}
