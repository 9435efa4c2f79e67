//! A member never votes for a candidate that lacks a committed entry which the member has acknowledged, whatever has
//! happened to its disk since (Raft paper §5.4.1). The check uses only messages, so it depends on no WAL parser.
use detcd_proto::raftpb::{Message, MessageType};
use detcd_runtime_sim::{Slot, World, observer};
use std::collections::BTreeMap;

/// The term and index of an entry. The log with the greater last position is more up to date.
type Position = (u64, u64);

#[derive(Default)]
pub struct NoForgetfulVote {
    /// The leader of each term.
    leaders: BTreeMap<u64, Leader>,
    /// The highest index that a member has acknowledged before it was committed, by member and term.
    acknowledged: BTreeMap<(Slot, u64), u64>,
    /// The end of a candidate's log, by its ID and term.
    candidates: BTreeMap<(u64, u64), Position>,
}

#[derive(Default)]
struct Leader {
    /// The index of the first entry of its own term that the leader has sent.
    first: Option<u64>,
    commit: u64,
}

impl NoForgetfulVote {
    /// Records an outgoing message. Returns a violation if it is an illegal vote.
    fn sending(&mut self, from: Slot, message: &Message) -> Option<String> {
        let term = message.term;
        match MessageType::try_from(message.r#type).ok()? {
            MessageType::MsgApp | MessageType::MsgHeartbeat => {
                let leader = self.leaders.entry(term).or_default();
                leader.commit = leader.commit.max(message.commit);
                let own = message.entries.iter().find(|entry| entry.term == term).map(|entry| entry.index);
                leader.first = leader.first.into_iter().chain(own).min();
                None
            }
            // An entry that is known to be committed may be acknowledged before it is on the disk.
            MessageType::MsgAppResp if !message.reject && message.index > self.leaders.get(&term)?.commit => {
                let index = self.acknowledged.entry((from, term)).or_default();
                *index = message.index.max(*index);
                None
            }
            MessageType::MsgVote => {
                let end = (message.log_term, message.index);
                // A candidate that crashes before its term is durable can campaign in that term again.
                let known = self.candidates.entry((message.from, term)).or_default();
                *known = end.max(*known);
                self.lacks(from, term, end)
            }
            MessageType::MsgVoteResp if !message.reject => {
                self.lacks(from, term, *self.candidates.get(&(message.to, term))?)
            }
            _ => None,
        }
    }

    /// Returns a violation if `voter` must not vote in `term` for a candidate whose log ends at `end`.
    fn lacks(&self, voter: Slot, term: u64, end: Position) -> Option<String> {
        let committed =
            self.acknowledged.range((voter, 0)..(voter, term)).filter_map(|(&(_, term), &index)| {
                let leader = self.leaders.get(&term)?;
                let index = index.min(leader.commit);
                (index >= leader.first?).then_some((term, index))
            });
        let held = committed.max().filter(|held| *held > end)?;
        Some(format!(
            "m{} votes in term {term} for a log that ends with entry {} of term {}, and has acknowledged entry {} of \
             term {}, which is committed",
            voter + 1,
            end.1,
            end.0,
            held.1,
            held.0
        ))
    }

    fn check(&mut self, from: Slot, message: &Message, world: &mut World) {
        if let Some(text) = self.sending(from, message) {
            world.report_violation("forgetful-vote", text);
        }
    }
}

observer! {
    impl Observer for NoForgetfulVote (&mut self, world) {
        Sending { from, message, .. } => { self.check(from, message, world) }
        // The machine has another member now, and `--force-new-cluster` can repeat terms.
        Wiped { .. } => { *self = NoForgetfulVote::default(); }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_proto::raftpb::Entry;

    fn message(kind: MessageType, term: u64) -> Message {
        Message { r#type: kind as i32, term, ..Message::default() }
    }

    /// m2 acknowledges entry 9 of term 2, whose leader commits up to `commit`. Then it votes for m3 with this log.
    fn vote(commit: u64, (log_term, index): Position) -> Option<String> {
        let mut rule = NoForgetfulVote::default();
        let entries = (5..=9).map(|index| Entry { term: 2, index, ..Entry::default() }).collect();
        let before = [
            (0, Message { entries, commit: 4, ..message(MessageType::MsgApp, 2) }),
            (1, Message { index: 9, ..message(MessageType::MsgAppResp, 2) }),
            (0, Message { commit, ..message(MessageType::MsgHeartbeat, 2) }),
            (2, Message { from: 3, log_term, index, ..message(MessageType::MsgVote, 3) }),
        ];
        for (from, message) in before {
            assert_eq!(rule.sending(from, &message), None);
        }
        rule.sending(1, &Message { to: 3, ..message(MessageType::MsgVoteResp, 3) })
    }

    #[test]
    fn a_vote_for_a_log_without_a_committed_entry_is_a_violation() {
        assert!(vote(9, (2, 8)).is_some());
        assert!(vote(5, (1, 20)).is_some());
    }

    #[test]
    fn entries_that_are_not_committed_bind_no_vote() {
        assert_eq!(vote(9, (2, 9)), None);
        assert_eq!(vote(7, (2, 7)), None);
        assert_eq!(vote(4, (1, 4)), None);
    }
}
