//! The driver's `Net` port: messages, calls, and how members learn that a connection is up or lost.
//!
//! Messages are encoded when they are sent, for the transcript, but arrive as they are: to decode each one costs much
//! time. Long streams are in `streams`.
use crate::{
    event::{Event, WorldEvent},
    links::Frame,
    mailbox::Mailbox,
    oneshot::oneshot,
    slot::Slot,
    transcript::StableHasher,
    world::{Life, Machine, Thread, World, WorldHandle},
};
use detcd_core::{Member, MemberId, checkpoint::Beginning};
use detcd_driver::{Arrival, CallFailed, Inbound, Net, PeerAnswer, PeerCall, StreamFailed, pipe::PipeOut};
use detcd_proto::{Message as _, raftpb};
use std::{
    future::{pending, poll_fn},
    sync::Arc,
    task::Poll,
};

/// How often a held-back call checks whether its link is still clogged, in nanoseconds.
pub(crate) const HELD_CHECK_NS: u64 = 5_000_000;

const CALL_TIMEOUT_NS: u64 = 5_000_000_000;

/// Without debug assertions, one of this many messages is decoded to check its encoding.
const CHECKED_SHARE: u64 = 64;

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
                world.link_peers(me, peers.iter().map(|peer| peer.id).collect(), removed);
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

    async fn recv(&self) -> Arrival {
        self.next_of(|machine| &mut machine.inbox).await
    }

    async fn call(&self, to: MemberId, call: PeerCall) -> Result<PeerAnswer, CallFailed> {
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
        skipped: Beginning,
        body: PipeOut,
    ) -> Result<(), StreamFailed> {
        self.send_stream(message, skipped, body).await
    }

    async fn next_stream(&self) -> Inbound {
        self.next_of(|machine| &mut machine.streams).await
    }
}

impl SimNet {
    /// Waits for the next item of one of this member's mailboxes. A dead member waits for ever.
    async fn next_of<T>(&self, mailbox: fn(&mut Machine) -> &mut Mailbox<T>) -> T {
        poll_fn(|cx| {
            self.handle.enter(|world| {
                if !world.is_alive(&self.life) {
                    return Poll::Pending;
                }
                mailbox(&mut world.members[self.life.member]).poll_next(cx)
            })
        })
        .await
    }

    /// Carries a request or its answer over a link. A loss is noticed only at the deadline.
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
    /// Draws when a call or a piece of a stream arrives; None if it is lost. It takes no room in the link's window.
    pub(crate) fn draw_arrival(&mut self, from: Slot, to: Slot) -> Option<u64> {
        let now = self.now();
        let at = self.links.send(now, from, to, false, &mut self.link_rng)[0]?;
        self.links.of_mut(from, to).arrived();
        Some(at)
    }

