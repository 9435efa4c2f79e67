//! Gaps before the first event of a watch.

use std::collections::BTreeSet;

use super::{GRACE, RULE, Watcher, expiry, lists, selected};
use crate::messages::span_text;
use crate::record::{Call, SECOND, Time, Watch, WatchEnd, shown};
use crate::rules::changes::Version;
use crate::rules::lifetime::Lifetime;
use crate::rules::{Rule, request};
use crate::{Evidence, Finding, Level};

const LISTED: &str = "Take the revision from the header of the list's answer, of its first page if it has several, and \
    watch from that revision + 1. A watch without a start revision begins now, and skips what happened since the list.";

/// A list belongs to a watch that follows within this running time.
const LIST_AGE_MAX: Time = 5 * SECOND;

/// The source of what a process knew about a range before it began a watch.
enum Basis<'r> {
    List(&'r Call),
    Watch(&'r Watch),
}

impl<'r> Watcher<'_, 'r> {
    /// Finds an event between what the process knew and the beginning of this watch.
    pub fn skipped(&self, watch: &Watch) -> Option<Finding> {
        let first = watch.first()?;
        let (known, basis) = self.basis(watch, first)?;
        let (before, advice) = match basis {
            Basis::List(list) if self.ran(list.ended(), watch.at) < LIST_AGE_MAX => (request(list), LISTED),
            Basis::List(_) => return None,
            Basis::Watch(earlier) => self.break_of(earlier)?,
        };
        let gap: Vec<&Version<'_>> = self.changes.between(&watch.span, known, first).collect();
        if known + 1 == first || self.is_soon(watch.at, self.watched_until(watch)) {
            return None;
        }
        let counts_own = self.follows_own_writes(watch, &basis, &gap);
        let mut missed = gap.into_iter().filter(|event| {
            (counts_own || event.call.client != self.client)
                && !self.is_watched(event)
                && !self.is_read_again(event, watch.at)
        });
        let Some(any) = missed.next() else { return self.skipped_expiry(watch, known, before, advice) };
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

    /// An expiry has no revision in the record, so it may also have come after the gap.
    fn skipped_expiry(
        &self,
        watch: &Watch,
        known: i64,
        before: Evidence,
        advice: &'static str,
    ) -> Option<Finding> {
        let is_in_gap = |lease: &Lifetime| before.at < lease.earliest_end && lease.end < watch.at;
        let (put, lease) = self.unseen_expiries(watch, known, is_in_gap).next()?;
        let text = format!(
            "The lease of {} ended before the watch began, and the process did not notice. May it skip events?",
            shown(put.key)
        );
        let evidence = vec![before, expiry(put, lease.end), self.begin_of(watch)];
        Some(Rule(RULE, advice).found(Level::Question, &selected(&watch.span), watch.at, text, evidence))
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

    fn is_replaced_soon(&self, event: &Version<'_>, since: Time) -> bool {
        let later = self.changes.after(event).iter();
        // A stall of the writer must not turn a question into a mistake.
        later
            .take_while(|later| self.running.between(later.call.client, since, later.call.at) < GRACE)
            .any(|later| self.is_watched(later))
    }
}
