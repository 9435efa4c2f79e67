//! The link to one peer: two streams in each direction, and POST requests (etcd's pipeline) while there is no stream to
//! the peer.
//!
//! Sending never blocks. A message that cannot be sent is dropped and reported as `Lost`, so that the core probes
//! instead of waiting for a response.
use super::{
    ConnectionId, Failure, LinkContext, LinkMeters, Note, Stream, Wire, reader::Reader, writer::Writer,
};
use crate::PeerEvent;
use bytes::Bytes;
use detcd_core::{MemberId, Moment, seeded};
use detcd_proto::{
    Message as _,
    raftpb::{Message, MessageType},
};
use std::{collections::VecDeque, sync::Arc};

pub struct Peer {
    id: MemberId,
    pub meters: Arc<LinkMeters>,
    /// The peer's URLs, with the URL in use first.
    urls: Vec<String>,
    /// The inbound streams. `readers` and `writers` are both indexed by [`Stream`].
    readers: [Reader; 2],
    writers: [Option<Writer>; 2],
    posts: Vec<InFlightPost>,
    post_queue: VecDeque<Box<Message>>,
    /// The earliest moment for the next report of lost messages.
    next_loss_report: Moment,
    presence: Presence,
}

/// The state of the peer's process, as this member's dials show it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    Accepted,
    Refused,
    /// It has never accepted a stream, or was reported as gone.
    Absent,
}

/// A POST request in flight. It is never retried: the peer may have the message, and a repeated `MsgProp` is proposed
/// twice.
struct InFlightPost {
    id: ConnectionId,
    url: String,
    body: Bytes,
}

impl Peer {
    pub fn open<W: Wire>(
        local: &mut LinkContext<W>,
        id: MemberId,
        urls: &[String],
        is_learned: bool,
    ) -> Peer {
        let mut peer = Peer {
            id,
            meters: Arc::default(),
            urls: urls.to_vec(),
            readers: Stream::ALL.map(Reader::new),
            writers: [None, None],
            posts: Vec::new(),
            post_queue: VecDeque::new(),
            next_loss_report: Moment(0),
            presence: Presence::Absent,
        };
        local.wire.note(id, Note::Added { urls, is_learned, meters: &peer.meters });
        peer.dial(local);
        peer
    }

    pub fn close<W: Wire>(&mut self, local: &mut LinkContext<W>) {
        let readers = self.readers.iter().filter_map(Reader::id);
        readers.chain(self.posts.iter().map(|post| post.id)).for_each(|id| local.wire.close(id));
        // Flush the queued messages: they may tell a member of its removal, or transfer the leadership.
        for writer in self.writers.iter_mut().flatten() {
            local.wire.finish(
                writer.id,
                writer.next_chunk(local.settings.close_flush_bytes_max).unwrap_or_default(),
            );
        }
        if self.is_linked() {
            local.wire.deliver(PeerEvent::Lost(self.id));
        }
        local.wire.note(self.id, Note::Removed);
    }

    pub fn is_linked(&self) -> bool {
        self.readers.iter().any(Reader::is_open)
    }

    pub fn url(&self) -> Option<&str> {
        self.urls.first().map(String::as_str)
    }

    pub fn set_urls<W: Wire>(&mut self, local: &mut LinkContext<W>, urls: &[String]) {
        // An unchanged set of URLs keeps its order, in which a working URL is first.
        if self.urls.len() != urls.len() || !urls.iter().all(|url| self.urls.contains(url)) {
            self.urls = urls.to_vec();
            self.dial(local);
        }
    }

    /// Rotates to the next URL if `failed` is in use, so that several failures of one URL rotate only once.
    pub fn avoid_url(&mut self, failed: &str) {
        if self.url() == Some(failed) {
            self.urls.rotate_left(1);
        }
    }

