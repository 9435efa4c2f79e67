//! ReadIndex: confirms that this member was still the leader after a read arrived. Ongaro's thesis §6.4, with etcd's
//! messages.
//!
//! A round is one heartbeat to every voter, with a unique context. Responses from a quorum prove leadership at the
//! start of the round, which covers all earlier reads but no later reads. All reads of a turn share a round.
use super::{Raft, Role, message};
use crate::{ClientError, MemberId, SeededBug, SeededBugs};
use alloc::{boxed::Box, collections::VecDeque, vec::Vec};
use bytes::Bytes;
use detcd_proto::raftpb::{Message, MessageType};

#[derive(Clone, Debug, Default)]
pub struct ReadRounds {
    /// The ReadIndex requests that wait for the next heartbeat round.
    waiting: Vec<Asker>,
    rounds: VecDeque<Round>,
    /// The number of the last ReadIndex round started in this term.
    opened: u64,
}

#[derive(Clone, Debug)]
struct Round {
    number: u64,
    /// The commit index when the round started, and so at least the commit index when any of its reads arrived.
    index: u64,
    askers: Vec<Asker>,
}

#[derive(Clone, Debug)]
enum Asker {
    Here(u64),
    There { member: MemberId, context: Bytes },
}

impl ReadRounds {
    /// The latest ReadIndex round that a quorum has not confirmed yet.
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
    /// Requests a read index: once it is applied, the state includes every write acknowledged before this call. The
    /// result arrives through `take_read_states` with the same `ctx`, or is lost. Never reuse a `ctx`, even for a retry
    /// or after a restart: a delayed response would be mistaken for the response to the new request.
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

    /// Queues a peer's ReadIndex request. A non-leader drops the request, and the peer retries.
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

    /// Starts a ReadIndex round for queued reads, and responds to the reads that a quorum has confirmed. Reads wait
    /// until an entry of this term is committed, because the leader's commit index may be stale before that.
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
