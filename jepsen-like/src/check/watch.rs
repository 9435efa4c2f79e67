//! The guarantees of a watch: events arrive in order, exactly once, and a revision is never split across replies.
//!
//! [`Heard`] tracks one watcher across reconnects. It checks each reply on arrival, and later compares all received
//! events with the store's changes ([`Made`]). The simulator and `jepsen-like run` use it; [`super::check_all`] applies
//! the same rules to recorded histories.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crate::history::{Change, Event, KeyValue, is_in_interval, matches_recorded};

/// The changes of each revision, in order, as far as they are known: the events of a watch of every key.
pub type Made = BTreeMap<i64, Vec<Event>>;

/// The options of a watch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    pub key: Vec<u8>,
    /// Empty for one key; a zero byte for every key from `key` on.
    pub range_end: Vec<u8>,
    pub no_puts: bool,
    pub no_deletes: bool,
    pub prev_kv: bool,
    /// Whether large replies may come in fragments.
    pub fragment: bool,
}

impl Filter {
    pub fn wants(&self, key: &[u8], is_delete: bool) -> bool {
        let is_filtered = if is_delete { self.no_deletes } else { self.no_puts };
        is_in_interval(key, &self.key, &self.range_end) && !is_filtered
    }

    fn wants_event(&self, event: &Event) -> bool {
        self.wants(&event.kv.key, event.change == Change::Delete)
    }
}

/// The fields of etcd's `WatchResponse` that the checker needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reply {
    /// The header's revision.
    pub revision: i64,
    pub created: bool,
    /// The reason, if the watch was cancelled.
    pub cancelled: Option<String>,
    pub compact_revision: i64,
    /// Whether more fragments of this reply follow.
    pub fragment: bool,
    pub events: Vec<Event>,
}

#[cfg(feature = "messages")]
impl From<&detcd_proto::etcdserverpb::WatchResponse> for Reply {
    fn from(reply: &detcd_proto::etcdserverpb::WatchResponse) -> Self {
        use crate::history::messages::key_value;
        let event = |event: &detcd_proto::mvccpb::Event| {
            let kv = event.kv.clone().map(key_value).unwrap_or_default();
            let prev_kv = event.prev_kv.clone().map(key_value);
            match event.r#type {
                0 => Event::put(kv, prev_kv),
                _ => Event { change: Change::Delete, kv, prev_kv },
            }
        };
        Self {
            revision: reply.header.as_ref().map_or(0, |header| header.revision),
            created: reply.created,
            cancelled: reply.canceled.then(|| reply.cancel_reason.clone()),
            compact_revision: reply.compact_revision,
            fragment: reply.fragment,
            events: reply.events.iter().map(event).collect(),
        }
    }
}

/// A reply that no correct member sends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplyError {
    /// An event's revision `at` is below `next`, the next expected revision, or below `last`, the revision of the
    /// previous event in the reply.
    OutOfOrder {
        at: i64,
        next: i64,
        last: i64,
    },
    /// An event of a revision that the store had not reached.
    Future {
        at: i64,
        revision: i64,
    },
    NotWatched {
        key: Vec<u8>,
    },
    PreviousNotAsked {
        at: i64,
    },
    FragmentNotAsked,
    FragmentInterrupted,
    ProgressBack {
        revision: i64,
        reached: i64,
    },
    /// The watch was cancelled as compacted, although revision `next` was still available.
    NotCompacted {
        compacted: i64,
        next: i64,
    },
    /// The watch was not cancelled, although revision `next` was compacted.
    NotCancelled {
        compacted: i64,
        next: i64,
    },
    Cancelled {
        reason: String,
    },
}

impl fmt::Display for ReplyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OutOfOrder { at, next, last } => {
                let next = next.max(last);
                write!(f, "an event of revision {at}, after everything before {next} had been heard")
            }
            Self::Future { at, revision } => {
                write!(f, "an event of revision {at} in a reply of revision {revision}")
            }
            Self::NotWatched { key } => {
                write!(f, "an event of {}, which it does not watch", key.escape_ascii())
            }
            Self::PreviousNotAsked { at } => {
                write!(f, "a previous pair at revision {at}, and nobody had asked for it")
            }
            Self::FragmentNotAsked => f.write_str("a reply came in pieces, and nobody had asked for that"),
            Self::FragmentInterrupted => f.write_str("another reply came between two pieces of one"),
            Self::ProgressBack { revision, reached } => {
                write!(f, "progress up to revision {revision}, after {reached}")
            }
            Self::NotCompacted { compacted, next } => {
                write!(f, "cancelled as compacted at {compacted}, and it wanted to go on at {next}")
            }
            Self::NotCancelled { compacted, next } => write!(
                f,
                "it began at {next}, everything below {compacted} was compacted, and it was not cancelled"
            ),
            Self::Cancelled { reason } => write!(f, "it ends, and nobody asked for that: {reason}"),
        }
    }
}