    /// Dials the streams that have no connection.
    pub fn dial<W: Wire>(&mut self, local: &mut LinkContext<W>) {
        if let Some(url) = self.urls.first() {
            self.readers.iter_mut().for_each(|reader| reader.dial(local, self.id, url));
        }
    }

    pub fn send<W: Wire>(&mut self, local: &mut LinkContext<W>, message: Box<Message>) {
        let is_append = message.r#type() == MessageType::MsgApp;
        self.meters.sent_appends.add(u64::from(is_append));
        let [appends, messages] = &mut self.writers;
        match appends.as_mut().filter(|_| is_append).or(messages.as_mut()) {
            Some(writer) if writer.queue_len() < local.settings.stream_queue => {
                let was_idle = writer.is_idle();
                writer.push(message);
                if was_idle {
                    local.wire.flush(writer.id);
                }
            }
            None if self.post_queue.len() < local.settings.post_queue => {
                self.post_queue.push_back(message);
                self.start_posts(local);
            }
            full => {
                local.wire.note(self.id, Note::QueueFull { has_stream: full.is_some() });
                self.report_lost(local, 1);
            }
        }
    }

    fn start_posts<W: Wire>(&mut self, local: &mut LinkContext<W>) {
        while self.posts.len() < local.settings.posts_in_flight_max
            && let Some(message) = self.post_queue.pop_front()
        {
            self.post(local, message.encode_to_vec().into());
        }
    }

    fn post<W: Wire>(&mut self, local: &mut LinkContext<W>, body: Bytes) {
        let Some(url) = self.urls.first().cloned() else { return self.report_lost(local, 1) };
        let id = local.new_connection(self.id);
        local.wire.post(id, &url, body.clone());
        self.posts.push(InFlightPost { id, url, body });
    }

    fn end_post<W: Wire>(&mut self, local: &mut LinkContext<W>, id: ConnectionId) -> Option<InFlightPost> {
        let at = self.posts.iter().position(|post| post.id == id)?;
        local.wire.close(id);
        Some(self.posts.swap_remove(at))
    }

    pub fn on_posted<W: Wire>(&mut self, local: &mut LinkContext<W>, id: ConnectionId) {
        if let Some(post) = self.end_post(local, id) {
            self.meters.sent_bytes.add(post.body.len() as u64);
            self.start_posts(local);
        }
    }

    /// Reports dropped messages to the core, rate-limited. The core treats `Lost` as a disconnect, so `Linked` follows
    /// if a stream is still open.
    fn report_lost<W: Wire>(&mut self, local: &mut LinkContext<W>, messages: usize) {
        self.meters.sent_failures.add(messages as u64);
        let now = local.wire.now();
        if now < self.next_loss_report {
            return;
        }
        self.next_loss_report = now + local.settings.report_interval;
        local.wire.deliver(PeerEvent::Lost(self.id));
        if seeded!(self.is_linked(), local.settings.bugs, LossEndsLink = false) {
            local.wire.deliver(PeerEvent::Linked(self.id));
        }
    }

    /// Takes a stream that the peer has dialled, in place of the previous stream of that kind.
    pub fn attach<W: Wire>(&mut self, local: &mut LinkContext<W>, stream: Stream) -> ConnectionId {
        self.detach(local, stream);
        let id = local.new_connection(self.id);
        self.writers[stream as usize] = Some(Writer::new(id, stream));
        id
    }

    fn detach<W: Wire>(&mut self, local: &mut LinkContext<W>, stream: Stream) {
        let Some(writer) = self.writers[stream as usize].take() else { return };
        local.wire.close(writer.id);
        if !writer.is_idle() {
            self.report_lost(local, writer.queue_len().max(1));
        }
    }

    pub fn next_chunk(&mut self, id: ConnectionId, bytes_max: usize) -> Option<Bytes> {
        let chunk =
            self.writers.iter_mut().flatten().find(|writer| writer.id == id)?.next_chunk(bytes_max)?;
        self.meters.sent_bytes.add(chunk.len() as u64);
        Some(chunk)
    }

