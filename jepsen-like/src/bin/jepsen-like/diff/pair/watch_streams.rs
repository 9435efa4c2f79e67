//! The open watch streams of one server, and what their watchers received since the last comparison.
//!
//! A server is free to spread events over replies and over time, so replies are not compared one by one. Instead the
//! streams are synchronised: `diff` writes [`SYNC_KEY`], which a watcher of its own on every stream waits for. A stream
//! delivers events in order of their revisions, so this event comes after all earlier ones. Unsynced watchers, which
//! started in the past, are served separately; one more watcher that starts in the past tells when they have caught up.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use detcd_proto::etcdserverpb as pb;
use detcd_proto::mvccpb::Event;
use pb::watch_request::RequestUnion;
use prost::Message as _;
use prost_reflect::{DynamicMessage, MessageDescriptor};

use crate::diff::answer::Answer;
use crate::etcd::{CallStream, Received, encoded};

/// The key that is written to synchronise watch streams.
pub const SYNC_KEY: &[u8] = b"settle";

/// Watchers of [`SYNC_KEY`]: one for new events, one that starts in the past. Explicit IDs do not advance the IDs that
/// the server assigns.
const SYNC_WATCHER: i64 = 1 << 40;
const CATCH_UP_WATCHER: i64 = SYNC_WATCHER + 1;

#[derive(Default)]
pub struct WatchStreams(pub BTreeMap<u8, WatchStream>);

pub struct WatchStream {
    rpc: CallStream,
    /// Start revisions by watcher.
    watchers: BTreeMap<i64, i64>,
    /// Watchers below the compacted revision. The server has cancelled them; the client has not yet.
    compacted: BTreeSet<i64>,
    has_sync_watcher: bool,
    /// Whether any watcher of the stream may be unsynced.
    may_lag: bool,
    /// Replies that are not compared yet.
    pending: Vec<pb::WatchResponse>,
    /// The status of a stream that has ended.
    end: Option<(i32, String)>,
}

/// The reply that a request waits for.
#[derive(Clone, Copy)]
pub enum Awaited {
    Created,
    Canceled(i64),
    Progress,
    /// An event for this watcher at this revision or a later one.
    Event(i64, i64),
}

impl Awaited {
    fn matches(self, reply: &pb::WatchResponse) -> bool {
        match self {
            Awaited::Created => reply.created,
            Awaited::Canceled(id) => reply.canceled && reply.watch_id == id,
            Awaited::Progress => {
                reply.watch_id == -1 && !reply.created && !reply.canceled && reply.events.is_empty()
            }
            Awaited::Event(id, revision) => {
                reply.watch_id == id && reply.events.iter().any(|event| mod_revision(event) >= revision)
            }
        }
    }
}

impl WatchStreams {
    pub fn has_watcher(&self, stream: u8, watch_id: i64) -> bool {
        self.0.get(&stream).is_some_and(|stream| stream.watchers.contains_key(&watch_id))
    }

    /// Whether the stream answers a progress request: all its watchers are synced and none starts in the future.
    pub fn answers_progress(&self, stream: u8, revision: i64) -> bool {
        self.0.get(&stream).is_some_and(|stream| {
            !stream.watchers.is_empty()
                && stream.compacted.is_empty()
                && stream.watchers.values().all(|start| *start <= revision)
        })
    }

    pub async fn add_sync_watchers(&mut self) {
        for stream in self.0.values_mut().filter(|stream| !stream.has_sync_watcher) {
            stream.rpc.send(watch_sync_key(SYNC_WATCHER, 0));
            stream.recv_until(Awaited::Created).await;
            stream.has_sync_watcher = true;
        }
    }

    /// Waits until every stream has delivered all events before `revision`, at which [`SYNC_KEY`] was written.
    pub async fn sync(&mut self, revision: i64) {
        for stream in self.0.values_mut() {
            stream.recv_until(Awaited::Event(SYNC_WATCHER, revision)).await;
            if std::mem::take(&mut stream.may_lag) {
                stream.rpc.send(watch_sync_key(CATCH_UP_WATCHER, revision));
                stream.recv_until(Awaited::Event(CATCH_UP_WATCHER, revision)).await;
                let cancel = pb::WatchCancelRequest { watch_id: CATCH_UP_WATCHER };
                let cancel = pb::WatchRequest { request_union: Some(RequestUnion::CancelRequest(cancel)) };
                stream.rpc.send(encoded(&cancel));
                stream.recv_until(Awaited::Canceled(CATCH_UP_WATCHER)).await;
            }
            stream.pending.retain(|reply| ![SYNC_WATCHER, CATCH_UP_WATCHER].contains(&reply.watch_id));
        }
    }
}

impl WatchStream {
    pub fn new(rpc: CallStream) -> WatchStream {
        WatchStream {
            rpc,
            watchers: BTreeMap::new(),
            compacted: BTreeSet::new(),
            has_sync_watcher: false,
            may_lag: false,
            pending: Vec::new(),
            end: None,
        }
    }

