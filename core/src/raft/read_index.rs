//! ReadIndex: proof that this member still led after a read was asked for. Ongaro's thesis 6.4, with etcd's messages.
//!
//! A round is one heartbeat to every voter with a context that was never used before. A voter's answer to a round proves
//! that this member led when the round was opened, hence for every earlier read too; it proves nothing for later ones.
//! All reads of a turn share a round.
use super::{Raft, Role, message};
use crate::{ClientError, MemberId, SeededBug, SeededBugs};
use alloc::{boxed::Box, collections::VecDeque, vec::Vec};
use bytes::Bytes;
use detcd_proto::raftpb::{Message, MessageType};

#[derive(Clone, Debug, Default)]
pub struct ReadRounds {
    /// The reads that are in no round yet.
    waiting: Vec<Asker>,
    rounds: VecDeque<Round>,
    /// The number of the last round opened in this term.
    opened: u64,
}

#[derive(Clone, Debug)]
struct Round {
    number: u64,
    /// The commit index when the round was opened: at least that of the moment of each read.
    index: u64,
    askers: Vec<Asker>,
}

#[derive(Clone, Debug)]
enum Asker {
    Here(u64),
    There { member: MemberId, context: Bytes },
}

impl ReadRounds {
    /// The latest round that still waits for its quorum.
    pub fn open_round(&self) -> Option<u64> {
        self.rounds.back().map(|round| round.number)
    }

    pub fn was_opened(&self, round: u64) -> bool {
        round <= self.opened
    }

    fn open(&mut self, index: u64, bugs: SeededBugs) -> u64 {
        let reuses_round = bugs.has(SeededBug::ReadIndexCtxReuse) && !self.rounds.is_empty();
        if !reuses_round {
            self.opened += 1;
            self.rounds.push_back(Round { number: self.opened, index, askers: Vec::new() });
        }
        let round = self.rounds.back_mut().expect("a round is open");
        round.index = index;
        round.askers.append(&mut self.waiting);
        round.number
    }

    fn take_confirmed(&mut self, upto: u64) -> Vec<Round> {
        let confirmed = self.rounds.partition_point(|round| round.number <= upto);
        self.rounds.drain(..confirmed).collect()
    }
}

impl Raft {
    /// Asks for an index such that a member that has applied it sees everything acknowledged before now. The answer comes
    /// by `take_reads` with the same `ctx`, or never: ask again with another `ctx`, one that this member has not used
    /// even before a restart, or a late answer to an old request would pass for an answer to the new one.
    pub fn read_index(&mut self, ctx: u64) -> Result<(), ClientError> {
        match &mut self.role {
            _ if self.bugs.has(SeededBug::ReadWithoutReadIndex) => self.reads.push((ctx, self.commit)),
            Role::Leader(leader) => {
                leader.read_rounds.waiting.push(Asker::Here(ctx));
                self.unsettled = true;
            }
            Role::Follower(_) => {
                let leader = self.leader.ok_or(ClientError::NoLeader)?;
                let entries = message::read_entry(Bytes::copy_from_slice(&ctx.to_be_bytes()));
                self.send(Message { entries, ..message::to(MessageType::MsgReadIndex, leader) });
            }
            Role::PreCandidate(_) | Role::Candidate(_) => return Err(ClientError::NoLeader),
        }
        Ok(())
    }

    /// A member that does not lead sends no answer; the other member asks again.
    pub(super) fn handle_read_index(&mut self, from: MemberId, m: Box<Message>) {
        let Some(context) = message::read_context(&m) else {
            return self.refuse(from, "it asks for a read index without a context");
        };
        let asker = Asker::There { member: MemberId(m.from), context };
        match &mut self.role {
            Role::Leader(_) if self.bugs.has(SeededBug::ReadWithoutReadIndex) => {
                self.answer_read(asker, self.commit)
            }
            Role::Leader(leader) => leader.read_rounds.waiting.push(asker),
            _ => self.refuse(from, "only a leader knows the read index"),
        }
    }

    /// Opens a round for the reads that wait, and answers those whose round a quorum has confirmed. Before an entry of
    /// this term is committed the leader does not know the commit index, so they wait.
    pub(super) fn settle_reads(&mut self) {
        let Role::Leader(leader) = &mut self.role else { return };
        if self.commit < leader.first_index && !self.bugs.has(SeededBug::ReadIndexBeforeTermCommit) {
            return;
        }
        if self.bugs.has(SeededBug::LeaseReadNoDriftBound) {
            let waiting = core::mem::take(&mut leader.read_rounds.waiting);
            return waiting.into_iter().for_each(|asker| self.answer_read(asker, self.commit));
        }
        let asks_learners = self.bugs.has(SeededBug::LearnerConfirmsRead);
        if !leader.read_rounds.waiting.is_empty() {
            let round = leader.read_rounds.open(self.commit, self.bugs);
            let voters = if asks_learners { self.membership.all() } else { self.membership.all_voters() };
            self.send_heartbeats(&voters, Some(message::round_context(self.ballot.term, round)));
        }
        let Role::Leader(leader) = &mut self.role else { return };
        if leader.read_rounds.rounds.is_empty() {
            return;
        }
        let (own, progress) = (leader.read_rounds.opened, &leader.progress);
        let mut reached = self.membership.reached(|member| {
            if member == self.id { own } else { progress.get(member).map_or(0, |peer| peer.confirmed_round) }
        });
        if asks_learners {
            let mut rounds: Vec<u64> =
                progress.values().map(|peer| peer.confirmed_round).chain([own]).collect();
            rounds.sort_unstable();
            reached = rounds.into_iter().nth_back(self.membership.voters.len() / 2).unwrap_or(0);
        }
        for round in leader.read_rounds.take_confirmed(reached) {
            for asker in round.askers {
                self.answer_read(asker, round.index);
            }
        }
    }

    fn answer_read(&mut self, asker: Asker, index: u64) {
        match asker {
            Asker::Here(ctx) => self.reads.push((ctx, index)),
            Asker::There { member, context } => {
                let entries = message::read_entry(context);
                self.send(Message { index, entries, ..message::to(MessageType::MsgReadIndexResp, member) });
            }
        }
    }

    pub(super) fn handle_read_index_response(&mut self, m: &Message) {
        let context = message::read_context(m);
        if let Some(ctx) = context.and_then(|context| <[u8; 8]>::try_from(&context[..]).ok()) {
            self.reads.push((u64::from_be_bytes(ctx), m.index));
        }
    }
}

crate::saved::saved!(struct ReadRounds { waiting, rounds, opened });
crate::saved::saved!(struct Round { number, index, askers });
crate::saved::saved!(enum Asker { 0 Here { 0: context } 1 There { member: member, context: context } });
