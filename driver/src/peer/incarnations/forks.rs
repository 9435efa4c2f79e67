//! Notices a peer that has committed other entries than this member, as after a majority's disks were rolled back.
//!
//! A copy of a directory keeps its incarnation, and reuses terms, so Raft would splice the two logs. Each message
//! therefore has a *mark* of a committed entry. The member whose log is longer can compare it, and from then on marks
//! its own entry at that index, so that the peer sees the fork too.
use detcd_core::{MemberId, crc32c, raft::Raft, wal::BOOTSTRAP_TERM};
use detcd_proto::raftpb::{LogMark, Message, MessageType};
use std::collections::BTreeMap;

// Not in `Limits` (2 constants): part of a format, or a unit.
/// A request's unique ID is within this distance of one of its ends.
const SUMMED_BYTES: usize = 128;
/// The first entry of a term is empty, and so the same in any history. A mark skips up to this many.
const EMPTY_ENTRIES_MAX: u64 = 8;

#[derive(Clone, Copy)]
pub struct Fork {
    own: LogMark,
    pub theirs: LogMark,
}

#[derive(Default)]
pub struct Forks {
    pub by_peer: BTreeMap<MemberId, Fork>,
    /// The next marks for peers that remember a fork with an earlier directory of this member.
    echoes: BTreeMap<MemberId, LogMark>,
    /// A commit index, and its [`newest_mark`].
    newest: (u64, LogMark),
}

/// `None` if the entry is not in memory.
fn mark_at(raft: &Raft, index: u64) -> Option<LogMark> {
    let data = raft.entry(index).and_then(|entry| entry.data.as_deref()).unwrap_or_default();
    let len = data.len().min(SUMMED_BYTES);
    let checksum = crc32c::chain(crc32c::checksum(&data[..len]), &data[data.len() - len..]);
    Some(LogMark { index, term: raft.entry_term(index)?, checksum, ..LogMark::default() })
}

fn newest_mark(raft: &Raft) -> LogMark {
    let indexes = (raft.commit().saturating_sub(EMPTY_ENTRIES_MAX)..=raft.commit()).rev();
    let with_data = indexes.filter_map(|index| mark_at(raft, index)).find(|mark| mark.checksum != 0);
    with_data.or_else(|| mark_at(raft, raft.commit())).unwrap_or_default()
}

impl Forks {
    /// Returns false if the message must not be sent.
    pub fn mark(&mut self, raft: &Raft, revision: i64, message: &mut Message) -> bool {
        let (peer, fork) = (MemberId(message.to), self.by_peer.get(&MemberId(message.to)));
        // etcd passes a proposal on under its own ID.
        if message.r#type() != MessageType::MsgProp {
            let pinned =
                fork.map(|fork| LogMark { is_disputed: fork.own.index == fork.theirs.index, ..fork.own });
            if self.newest.0 != raft.commit() {
                self.newest = (raft.commit(), newest_mark(raft));
            }
            let mark = pinned.or(self.echoes.remove(&peer)).unwrap_or(self.newest.1);
            message.mark = Some(Box::new(LogMark { revision, ..mark }));
        }
        fork.is_none() || message.r#type() != MessageType::MsgApp
    }

    /// Strips and compares the message's mark. Returns the fork with its sender, if there is one.
    pub fn check(&mut self, raft: &Raft, message: &mut Message) -> Option<Fork> {
        let peer = MemberId(message.from);
        let known = self.by_peer.get(&peer).copied();
        let Some(theirs) = message.mark.take().map(|mark| *mark) else { return known };
        // A leader has every entry that was committed up to its term.
        let must_have = theirs.index <= raft.commit()
            || raft.is_leader() && theirs.term <= raft.term() && is_follower_of(raft, message);
        let pinned = known.map(|fork| fork.own).filter(|own| own.index == theirs.index);
        let own = pinned.or_else(|| must_have.then(|| mark_at(raft, theirs.index))?);
        let differs = match own {
            // Each founder writes the first entries by itself.
            _ if theirs.term <= BOOTSTRAP_TERM => false,
            Some(own) if own.term != theirs.term => true,
            Some(own) if theirs.checksum != 0 && (own.checksum != 0 || raft.entry(own.index).is_some()) => {
                own.checksum != theirs.checksum
            }
            None if must_have && theirs.index > raft.last_index() => true,
            // Only another data directory has committed less than before.
            _ if known.is_some_and(|fork| theirs.index >= fork.theirs.index) => return known,
            _ => false,
        };
        if !differs {
            self.by_peer.remove(&peer);
            // Not simulated: a disputed mark that matches this member's own entry.
            self.echoes.extend(own.filter(|_| theirs.is_disputed).map(|own| (peer, own)));
            return None;
        }
        let own = own.filter(|own| own.index <= raft.commit()).unwrap_or_else(|| newest_mark(raft));
        self.by_peer.insert(peer, Fork { own, theirs });
        Some(Fork { own, theirs })
    }
}

fn is_follower_of(raft: &Raft, message: &Message) -> bool {
    message.term == raft.term()
        && matches!(message.r#type(), MessageType::MsgAppResp | MessageType::MsgHeartbeatResp)
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_core::{Moment, Rng, SeededBugs, Span, raft::RaftSetup};
    use detcd_proto::raftpb::{ConfState, Entry, HardState};

    /// A member that has committed one entry for each letter.
    fn member(id: u64, log: &str) -> (u64, Raft, Forks) {
        let entry =
            |(letter, index)| Entry { index, term: 2, data: Some(vec![letter].into()), ..Entry::default() };
        let setup = RaftSetup {
            id: MemberId(id),
            conf_state: ConfState { voters: vec![1, 2, 3], ..ConfState::default() },
            hard_state: HardState { term: 2, vote: 0, commit: log.len() as u64 },
            entries: log.bytes().zip(1..).map(entry).collect(),
            base: (0, 0),
            applied: 0,
            heartbeat_interval: Span::millis(100),
            election_timeout: Span::secs(1),
            pre_vote: true,
            binds_proposals: true,
            max_message_bytes: 100,
            max_inflight_messages: 1,
            max_uncommitted_bytes: 100,
            bugs: SeededBugs::NONE,
            rng: Rng::from_seed(id),
        };
        (id, Raft::new(setup, Moment(0)), Forks::default())
    }

    fn shows_fork(from: &mut (u64, Raft, Forks), to: &mut (u64, Raft, Forks)) -> bool {
        let mut message =
            Message { r#type: MessageType::MsgPreVote.into(), from: from.0, to: to.0, ..Message::default() };
        assert!(from.2.mark(&from.1, 1, &mut message));
        to.2.check(&to.1, &mut message).is_some()
    }

    #[test]
    fn a_fork_clears_although_the_repaired_peer_has_moved_on() {
        let (mut kept, mut forked, mut repaired) = (member(1, "ab"), member(2, "axy"), member(2, "abcd"));
        assert!(!shows_fork(&mut forked, &mut kept), "the shorter log cannot compare");
        assert!(shows_fork(&mut kept, &mut forked) && shows_fork(&mut forked, &mut kept));
        assert!(shows_fork(&mut repaired, &mut kept), "a later entry proves nothing");
        assert!(!shows_fork(&mut kept, &mut repaired) && !shows_fork(&mut repaired, &mut kept));
    }
}
