//! The driver's `Net` port. Messages go through the driver's own transport (`endpoint`), on simulated connections
//! (`packets`). Calls, and the long streams of snapshots (`streams`), take the same links but bypass the transport.
mod endpoint;
mod faults;
mod messages;
mod packets;
mod streams;
mod wire;

pub(crate) use endpoint::Endpoint;
pub(crate) use packets::Packet;

use crate::{
    chance::Choice,
    event::WorldEvent,
    oneshot::oneshot,
    slot::Slot,
    world::{Life, Thread, World, WorldHandle},
};
use detcd_core::{Member, MemberId, checkpoint::ImagePrefix};
use detcd_driver::{
    CallFailed, InboundSnapshot, Net, PeerCall, PeerEvent, PeerResponse, StreamFailed,
    runtime::pipe::PipeReader, transport::Stream,
};
use detcd_proto::raftpb;
use endpoint::State;
use std::{
    future::{pending, poll_fn},
    sync::Arc,
    task::Poll,
};

/// How often a held-back call checks whether its link is still clogged, in nanoseconds.
const HELD_CHECK_NS: u64 = 5_000_000;

const CALL_TIMEOUT_NS: u64 = 5_000_000_000;

#[derive(Clone)]
pub struct SimNet {
    pub(crate) handle: WorldHandle,
    pub(crate) life: Arc<Life>,
}

impl Net for SimNet {
    fn set_peers(&self, peers: &[Member], removed: &[MemberId]) {
        self.handle.enter(|world| {
            if world.is_alive(&self.life) {
                let me = self.life.member;
                peers.iter().for_each(|peer| world.learn_address(peer.id, &peer.peer_urls));
                world.transport(me).set_peers(peers, removed);
                world.run_commands(me, None);
            }
        });
    }

    fn send(&self, message: Box<raftpb::Message>) {
        self.handle.enter(|world| {
            let from = self.life.member;
            if !world.is_alive(&self.life) {
                return;
            }
            let Some(to) = world.peer_of(from, MemberId(message.to)) else { return };
            world.observe(&WorldEvent::Sending { from, to, message: &message });
            if world.is_alive(&self.life) {
                world.send(from, to, message);
            }
        });
    }

    async fn recv(&self) -> PeerEvent {
        poll_fn(|cx| self.handle.enter(|world| world.poll_arrival(&self.life, cx))).await
    }

    async fn call(&self, to: MemberId, call: PeerCall) -> Result<PeerResponse, CallFailed> {
        let from = self.life.member;
        let Some((to, deadline)) = self.handle.enter(|world| {
            if !world.is_alive(&self.life) {
                return None;
            }
            world.count("net: peer call");
            Some((world.peer_of(from, to), world.now() + CALL_TIMEOUT_NS))
        }) else {
            return pending().await;
        };
        let Some(to) = to else { return Err(CallFailed::Unreachable) };
        self.hop(from, to, deadline).await?;
        let Some((serve, life)) = self.handle.enter(|world| world.server_of(to)) else {
            return Err(CallFailed::Unreachable);
        };
        let (sender, mut answer) = oneshot();
        let back = SimNet { handle: self.handle.clone(), life: life.clone() };
        self.handle.spawn_in(&life, Thread::Serving, "peer-call", async move {
            let result = serve(call).await;
            if back.hop(to, from, deadline).await.is_ok() {
                sender.send(result);
            }
        });
        answer.until(&self.handle, deadline).await.unwrap_or(Err(CallFailed::Unreachable))
    }

    async fn stream_to(
        &self,
        message: raftpb::Message,
        skipped: ImagePrefix,
        body: PipeReader,
    ) -> Result<(), StreamFailed> {
        self.send_stream(message, skipped, body).await
    }

    async fn next_stream(&self) -> InboundSnapshot {
        poll_fn(|cx| {
            self.handle.enter(|world| match world.is_alive(&self.life) {
                true => world.members[self.life.member].streams.poll_next(cx),
                false => Poll::Pending,
            })
        })
        .await
    }
}

impl SimNet {
    /// The port of a booted member, for a script that impersonates it.
    pub fn of(handle: &WorldHandle, member: Slot) -> Option<SimNet> {
        let (_, life) = handle.enter(|world| world.server_of(member))?;
        Some(SimNet { handle: handle.clone(), life })
    }

    /// Carries a request or its response over a link. A loss is noticed only at the deadline.
    async fn hop(&self, from: Slot, to: Slot, deadline: u64) -> Result<(), CallFailed> {
        let arrival = self.handle.enter(|world| world.draw_arrival(from, to));
        if let Some(at) = arrival {
            self.handle.sleep_until(at.min(deadline)).await;
            while self.handle.enter(|world| world.links.of(from, to).is_clogged() && world.now() < deadline) {
                self.handle.sleep(HELD_CHECK_NS).await;
            }
            if self.handle.enter(|world| world.now() < deadline && !world.links.is_cut(from, to)) {
                return Ok(());
            }
        }
        self.handle.sleep_until(deadline).await;
        Err(CallFailed::Unreachable)
    }
}

impl World {
    /// Draws when a call or a piece of a snapshot arrives; None if it is lost.
    fn draw_arrival(&mut self, from: Slot, to: Slot) -> Option<u64> {
        let now = self.now();
        self.links.send(now, from, to, self.generators.link(Choice::CallTime, from, to))
    }

    /// The machine of a peer; None if `member` does not know it.
    fn peer_of(&self, member: Slot, peer: MemberId) -> Option<Slot> {
        self.slot_of(peer)
            .filter(|&slot| slot != member && self.members[member].endpoint.transport.is_peer(peer))
    }

    /// Describes a link that should work and does not. Two running members that know each other need both streams,
    /// unless the link is cut, and the receiver's core must know that they are open.
    pub fn broken_link(&self) -> Option<String> {
        let runs = |member: &Slot| {
            self.has_booted(*member) && !self.is_paused(*member) && !self.is_stopping(*member)
        };
        let knows = |member: Slot, peer: Slot| self.peer_of(member, self.id_of(peer)).is_some();
        let members = || (0..self.len()).filter(runs);
        let mut pairs = members().flat_map(|from| members().map(move |to| (from, to)));
        pairs.find_map(|(from, to)| {
            if !knows(from, to) || !knows(to, from) || self.links.is_cut(from, to) {
                return None;
            }
            let is_open = |state: &State| matches!(state, State::Reading { .. }) && !self.is_dead(state);
            let streams = self.sockets_to(to, from).filter(|(_, state)| is_open(state)).count();
            if streams < Stream::ALL.len() {
                return Some(format!("m{} has {streams} of its two streams from m{}", to + 1, from + 1));
            }
            let is_linked = self.members[to].endpoint.linked.contains(&self.id_of(from));
            (!is_linked)
                .then(|| format!("m{} counts m{} as disconnected, but has its streams", to + 1, from + 1))
        })
    }
}
