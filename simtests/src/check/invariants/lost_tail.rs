//! A member that lost committed entries neither votes nor stands for election before it has them again, because it may
//! have forgotten a vote as well. This happens only on a disk that drops synced data.
use detcd_proto::raftpb::{Message, MessageType};
use detcd_runtime_sim::{Slot, World, observer};

pub struct NoVoteWithoutTail {
    /// The members that have reported a loss in their present life, and no recovery since.
    lost: Vec<bool>,
}

impl NoVoteWithoutTail {
    pub fn new(members: usize) -> NoVoteWithoutTail {
        NoVoteWithoutTail { lost: vec![false; members] }
    }

    // Not inlined, because the observer sees every message, and notes are few.
    #[inline(never)]
    fn noted(&mut self, member: Slot, line: &str) {
        // The level comes first.
        let text = line.split_once(' ').map_or(line, |(_, text)| text);
        self.lost[member] |= text.starts_with("the log ends before the commit index");
        self.lost[member] &= !text.starts_with("the log is whole again");
    }
}

/// A member that has lost committed entries sends a message.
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
        Booting { member } => { self.lost[member] = false; }
        Noted { member, line } => { self.noted(member, line) }
        Sending { from, message, .. } if self.lost[from] => { sending(from, message, world) }
    }
}
