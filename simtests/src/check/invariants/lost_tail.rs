//! A member that lost committed entries neither votes nor campaigns before it has them again, because it may have
//! forgotten a vote as well. This happens only on a disk that drops synced data.
use detcd_proto::raftpb::{Message, MessageType};
use detcd_runtime_sim::{Slot, World, observer};
use detcd_testkit::shared::Shared;
use std::collections::BTreeSet;

#[derive(Clone, Default)]
pub struct NoVoteWithoutTail {
    /// The members that have reported a loss in their current life, and no recovery since.
    lost: Shared<BTreeSet<Slot>>,
}

impl NoVoteWithoutTail {
    pub fn has_lost_tail(&self, member: Slot) -> bool {
        self.lost.lock().contains(&member)
    }

    // Not inlined: the observer runs for every message, and log lines are rare.
    #[inline(never)]
    fn noted(&mut self, member: Slot, line: &str) {
        // Skip the log level.
        let text = line.split_once(' ').map_or(line, |(_, text)| text);
        if text.starts_with("the log ends before the commit index") {
            self.lost.lock().insert(member);
        } else if text.starts_with("the log is whole again") {
            self.lost.lock().remove(&member);
        }
    }
}

/// Checks a message from a member that has lost committed entries.
#[inline(never)]
fn sending(from: Slot, message: &Message, world: &mut World) {
    let promises = match MessageType::try_from(message.r#type) {
        Ok(MessageType::MsgVoteResp) => !message.reject,
        Ok(MessageType::MsgVote | MessageType::MsgPreVote) => true,
        _ => false,
    };
    if promises {
        let text = format!("m{} lost a part of its log, and takes part in an election", from + 1);
        world.report_violation("lost-tail", text);
    }
}

observer! {
    impl Observer for NoVoteWithoutTail (&mut self, world) {
        Booting { member } => { self.lost.lock().remove(&member); }
        Noted { member, line } => { self.noted(member, line) }
        Sending { from, message, .. } if self.has_lost_tail(from) => { sending(from, message, world) }
    }
}
