//! Recorded histories with watches, or with a member's log: operations and watches are checked together.
//!
//! The log says what each revision changed, or else the order of writes that [`super::etcd`] finds for the operations
//! and events. Where several orders are possible, a missing event proves nothing, and there is no verdict. The rules
//! for single replies are in [`super::watch`].
//!
//! ```
//! use detcd_jepsen_like::{check::{self, etcd::Options}, history::{Event, History, KeyValue, Outcome, PutResponse, Request, Response, Watch, WatchPayload, WatchReply}};
//!
//! let mut history = History::new();
//! for revision in 2..5 {
//!     let put = history.call(1, revision * 10, Request::put("a", "x"));
//!     let answer = PutResponse { revision: revision as i64, prev_kv: None };
//!     history.ret(put, revision * 10 + 5, Outcome::Ok(Response::Put(answer)));
//! }
//! let event = |revision| {
//!     let kv = KeyValue { key: "a".into(), value: "x".into(), create_revision: 2, mod_revision: revision, version: revision - 1, lease: 0 };
//!     let told = WatchPayload::Events(vec![Event::put(kv, None)]);
//!     WatchReply { at: 100, revision, told }
//! };
//! history.watch(Watch { client: 7, key: "a".into(), start_revision: 2, replies: vec![event(2), event(4)], ..Watch::default() });
//! let report = check::check_all(&history, &Options::default());
//! assert!(report.verdict.violation().unwrap().text.contains("client 7 was not told of revision 3"));
//! ```

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Report, Stats, Verdict, Violation, ViolationKind,
    etcd::{self, Changed, Options, RevisionLog, has_written, read},
    watch::{Filter, Position, ReplyError, is_pair, is_previous},
};
use crate::history::{
    Change, Event, History, KeyValue, Outcome, Request, Response, Watch, WatchPayload, WatchReply,
    text::escape,
};

pub(super) fn report(history: &History, options: &Options) -> Report {
    if let Some(log) = &options.log {
        let asked = writes(history.ops().iter().map(|op| &op.request));
        let strange = log.iter().filter(|&request| !writes([request].into_iter()).is_subset(&asked)).count();
        if strange > 0 {
            let why = format!(
                "{strange} writes in the log were asked for by nobody here: the history is not whole"
            );
            return Report { verdict: Verdict::Unknown(why), stats: Stats::default() };
        }
    }
    let log = options.log.as_deref().map(RevisionLog::replay);
    let now = history.ops().iter().flat_map(|op| [Some(op.call), op.ret]).flatten().max().unwrap_or(0) + 1;
    let mut all: History = history.ops().iter().cloned().collect();
    let mut options = options.clone();
    match &log {
        Some(log) => {
            all.extend(log.reads(u32::MAX, now));
            options.changed = log.keys();
            options.lease_expiry = true;
        }
        None => add_events(history, now, &mut all),
    }
    let (Report { mut verdict, mut stats }, explained) = etcd::report_with_log(&all, &options);
    let added = (all.len() - history.len()) as u64;
    stats =
        Stats { ops: stats.ops - added, checked: stats.checked - added, reads: stats.reads - added, ..stats };
    let received = |watch: &Watch| watch.replies.iter().map(|reply| events(reply).len() as u64).sum::<u64>();
    stats.events = history.watches().iter().map(received).sum();
    match &mut verdict {
        Verdict::Illegal(violation) if violation.ops.iter().any(|&id| id >= history.len()) => {
            let source = if log.is_some() { "the members' log" } else { "watch events" };
            let first = history.len();
            violation.text.push_str(&format!("\nwhat #{first} and above read is from {source}"));
            violation.ops.retain(|&id| id < first);
        }
        Verdict::Ok { stats: told } => *told = stats.clone(),
        Verdict::Illegal(_) | Verdict::Unknown(_) => {}
    }
    if verdict.is_ok() {
        let log = log.or(explained).unwrap_or_default();
        let compactions = Compactions::of(history, &options);
        if let Some(found) = check_watches(&log, history.watches(), &compactions) {
            verdict = found;
        }
    }
    Report { verdict, stats }
}

/// Every pair that these requests could put, and every key that they could delete.
fn writes<'r>(requests: impl Iterator<Item = &'r Request>) -> BTreeSet<(&'r [u8], Option<&'r [u8]>)> {
    let mut writes = BTreeSet::new();
    for request in requests {
        match request {
            Request::Put(put) => {
                writes.insert((&put.key[..], Some(&put.value[..])));
            }
            Request::Delete(delete) => {
                writes.insert((&delete.key[..], None));
            }
            Request::Txn(txn) => writes.append(&mut self::writes(txn.operations())),
            Request::Range(_)
            | Request::Compact { .. }
            | Request::LeaseGrant { .. }
            | Request::LeaseRevoke { .. } => {}
        }
    }
    writes
}