    fn send(&mut self, from: Slot, to: Slot, message: Box<raftpb::Message>) {
        let now = self.now();
        self.encoded.clear();
        message.encode(&mut self.encoded).expect("a growing buffer has room");
        let (bytes, sum) = (self.encoded.len() as u64, StableHasher::of(&self.encoded));
        if cfg!(debug_assertions) || sum.is_multiple_of(CHECKED_SHARE) {
            self.check_encoding(&message);
        }
        let raftpb::Message { r#type: kind, term, index, .. } = *message;
        self.record(&Event::Send { from, to, kind, term, index, bytes, sum });
        // A forwarded proposal that arrives twice is proposed twice. etcd's transport never repeats a message; the
        // others are repeated because Raft must tolerate it.
        let may_repeat = kind != raftpb::MessageType::MsgProp as i32;
        if !self.links.of(from, to).has_room() {
            return self.lose(from, to, "buffer full", "net: buffer full");
        }
        let [Some(at), again_at] = self.links.send(now, from, to, may_repeat, &mut self.link_rng) else {
            return if self.links.is_cut(from, to) {
                self.lose(from, to, "cut", "net: message cut off")
            } else {
                self.lose(from, to, "lost", "net: message lost")
            };
        };
        let frame = Frame { sum, message };
        let copy = again_at.map(|at| (at, frame.clone()));
        self.deliver_at(at, from, to, frame);
        if let Some((at, copy)) = copy {
            self.count("net: message repeated");
            self.deliver_at(at, from, to, copy);
        }
    }

    fn deliver_at(&mut self, at: u64, from: Slot, to: Slot, frame: Frame) {
        self.at(at, move |world| {
            world.links.of_mut(from, to).arrived();
            world.deliver(from, to, frame);
        });
    }

    #[cold]
    fn lose(&mut self, from: Slot, to: Slot, why: &str, counted: &'static str) {
        self.record(&Event::Drop { from, to, why });
        self.count(counted);
    }

    /// A member must not receive what the encoding would lose or change.
    fn check_encoding(&mut self, message: &raftpb::Message) {
        match raftpb::Message::decode(&self.encoded[..]) {
            Ok(decoded) if decoded == *message => {}
            Ok(_) => self.report_violation("wire", "a message is read back differently"),
            Err(error) => self.report_violation("wire", format!("a message cannot be read back: {error}")),
        }
    }

    /// A message reaches the end of its link, which may be clogged or cut by now.
    pub(crate) fn deliver(&mut self, from: Slot, to: Slot, frame: Frame) {
        if self.links.of(from, to).is_clogged() {
            self.count("net: message held back");
            if !self.links.of_mut(from, to).hold(frame) {
                self.record(&Event::Drop { from, to, why: "too much held back" });
            }
            return;
        }
        if self.links.is_cut(from, to) {
            return self.lose(from, to, "cut in flight", "net: message cut off in flight");
        }
        if let Some(stray) = self.links.of(from, to).stray {
            self.count("net: message misdelivered");
            self.arrive(from, stray, frame.clone());
        }
        self.arrive(from, to, frame);
    }

    /// A message reaches a machine.
    fn arrive(&mut self, from: Slot, to: Slot, frame: Frame) {
        if !self.is_up(to) {
            return self.lose(from, to, "nobody there", "net: message cut off in flight");
        }
        self.delay_ns = None;
        self.observe(&WorldEvent::Delivering { from, to, message: &frame.message });
        if let Some(delay) = self.delay_ns.take() {
            self.count("net: message late");
            self.after(delay, move |world| world.arrive(from, to, frame));
            return;
        }
        let kind = frame.message.r#type;
        if kind != raftpb::MessageType::MsgProp as i32 {
            self.links.of_mut(from, to).overhear(&frame);
        }
        if self.is_up(to) && self.rejects(from, to) {
            return;
        }
        if self.is_up(to) {
            self.learn_peer(to, from);
            self.record(&Event::Deliver { from, to, kind, sum: frame.sum });
            self.count("net: message delivered");
            if !self.members[to].inbox.push(Arrival::Message(frame.message)) {
                self.lose(from, to, "inbox full", "net: inbox full");
            }
        }
    }

    /// Whether `to` rejects the message because its sender was removed from the cluster. The sender is told, if the
    /// link back works.
    fn rejects(&mut self, from: Slot, to: Slot) -> bool {
        if !self.is_removed_for(to, self.id_of(from)) {
            return false;
        }
        self.lose(from, to, "removed", "net: removed member refused");
        if !self.links.is_cut(to, from) {
            let (life, by) = (self.life_of(from), self.id_of(to));
            let delay = 200_000 + self.link_rng.below(2_000_000);
            self.after(delay, move |world| {
                if world.life_of(from) == life && world.is_up(from) {
                    world.members[from].inbox.push(Arrival::Expelled(by));
                }
            });
        }
        true
    }

    /// A member that receives a message from a stranger can answer it from now on.
    fn learn_peer(&mut self, member: Slot, stranger: Slot) {
        if member != stranger && self.may_become_peer(member, stranger) {
            self.count("net: peer met that the log does not name yet");
            let mut peers = self.peers_of(member).to_vec();
            peers.push(stranger);
            self.set_peers_of(member, peers);
            self.connect_later(member, stranger);
        }
    }

    /// A member's configuration has changed: connections to new peers come up if they can, those to former ones close.
    fn link_peers(&mut self, member: Slot, configured: Vec<MemberId>, removed: &[MemberId]) {
        let peers = self.configure_peers(member, configured, removed);
        let old = self.set_peers_of(member, peers.clone());
        for &former in old.iter().filter(|former| !peers.contains(former)) {
            self.tell_link(member, former, false);
            // The removed member loses its connection too, and connects again.
            if self.is_removed_for(member, self.id_of(former)) && self.peers_of(former).contains(&member) {
                self.connect_later(former, member);
            }
        }
        for &peer in peers.iter().filter(|peer| !old.contains(peer)) {
            self.connect_later(member, peer);
            if self.peers_of(peer).contains(&member) {
                self.connect_later(peer, member);
            }
        }
    }

    /// The machine of a peer; None if `member` does not know it.
    pub(crate) fn peer_of(&self, member: Slot, peer: MemberId) -> Option<Slot> {
        self.slot_of(peer).filter(|slot| self.peers_of(member).contains(slot))
    }

    fn connect_later(&mut self, at: Slot, peer: Slot) {
        let life = self.life_of(at);
        let delay = 200_000 + self.link_rng.below(2_000_000);
        self.after(delay, move |world| {
            let is_connected = world.life_of(at) == life
                && world.is_up(at)
                && world.is_up(peer)
                && world.peers_of(at).contains(&peer)
                && !world.links.is_cut(at, peer);
            if is_connected && world.is_removed_for(peer, world.id_of(at)) {
                world.count("net: removed member refused");
                let by = world.id_of(peer);
                world.members[at].inbox.push(Arrival::Expelled(by));
            } else if is_connected {
                world.tell_link(at, peer, true);
            }
        });
    }

    /// Tells a member that its connection to a peer is up or lost.
    pub(crate) fn tell_link(&mut self, at: Slot, peer: Slot, up: bool) {
        self.record(&Event::Link { from: at, to: peer, up });
        let id = self.id_of(peer);
        self.members[at].inbox.push(if up { Arrival::Linked(id) } else { Arrival::Lost(id) });
    }

    /// Peers notice a death soon, late, or not at all if the connection stays half-open.
    pub(crate) fn peer_died(&mut self, peer: Slot) {
        for at in (0..self.len()).filter(|&at| at != peer) {
            self.disconnect_later(at, peer);
        }
    }

    fn disconnect_later(&mut self, at: Slot, peer: Slot) {
        if self.link_rng.permille(250) {
            self.count("net: half-open link");
            return;
        }
        let life = self.life_of(at);
        let delay = self.link_rng.below(300_000_000);
        self.after(delay, move |world| {
            if world.life_of(at) == life && world.is_up(at) && world.peers_of(at).contains(&peer) {
                world.tell_link(at, peer, false);
            }
        });
    }

    /// Cuts one direction.
    pub fn cut(&mut self, from: Slot, to: Slot) {
        if !self.links.is_cut(from, to) {
            self.record(&Event::Link { from, to, up: false });
            self.disconnect_later(from, to);
            self.disconnect_later(to, from);
        }
        self.links.cut(from, to);
    }

    /// Undoes one `cut`.
    pub fn mend(&mut self, from: Slot, to: Slot) {
        self.links.mend(from, to);
        if !self.links.is_cut(from, to) {
            self.connect_later(from, to);
        }
    }

    /// Makes every link as good as it was when the run began.
    pub fn heal_links(&mut self) {
        let cut: Vec<(Slot, Slot)> = (0..self.len())
            .flat_map(|from| (0..self.len()).map(move |to| (from, to)))
            .filter(|&(from, to)| self.links.is_cut(from, to))
            .collect();
        self.links.heal();
        self.unclog_all();
        for (from, to) in cut {
            self.connect_later(from, to);
        }
    }
}
