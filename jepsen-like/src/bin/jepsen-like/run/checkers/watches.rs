//! Checks the events of every watcher, by [`watch::Heard`].
//!
//! The store's changes are known from two sources: the watchers of all keys at all members, and the acknowledged
//! writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use detcd_jepsen_like::{
    check::watch::{self, Filter, Made, Next, Reply, ReplyError},
    history::{Change, Event, History, Operation, Request, Response},
};
use detcd_proto::etcdserverpb as pb;

use crate::run::workload::prefix_end;
use crate::util::Locked as _;

/// A watcher of a prefix, with all events that it received across reconnects.
pub struct Watcher {
    /// The name in reports.
    pub name: String,
    pub prefix: String,
    prev_kv: bool,
    received: watch::Heard,
    /// Whether the watcher received an impossible reply. Its position is unknown then, so it is checked no further.
    is_lost: bool,
    /// Whether the watcher has ended. Its events are still checked.
    is_over: bool,
}

impl Watcher {
    /// A watcher that starts at revision `start`, or with the next event if `start` is 0.
    pub fn new(name: String, prefix: &str, start: i64, prev_kv: bool) -> Watcher {
        let key = if prefix.is_empty() { vec![0] } else { prefix.into() };
        let filter = Filter { key, range_end: prefix_end(prefix), prev_kv, ..Filter::default() };
        let mut received = watch::Heard::new(filter);
        received.open(start, 0);
        Watcher { name, prefix: prefix.to_owned(), prev_kv, received, is_lost: false, is_over: false }
    }

    /// Restarts the watcher `back` revisions earlier, like a client restored from a backup. Returns the previous
    /// watcher.
    pub fn rewind(&mut self, back: i64) -> Watcher {
        let start = (self.received.next_revision() - back).max(1);
        let anew = Watcher::new(self.name.clone(), &self.prefix, start, self.prev_kv);
        let mut past = std::mem::replace(self, anew);
        past.is_over = true;
        past
    }

    /// The request for a new stream, which continues where the last one ended.
    pub fn request(&mut self) -> pb::WatchCreateRequest {
        pb::WatchCreateRequest {
            key: if self.prefix.is_empty() { vec![0].into() } else { self.prefix.clone().into() },
            range_end: prefix_end(&self.prefix).into(),
            start_revision: self.received.open(0, 0),
            prev_kv: self.prev_kv,
            ..pb::WatchCreateRequest::default()
        }
    }

    /// Checks a reply without knowing the store's changes. After an error the watcher is checked no further.
    pub fn check_reply(&mut self, reply: impl Into<Reply>) -> Result<Next, String> {
        self.received.hear(reply.into()).map_err(|error| {
            self.is_lost = true;
            match error {
                ReplyError::Cancelled { reason } => {
                    format!("{}: it was cancelled, and nobody had asked for that: {reason}", self.name)
                }
                error => format!("{}: {error}", self.name),
            }
        })
    }

    /// The number of events that the watcher received.
    pub fn events(&self) -> usize {
        self.received.events().values().map(Vec::len).sum()
    }

    pub fn has_reached(&self, revision: i64) -> bool {
        self.is_lost || self.is_over || self.received.next_revision() > revision
    }

    pub fn is_over(&self) -> bool {
        self.is_over
    }

    fn check(&self, made: &Made, answered: &[Written]) -> Result<(), String> {
        let name = &self.name;
        if let Some(watch::Difference { revision, made, told }) =
            self.received.difference(made, &BTreeSet::new())
        {
            return Err(format!(
                "{name} heard {} of revision {revision}, which made {}",
                list(told),
                list(made)
            ));
        }
        self.check_answered(answered)?;
        // Any revision may have been compacted when the event was sent.
        if let Some((event, was)) = self.received.wrong_previous(made, |_| true)
            && let Some(told) = &event.prev_kv
        {
            return Err(format!(
                "{name} was told that before revision {} {} was {} of revision {}, and it was {}",
                event.kv.mod_revision,
                told.key.escape_ascii(),
                told.value.escape_ascii(),
                told.mod_revision,
                was.map_or("not there".to_owned(), |was| format!("of revision {}", was.mod_revision))
            ));
        }
        Ok(())
    }

