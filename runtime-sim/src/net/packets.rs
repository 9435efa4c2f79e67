//! Packets between sockets. As on a TCP connection, the bytes of a stream arrive in order, and no byte arrives after a
//! lost one.
//!
//! A connection depends only on the link in the direction of its messages, so that a one-way cut stays one-way.
use super::endpoint::{Socket, State};
use crate::{chance::Choice, slot::Slot, world::World};
use bytes::Bytes;
use detcd_core::MemberId;
use detcd_driver::transport::{ConnectionId, Failure, Stream};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SocketId {
    pub member: Slot,
    life: u64,
    /// The member that runs on the machine in that life.
    pub owner: MemberId,
    pub id: ConnectionId,
}

#[derive(Clone, Debug)]
pub(crate) enum Packet {
    Dial {
        reader: SocketId,
        stream: Stream,
    },
    Opened {
        reader: SocketId,
        writer: SocketId,
    },
    Chunk {
        reader: SocketId,
        writer: SocketId,
        bytes: Bytes,
    },
    Post {
        client: SocketId,
        body: Bytes,
    },
    Posted(SocketId),
    Failed(SocketId, Failure),
    /// The socket's buffer has room again. Comes from the member's own kernel, not over a link.
    Writable(ConnectionId),
    Tick,
}

const RESET: Failure = Failure::Other(std::borrow::Cow::Borrowed("connection reset"));

impl World {
    pub(super) fn socket_id(&self, member: Slot, id: ConnectionId) -> SocketId {
        SocketId { member, life: self.life_of(member), owner: self.id_of(member), id }
    }

    pub(super) fn socket(&mut self, socket: SocketId) -> Option<&mut Socket> {
        let is_same_life = self.life_of(socket.member) == socket.life;
        self.endpoint(socket.member).sockets.get_mut(&socket.id).filter(|_| is_same_life)
    }

    /// Draws a packet's arrival time. A reordering link adds only its minimum delay here: a stream must stay in order,
    /// so each message gets its random delay after it is decoded.
    pub(super) fn arrival(&mut self, from: Slot, to: Slot) -> u64 {
        let now = self.now();
        let link = self.links.of_mut(from, to);
        if link.in_order {
            link.arrival(now, self.generators.link(Choice::PacketTime, from, to))
        } else {
            now + link.delay_min()
        }
    }

    /// Starts a dial or a post.
    pub(super) fn request(
        &mut self,
        member: Slot,
        id: ConnectionId,
        url: &str,
        packet: impl FnOnce(SocketId) -> Packet,
    ) {
        let remote = self.slot_of(id.peer).filter(|&remote| remote != member && self.listens_at(remote, url));
        let state = State::Requesting { since: self.now(), is_broken: false };
        self.endpoint(member).sockets.insert(id, Socket { remote, state });
        let socket = self.socket_id(member, id);
        let Some(remote) = remote else { return self.reset(socket) };
        let packet = packet(socket);
        let is_post = matches!(packet, Packet::Post { .. });
        self.count(if is_post { "seen: message posted" } else { "seen: stream dialled" });
        let (from, to) = if is_post { (member, remote) } else { (remote, member) };
        if self.links.of(from, to).rejects {
            if is_post {
                self.lose(from, to, "cut", "net: message cut off");
            }
            return self.reset(socket);
        }
        let at = self.arrival(from, to);
        self.transmit(at, from, to, packet);
    }

    pub(super) fn write(&mut self, member: Slot, id: ConnectionId, bytes: Bytes) {
        let Some(reader) = self.writing(member, id).map(|writing| writing.reader) else { return };
        if self.links.is_cut(member, reader.member) {
            self.break_stream(reader);
            return self.lose(member, reader.member, "cut", "net: message cut off");
        }
        let drawn = self.arrival(member, reader.member);
        let Some(writing) = self.writing(member, id) else { return };
        let at = drawn.max(writing.last_arrival + 1);
        (writing.last_arrival, writing.unread) = (at, writing.unread + 1);
        self.transmit(
            at,
            member,
            reader.member,
            Packet::Chunk { reader, writer: self.socket_id(member, id), bytes },
        );
    }

    /// Closes a socket. The other end of a stream notices only after the bytes in flight have arrived.
    pub(super) fn close(&mut self, member: Slot, id: ConnectionId) {
        let (other, not_before) = match self.endpoint(member).sockets.remove(&id).map(|socket| socket.state) {
            Some(State::Writing(writing)) => (writing.reader, writing.last_arrival + 1),
            Some(State::Reading { writer, .. }) => (writer, 0),
            Some(State::Requesting { .. }) | None => return,
        };
        let at = self.arrival(member, other.member).max(not_before);
        self.transmit(
            at,
            member,
            other.member,
            Packet::Failed(other, Failure::Other("closed by the peer".into())),
        );
    }