/// The revision up to which a watcher has received all events.
#[derive(Clone, Debug, Default)]
pub(super) struct Position {
    /// The next revision that the watcher expects; 0 while its start revision is unknown.
    pub next: i64,
    /// The newest revision that the current stream has reported, by an event or a progress notification.
    reached: i64,
    /// The last revision received of a fragmented reply that is still incomplete.
    piece_end: Option<i64>,
}

impl Position {
    /// The position of a new stream.
    pub fn at(next: i64) -> Self {
        Self { next, ..Self::default() }
    }

    pub fn progress(&mut self, revision: i64) -> Result<(), ReplyError> {
        if revision < self.reached {
            return Err(ReplyError::ProgressBack { revision, reached: self.reached });
        }
        self.reached = revision;
        self.next = self.next.max(revision + 1);
        Ok(())
    }

    /// Checks the events of a reply and advances. `revision` is the header's; with `fragment`, more of the reply
    /// follows.
    pub fn events(
        &mut self,
        filter: &Filter,
        revision: i64,
        fragment: bool,
        events: &[Event],
    ) -> Result<(), ReplyError> {
        let next = self.next;
        let mut last = self.piece_end.unwrap_or(next - 1);
        for event in events {
            let at = event.kv.mod_revision;
            if at < next || at < last {
                return Err(ReplyError::OutOfOrder { at, next, last });
            }
            if at > revision {
                return Err(ReplyError::Future { at, revision });
            }
            if !filter.wants_event(event) {
                return Err(ReplyError::NotWatched { key: event.kv.key.clone() });
            }
            if event.prev_kv.is_some() && !filter.prev_kv {
                return Err(ReplyError::PreviousNotAsked { at });
            }
            last = at;
        }
        self.reached = self.reached.max(last);
        self.piece_end = fragment.then_some(last);
        if !fragment {
            self.next = last + 1;
        }
        Ok(())
    }
}

/// Everything that one watcher received, across reconnects.
#[derive(Clone, Debug)]
pub struct Heard {
    filter: Filter,
    position: Position,
    /// The compacted revision, if the current stream started below it. The member must then cancel the watch.
    compacted: Option<i64>,
    /// The inclusive ranges of revisions whose events were received completely, in order.
    spans: Vec<(i64, i64)>,
    events: Made,
}

/// The next step after a correct reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    GoesOn,
    /// The watch was cancelled because the revision that it wanted next was compacted.
    Again,
}

/// A revision whose events at a watcher differ from the store's changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference<'a> {
    pub revision: i64,
    pub made: Vec<&'a Event>,
    pub told: &'a [Event],
}

impl Heard {
    pub fn new(filter: Filter) -> Self {
        Self {
            filter,
            position: Position::default(),
            compacted: None,
            spans: Vec::new(),
            events: Made::new(),
        }
    }

    /// Starts a new stream and returns the start revision to request. `start` applies only to the first stream, where 0
    /// starts after the watch's creation. `compacted` is the member's compacted revision, or 0 if unknown.
    pub fn open(&mut self, start: i64, compacted: i64) -> i64 {
        if self.position.next == 0 && start > 0 {
            self.begin(start);
        }
        let next = self.position.next;
        self.position = Position::at(next);
        self.compacted = Some(compacted).filter(|&compacted| 0 < next && next < compacted);
        // Drop the fragments of an interrupted reply: the new stream delivers their events again.
        self.events.split_off(&next);
        next
    }

    fn begin(&mut self, next: i64) {
        self.position.next = next;
        self.spans.push((next, next - 1));
    }

    /// Checks a reply without knowing the store's changes. After an error the watcher's position is undefined.
    pub fn hear(&mut self, reply: Reply) -> Result<Next, ReplyError> {
        let Reply { revision, created, cancelled, compact_revision, fragment, events } = reply;
        if created && self.position.next == 0 {
            self.begin(revision + 1);
        }
        let next = self.position.next;
        if let Some(reason) = cancelled {
            if compact_revision > next {
                self.begin(compact_revision);
                return Ok(Next::Again);
            }
            return Err(match compact_revision {
                0 => ReplyError::Cancelled { reason },
                compacted => ReplyError::NotCompacted { compacted, next },
            });
        }
        if let Some(compacted) = self.compacted.filter(|_| !created) {
            return Err(ReplyError::NotCancelled { compacted, next });
        }
        if self.position.piece_end.is_some() && events.is_empty() {
            return Err(ReplyError::FragmentInterrupted);
        }
        if fragment && !self.filter.fragment {
            return Err(ReplyError::FragmentNotAsked);
        }
        if !events.is_empty() {
            self.position.events(&self.filter, revision, fragment, &events)?;
        } else if !created {
            self.position.progress(revision)?;
        }
        for event in events {
            self.events.entry(event.kv.mod_revision).or_default().push(event);
        }
        if let Some(span) = self.spans.last_mut() {
            span.1 = span.1.max(self.position.next - 1);
        }
        Ok(Next::GoesOn)
    }

