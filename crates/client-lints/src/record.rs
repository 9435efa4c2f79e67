//! The record of a session: each request, what the member answered, and what the application was told. The rules read
//! nothing else.

use std::ops::Range;

use bytes::Bytes;
use detcd_proto::etcdserverpb as pb;

use crate::messages::KnownRequest;

/// Microseconds since the members were ready.
pub type Time = u64;
pub const SECOND: Time = 1_000_000;

/// A key, or the keys up to `end`, as etcd's requests have them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Span {
    pub key: Bytes,
    pub end: Bytes,
}

impl Span {
    pub fn of(key: &Bytes) -> Span {
        Span { key: key.clone(), end: Bytes::new() }
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        match &*self.end {
            [] => *self.key == *key,
            [0] => key >= &*self.key,
            end => key >= &*self.key && key < end,
        }
    }

    pub fn covers(&self, other: &Span) -> bool {
        self == other
            || self.contains(&other.key)
                && match (&*self.end, &*other.end) {
                    (_, []) | ([0], _) => true,
                    (_, [0]) => false,
                    (end, other) => other <= end,
                }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Put {
    pub value: Bytes,
    pub lease: i64,
}

/// An intended change. A delete has no `put`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edit {
    pub span: Span,
    pub put: Option<Put>,
}

/// A put, a delete, or a transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Write {
    /// Whether a comparison decides if it takes effect.
    pub is_guarded: bool,
    /// Keys that must not exist.
    pub absent: Vec<Bytes>,
    pub edits: Vec<Edit>,
    /// The keys of the comparisons.
    pub compared: Vec<Span>,
    pub reads: Vec<Span>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    Read {
        span: Span,
        /// The revision asked for, or 0 for the latest.
        revision: i64,
        /// Whether it asks for the pairs, without filters.
        is_complete: bool,
        /// The highest creation or modification revision asked for, or 0.
        created_max: i64,
    },
    Write(Write),
    Grant {
        ttl: i64,
    },
    Revoke {
        lease: i64,
    },
    /// Lock or Campaign.
    Acquire {
        name: Bytes,
        lease: i64,
    },
    /// Unlock or Resign.
    Release {
        key: Bytes,
    },
    Other,
}

/// A key that a read returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pair {
    pub key: Bytes,
    pub value: Bytes,
}

/// A change that took effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub key: Bytes,
    pub put: Option<Put>,
}

/// A member's successful answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    pub revision: i64,
    /// False if a transaction's comparisons failed.
    pub succeeded: bool,
    pub found: Vec<Pair>,
    pub changes: Vec<Change>,
    /// Ranges in which keys were deleted that the response does not name.
    pub cleared: Vec<Span>,
    /// The granted lease and its TTL.
    pub lease: i64,
    pub ttl: i64,
    /// The key that stands for a lock or a leadership.
    pub key: Bytes,
}