    pub(super) fn transmit(&mut self, at: u64, from: Slot, to: Slot, packet: Packet) {
        self.at(at, move |world| world.pass(from, to, packet));
    }

    /// Gives a packet to a socket's member shortly, whatever the state of the links.
    pub(super) fn notify(&mut self, socket: SocketId, packet: Packet) {
        self.after(self.links.fine().latency.floor_ns.max(1), move |world| {
            if world.socket(socket).is_some() {
                world.endpoint(socket.member).packets.push(packet);
            }
        });
    }

    pub(super) fn reset(&mut self, socket: SocketId) {
        self.notify(socket, Packet::Failed(socket, RESET));
    }

    /// A packet reaches the end of its link, which may be clogged or cut by now.
    pub(super) fn pass(&mut self, from: Slot, to: Slot, packet: Packet) {
        let (link, is_cut) = (self.links.of(from, to), self.links.is_cut(from, to));
        let is_request = matches!(packet, Packet::Dial { .. } | Packet::Post { .. });
        // TCP retransmits its SYN until a silent cut heals.
        if link.is_clogged() || (is_cut && is_request && !link.rejects) {
            self.count("net: message held back");
            return self.links.of_mut(from, to).held_packets.push(packet);
        }
        match packet {
            Packet::Dial { reader: client, .. } | Packet::Post { client, .. } => {
                let server = if client.member == from { to } else { from };
                if is_cut || !self.is_up(server) {
                    return self.reset(client);
                }
                self.endpoint(server).packets.push(packet);
            }
            Packet::Opened { reader, writer } | Packet::Chunk { reader, writer, .. } => {
                let state = self.socket(reader).map(|socket| &socket.state);
                let is_intact = state.map(|state| !state.is_broken());
                if is_intact == Some(true) && !is_cut {
                    return self.endpoint(to).packets.push(packet);
                }
                self.break_stream(reader);
                if is_intact.is_none() && !is_cut && self.is_up(to) {
                    self.reset(writer);
                }
                if matches!(packet, Packet::Chunk { .. }) {
                    self.chunk_left(writer);
                    let why = if is_intact.is_some() { "cut in flight" } else { "nobody there" };
                    self.lose(from, to, why, "net: message cut off in flight");
                }
            }
            Packet::Failed(socket, _) if is_cut => self.break_stream(socket),
            Packet::Failed(socket, _) | Packet::Posted(socket) => {
                if self.socket(socket).is_some() {
                    self.endpoint(to).packets.push(packet);
                }
            }
            Packet::Writable(_) | Packet::Tick => unreachable!("they take no link"),
        }
    }

    fn break_stream(&mut self, reader: SocketId) {
        if let Some(Socket {
            state: State::Requesting { is_broken, .. } | State::Reading { is_broken, .. },
            ..
        }) = self.socket(reader)
        {
            *is_broken = true;
        }
    }

    /// A chunk was read or lost, which makes room for the next.
    pub(super) fn chunk_left(&mut self, writer: SocketId) {
        if let Some(Socket { state: State::Writing(writing), .. }) = self.socket(writer) {
            writing.unread -= 1;
            if std::mem::take(&mut writing.is_blocked) {
                self.endpoint(writer.member).packets.push(Packet::Writable(writer.id));
            }
        }
    }

    /// The sockets of `member` that lead to `remote`.
    pub(super) fn sockets_to(&self, member: Slot, remote: Slot) -> impl Iterator<Item = (SocketId, &State)> {
        let sockets = self.members[member].endpoint.sockets.iter();
        sockets
            .filter(move |(_, socket)| socket.remote == Some(remote))
            .map(move |(id, socket)| (self.socket_id(member, *id), &socket.state))
    }

    /// Whether a stream's socket will never carry a byte again.
    pub(super) fn is_dead(&self, state: &State) -> bool {
        let state_of = |socket: SocketId| {
            let found = self.members[socket.member].endpoint.sockets.get(&socket.id);
            found.filter(|_| self.life_of(socket.member) == socket.life).map(|socket| &socket.state)
        };
        match state {
            State::Requesting { is_broken, .. } => *is_broken,
            State::Reading { writer, is_broken } => *is_broken || state_of(*writer).is_none(),
            State::Writing(writing) => state_of(writing.reader).is_none_or(State::is_broken),
        }
    }
}

impl State {
    fn is_broken(&self) -> bool {
        matches!(self, State::Requesting { is_broken: true, .. } | State::Reading { is_broken: true, .. })
    }
}