    /// The next revision that the watcher expects; 0 before the first stream.
    pub fn next_revision(&self) -> i64 {
        self.position.next
    }

    pub fn events(&self) -> &Made {
        &self.events
    }

    /// Whether the watcher received all events of this revision.
    pub fn covers(&self, revision: i64) -> bool {
        self.spans.iter().any(|&(from, upto)| (from..=upto).contains(&revision))
    }

    /// The first revision whose events differ from the store's changes. `compactions` holds the revisions of possible
    /// compactions: if such a revision changed a key several times, only the last change may remain.
    pub fn difference<'a>(&'a self, made: &'a Made, compactions: &BTreeSet<i64>) -> Option<Difference<'a>> {
        let spans = self.spans.iter().filter(|(from, upto)| from <= upto);
        spans.flat_map(|&(from, upto)| made.range(from..=upto)).find_map(|(&revision, changes)| {
            let told = self.events.get(&revision).map_or(&[][..], Vec::as_slice);
            let made: Vec<&Event> = changes.iter().filter(|event| self.filter.wants_event(event)).collect();
            let is_told = |made: &[&Event]| {
                made.len() == told.len() && made.iter().zip(told).all(|(made, told)| is_event(told, made))
            };
            let is_last = |event: &&Event| {
                let last = changes.iter().rfind(|other| other.kv.key == event.kv.key);
                last.is_some_and(|last| std::ptr::eq(last, *event))
            };
            let kept = || made.iter().copied().filter(is_last).collect::<Vec<_>>();
            let is_right = is_told(&made) || compactions.contains(&revision) && is_told(&kept());
            (!is_right).then_some(Difference { revision, made, told })
        })
    }

    /// The first event with a wrong `prev_kv`, and the correct pair. `may_be_gone` says whether a compaction may have
    /// removed a revision's previous pairs. After a revision that is missing from `made`, a key is not checked until it
    /// has changed again.
    pub fn wrong_previous<'a>(
        &'a self,
        made: &'a Made,
        may_be_gone: impl Fn(i64) -> bool,
    ) -> Option<(&'a Event, Option<&'a KeyValue>)> {
        if !self.filter.prev_kv {
            return None;
        }
        let mut before: BTreeMap<&[u8], Option<&KeyValue>> = BTreeMap::new();
        let (mut last, mut is_whole) = (1, true);
        for (&revision, changes) in made {
            if revision != last + 1 {
                before.clear();
                is_whole = false;
            }
            last = revision;
            for event in self.events.get(&revision).into_iter().flatten() {
                let known = before.get(event.kv.key.as_slice()).copied();
                let Some(was) = known.or(is_whole.then_some(None)) else { continue };
                if !is_previous(event.prev_kv.as_ref(), was, || may_be_gone(revision)) {
                    return Some((event, was));
                }
            }
            for event in changes {
                before.insert(&event.kv.key, (event.change != Change::Delete).then_some(&event.kv));
            }
        }
        None
    }
}

/// Whether a received event equals the store's change, apart from previous pairs.
fn is_event(told: &Event, made: &Event) -> bool {
    told.change == made.change && is_pair(&told.kv, &made.kv)
}

/// Whether the received `prev_kv` is correct. It may be missing if a compaction could have removed it.
pub(super) fn is_previous(
    told: Option<&KeyValue>,
    was: Option<&KeyValue>,
    may_be_gone: impl Fn() -> bool,
) -> bool {
    match (told, was) {
        (None, None) => true,
        (Some(told), Some(was)) => is_pair(told, was),
        (None, Some(_)) => may_be_gone(),
        (Some(_), None) => false,
    }
}

pub(super) fn is_pair(told: &KeyValue, truth: &KeyValue) -> bool {
    told.key == truth.key
        && told.value == truth.value
        && told.mod_revision == truth.mod_revision
        && matches_recorded(told.create_revision, truth.create_revision)
        && matches_recorded(told.version, truth.version)
        && matches_recorded(told.lease, truth.lease)
}