impl Answer {
    fn has_changes(&self) -> bool {
        !self.changes.is_empty() || !self.cleared.is_empty()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Delivered {
    Answer,
    Error(String),
}

#[derive(Clone, Debug)]
pub struct Call {
    pub client: usize,
    /// `None` if the client library chooses it later.
    pub member: Option<usize>,
    pub at: Time,
    pub request: Request,
    pub text: String,
    /// The place in the application's code.
    pub caller: Option<String>,
    /// The member's answer, even if the application never got it.
    pub answer: Option<Answer>,
    /// The result that reached the application, with its time. `None` if the connection broke or the application gave up.
    pub told: Option<(Time, Delivered)>,
}

impl Call {
    /// The answer, if the application got it.
    pub fn received(&self) -> Option<(Time, &Answer)> {
        match (&self.told, &self.answer) {
            (Some((at, Delivered::Answer)), Some(answer)) => Some((*at, answer)),
            _ => None,
        }
    }

    /// The revision of the state that the application has seen by this call.
    pub fn seen(&self) -> Option<i64> {
        let (_, answer) = self.received()?;
        match self.request {
            Request::Read { revision: past @ 1.., .. } => Some(past),
            _ => Some(answer.revision),
        }
    }

    /// The time of the result, or of the request if there is none.
    pub fn ended(&self) -> Time {
        self.told.as_ref().map_or(self.at, |(at, _)| *at)
    }

    /// The write and its changes, if it took effect.
    pub fn applied(&self) -> Option<(&Write, &Answer)> {
        match (&self.request, &self.answer) {
            (Request::Write(write), Some(answer)) if answer.has_changes() => Some((write, answer)),
            _ => None,
        }
    }

    /// The outcome in words.
    pub fn outcome(&self) -> String {
        match (&self.told, &self.answer) {
            (Some((_, Delivered::Answer)), Some(answer)) if answer.succeeded => {
                format!("ok, revision {}", answer.revision)
            }
            (Some((_, Delivered::Answer)), Some(answer)) => {
                format!("comparison failed, revision {}", answer.revision)
            }
            (Some((_, Delivered::Answer)), None) => "ok".to_owned(),
            (Some((_, Delivered::Error(error))), Some(answer)) if answer.has_changes() => {
                format!("applied at revision {}, but the application was told: {error}", answer.revision)
            }
            (Some((_, Delivered::Error(error))), _) => format!("error: {error}"),
            (None, Some(answer)) if answer.has_changes() => {
                format!("applied at revision {}, but the application got no answer", answer.revision)
            }
            (None, _) => "no answer".to_owned(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchEnd {
    /// The application ended it, or the member never began it.
    Closed,
    Compacted(i64),
    Broken(String),
}

#[derive(Clone, Debug)]
pub struct Watch {
    pub connection: usize,
    pub at: Time,
    pub caller: Option<String>,
    pub span: Span,
    /// The first revision asked for; 0 for events from now on.
    pub start: i64,
    /// Whether some events are filtered out.
    pub is_filtered: bool,
    /// The revision at which the member created the watch.
    pub created: Option<i64>,
    /// All events up to this revision were delivered.
    pub received: i64,
    pub end: Option<(Time, WatchEnd)>,
}

impl Watch {
    pub fn new(
        connection: usize,
        at: Time,
        caller: Option<String>,
        create: &pb::WatchCreateRequest,
    ) -> Watch {
        Watch {
            connection,
            at,
            caller,
            span: Span { key: create.key.clone(), end: create.range_end.clone() },
            start: create.start_revision,
            is_filtered: !create.filters.is_empty(),
            created: None,
            received: create.start_revision - 1,
            end: None,
        }
    }

    /// Whether an answer is for the watch with this ID. A progress notification has a negative ID, and concerns all watches. A
    /// refused watch has one, too, and says nothing about the others.
    pub fn is_meant(id: i64, answer: &pb::WatchResponse) -> bool {
        id == answer.watch_id || answer.watch_id < 0 && !answer.created
    }

    /// Notes an answer that reaches the application.
    pub fn delivered(&mut self, at: Time, answer: &pb::WatchResponse) {
        let now = answer.header.map_or(0, |header| header.revision);
        if answer.created && self.created.is_none() {
            self.created = Some(now);
            if self.start <= 0 {
                self.received = now;
            }
        } else if let Some(event) = answer.events.last() {
            self.received = self.received.max(event.kv.as_ref().map_or(0, |kv| kv.mod_revision));
        } else if !answer.created && !answer.canceled {
            self.received = self.received.max(now);
        }
        if answer.canceled {
            let end = match answer.compact_revision {
                // The member refused to create the watch.
                0 if answer.created => WatchEnd::Closed,
                0 => WatchEnd::Broken(answer.cancel_reason.clone()),
                compacted => WatchEnd::Compacted(compacted),
            };
            self.end.get_or_insert((at, end));
        }
    }

    /// The outcome in words.
    pub fn outcome(&self) -> String {
        let received = self.received.max(0);
        match &self.end {
            None => format!("open, events up to revision {received}"),
            Some((_, WatchEnd::Closed)) => format!("closed after revision {received}"),
            Some((_, WatchEnd::Compacted(revision))) => {
                format!("ended by the compaction of revision {revision}, after revision {received}")
            }
            Some((_, WatchEnd::Broken(error))) => format!("broken after revision {received}: {error}"),
        }
    }

    /// The first revision whose events it delivers.
    pub fn first(&self) -> Option<i64> {
        if self.start > 0 { Some(self.start) } else { self.created.map(|revision| revision + 1) }
    }
}

#[derive(Clone, Debug)]
pub struct Renewal {
    pub stream: usize,
    pub lease: i64,
    pub at: Time,
    /// The answer's time and TTL. A TTL of 0 says that the lease has ended.
    pub told: Option<(Time, i64)>,
}

/// A stream of lease renewals.
#[derive(Clone, Debug)]
pub struct RenewalStream {
    pub connection: usize,
    /// The time of its end, and whether the application ended it.
    pub end: Option<(Time, bool)>,
}

/// A fault that was injected.
#[derive(Clone, Debug)]
pub struct Injected {
    pub at: Time,
    pub fault: &'static str,
    pub text: String,
    pub call: Option<usize>,
}

/// A process of the application, with all its threads and connections.
#[derive(Clone, Debug, Default)]
pub struct Client {
    pub name: String,
    /// Whether it made requests about keys that the record lacks.
    pub is_partly_unread: bool,
    /// The times in which it was stopped, or waited for a CPU or the disk.
    pub stalls: Vec<Range<Time>>,
    /// The last time at which the operating system listed it, or 0.
    pub alive_until: Time,
}

#[derive(Clone, Debug)]
pub struct Connection {
    pub client: usize,
    /// `None` while it is open.
    pub end: Option<Time>,
    /// Whether it ended against the client's will.
    pub is_broken: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Record {
    pub calls: Vec<Call>,
    pub watches: Vec<Watch>,
    pub renewals: Vec<Renewal>,
    pub streams: Vec<RenewalStream>,
    pub faults: Vec<Injected>,
    pub connections: Vec<Connection>,
    pub clients: Vec<Client>,
    /// The time at which the application had ended.
    pub end: Time,
}

impl Record {
    /// Returns the number of the client of this name, which may be new.
    pub fn client(&mut self, name: String) -> usize {
        self.clients.iter().rposition(|known| known.name == name).unwrap_or_else(|| {
            self.clients.push(Client { name, ..Client::default() });
            self.clients.len() - 1
        })
    }

    /// Notes a connection and returns its number.
    pub fn connected(&mut self, client: usize) -> usize {
        self.connections.push(Connection { client, end: None, is_broken: false });
        self.connections.len() - 1
    }

    /// Notes a request and returns its number.
    pub fn called(
        &mut self,
        client: usize,
        member: Option<usize>,
        at: Time,
        asked: &KnownRequest,
        caller: Option<String>,
    ) -> usize {
        let (request, text) = (asked.request(), asked.text());
        self.calls.push(Call { client, member, at, request, text, caller, answer: None, told: None });
        self.calls.len() - 1
    }

    pub fn owner(&self, connection: usize) -> usize {
        self.connections[connection].client
    }

    /// Ends all streams of a connection. A stream that has ended keeps its first reason.
    pub fn close(&mut self, connection: usize, at: Time, is_broken: bool) {
        self.connections[connection].end = Some(at);
        self.connections[connection].is_broken = is_broken;
        for watch in self.watches.iter_mut().filter(|watch| watch.connection == connection) {
            let end =
                if is_broken { WatchEnd::Broken("connection reset".to_owned()) } else { WatchEnd::Closed };
            watch.end.get_or_insert((at, end));
        }
        for stream in self.streams.iter_mut().filter(|stream| stream.connection == connection) {
            stream.end.get_or_insert((at, !is_broken));
        }
    }

    /// Notes the answer to the oldest open renewal of a lease.
    pub fn renewed(&mut self, stream: usize, lease: i64, at: Time, ttl: i64) {
        let own = self.renewals.iter_mut().rev().filter(|one| one.stream == stream && one.lease == lease);
        let open = own.take_while(|one| one.told.is_none()).last();
        if let Some(renewal) = open {
            renewal.told = Some((at, ttl));
        }
    }

    /// The time at which the client closed its last connection, or exited after that connection broke.
    pub fn present_until(&self, client: usize) -> Time {
        let own = self.connections.iter().filter(|one| one.client == client);
        match own.map(|one| (one.end.unwrap_or(self.end), one.is_broken)).max() {
            Some((end, true)) => end.max(self.clients[client].alive_until.min(self.end)),
            Some((end, false)) => end,
            None => self.end,
        }
    }
}

/// A key or value for people: printable and short.
pub fn shown(bytes: &[u8]) -> String {
    const LETTERS_MAX: usize = 60;
    let text = match std::str::from_utf8(bytes) {
        Ok(text) if !text.chars().any(char::is_control) => text.to_owned(),
        _ => bytes.escape_ascii().to_string(),
    };
    match text.char_indices().nth(LETTERS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None if text.is_empty() => "\"\"".to_owned(),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_are_etcds() {
        let span = |key: &'static str, end: &'static [u8]| Span { key: key.into(), end: end.into() };
        let (one, some, all) = (span("b", b""), span("b", b"d"), span("b", b"\0"));
        assert!(one.contains(b"b") && !one.contains(b"ba"));
        assert!(some.contains(b"ca") && !some.contains(b"d") && all.contains(b"z") && !all.contains(b"a"));
        assert!(all.covers(&some) && some.covers(&one) && !some.covers(&all) && !one.covers(&some));
        assert!(!some.covers(&span("c", b"e")));
    }
}
