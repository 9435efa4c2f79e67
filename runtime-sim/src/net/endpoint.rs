//! A member's end of the network: the driver's transport, its sockets, and what has arrived for it.
use super::{
    packets::{Packet, SocketId},
    wire::{Command, SimWire},
};
use crate::{
    chance::Choice,
    event::Event,
    mailbox::Mailbox,
    nodes::peer_url,
    slot::Slot,
    world::{Life, World},
};
use bytes::Bytes;
use detcd_core::MemberId;
use detcd_driver::{
    PeerEvent,
    transport::{ConnectionId, Failure, Refusal, Sender, Settings, Stream, Transport},
};
use detcd_proto::raftpb::MessageType;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    task::{Context, Poll},
};

/// The chunk size on a link with a narrow window, which fragments frames. On other links, a message of any size has the
/// latency of one chunk.
const NARROW_CHUNK_BYTES: usize = 256;
/// Chunks that the socket buffers take while the reader is paused or the link is clogged; fewer with a
/// shorter stream queue.
const BUFFERED_CHUNKS: usize = 16;
/// Probability that the response to an accepted post is lost, in thousandths. Never in a calm world.
const LOST_RESPONSE_PERMILLE: u64 = 30;

/// The network state of one life of a member.
pub(crate) struct Endpoint {
    pub transport: Transport<SimWire>,
    pub sockets: BTreeMap<ConnectionId, Socket>,
    /// Handled only when the member reads, so not while it boots or is paused.
    pub packets: Mailbox<Packet>,
    pub arrivals: VecDeque<PeerEvent>,
    /// The peers for which the member's latest link event was `Linked`.
    pub linked: BTreeSet<MemberId>,
    /// `heartbeats_received` at the last `Gone` of each peer.
    gone: BTreeMap<MemberId, u64>,
    heartbeats_received: u64,
    /// The number of ticks requested so far. Each request supersedes the earlier requests.
    wakes: u64,
}

pub(crate) struct Socket {
    /// `None` if no machine has the peer's ID.
    pub remote: Option<Slot>,
    pub state: State,
}

pub(crate) enum State {
    /// A dial or a post waits for its response.
    Requesting {
        since: u64,
        /// The response to a dial was lost.
        is_broken: bool,
    },
    Reading {
        writer: SocketId,
        /// Bytes were lost, so no later bytes arrive.
        is_broken: bool,
    },
    Writing(Writing),
}

pub(crate) struct Writing {
    pub reader: SocketId,
    /// Chunks that were written and not read yet.
    pub unread: u32,
    /// The connection is full, and the transport may have more chunks to write.
    pub is_blocked: bool,
    pub last_arrival: u64,
}

impl Endpoint {
    pub fn new(me: MemberId, settings: Settings) -> Endpoint {
        Endpoint {
            transport: Transport::new(me, settings, SimWire::default()),
            sockets: BTreeMap::new(),
            packets: Mailbox::default(),
            arrivals: VecDeque::new(),
            linked: BTreeSet::new(),
            gone: BTreeMap::new(),
            heartbeats_received: 0,
            wakes: 0,
        }
    }
}

impl World {
    pub(crate) fn endpoint(&mut self, member: Slot) -> &mut Endpoint {
        &mut self.members[member].endpoint
    }

    /// The member's transport. Call `run_commands` after using it.
    pub(super) fn transport(&mut self, member: Slot) -> &mut Transport<SimWire> {
        let now = self.now();
        let transport = &mut self.endpoint(member).transport;
        transport.wire().now = now;
        transport
    }

    /// Executes the transport's queued commands. `source` is the machine whose bytes the transport has just received.
    pub(super) fn run_commands(&mut self, member: Slot, source: Option<Slot>) {
        // An observer may kill the member, which discards its remaining commands.
        while let Some(command) = self.endpoint(member).transport.wire().commands.pop_front() {
            match command {
                Command::WakeAt(at) => self.tick_at(member, at),
                Command::Dial(id, url, stream) => {
                    self.request(member, id, &url, |reader| Packet::Dial { reader, stream });
                }
                Command::Post(id, url, body) => {
                    self.request(member, id, &url, |client| Packet::Post { client, body })
                }
                Command::Flush(id) => self.flush(member, id),
                Command::Finish(id, last_bytes) => {
                    if !last_bytes.is_empty() {
                        self.write(member, id, last_bytes);
                    }
                    self.close(member, id);
                }
                Command::Close(id) => self.close(member, id),
                Command::Deliver(PeerEvent::Message(message)) => {
                    self.decoded(source.expect("messages come from bytes"), member, message);
                }
                Command::Deliver(news) => self.tell(member, news),
                Command::Dropped(peer, counted) => {
                    if let Some(to) = self.slot_of(peer) {
                        self.lose(member, to, "buffer full", counted);
                    }
                }
                Command::Count(counted) => self.count(counted),
            }
        }
    }