/// Adds the events as reads at their revisions. Without them the checker could fill revisions without a known write in
/// the wrong order. If every revision has a known write, the order is certain and the events are not needed.
fn add_events(history: &History, now: u64, all: &mut History) {
    let received = || history.watches().iter().flat_map(|watch| &watch.replies).flat_map(events);
    let answers = || history.ops().iter().filter_map(|op| op.response());
    let known: BTreeSet<i64> =
        answers().filter(|answer| has_written(answer)).map(|answer| answer.revision()).collect();
    let told: BTreeMap<(i64, &[u8]), &Event> =
        received().map(|event| ((event.kv.mod_revision, &event.kv.key[..]), event)).collect();
    let newest = told.keys().next_back().map_or(1, |(revision, _)| *revision);
    let last = answers().map(Response::revision).max().unwrap_or(1).max(newest);
    if (2..=last).all(|revision| known.contains(&revision)) {
        return;
    }
    for ((revision, key), event) in told {
        let found = match event.change {
            Change::Create => Some(KeyValue { create_revision: revision, version: 1, ..event.kv.clone() }),
            Change::Update => Some(event.kv.clone()),
            Change::Delete => None,
        };
        all.push(read(u32::MAX, now, newest, revision, key, found));
    }
}

fn events(reply: &WatchReply) -> &[Event] {
    match &reply.told {
        WatchPayload::Events(events) => events,
        WatchPayload::Created | WatchPayload::Progress | WatchPayload::Cancelled(_) => &[],
    }
}

/// The compactions that may have happened.
struct Compactions {
    bounds: BTreeSet<i64>,
    /// Whether auto-compaction may have run, at revisions that the history does not show.
    any: bool,
}

impl Compactions {
    fn of(history: &History, options: &Options) -> Self {
        let asked = history.ops().iter().filter(|op| !matches!(op.outcome, Outcome::Failed(_)));
        let requests = asked.map(|op| &op.request).chain(options.log.iter().flatten());
        let bound = |request: &Request| match request {
            Request::Compact { revision } => Some(*revision),
            _ => None,
        };
        // The log holds the server's own compactions, too.
        let any = options.auto_compaction && options.log.is_none();
        Self { bounds: requests.filter_map(bound).collect(), any }
    }

    /// Whether the pairs before `revision` may be compacted.
    fn may_cover(&self, revision: i64) -> bool {
        self.any || self.bounds.last().is_some_and(|&bound| bound >= revision)
    }

    /// Whether a compaction may have ended at `revision`. It removes that revision's deletions, and a watch that starts
    /// there misses them without being cancelled.
    fn may_end_at(&self, revision: i64) -> bool {
        self.any || self.bounds.contains(&revision)
    }
}

/// The first violation, or else the first inconclusive result. `None` if all watches are correct.
fn check_watches(log: &RevisionLog, watches: &[Watch], compactions: &Compactions) -> Option<Verdict> {
    let mut doubt = None;
    let unsure = log.revisions.iter().find(|(_, revision)| !revision.is_certain);
    let certain_below = unsure.map_or(i64::MAX, |(&at, _)| at);
    for watch in watches {
        // Previous pairs are compared below, where they may be uncertain.
        let (key, range_end) = (watch.key.clone(), watch.range_end.clone());
        let filter = Filter { key, range_end, prev_kv: true, ..Filter::default() };
        let position = Position::at(watch.start_revision.max(0));
        let mut checker = Checker { log, certain_below, watch, filter, compactions, position, doubt: None };
        if let Err(why) = watch.replies.iter().try_for_each(|reply| checker.reply(reply)) {
            let range = match watch.range_end.as_slice() {
                [] => escape(&watch.key),
                end => format!("{} to {}", escape(&watch.key), escape(end)),
            };
            let text = format!(
                "watching {range} from revision {}, client {} {why}",
                watch.start_revision, watch.client
            );
            return Some(Verdict::Illegal(Violation { kind: ViolationKind::Watch, text, ops: Vec::new() }));
        }
        doubt = doubt.or(checker.doubt);
    }
    doubt.map(Verdict::Unknown)
}

/// Checks one watch. Its error messages complete the sentence "client 7 ...".
struct Checker<'a> {
    log: &'a RevisionLog,
    /// The first uncertain revision. From there on, the log's previous pairs may be wrong, but its acknowledged puts
    /// are still correct.
    certain_below: i64,
    watch: &'a Watch,
    filter: Filter,
    compactions: &'a Compactions,
    position: Position,
    doubt: Option<String>,
}

