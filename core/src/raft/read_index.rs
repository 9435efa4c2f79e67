//! ReadIndex: confirms that this member was still the leader after a read arrived. Ongaro's thesis §6.4, with etcd's
//! messages.
//!
//! A round is one heartbeat to every voter, with a unique context. Responses from a quorum prove leadership at the
//! start of the round, which covers all earlier reads but no later reads. All reads of a turn share a round.
use super::{Raft, Role, message};
use crate::{ClientError, MemberId, SeededBugs, seeded};
use alloc::{boxed::Box, collections::VecDeque, vec::Vec};
use bytes::Bytes;
use detcd_proto::raftpb::{Message, MessageType};

#[derive(Clone, Debug, Default)]
pub struct ReadRounds {
    /// The ReadIndex requests that wait for the next heartbeat round.
    waiting: Vec<ReadRequester>,
    rounds: VecDeque<ReadRound>,
    /// The number of the last ReadIndex round started in this term.
    last_round: u64,
}

#[derive(Clone, Debug)]
struct ReadRound {
    number: u64,
    /// The commit index when the round started, and so at least the commit index when any of its reads arrived.
    index: u64,
    requesters: Vec<ReadRequester>,
}

#[derive(Clone, Debug)]
enum ReadRequester {
    Local(u64),
    Remote { member: MemberId, context: Bytes },
}

impl ReadRounds {
    /// The latest ReadIndex round that a quorum has not confirmed yet.
    pub fn latest_pending_round(&self) -> Option<u64> {
        self.rounds.back().map(|round| round.number)
    }

    pub fn has_started_round(&self, round: u64) -> bool {
        round <= self.last_round
    }

    fn start_round(&mut self, index: u64, bugs: SeededBugs) -> u64 {
        // Not simulated: joining an open round, which only the seeded bug `ReadIndexCtxReuse` does.
        if seeded!(true, bugs, ReadIndexCtxReuse = self.rounds.is_empty()) {
            self.last_round += 1;
            self.rounds.push_back(ReadRound { number: self.last_round, index, requesters: Vec::new() });
        }
        let round = self.rounds.back_mut().expect("a round is open");
        round.index = index;
        round.requesters.append(&mut self.waiting);
        round.number
    }

    fn take_confirmed(&mut self, upto: u64) -> Vec<ReadRound> {
        let confirmed = self.rounds.partition_point(|round| round.number <= upto);
        self.rounds.drain(..confirmed).collect()
    }
}

impl Raft {
    /// Requests a read index: once it is applied, the state includes every write acknowledged before this call. The
    /// result arrives through `take_read_states` with the same `ctx`, or is lost. Never reuse a `ctx`, even for a retry
    /// or after a restart: a delayed response would be mistaken for the response to the new request.
    pub fn read_index(&mut self, ctx: u64) -> Result<(), ClientError> {
        seeded!(
            (),
            self.bugs,
            ReadWithoutReadIndex = {
                self.read_states.push((ctx, self.commit));
                return Ok(());
            }
        );
        match &mut self.role {
            Role::Leader(leader) => {
                leader.read_rounds.waiting.push(ReadRequester::Local(ctx));
                self.needs_flush = true;
            }
            Role::Follower(_) => {
                let leader = self.leader.ok_or(ClientError::NoLeader)?;
                let entries = message::read_index_entries(Bytes::copy_from_slice(&ctx.to_be_bytes()));
                self.send(Message { entries, ..message::to(MessageType::MsgReadIndex, leader) });
            }
            Role::PreCandidate(_) | Role::Candidate(_) => return Err(ClientError::NoLeader),
        }
        Ok(())
    }

    /// Queues a peer's ReadIndex request. A non-leader drops the request, and the peer retries.
    pub(super) fn handle_read_index(&mut self, from: MemberId, m: Box<Message>) {
        let Some(context) = message::read_context(&m) else {
            return self.refuse_message(from, "it asks for a read index without a context");
        };
        let requester = ReadRequester::Remote { member: MemberId(m.from), context };
        match &mut self.role {
            Role::Leader(leader) => seeded!(
                leader.read_rounds.waiting.push(requester),
                self.bugs,
                ReadWithoutReadIndex = self.respond_to_read(requester, self.commit)
            ),
            _ => self.refuse_message(from, "only a leader knows the read index"),
        }
    }

    /// Starts a ReadIndex round for queued reads, and responds to the reads that a quorum has confirmed. Reads wait
    /// until an entry of this term is committed, because the leader's commit index may be stale before that.
    pub(super) fn flush_reads(&mut self) {
        // Not simulated: another role, here and below; only `flush_leader` calls this.
        let Role::Leader(leader) = &mut self.role else { return };
        if seeded!(self.commit < leader.first_index, self.bugs, ReadIndexBeforeTermCommit = false) {
            return;
        }
        seeded!(
            (),
            self.bugs,
            LeaseReadNoDriftBound = {
                let waiting = core::mem::take(&mut leader.read_rounds.waiting);
                return waiting
                    .into_iter()
                    .for_each(|requester| self.respond_to_read(requester, self.commit));
            }
        );
        if !leader.read_rounds.waiting.is_empty() {
            let round = leader.read_rounds.start_round(self.commit, self.bugs);
            let voters = seeded!(
                self.membership.all_voters(),
                self.bugs,
                LearnerConfirmsRead = self.membership.all_members()
            );
            self.send_heartbeats(&voters, Some(message::read_round_context(self.ballot.term, round)));
        }
        let Role::Leader(leader) = &mut self.role else { return };
        if leader.read_rounds.rounds.is_empty() {
            return;
        }
        let (local_round, progress) = (leader.read_rounds.last_round, &leader.progress);
        let mut quorum_round = self.membership.quorum_value(|member| {
            if member == self.id {
                local_round
            } else {
                progress.get(member).map_or(0, |peer| peer.acked_read_round)
            }
        });
        seeded!(
            (),
            self.bugs,
            LearnerConfirmsRead = {
                let mut rounds: Vec<u64> =
                    progress.values().map(|peer| peer.acked_read_round).chain([local_round]).collect();
                rounds.sort_unstable();
                quorum_round = rounds.into_iter().nth_back(self.membership.voters.len() / 2).unwrap_or(0);
            }
        );
        for round in leader.read_rounds.take_confirmed(quorum_round) {
            for requester in round.requesters {
                self.respond_to_read(requester, round.index);
            }
        }
    }

    fn respond_to_read(&mut self, requester: ReadRequester, index: u64) {
        match requester {
            ReadRequester::Local(ctx) => self.read_states.push((ctx, index)),
            ReadRequester::Remote { member, context } => {
                let entries = message::read_index_entries(context);
                self.send(Message { index, entries, ..message::to(MessageType::MsgReadIndexResp, member) });
            }
        }
    }

    pub(super) fn handle_read_index_response(&mut self, m: &Message) {
        let context = message::read_context(m);
        if let Some(ctx) = context.and_then(|context| <[u8; 8]>::try_from(&context[..]).ok()) {
            self.read_states.push((u64::from_be_bytes(ctx), m.index));
        }
    }
}

crate::saved::saved!(struct ReadRounds { waiting, rounds, last_round });
crate::saved::saved!(struct ReadRound { number, index, requesters });
crate::saved::saved!(enum ReadRequester { 0 Local { 0: context } 1 Remote { member: member, context: context } });
