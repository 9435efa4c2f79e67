//! Watches: [`Heard`] for every simulated watcher, compared with the revisions that members showed.
use crate::{
    check::checkers::chronicle::event,
    check::quoted::Quoted,
    plan::watch::{Start, WatchOptions},
};
use detcd_core::store::Record;
use detcd_jepsen_like::{
    check::watch::{Filter, Heard, Made, Next},
    history::{Change, Event, KeyValue},
};
use detcd_proto::etcdserverpb::WatchResponse;
use detcd_runtime_sim::Slot;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
};

/// A watcher and everything that it was told.
#[derive(Clone)]
pub struct Watched {
    wish: Arc<WatchOptions>,
    inner: Arc<Mutex<Inner>>,
}

/// One stream as it was, for reports.
#[derive(Clone, Debug)]
pub struct Stream {
    pub at_ns: u64,
    pub member: Slot,
    pub start_revision: i64,
    pub replies: Vec<(u64, WatchResponse)>,
}

struct Inner {
    heard: Heard,
    /// How many streams were opened.
    opened: u64,
    /// Every stream, if they are kept.
    streams: Option<Vec<Stream>>,
}

impl Watched {
    pub fn new(wish: WatchOptions) -> Watched {
        let filter = Filter {
            key: wish.key.clone(),
            range_end: wish.range_end.clone(),
            no_puts: wish.no_puts,
            no_deletes: wish.no_deletes,
            prev_kv: wish.prev_kv,
            fragment: wish.fragment,
        };
        let inner = Inner { heard: Heard::new(filter), opened: 0, streams: None };
        Watched { wish: Arc::new(wish), inner: Arc::new(Mutex::new(inner)) }
    }

    /// Keeps every stream from now on.
    pub fn keep_streams(&self) {
        self.with(|inner| inner.streams = Some(Vec::new()));
    }

    pub fn take_streams(&self) -> Vec<Stream> {
        self.with(|inner| inner.streams.take().unwrap_or_default())
    }

    /// A stream begins at a member with this revision and this compaction. Returns the revision to ask for; 0: from now
    /// on.
    pub fn opened(&self, at_ns: u64, member: Slot, revision: i64, compacted: i64) -> i64 {
        let first = match self.wish.start {
            Start::Now => 0,
            Start::Past(back) => revision.saturating_sub(back).max(1),
            Start::Future(ahead) => revision + ahead,
        };
        self.with(|inner| {
            inner.opened += 1;
            let start_revision = inner.heard.open(first, compacted);
            if let Some(streams) = &mut inner.streams {
                streams.push(Stream { at_ns, member, start_revision, replies: Vec::new() });
            }
            start_revision
        })
    }

    /// A reply on the newest stream.
    pub fn arrived(&self, at_ns: u64, reply: &WatchResponse) {
        self.with(|inner| {
            if let Some(stream) = inner.streams.as_mut().and_then(|streams| streams.last_mut()) {
                stream.replies.push((at_ns, reply.clone()));
            }
        });
    }

    pub fn wish(&self) -> &WatchOptions {
        &self.wish
    }

    /// The first revision of which the watcher was told nothing yet; 0 before the first stream.
    pub fn next_revision(&self) -> i64 {
        self.with(|inner| inner.heard.next_revision())
    }

    pub fn times_opened(&self) -> u64 {
        self.with(|inner| inner.opened)
    }

    pub fn events(&self) -> u64 {
        self.with(|inner| inner.heard.events().values().map(|events| events.len() as u64).sum())
    }

    fn with<T>(&self, f: impl FnOnce(&mut Inner) -> T) -> T {
        f(&mut self.inner.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Checks a reply by itself. False: the watch was rightly cancelled.
    pub fn hear(&self, reply: &WatchResponse) -> Result<bool, String> {
        let next = self.with(|inner| inner.heard.hear(reply.into()));
        next.map(|next| next == Next::GoesOn).map_err(|error| error.to_string())
    }

    /// Whether the watcher was told every wanted change up to this revision. A compaction keeps of several changes of one
    /// key at its own revision only the last.
    pub fn has_reached(
        &self,
        revision: i64,
        made: &BTreeMap<i64, Vec<Record>>,
        compactions: &BTreeSet<i64>,
    ) -> bool {
        let next = self.next_revision();
        let is_due = |(at, records): (&i64, &Vec<Record>)| {
            records.iter().enumerate().any(|(i, record)| {
                let is_kept = || records[i + 1..].iter().all(|later| later.key() != record.key());
                self.wish.wants(record.key(), record.is_tombstone())
                    && (!compactions.contains(at) || is_kept())
            })
        };
        next > revision || next > 0 && !made.range(next..=revision).any(is_due)
    }

    /// Compares everything that the watcher was told with what was made. `compactions` are those that there may have
    /// been: they remove previous pairs, too.
    pub fn check(&self, made: &Made, compactions: &BTreeSet<i64>) -> Result<(), String> {
        self.with(|inner| {
            if let Some(wrong) = inner.heard.difference(made, compactions) {
                return Err(format!(
                    "revision {} made {} wanted changes, and {} events were heard (made: {}; heard: {})",
                    wrong.revision,
                    wrong.made.len(),
                    wrong.told.len(),
                    list(wrong.made.iter().copied()),
                    list(wrong.told)
                ));
            }
            let compacted = compactions.last().copied().unwrap_or_default();
            match inner.heard.wrong_previous(made, |revision| revision <= compacted) {
                Some((event, expected)) => Err(format!(
                    "the event of revision {} has another previous pair (heard: {}; right: {})",
                    event.kv.mod_revision,
                    previous(event.prev_kv.as_ref()),
                    previous(expected)
                )),
                None => Ok(()),
            }
        })
    }
}

/// The records as the events that a watch of every key is told.
pub fn events_of(records: &BTreeMap<i64, Vec<Record>>) -> Made {
    records.iter().map(|(&at, records)| (at, records.iter().map(event).collect())).collect()
}

fn list<'a>(events: impl IntoIterator<Item = &'a Event>) -> String {
    let told = |event: &Event| match event.change {
        Change::Delete => format!("delete {}", Quoted(&event.kv.key)),
        _ => format!("put {}={}", Quoted(&event.kv.key), Quoted(&event.kv.value)),
    };
    let told: Vec<String> = events.into_iter().map(told).collect();
    if told.is_empty() { "nothing".to_owned() } else { told.join(", ") }
}

fn previous(pair: Option<&KeyValue>) -> String {
    pair.map_or("none".to_owned(), |kv| {
        format!("{}={} of revision {}", Quoted(&kv.key), Quoted(&kv.value), kv.mod_revision)
    })
}
