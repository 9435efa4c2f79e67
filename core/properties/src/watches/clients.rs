//! The clients of a hub. They check each reply against the history and the documented limits.
use super::history::{History, Outline, decode};
use bytes::Bytes;
use detcd_core::{
    Limits,
    watch::{DeferredEncoding, ResponseSink, SharedReply, StreamCloseReason, StreamId, UnencodedEvents},
};
use detcd_proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use detcd_testkit::{
    metered,
    property::{Checked, same},
};
use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    task::{Context, Poll, Waker},
};

pub struct Watcher {
    pub request: WatchCreateRequest,
    pub next_revision: i64,
    pub is_compacted: bool,
    pub has_recent_events: bool,
}

#[derive(Default)]
pub struct Stream {
    pub watchers: BTreeMap<i64, Watcher>,
    /// The number of replies that the stream still accepts, if it is limited.
    pub room: Option<usize>,
    pub has_refused: bool,
}

/// The output that one batch of inputs has caused.
#[derive(Default)]
pub struct Output {
    /// Progress notifications. The response to a progress request has the ID -1.
    pub notified: Vec<(StreamId, i64)>,
    /// Each new encoding, with its watcher's `prev_kv`.
    pub encodings: Vec<(bool, Bytes)>,
    pub encoded_events: usize,
    /// The cost of inline encodings, and the number of watchers served, in the current turn.
    pub turn: (usize, usize),
}

pub struct Clients {
    pub history: History,
    pub limits: Limits,
    pub streams: BTreeMap<StreamId, Stream>,
    pub output: Output,
    pub verdict: Checked,
    /// Every encoding so far. Holding the buffers keeps their addresses unique.
    decoded: Vec<(Bytes, Arc<[Outline]>)>,
    deferred: Vec<(Bytes, Weak<Encoded>)>,
}

#[derive(Debug)]
struct Encoded(Bytes);

impl DeferredEncoding for Encoded {
    fn poll_encoded(&self, _: &mut Context<'_>) -> Poll<Option<Bytes>> {
        Poll::Ready(Some(self.0.clone()))
    }
}

impl Clients {
    pub fn new(history: History, limits: Limits) -> Clients {
        let (streams, output, decoded, deferred) = Default::default();
        Clients { history, limits, streams, output, verdict: Ok(()), decoded, deferred }
    }

    pub fn has_deferred(&self) -> bool {
        !self.deferred.is_empty()
    }

    /// The number of deferred encodings that the hub keeps after their delivery. `decoded` has the other reference.
    pub fn pinned_encodings(&self) -> usize {
        self.deferred.iter().filter(|(_, encoding)| encoding.strong_count() > 1).count()
    }

    fn judge(&mut self, check: impl FnOnce(&mut Clients) -> Checked) {
        if self.verdict.is_ok() {
            self.verdict = check(self);
        }
    }

    /// Decodes a reply. A new encoding must respect the limits of a batch, and be deferred if it is expensive.
    fn decode(&mut self, stream: StreamId, reply: &SharedReply) -> Checked<Arc<[Outline]>> {
        let Poll::Ready(Some(bytes)) =
            reply.events.clone().poll_take(&mut Context::from_waker(Waker::noop()))
        else {
            return Err("an encoding is lost".into());
        };
        if let Some((_, events)) = self.decoded.iter().rfind(|(other, _)| other.as_ptr() == bytes.as_ptr()) {
            return Ok(events.clone());
        }
        let (limits, (events, sizes)) = (&self.limits, decode(bytes.clone())?);
        let (budget, last) = (limits.watch.fan_out_changes, events[events.len() - 1].revision);
        same("the number of events", reply.events.len(), events.len())?;
        ensure!(
            events.len() > budget || reply.events.size_bytes() == bytes.len(),
            "a reply has a wrong size"
        );
        let values =
            events.iter().flat_map(|event| [(!event.is_delete).then_some(event.revision), event.prev]);
        let cold_values = values.flatten().filter(|revision| *revision <= self.history.spilled).count();
        let cost = events.len()
            + bytes.len() / limits.watch.unit_bytes
            + cold_values * (budget / limits.watch.cold_values);
        self.output.encoded_events += events.len();
        let is_inline = self.deferred.iter().all(|(other, _)| other.as_ptr() != bytes.as_ptr());
        same(format_args!("inline encoding at a cost of {cost} of {budget}"), is_inline, cost <= budget)?;
        self.output.turn.0 += if is_inline { cost } else { 0 };

        let (watch_slice_revisions, watch_slice_bytes) =
            (self.limits.watch.slice_revisions, self.limits.watch.slice_bytes);
        let revisions = events.chunk_by(|a, b| a.revision == b.revision).count();
        let bytes_before_last: usize =
            sizes[..events.partition_point(|event| event.revision < last)].iter().sum();
        let fits = revisions <= watch_slice_revisions
            && bytes_before_last < watch_slice_bytes
            && events.len() <= budget;
        ensure!(fits || revisions == 1, "a batch exceeds its limits: {events:?}");
        // Changes of other keys must not slow down the catch-up of a narrow range.
        let request = &self.streams[&stream].watchers[&reply.watch_ids[0]].request;
        let unfiltered = WatchCreateRequest { filters: Vec::new(), ..request.clone() };
        let may_end = revisions == watch_slice_revisions
            || bytes.len() >= watch_slice_bytes
            || self.history.due(request, last + 1).next().is_none_or(|event| event.revision > reply.revision)
            || self.history.due(&unfiltered, 0).nth(budget).is_some();
        ensure!(may_end, "a batch of {request:?} ends early: {events:?}");
        self.output.encodings.push((request.prev_kv, bytes.clone()));
        self.decoded.push((bytes, events[..].into()));
        Ok(events.into())
    }

