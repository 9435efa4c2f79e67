//! The policy of peer links: which connection a Raft message takes, queues and drops, timeouts, redials, and who counts
//! as a peer. It follows etcd's `rafthttp`.
//!
//! [`Transport`] is a state machine without tasks or I/O. Each runtime builds its [`Net`](crate::Net) from a transport
//! and a [`Wire`] implementation, so the simulator runs the production policy and framing. HTTP, TLS and dial timeouts
//! belong to the wire. Peer calls and snapshots use separate connections, and take only the peer's URL from here.
mod frame;
mod peer;
mod reader;
mod settings;
mod wire;
mod writer;

pub use frame::{MESSAGE_BYTES_MAX, Stream};
pub use settings::Settings;
pub use wire::{ConnectionId, Failure, Note, Refusal, Wire};

use crate::{PeerEvent, observe::meters::LinkMeters};
use bytes::Bytes;
use detcd_core::{Member, MemberId, Moment, seeded};
use detcd_proto::{Message as _, raftpb::Message};
use peer::Peer;
use settings::HEARTBEAT_TICKS;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

pub struct Transport<W> {
    local: LinkContext<W>,
    peers: BTreeMap<MemberId, Peer>,
    /// The members named by the last `set_peers`. The other peers were learned from their requests.
    configured_peers: BTreeSet<MemberId>,
    /// The members named by an earlier `set_peers`, but not by the last.
    former_peers: BTreeSet<MemberId>,
    removed: BTreeSet<MemberId>,
    /// The next tick of the timer for stream timeouts and heartbeats. `None` without peers: a lone member needs no
    /// timer.
    next_timer_tick: Option<Moment>,
    timer_ticks: u64,
}

/// The state that the links to all peers share.
struct LinkContext<W> {
    me: MemberId,
    settings: Settings,
    wire: W,
    connection_count: u64,
    /// The deadline of the pending [`Wire::wake_at`] request.
    wake: Option<Moment>,
}

/// The ID and peer URLs that the sender of a request claims.
#[derive(Clone, Debug)]
pub struct Sender {
    pub id: MemberId,
    pub urls: Vec<String>,
}

impl<W: Wire> LinkContext<W> {
    fn new_connection(&mut self, peer: MemberId) -> ConnectionId {
        self.connection_count += 1;
        ConnectionId { peer, number: self.connection_count }
    }

    fn wake_by(&mut self, at: Moment) {
        if self.wake.is_none_or(|wake| at < wake) {
            self.wake = Some(at);
            self.wire.wake_at(at);
        }
    }
}

/// Methods that the member calls.
impl<W: Wire> Transport<W> {
    pub fn new(me: MemberId, settings: Settings, wire: W) -> Transport<W> {
        Transport {
            local: LinkContext { me, settings, wire, connection_count: 0, wake: None },
            peers: BTreeMap::new(),
            configured_peers: BTreeSet::new(),
            former_peers: BTreeSet::new(),
            removed: BTreeSet::new(),
            next_timer_tick: None,
            timer_ticks: 0,
        }
    }

    pub fn wire(&mut self) -> &mut W {
        &mut self.local.wire
    }

    /// See [`Net::set_peers`](crate::Net::set_peers).
    pub fn set_peers(&mut self, members: &[Member], removed: &[MemberId]) {
        let me = self.local.me;
        let others = || members.iter().filter(|member| member.id != me);
        let before =
            std::mem::replace(&mut self.configured_peers, others().map(|member| member.id).collect());
        self.removed.extend(removed);
        self.former_peers.extend(before);
        self.former_peers.retain(|id| !self.configured_peers.contains(id));
        self.peers.retain(|id, peer| {
            let stays = !self.former_peers.contains(id) && !self.removed.contains(id);
            if !stays {
                peer.close(&mut self.local);
            }
            stays
        });
        for member in others() {
            match self.peers.get_mut(&member.id) {
                Some(peer) => peer.set_urls(&mut self.local, &member.peer_urls),
                None => self.add(member.id, &member.peer_urls, false),
            }
        }
    }

    fn add(&mut self, id: MemberId, urls: &[String], is_learned: bool) {
        self.peers.insert(id, Peer::open(&mut self.local, id, urls, is_learned));
        let first_timer_tick = self.local.wire.now() + self.local.settings.tick_interval();
        self.local.wake_by(*self.next_timer_tick.get_or_insert(first_timer_tick));
    }

    /// See [`Net::send`](crate::Net::send).
    pub fn send(&mut self, message: Box<Message>) {
        if let Some(peer) = self.peers.get_mut(&MemberId(message.to)) {
            peer.send(&mut self.local, message);
        }
    }

    /// Closes every connection.
    pub fn shutdown(&mut self) {
        std::mem::take(&mut self.peers).values_mut().for_each(|peer| peer.close(&mut self.local));
    }

    pub fn is_peer(&self, id: MemberId) -> bool {
        self.peers.contains_key(&id)
    }

    pub fn is_removed(&self, id: MemberId) -> bool {
        self.removed.contains(&id)
    }

    /// The URL at which to reach a peer now.
    pub fn url(&self, peer: MemberId) -> Option<&str> {
        self.peers.get(&peer)?.url()
    }

