//! Election safety: at most one leader per term (Raft paper, section 5.2 and figure 3).

use detcd_proto::raftpb::{Message, MessageType};
use detcd_runtime_sim::{Slot, World, observer};
use std::collections::BTreeMap;

/// Whether only a leader sends such a message.
pub fn is_of_leader(message: &Message) -> bool {
    matches!(
        MessageType::try_from(message.r#type),
        Ok(MessageType::MsgApp
            | MessageType::MsgHeartbeat
            | MessageType::MsgSnap
            | MessageType::MsgTimeoutNow)
    )
}

/// A member leads a term if it sends that term's entries or heartbeats.
#[derive(Default)]
pub struct OneLeaderPerTerm {
    leaders: BTreeMap<u64, Slot>,
    is_forced: Option<Box<dyn Fn(Slot) -> bool + Send>>,
}

impl OneLeaderPerTerm {
    /// The invariant for a cluster that may go on with one surviving member.
    pub fn of_changing(is_forced: impl Fn(Slot) -> bool + Send + 'static) -> OneLeaderPerTerm {
        OneLeaderPerTerm { is_forced: Some(Box::new(is_forced)), ..OneLeaderPerTerm::default() }
    }

    /// A forced cluster is a new one. Its member may never have heard of the last terms of the lost members.
    fn booting(&mut self, member: Slot) {
        if self.is_forced.as_ref().is_some_and(|is_forced| is_forced(member)) {
            self.leaders.retain(|_, leader| *leader == member);
        }
    }

    fn sending(&mut self, from: Slot, message: &Message, world: &mut World) {
        if !is_of_leader(message) {
            return;
        }
        match self.leaders.get(&message.term) {
            Some(&leader) if leader == from => {}
            Some(&leader) => {
                let text = format!("m{} and m{} both lead in term {}", leader + 1, from + 1, message.term);
                world.report_violation("one-leader-per-term", text);
            }
            None => {
                world.count("raft: leader elected");
                self.leaders.insert(message.term, from);
            }
        }
    }
}

observer! {
    impl Observer for OneLeaderPerTerm (&mut self, world) {
        Sending { from, message, .. } => { self.sending(from, message, world) }
        Booting { member } => { self.booting(member) }
    }
}
