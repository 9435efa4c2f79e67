//! Faults of links, and what they do to the connections on them.
use super::{endpoint::State, packets::Packet};
use crate::{chance::Choice, event::Event, links::Frame, slot::Slot, world::World};

/// Probability that no socket notices a cut or a death, in thousandths.
const SILENT_PERMILLE: u64 = 250;
/// The longest time until sockets notice a cut or a death, in nanoseconds.
const NOTICE_NS_MAX: u64 = 300_000_000;

impl World {
    /// Cuts one direction. Most cuts reset their connections soon and reject new connections; the others are silent.
    pub fn cut(&mut self, from: Slot, to: Slot) {
        let was_cut = self.links.is_cut(from, to);
        self.links.cut(from, to);
        if was_cut {
            return;
        }
        self.record(&Event::Link { from, to, up: false });
        if let Some(delay) = self.draw_notice(from, to) {
            self.links.of_mut(from, to).rejects = true;
            self.after(delay, move |world| {
                if world.links.of(from, to).rejects {
                    world.reset_where(from, to, |_, state| matches!(state, State::Writing(_)));
                    world.reset_where(to, from, |_, state| matches!(state, State::Reading { .. }));
                }
            });
        }
    }

    /// Undoes one `cut`.
    pub fn mend(&mut self, from: Slot, to: Slot) {
        let was_cut = self.links.is_cut(from, to);
        self.links.mend(from, to);
        if was_cut {
            self.resume_link(from, to);
        }
    }

    /// Sets or clears a silent one-way cut that neither `mend` nor `heal_links` restores.
    pub fn set_severed(&mut self, from: Slot, to: Slot, is_severed: bool) {
        self.links.of_mut(from, to).severed = is_severed;
        self.resume_link(from, to);
    }

    /// Makes every link as good as it was when the run began.
    pub fn heal_links(&mut self) {
        self.links.heal();
        for from in 0..self.len() {
            for to in 0..self.len() {
                self.unclog(from, to);
                self.resume_link(from, to);
            }
        }
    }

    /// The time until sockets notice a fault; None if they do not.
    fn draw_notice(&mut self, from: Slot, to: Slot) -> Option<u64> {
        if self.generators.link(Choice::HalfOpen, from, to).permille(SILENT_PERMILLE) && !self.is_calm {
            self.count("net: half-open link");
            return None;
        }
        Some(self.generators.link(Choice::HalfOpen, from, to).below(NOTICE_NS_MAX))
    }

    /// Resets the sockets from `member` to `remote` that match `is_chosen`.
    fn reset_where(&mut self, member: Slot, remote: Slot, is_chosen: impl Fn(&World, &State) -> bool) {
        let chosen = self.sockets_to(member, remote).filter(|(_, state)| is_chosen(self, state));
        for socket in chosen.map(|(socket, _)| socket).collect::<Vec<_>>() {
            self.reset(socket);
        }
    }

    /// Once a link is no longer cut, releases its held packets. Connections that lost bytes are reset, or left
    /// half-open.
    fn resume_link(&mut self, from: Slot, to: Slot) {
        if self.links.is_cut(from, to) {
            return;
        }
        self.release_packets(from, to);
        if self.keeps_half_open && self.generators.link(Choice::HalfOpen, from, to).permille(SILENT_PERMILLE)
        {
            return;
        }
        let is_dead_writer =
            |world: &World, state: &State| matches!(state, State::Writing(_)) && world.is_dead(state);
        self.reset_where(from, to, is_dead_writer);
        self.reset_where(to, from, |world, state| {
            !matches!(state, State::Writing(_)) && world.is_dead(state)
        });
    }

    /// Delivers the held packets without a timer, so that no later packet of a stream overtakes them.
    fn release_packets(&mut self, from: Slot, to: Slot) {
        if self.links.of(from, to).is_clogged() {
            return;
        }
        for packet in std::mem::take(&mut self.links.of_mut(from, to).held_packets) {
            let is_abandoned = match packet {
                Packet::Dial { reader: client, .. } | Packet::Post { client, .. } => {
                    self.socket(client).is_none()
                }
                _ => false,
            };
            if !is_abandoned {
                self.pass(from, to, packet);
            }
        }
    }