    pub fn on_opened<W: Wire>(&mut self, local: &mut LinkContext<W>, id: ConnectionId) {
        let was_linked = self.is_linked();
        let Some(reader) = self.readers.iter_mut().find(|reader| reader.id() == Some(id)) else { return };
        reader.open(local);
        self.presence = Presence::Accepted;
        if !was_linked {
            local.wire.note(self.id, Note::Active);
            local.wire.deliver(PeerEvent::Linked(self.id));
        }
    }

    pub fn on_received<W: Wire>(&mut self, local: &mut LinkContext<W>, id: ConnectionId, bytes: &[u8]) {
        let Some(reader) = self.readers.iter_mut().find(|reader| reader.id() == Some(id)) else { return };
        if let Err(error) = reader.receive(local, &self.meters, bytes) {
            self.fail_reader(local, id, &error.to_string(), false);
        }
    }

    pub fn on_failed<W: Wire>(&mut self, local: &mut LinkContext<W>, id: ConnectionId, failure: &Failure) {
        let reason = match failure {
            Failure::Removed => {
                local.wire.deliver(PeerEvent::Expelled(self.id));
                "this member was removed from the cluster"
            }
            Failure::Other(reason) => reason,
        };
        let is_writer =
            |stream: &Stream| self.writers[*stream as usize].as_ref().is_some_and(|it| it.id == id);
        if let Some(stream) = Stream::ALL.into_iter().find(is_writer) {
            self.detach(local, stream);
        } else if let Some(post) = self.end_post(local, id) {
            self.avoid_url(&post.url);
            self.report_lost(local, 1);
            seeded!(
                (),
                local.settings.bugs,
                PostRetried = if self.is_linked() {
                    self.post(local, post.body);
                }
            );
            self.start_posts(local);
        } else {
            self.fail_reader(local, id, reason, false);
        }
        // The streams that the peer has dialled outlive a proxy in front of its port.
        let has_stream = self.is_linked() || self.writers.iter().any(Option::is_some);
        if self.presence == Presence::Refused && !has_stream {
            self.presence = Presence::Absent;
            local.wire.deliver(PeerEvent::Gone(self.id));
        }
    }

    fn fail_reader<W: Wire>(
        &mut self,
        local: &mut LinkContext<W>,
        id: ConnectionId,
        reason: &str,
        is_timeout: bool,
    ) {
        let reader = self.readers.iter_mut().find(|reader| reader.id() == Some(id));
        let Some(connection) = reader.and_then(|reader| reader.fail(local, reason)) else { return };
        // Switch URLs only after a timeout or a failed dial. A stream that was closed or reset did reach the peer.
        if is_timeout || !connection.is_open() {
            self.avoid_url(&connection.url);
        }
        if connection.is_open() {
            self.meters.received_failures.add(1);
            if !self.is_linked() {
                self.meters.disconnects.add(1);
                local.wire.note(self.id, Note::Inactive);
                local.wire.deliver(PeerEvent::Lost(self.id));
            }
        } else if self.presence == Presence::Accepted {
            self.presence = Presence::Refused;
        }
        self.dial(local);
    }

    /// Closes the streams that have timed out, and keeps idle streams alive.
    pub fn on_timer_tick<W: Wire>(&mut self, local: &mut LinkContext<W>, is_heartbeat_due: bool) {
        for stream in Stream::ALL {
            if let Some(id) = self.readers[stream as usize].on_timer_tick(local) {
                local.wire.note(self.id, Note::ReadTimeout);
                self.fail_reader(local, id, "silent for too long", true);
            }
            let Some(writer) = &mut self.writers[stream as usize] else { continue };
            if writer.on_timer_tick(&local.settings) {
                local.wire.note(self.id, Note::WriteTimeout { stream });
                self.detach(local, stream);
            } else if is_heartbeat_due && writer.is_idle() {
                writer.push_heartbeat();
                local.wire.flush(writer.id);
            }
        }
    }
}