    /// Compares the events with the acknowledged writes, which catches an event that every watcher missed.
    fn check_answered(&self, answered: &[Written]) -> Result<(), String> {
        for (revision, key, value) in answered {
            if !key.starts_with(self.prefix.as_bytes()) || !self.received.covers(*revision) {
                continue;
            }
            let events = self.received.events().get(revision).map_or(&[][..], Vec::as_slice);
            let is_told = |event: &Event| {
                event.kv.key == *key
                    && (event.change == Change::Delete) == value.is_none()
                    && value.as_ref().is_none_or(|value| event.kv.value == *value)
            };
            if !events.iter().any(is_told) {
                return Err(format!(
                    "{} heard {} of revision {revision}, and a client was told that it changed {} there",
                    self.name,
                    list(events),
                    key.escape_ascii()
                ));
            }
        }
        Ok(())
    }
}

/// All watchers of a run.
#[derive(Clone, Default)]
pub struct Watches(Arc<Mutex<Vec<Arc<Mutex<Watcher>>>>>);

impl Watches {
    pub fn add(&self, watcher: Watcher) -> Arc<Mutex<Watcher>> {
        let watcher = Arc::new(Mutex::new(watcher));
        self.0.locked().push(watcher.clone());
        watcher
    }

    pub fn each<T>(&self, mut f: impl FnMut(&Watcher) -> T) -> Vec<T> {
        let all = self.0.locked();
        all.iter().map(|watcher| f(&watcher.locked())).collect()
    }

    /// The store's changes, according to the watchers of all keys. Fails if two of these watchers disagree.
    pub fn made(&self) -> Result<Made, String> {
        let mut made: BTreeMap<i64, (String, Vec<Event>)> = BTreeMap::new();
        let found = self.each(|watcher| {
            if !watcher.prefix.is_empty() || watcher.is_lost {
                return None;
            }
            for (&revision, events) in watcher.received.events() {
                let (name, known) =
                    made.entry(revision).or_insert_with(|| (watcher.name.clone(), events.clone()));
                // Ignore `prev_kv`, which not every watcher requests.
                let is_same =
                    |(one, other): (&Event, &Event)| one.change == other.change && one.kv == other.kv;
                if known.len() != events.len() || !known.iter().zip(events).all(is_same) {
                    return Some(format!(
                        "{name} and {} heard different things of revision {revision}: {} and {}",
                        watcher.name,
                        list(known.iter()),
                        list(events)
                    ));
                }
            }
            None
        });
        match found.into_iter().flatten().next() {
            Some(wrong) => Err(wrong),
            None => Ok(made.into_iter().map(|(revision, (_, events))| (revision, events)).collect()),
        }
    }

    /// Compares the events of each watcher with the store's changes.
    pub fn check(&self, made: &Made, history: &History) -> Result<(), String> {
        let answered: Vec<Written> = history.ops().iter().flat_map(written).collect();
        let found =
            self.each(|watcher| if watcher.is_lost { Ok(()) } else { watcher.check(made, &answered) });
        found.into_iter().collect()
    }
}

fn list<'e>(events: impl IntoIterator<Item = &'e Event>) -> String {
    let text = |event: &Event| {
        let key = event.kv.key.escape_ascii();
        match event.change {
            Change::Delete => format!("delete {key}"),
            Change::Create | Change::Update => format!("put {key} = {}", event.kv.value.escape_ascii()),
        }
    };
    let texts: Vec<String> = events.into_iter().map(text).collect();
    if texts.is_empty() { "nothing".to_owned() } else { texts.join(", ") }
}

/// A revision, a key and its new value; `None`: the key was deleted.
type Written = (i64, Vec<u8>, Option<Vec<u8>>);

/// The changes that an acknowledged operation is known to have made.
fn written(op: &Operation) -> Vec<Written> {
    fn walk(request: &Request, response: &Response, at: i64, into: &mut Vec<Written>) {
        match (request, response) {
            (Request::Put(put), Response::Put(_)) if !put.ignore_value => {
                into.push((at, put.key.clone(), Some(put.value.clone())));
            }
            (Request::Delete(delete), Response::Delete(told))
                if delete.range_end.is_empty() && told.deleted > 0 =>
            {
                into.push((at, delete.key.clone(), None));
            }
            (Request::Txn(txn), Response::Txn(told)) => {
                let branch = if told.succeeded { &txn.success } else { &txn.failure };
                branch
                    .iter()
                    .zip(&told.responses)
                    .for_each(|(request, response)| walk(request, response, at, into));
            }
            _ => {}
        }
    }
    let mut found = Vec::new();
    if let Some(response) = op.response() {
        walk(&op.request, response, response.revision(), &mut found);
    }
    found
}