    /// Closes a dead member's sockets. Peers notice soon, late or never. Unread requests fail immediately.
    pub(crate) fn close_endpoint(&mut self, member: Slot) {
        let mut endpoint = self.replace_endpoint(member);
        while let Some(packet) = endpoint.packets.pop() {
            match packet {
                Packet::Dial { reader: client, .. } | Packet::Post { client, .. } => self.reset(client),
                Packet::Chunk { writer, .. } => self.chunk_left(writer),
                _ => {}
            }
        }
        for peer in (0..self.len()).filter(|&peer| peer != member) {
            if let Some(delay) = self.draw_notice(member, peer) {
                self.after(delay, move |world| world.reset_where(peer, member, World::is_dead));
            }
        }
    }

    /// Holds back all traffic on this link until `unclog`.
    pub fn clog(&mut self, from: Slot, to: Slot) {
        self.links.of_mut(from, to).clog();
    }

    /// Undoes one `clog`. When no clog remains, the held traffic arrives immediately and in order.
    pub fn unclog(&mut self, from: Slot, to: Slot) {
        let held = self.links.of_mut(from, to).unclog();
        self.release(from, to, held);
        self.release_packets(from, to);
    }

    /// Starts copying the messages on this link, for [`World::repeat_overheard`].
    pub fn overhear(&mut self, from: Slot, to: Slot) {
        self.links.of_mut(from, to).listen();
    }

    /// Delivers the messages that `overhear` copied, in one burst.
    pub fn repeat_overheard(&mut self, from: Slot, to: Slot) {
        let echo = self.links.of_mut(from, to).take_echo();
        self.count_many("net: message repeated late", echo.len() as u64);
        self.release(from, to, echo);
    }

    fn release(&mut self, from: Slot, to: Slot, frames: Vec<Frame>) {
        for (i, frame) in frames.into_iter().enumerate() {
            self.after(1 + i as u64, move |world| world.deliver(from, to, frame));
        }
    }

    /// Cuts a member off from all others.
    pub fn isolate(&mut self, member: Slot) {
        for other in (0..self.len()).filter(|&other| other != member) {
            self.cut(member, other);
            self.cut(other, member);
        }
    }

    /// Undoes one `isolate`.
    pub fn reconnect(&mut self, member: Slot) {
        for other in (0..self.len()).filter(|&other| other != member) {
            self.mend(member, other);
            self.mend(other, member);
        }
    }

    /// Cuts both directions; only `noticing` learns that the connection is lost.
    pub fn cut_half_open(&mut self, noticing: Slot, other: Slot) {
        self.record(&Event::Link { from: noticing, to: other, up: false });
        for (from, to) in [(noticing, other), (other, noticing)] {
            self.links.cut(from, to);
        }
        self.reset_where(noticing, other, |_, _| true);
    }

    /// Resets both ends of the connections that `member` has dialled to `remote`, as when a proxy exits.
    pub fn reset_dialled(&mut self, member: Slot, remote: Slot) {
        self.reset_where(member, remote, |_, state| !matches!(state, State::Writing(_)));
        self.reset_where(remote, member, |_, state| matches!(state, State::Writing(_)));
    }

    /// Kills a member, and closes its connections immediately, as its kernel does.
    pub fn kill_process(&mut self, member: Slot) {
        self.crash(member);
        (0..self.len()).for_each(|peer| self.reset_where(peer, member, World::is_dead));
    }

    /// Makes both directions reject all connections immediately, until `heal_links`.
    pub fn reject_between(&mut self, one: Slot, other: Slot) {
        for (from, to) in [(one, other), (other, one)] {
            self.links.cut(from, to);
            self.links.of_mut(from, to).rejects = true;
            self.reset_dialled(from, to);
        }
    }

    /// Delays the message that is being delivered. Only for observers of a delivery.
    pub fn delay_delivery(&mut self, ns: u64) {
        self.delay_ns = Some(ns);
    }
}