    fn receive(&mut self, id: StreamId, reply: &SharedReply, is_accepted: bool) -> Checked {
        let events = if reply.events.is_empty() { Arc::default() } else { self.decode(id, reply)? };
        let stream = self.streams.get_mut(&id).ok_or("a reply to a closed stream")?;
        ensure!(!stream.has_refused, "a full stream is offered a reply");
        (stream.has_refused, stream.room) = (!is_accepted, stream.room.map(|room| room.saturating_sub(1)));
        self.output.turn.1 += reply.watch_ids.len();
        for watch_id in reply.watch_ids.iter().filter(|_| is_accepted) {
            let watcher = stream.watchers.get_mut(watch_id).filter(|watcher| !watcher.is_compacted);
            let watcher = watcher.ok_or("a reply to a cancelled watcher")?;
            if events.is_empty() {
                ensure!(watcher.is_current(&self.history), "a progress notification overtakes events");
                self.output.notified.push((id, *watch_id));
            } else {
                self.history.receive(&watcher.request, &mut watcher.next_revision, &events)?;
                watcher.has_recent_events = true;
            }
        }
        Ok(())
    }
}

impl Watcher {
    pub fn lacks_events(&self, history: &History) -> bool {
        !self.is_compacted && history.due(&self.request, self.next_revision).next().is_some()
    }

    /// Whether the watcher may be told that it has reached the newest revision.
    pub fn is_current(&self, history: &History) -> bool {
        !self.is_compacted && self.request.start_revision <= history.revision && !self.lacks_events(history)
    }
}

impl ResponseSink for Clients {
    fn try_send_events(&mut self, stream: StreamId, reply: SharedReply) -> Result<(), SharedReply> {
        let is_accepted = self.streams.get(&stream).is_some_and(|stream| stream.room != Some(0));
        self.judge(|clients| clients.receive(stream, &reply, is_accepted));
        if is_accepted { Ok(()) } else { Err(reply) }
    }

    fn send_control(&mut self, id: StreamId, response: WatchResponse) {
        self.judge(|Clients { streams, history, output, .. }| {
            let watchers = &mut streams.get_mut(&id).ok_or("a response to a closed stream")?.watchers;
            if response.compact_revision != 0 {
                let watcher =
                    watchers.get_mut(&response.watch_id).ok_or("an unknown watcher is compacted")?;
                ensure!(
                    !watcher.is_compacted && watcher.next_revision < history.compacted,
                    "a needless {response:?}"
                );
                watcher.is_compacted = true;
                same("the compact revision", response.compact_revision, history.compacted)?;
            } else if response.watch_id == -1 {
                ensure!(
                    watchers.values().all(|watcher| watcher.is_current(history)),
                    "a premature {response:?}"
                );
                output.notified.push((id, -1));
            }
            Ok(())
        });
    }

    fn defer_encoding(&mut self, mut draft: UnencodedEvents) -> Arc<dyn DeferredEncoding> {
        loop {
            let (bytes, work) = metered(|| draft.encode_slice(&self.limits));
            let (budget, watch_slice_bytes) =
                (self.limits.watch.fan_out_changes, self.limits.watch.slice_bytes);
            let work_min = if bytes.is_none() && watch_slice_bytes >= 1 << 20 { budget } else { 1 };
            self.judge(|_| same("the work of a slice", work, work.clamp(work_min, budget)));
            if let Some(bytes) = bytes {
                let encoding = Arc::new(Encoded(bytes.clone()));
                self.deferred.push((bytes, Arc::downgrade(&encoding)));
                return encoding;
            }
        }
    }

    fn close_stream(&mut self, _: StreamId, reason: StreamCloseReason) {
        self.judge(|_| Err(format!("a stream is closed: {reason:?}")));
    }
}
