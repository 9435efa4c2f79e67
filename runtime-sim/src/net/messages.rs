//! Raft messages above the transport: the transcript, a check of what the transport delivers, and the faults that `Net`
//! permits although TCP has none of them. Messages are lost before the transport, and duplicated, reordered and
//! misdelivered after it.
use crate::{
    chance::Choice, event::Event, event::WorldEvent, links::Frame, slot::Slot, transcript::StableHasher,
    world::World,
};
use detcd_core::MemberId;
use detcd_driver::PeerEvent;
use detcd_proto::{
    Message as _,
    raftpb::{Entry, Message, MessageType},
};
use std::{collections::btree_map, hash::Hasher as _};

/// Limit on a member's unread arrivals. Further messages are dropped.
const ARRIVALS_MAX: usize = 4096;

impl World {
    pub(super) fn send(&mut self, from: Slot, to: Slot, message: Box<Message>) {
        let (bytes, sum) = (message.encoded_len() as u64, checksum(&message));
        let Message { r#type: kind, term, index, .. } = *message;
        self.record(&Event::Send { from, to, kind, term, index, bytes, sum });
        let link = self.links.of_mut(from, to);
        if link.loss_permille > 0
            && self.generators.link(Choice::MessageLoss, from, to).permille(link.loss_permille)
        {
            return self.lose(from, to, "lost", "net: message lost");
        }
        *link.undelivered.entry(sum).or_default() += 1;
        self.transport(from).send(message);
        self.run_commands(from, None);
    }

    /// The transport of `to` has decoded a message from the bytes of `from`.
    pub(super) fn decoded(&mut self, from: Slot, to: Slot, message: Box<Message>) {
        let frame = Frame { sum: checksum(&message), message };
        let link = self.links.of_mut(from, to);
        let btree_map::Entry::Occupied(mut undelivered) = link.undelivered.entry(frame.sum) else {
            let (kind, index) = (frame.message.r#type().as_str_name(), frame.message.index);
            let text = format!(
                "m{} receives a {kind} with index {index} that m{} did not send, or sent only once",
                to + 1,
                from + 1
            );
            return self.report_violation("wire", text);
        };
        *undelivered.get_mut() -= 1;
        if *undelivered.get() == 0 {
            undelivered.remove();
        }
        let (latency, in_order) = (link.latency, link.in_order);
        // Never duplicate a forwarded proposal: it would be proposed twice. Raft must tolerate all other duplicates.
        if link.repeat_permille > 0
            && self.generators.link(Choice::Repetition, from, to).permille(link.repeat_permille)
            && !is_proposal(&frame)
        {
            self.count("net: message repeated");
            let (delay, copy) =
                (latency.draw(self.generators.link(Choice::Repetition, from, to)), frame.clone());
            self.after(delay, move |world| world.deliver(from, to, copy));
        }
        if in_order {
            return self.deliver(from, to, frame);
        }
        let delay = latency.draw(self.generators.link(Choice::Reordering, from, to)) - latency.floor_ns;
        self.after(delay, move |world| world.deliver(from, to, frame));
    }

    #[cold]
    pub(super) fn lose(&mut self, from: Slot, to: Slot, why: &str, counted: &'static str) {
        self.record(&Event::Drop { from, to, why });
        self.count(counted);
    }

    /// A message reaches the end of its link, which may be clogged or cut by now.
    pub(super) fn deliver(&mut self, from: Slot, to: Slot, frame: Frame) {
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
        if !is_proposal(&frame) {
            self.links.of_mut(from, to).overhear(&frame);
        }
        if !self.is_up(to) {
            return;
        }
        let endpoint = self.endpoint(to);
        if endpoint.transport.is_removed(MemberId(frame.message.from)) {
            return self.lose(from, to, "removed", "net: removed member refused");
        }
        if endpoint.arrivals.len() >= ARRIVALS_MAX {
            return self.lose(from, to, "inbox full", "net: inbox full");
        }
        self.record(&Event::Deliver { from, to, kind: frame.message.r#type, sum: frame.sum });
        self.count("net: message delivered");
        self.tell(to, PeerEvent::Message(frame.message));
    }
}

fn is_proposal(frame: &Frame) -> bool {
    matches!(frame.message.r#type(), MessageType::MsgProp | MessageType::MsgBoundProp)
}

/// Covers every field, without the cost of encoding the message.
fn checksum(message: &Message) -> u64 {
    let Message {
        r#type,
        to,
        from,
        term,
        log_term,
        index,
        entries,
        commit,
        vote,
        snapshot,
        reject,
        reject_hint,
        context,
        responses,
        room,
        accepts_bound,
        mark,
    } = message;
    let mut hash = StableHasher::default();
    let bytes = |hash: &mut StableHasher, bytes: Option<&[u8]>| match bytes {
        Some(bytes) => hash.write(bytes),
        None => hash.write_u64(u64::MAX),
    };
    for number in [
        *r#type as u64,
        *to,
        *from,
        *term,
        *log_term,
        *index,
        *commit,
        *vote,
        u64::from(*reject),
        *reject_hint,
    ] {
        hash.write_u64(number);
    }
    bytes(&mut hash, context.as_deref());
    bytes(&mut hash, snapshot.as_ref().map(|snapshot| snapshot.encode_to_vec()).as_deref());
    for Entry { r#type, term, index, data } in entries {
        [*r#type as u64, *term, *index].into_iter().for_each(|number| hash.write_u64(number));
        bytes(&mut hash, data.as_deref());
    }
    room.iter().for_each(|room| hash.write(&room.encode_to_vec()));
    accepts_bound.iter().for_each(|accepts| hash.write_u64(u64::from(*accepts)));
    let marked = mark
        .iter()
        .flat_map(|it| [it.index, it.term, it.checksum.into(), it.revision as u64, it.is_disputed.into()]);
    marked.for_each(|number| hash.write_u64(number));
    responses.iter().for_each(|response| hash.write_u64(checksum(response)));
    hash.finish()
}