impl Checker<'_> {
    fn reply(&mut self, reply: &WatchReply) -> Result<(), String> {
        let from = self.position.next;
        match &reply.told {
            WatchPayload::Created if from == 0 => self.position.next = reply.revision + 1,
            WatchPayload::Progress => {
                self.position.progress(reply.revision).map_err(sentence)?;
                if from > 0 {
                    self.compare(from, reply.revision, &[])?;
                }
            }
            WatchPayload::Events(events) => {
                let (Some(first), Some(last)) = (events.first(), events.last()) else { return Ok(()) };
                self.position.events(&self.filter, reply.revision, false, events).map_err(sentence)?;
                let from = if from > 0 { from } else { first.kv.mod_revision };
                self.compare(from, last.kv.mod_revision, events)?;
            }
            WatchPayload::Created | WatchPayload::Cancelled(_) => {}
        }
        Ok(())
    }

    /// Compares `events` with the watched changes of `from..=to`.
    fn compare(&mut self, from: i64, to: i64, events: &[Event]) -> Result<(), String> {
        let mut told: BTreeMap<(i64, &[u8]), &Event> = BTreeMap::new();
        for event in events {
            if told.insert((event.kv.mod_revision, &event.kv.key), event).is_some() {
                let (key, at) = (escape(&event.kv.key), event.kv.mod_revision);
                return Err(format!("was told of {key} at revision {at} twice"));
            }
        }
        if from > to {
            return Ok(());
        }
        for (&at, revision) in self.log.revisions.range(from..=to) {
            for change in revision.changes.iter().filter(|change| self.filter.wants(&change.key, false)) {
                let event = told.remove(&(at, change.key.as_slice()));
                let wrong = match event {
                    Some(event) => self.difference(event, change),
                    None if at == from && change.after.is_none() && self.compactions.may_end_at(at) => None,
                    None => Some(format!("was not told of revision {at}, which {}", done(change))),
                };
                let is_sure =
                    at < self.certain_below || event.is_none() && change.after.is_some() && change.is_certain;
                match wrong {
                    Some(why) if is_sure => return Err(why),
                    Some(why) => {
                        let client = self.watch.client;
                        self.doubt.get_or_insert(format!(
                            "client {client} {why}, if it did: writes of unknown fate leave another way"
                        ));
                    }
                    None => {}
                }
            }
        }
        match told.into_iter().next() {
            Some(((at, key), _)) if at < self.certain_below => {
                Err(format!("was told of {} at revision {at}, which did not change it", escape(key)))
            }
            Some(((at, key), _)) => {
                self.doubt
                    .get_or_insert(format!("nobody knows who changed {} at revision {at}", escape(key)));
                Ok(())
            }
            None => Ok(()),
        }
    }

    fn difference(&self, event: &Event, change: &Changed) -> Option<String> {
        let at = event.kv.mod_revision;
        let kind = match (&change.before, &change.after) {
            (_, None) => Change::Delete,
            (None, Some(_)) => Change::Create,
            (Some(_), Some(_)) => Change::Update,
        };
        let is_same =
            event.change == kind && change.after.as_ref().is_none_or(|after| is_pair(&event.kv, after));
        if !is_same {
            return Some(format!(
                "was told {:?} of {} for revision {at}, which {}",
                event.change,
                etcd::describe_kv(&event.kv),
                done(change)
            ));
        }
        let before = change.before.as_ref().filter(|_| self.watch.prev_kv);
        let is_right = is_previous(event.prev_kv.as_ref(), before, || self.compactions.may_cover(at));
        let told = |kv: Option<&KeyValue>| kv.map_or("nothing".into(), etcd::describe_kv);
        (!is_right).then(|| {
            format!(
                "was told that before revision {at} there was {}, and there was {}",
                told(event.prev_kv.as_ref()),
                told(before)
            )
        })
    }
}

fn done(change: &Changed) -> String {
    match &change.after {
        Some(after) => format!("put {}", etcd::describe_kv(after)),
        None => format!("deleted {}", escape(&change.key)),
    }
}

/// The error as the end of the sentence "client 7 ...".
fn sentence(error: ReplyError) -> String {
    match error {
        ReplyError::OutOfOrder { at, next, .. } if at < next => {
            format!("was told of revision {at}, and {next} was to come next")
        }
        ReplyError::OutOfOrder { at, last, .. } => format!("was told of revision {at} after {last}"),
        ReplyError::Future { at, revision } => {
            format!("was told of revision {at} when the store was at {revision}")
        }
        ReplyError::NotWatched { key } => format!("was told of {}, which it did not watch", escape(&key)),
        ReplyError::ProgressBack { revision, reached } => {
            format!("was told of progress up to {revision}, after {reached}")
        }
        other => format!("was sent a wrong reply: {other}"),
    }
}

#[cfg(test)]
mod tests;