    fn tick_at(&mut self, member: Slot, at: u64) {
        self.endpoint(member).wakes += 1;
        let (life, wake) = (self.life_of(member), self.endpoint(member).wakes);
        self.at(at, move |world| {
            if world.life_of(member) == life && world.is_up(member) {
                let endpoint = world.endpoint(member);
                if endpoint.wakes == wake {
                    endpoint.packets.push(Packet::Tick);
                }
            }
        });
    }

    pub(super) fn tell(&mut self, member: Slot, arrival: PeerEvent) {
        if let PeerEvent::Gone(peer) = arrival {
            self.check_evidence(member, peer);
        }
        let endpoint = self.endpoint(member);
        endpoint.heartbeats_received +=
            u64::from(matches!(&arrival, PeerEvent::Message(it) if it.r#type() == MessageType::MsgHeartbeat));
        let change = match arrival {
            PeerEvent::Linked(peer) => endpoint.linked.insert(peer).then_some((peer, true)),
            PeerEvent::Lost(peer) => endpoint.linked.remove(&peer).then_some((peer, false)),
            PeerEvent::Message(_) | PeerEvent::Gone(_) | PeerEvent::Expelled(_) => None,
        };
        endpoint.arrivals.push_back(arrival);
        endpoint.packets.wake();
        if let Some((peer, up)) = change
            && let Some(to) = self.slot_of(peer)
        {
            self.record(&Event::Link { from: member, to, up });
        }
    }

    /// Checks a report that `peer` is gone: no stream with it may be open. Uses the machine's sockets, so that the
    /// check does not depend on the transport's bookkeeping.
    fn check_evidence(&mut self, member: Slot, peer: MemberId) {
        let is_alive = self.slot_of(peer).is_some_and(|peer| self.is_up(peer));
        self.count(if is_alive { "net: false evidence of a death" } else { "net: evidence of a death" });
        let endpoint = self.endpoint(member);
        endpoint.gone.insert(peer, endpoint.heartbeats_received);
        if endpoint
            .sockets
            .iter()
            .any(|(id, it)| id.peer == peer && !matches!(it.state, State::Requesting { .. }))
        {
            self.report_violation(
                "wire",
                format!("m{} takes a peer for gone, and has a stream with it", member + 1),
            );
        }
    }

    /// How many heartbeats a member had received since its start, when it last lost all streams with `peer`.
    pub fn heartbeats_before_evidence(&self, member: Slot, peer: MemberId) -> Option<u64> {
        self.members[member].endpoint.gone.get(&peer).copied()
    }

    /// The next arrival for a member. A dead member waits for ever.
    pub(crate) fn poll_arrival(&mut self, life: &Life, cx: &Context<'_>) -> Poll<PeerEvent> {
        while self.is_alive(life) {
            let endpoint = self.endpoint(life.member);
            if let Some(arrival) = endpoint.arrivals.pop_front() {
                return Poll::Ready(arrival);
            }
            let Poll::Ready(packet) = endpoint.packets.poll_next(cx) else { break };
            let source = self.handle(life.member, packet);
            self.run_commands(life.member, source);
        }
        Poll::Pending
    }

    /// Gives a packet to the transport. Returns the machine that sent it, if it can contain messages.
    fn handle(&mut self, member: Slot, packet: Packet) -> Option<Slot> {
        match packet {
            Packet::Tick => self.tick(member),
            Packet::Dial { reader, stream } => self.accept(member, reader, stream),
            Packet::Opened { reader, writer } => match self.socket(reader).map(|socket| &mut socket.state) {
                Some(state @ &mut State::Requesting { is_broken, .. }) => {
                    *state = State::Reading { writer, is_broken };
                    self.transport(member).on_opened(reader.id);
                }
                Some(State::Reading { .. } | State::Writing(_)) | None => self.reset(writer),
            },
            Packet::Chunk { reader, writer, bytes } => {
                self.chunk_left(writer);
                self.transport(member).on_received(reader.id, &bytes);
                return Some(writer.member);
            }
            Packet::Writable(id) => self.flush(member, id),
            Packet::Post { client, body } => {
                self.accept_post(member, client, body);
                return Some(client.member);
            }
            Packet::Posted(client) => self.transport(member).on_posted(client.id),
            Packet::Failed(socket, failure) => self.transport(member).on_failed(socket.id, &failure),
        }
        None
    }

    /// Times out pending requests, then ticks the transport. In production, those timeouts are below the `Wire` port.
    fn tick(&mut self, member: Slot) {
        let oldest = self.now().saturating_sub(self.link_settings.read_timeout.as_nanos());
        let is_late =
            |socket: &Socket| matches!(socket.state, State::Requesting { since, .. } if since < oldest);
        let sockets = self.endpoint(member).sockets.iter();
        let late: Vec<_> = sockets.filter(|(_, socket)| is_late(socket)).map(|(id, _)| *id).collect();
        for id in late {
            self.count("net: request timed out");
            self.transport(member).on_failed(id, &Failure::Other("timed out".into()));
        }
        self.transport(member).tick();
    }

    fn sender(&self, socket: SocketId) -> Sender {
        Sender { id: socket.owner, urls: vec![peer_url(socket.member)] }
    }

    fn refusal(&mut self, refusal: Refusal) -> Failure {
        match refusal {
            Refusal::Removed => {
                self.count("net: removed member refused");
                Failure::Removed
            }
            Refusal::UnknownSender | Refusal::WrongReceiver | Refusal::Malformed => {
                Failure::Other("refused".into())
            }
        }
    }

    fn accept(&mut self, member: Slot, reader: SocketId, stream: Stream) {
        let sender = self.sender(reader);
        let accepted = self.transport(member).accept(&sender, reader.id.peer, stream);
        let at = self.arrival(member, reader.member);
        let response = match accepted {
            Ok(id) => {
                let state =
                    State::Writing(Writing { reader, unread: 0, is_blocked: false, last_arrival: at });
                self.endpoint(member).sockets.insert(id, Socket { remote: Some(reader.member), state });
                Packet::Opened { reader, writer: self.socket_id(member, id) }
            }
            Err(refusal) => Packet::Failed(reader, self.refusal(refusal)),
        };
        self.transmit(at, member, reader.member, response);
    }

    fn accept_post(&mut self, member: Slot, client: SocketId, body: Bytes) {
        let sender = self.sender(client);
        let accepted = self.transport(member).accept_post(Some(&sender), body);
        if self.links.is_cut(member, client.member)
            || (!self.is_calm
                && self
                    .generators
                    .link(Choice::ResponseLoss, member, client.member)
                    .permille(LOST_RESPONSE_PERMILLE))
        {
            return self.reset(client);
        }
        let response = match accepted {
            Ok(()) => Packet::Posted(client),
            Err(refusal) => Packet::Failed(client, self.refusal(refusal)),
        };
        self.notify(client, response);
    }

    /// Writes chunks until the transport has none, or the connection has no room.
    fn flush(&mut self, member: Slot, id: ConnectionId) {
        while let Some(to) = self.writing(member, id).map(|writing| writing.reader.member) {
            let link = self.links.of(member, to);
            let bytes_max = if link.window == u32::MAX { usize::MAX } else { NARROW_CHUNK_BYTES };
            let is_held_up = link.is_clogged() || self.is_paused(to);
            let buffered = BUFFERED_CHUNKS.min(self.link_settings.stream_queue) as u32;
            let room = if is_held_up { link.window.min(buffered) } else { link.window };
            let Some(writing) = self.writing(member, id) else { return };
            writing.is_blocked = writing.unread >= room.max(1);
            if writing.is_blocked {
                return self.count("net: socket full");
            }
            let Some(bytes) = self.endpoint(member).transport.next_chunk(id, bytes_max) else { return };
            self.write(member, id, bytes);
        }
    }

    pub(super) fn writing(&mut self, member: Slot, id: ConnectionId) -> Option<&mut Writing> {
        match &mut self.endpoint(member).sockets.get_mut(&id)?.state {
            State::Writing(writing) => Some(writing),
            State::Requesting { .. } | State::Reading { .. } => None,
        }
    }
}