    /// Sends a request that may create a watcher from `start` on, and returns the awaited reply. `compacted` is the
    /// compacted revision.
    pub async fn request(
        &mut self,
        request: Bytes,
        awaited: Option<Awaited>,
        start: i64,
        compacted: i64,
    ) -> Option<Bytes> {
        self.rpc.send(request);
        let bytes = self.recv_until(awaited?).await?;
        let reply = pb::WatchResponse::decode(bytes.clone()).ok()?;
        let id = reply.watch_id;
        if reply.created && !reply.canceled {
            self.watchers.insert(id, start);
            self.may_lag |= start > 0;
            if start > 0 && start < compacted {
                self.compacted.insert(id);
            }
        } else if reply.canceled {
            self.watchers.remove(&id);
            self.compacted.remove(&id);
            // The event of the last synchronisation may or may not arrive before the cancellation.
            self.pending.retain(|pending| pending.watch_id != id || id == -1);
        }
        Some(bytes)
    }

    /// Reads until `awaited` arrives and keeps earlier replies for the next comparison.
    async fn recv_until(&mut self, awaited: Awaited) -> Option<Bytes> {
        while self.end.is_none() {
            match self.rpc.recv().await {
                Received::Message(bytes) => match pb::WatchResponse::decode(bytes.clone()) {
                    Ok(reply) if awaited.matches(&reply) => return Some(bytes),
                    Ok(reply) => self.pending.push(reply),
                    Err(error) => {
                        self.end = Some((-1, format!("an answer that is not a WatchResponse: {error}")))
                    }
                },
                Received::End(None) => self.end = Some((-1, "the stream ended".to_owned())),
                Received::End(Some(status)) => self.end = Some(Answer::failed(&status).status),
            }
        }
        None
    }

    /// A response without messages, which carries the status of a stream that has ended.
    pub fn status(&self) -> Answer {
        Answer { status: self.end.clone().unwrap_or_default(), ..Answer::default() }
    }

    /// Everything that the watchers received before `revision` and since the last call. Per watcher, in order of their
    /// IDs, all consecutive events are one message.
    pub fn take_received(&mut self, revision: i64, kind: &MessageDescriptor) -> Answer {
        let mut answer = Answer::default();
        let mut watchers: BTreeMap<i64, Vec<pb::WatchResponse>> = BTreeMap::new();
        let mut newest: BTreeMap<i64, i64> = BTreeMap::new();
        let mut fragmented: BTreeSet<i64> = BTreeSet::new();
        let mut later = Vec::new();
        for mut reply in self.pending.drain(..) {
            let id = reply.watch_id;
            if id == -1 && reply.events.is_empty() && !reply.canceled {
                continue;
            }
            if let Some(broken) = broken_rule(&reply, newest.get(&id).copied(), fragmented.contains(&id)) {
                answer.status = (-1, format!("watcher {id}: {broken}"));
            }
            newest.extend(reply.events.iter().map(mod_revision).max().map(|last| (id, last)));
            if reply.fragment {
                fragmented.insert(id)
            } else {
                fragmented.remove(&id)
            };
            // The server looks up the previous value when it sends an event; a compaction may have removed it by then.
            for event in reply.events.iter_mut().filter(|event| key(event) == SYNC_KEY) {
                event.prev_kv = None;
            }
            if !reply.events.is_empty() {
                let (before, after) =
                    reply.events.drain(..).partition(|event| mod_revision(event) < revision);
                reply.events = after;
                if !reply.events.is_empty() {
                    later.push(reply.clone());
                }
                reply.events = before;
                if reply.events.is_empty() {
                    continue;
                }
            }
            // Headers and fragments depend on how the server batches events.
            reply.header = reply.header.filter(|_| reply.canceled);
            reply.fragment = false;
            let replies = watchers.entry(id).or_default();
            match replies.last_mut() {
                Some(last) if !last.events.is_empty() && !reply.events.is_empty() => {
                    last.events.extend(reply.events)
                }
                _ => replies.push(reply),
            }
        }
        self.pending = later;
        for reply in watchers.into_values().flatten() {
            let mut message = DynamicMessage::new(kind.clone());
            if message.transcode_from(&reply).is_ok() {
                answer.messages.push(message);
            }
        }
        if let Some(end) = &self.end {
            answer.status = end.clone();
        }
        answer
    }
}

fn watch_sync_key(watch_id: i64, start_revision: i64) -> Bytes {
    let key = Bytes::from_static(SYNC_KEY);
    let create = pb::WatchCreateRequest { key, start_revision, watch_id, ..Default::default() };
    encoded(&pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) })
}

fn key(event: &Event) -> &[u8] {
    event.kv.as_ref().map_or(&[], |kv| &kv.key)
}

fn mod_revision(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

/// The guarantee of etcd's watch API that a reply breaks, if any. `newest` is the last revision that the watcher
/// received; `is_fragmented` says that this reply continues the one before.
fn broken_rule(reply: &pb::WatchResponse, newest: Option<i64>, is_fragmented: bool) -> Option<&'static str> {
    let revisions: Vec<i64> = reply.events.iter().map(mod_revision).collect();
    let header = reply.header.as_ref();
    if header.is_none() {
        return Some("a reply without header");
    }
    let (Some(first), Some(last)) = (revisions.first(), revisions.last()) else { return None };
    if !revisions.is_sorted() {
        return Some("events out of order");
    }
    if newest.is_some_and(|newest| newest > *first || (newest == *first && !is_fragmented)) {
        return Some("a revision was sent twice, or split over two replies");
    }
    if header.is_some_and(|header| header.revision < *last) {
        return Some("the header is older than the events");
    }
    None
}