    /// Reports a failed dial of a URL, so that the peer's next URL is tried from now on.
    pub fn avoid_url(&mut self, peer: MemberId, failed: &str) {
        if let Some(peer) = self.peers.get_mut(&peer) {
            peer.avoid_url(failed);
        }
    }

    /// The counters of each peer, ascending by ID, and whether a stream from it is open.
    pub fn links(&self) -> impl Iterator<Item = (MemberId, Arc<LinkMeters>, bool)> {
        self.peers.iter().map(|(id, peer)| (*id, peer.meters.clone(), peer.is_linked()))
    }
}

/// Methods that the [`Wire`] calls.
impl<W: Wire> Transport<W> {
    /// Handles a peer's request for a stream of the messages from `receiver`. The wire serves the stream under the
    /// returned ID, and calls `on_failed` when its connection closes.
    pub fn accept(
        &mut self,
        sender: &Sender,
        receiver: MemberId,
        stream: Stream,
    ) -> Result<ConnectionId, Refusal> {
        if self.is_removed(sender.id) {
            return Err(Refusal::Removed);
        }
        self.learn_peer(sender);
        let peer = self.peers.get_mut(&sender.id).ok_or(Refusal::UnknownSender)?;
        if receiver != self.local.me {
            return Err(Refusal::WrongReceiver);
        }
        Ok(peer.attach(&mut self.local, stream))
    }

    /// Handles a Raft message that a peer sent in a POST request.
    pub fn accept_post(&mut self, sender: Option<&Sender>, body: Bytes) -> Result<(), Refusal> {
        let bytes = body.len() as u64;
        let message = Message::decode(body).map_err(|_| Refusal::Malformed)?;
        if let Some(peer) = self.peers.get(&MemberId(message.from)) {
            peer.meters.received_bytes.add(bytes);
        }
        if self.is_removed(MemberId(message.from)) {
            return Err(Refusal::Removed);
        }
        if message.to != self.local.me.0 {
            return Err(Refusal::WrongReceiver);
        }
        if let Some(sender) = sender {
            self.learn_peer(sender);
        }
        self.local.wire.deliver(PeerEvent::Message(Box::new(message)));
        Ok(())
    }

    /// Adds an unknown sender as a peer. A new member can get messages from a leader that is not in its log yet, and
    /// has to respond.
    fn learn_peer(&mut self, Sender { id, urls }: &Sender) {
        let is_known = *id == self.local.me
            || self.is_peer(*id)
            || self.former_peers.contains(id)
            || self.is_removed(*id);
        let settings = &self.local.settings;
        let has_room = self.peers.len().saturating_sub(self.configured_peers.len()) < settings.learned_peers;
        if seeded!(!is_known && has_room && !urls.is_empty(), settings.bugs, StrangersStayUnknown = false) {
            self.add(*id, urls, true);
        }
    }

    /// Takes up to `bytes_max` bytes to send on an accepted stream. After `None`, wait for the next [`Wire::flush`].
    pub fn next_chunk(&mut self, id: ConnectionId, bytes_max: usize) -> Option<Bytes> {
        self.peers.get_mut(&id.peer)?.next_chunk(id, bytes_max)
    }

    /// Called when the peer has accepted a stream that this member dialled.
    pub fn on_opened(&mut self, id: ConnectionId) {
        if let Some(peer) = self.peers.get_mut(&id.peer) {
            peer.on_opened(&mut self.local, id);
        }
    }

    pub fn on_received(&mut self, id: ConnectionId, bytes: &[u8]) {
        if let Some(peer) = self.peers.get_mut(&id.peer) {
            peer.on_received(&mut self.local, id, bytes);
        }
    }

    /// Called when the peer has accepted a message sent by POST.
    pub fn on_posted(&mut self, id: ConnectionId) {
        if let Some(peer) = self.peers.get_mut(&id.peer) {
            peer.on_posted(&mut self.local, id);
        }
    }

    /// Called when a stream or a POST has failed or was closed.
    pub fn on_failed(&mut self, id: ConnectionId, failure: &Failure) {
        if let Some(peer) = self.peers.get_mut(&id.peer) {
            peer.on_failed(&mut self.local, id, failure);
        }
    }

    /// Runs the timeouts, heartbeats and redials that are due. An early or extra call is harmless.
    pub fn tick(&mut self) {
        let (now, local) = (self.local.wire.now(), &mut self.local);
        local.wake = None;
        if self.next_timer_tick.is_some_and(|at| at <= now) {
            self.timer_ticks += 1;
            let is_heartbeat_due = self.timer_ticks.is_multiple_of(HEARTBEAT_TICKS);
            self.peers.values_mut().for_each(|peer| peer.on_timer_tick(local, is_heartbeat_due));
            self.next_timer_tick = (!self.peers.is_empty()).then(|| now + local.settings.tick_interval());
        }
        self.peers.values_mut().for_each(|peer| peer.dial(local));
        if let Some(at) = self.next_timer_tick {
            local.wake_by(at);
        }
    }
}

#[cfg(test)]
mod tests;
