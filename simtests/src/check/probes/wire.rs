//! Probes for Raft messages.
use detcd_proto::raftpb::{Message, MessageType};
use detcd_runtime_sim::{Slot, World};

pub struct Wire {
    n: usize,
    members: Vec<Member>,
    /// Appends in flight between each pair of members.
    in_flight: Vec<usize>,
    /// Whether the last append of a pair was rejected.
    refused: Vec<bool>,
    max_inflight_messages: usize,
    /// The last leader, and its term.
    leader: Option<(Slot, u64)>,
    /// The newest term with a candidate, the first candidate, and the number of candidates.
    last_campaign: (u64, Slot, u64),
}

#[derive(Clone, Default)]
struct Member {
    /// The newest term in which the member sent a message.
    term: u64,
    /// The newest term in which the member led.
    led: u64,
    /// ReadIndex requests in this life since the last response.
    pending_reads: u64,
}

impl Wire {
    pub fn new(members: usize, max_inflight_messages: usize) -> Wire {
        Wire {
            n: members,
            members: vec![Member::default(); members],
            in_flight: vec![0; members * members],
            refused: vec![false; members * members],
            max_inflight_messages,
            leader: None,
            last_campaign: (0, 0, 0),
        }
    }

    pub fn sending(&mut self, from: Slot, to: Slot, message: &Message, world: &mut World) {
        let Ok(kind) = MessageType::try_from(message.r#type) else { return };
        let member = &mut self.members[from];
        if message.term > member.term
            && !matches!(kind, MessageType::MsgPreVote | MessageType::MsgPreVoteResp)
        {
            if member.led == member.term && member.term > 0 {
                world.count("seen: a leader learns of a newer term");
            }
            member.term = message.term;
        }
        let has_context = message.context.as_ref().is_some_and(|context| !context.is_empty());
        let what = match kind {
            MessageType::MsgApp => return self.append(from, to, message, world),
            MessageType::MsgAppResp if message.reject => {
                self.refused[to * self.n + from] = true;
                if message.log_term > 0 {
                    world.count("seen: append refused with a hint of a term");
                }
                "seen: append refused"
            }
            MessageType::MsgAppResp => "seen: append acknowledged",
            MessageType::MsgVote => {
                self.note_campaign(from, message.term, world);
                if has_context {
                    "seen: a vote is asked by order of the leader"
                } else {
                    "seen: a vote is asked"
                }
            }
            MessageType::MsgVoteResp if message.reject => "seen: vote refused",
            MessageType::MsgVoteResp => "seen: vote granted",
            MessageType::MsgPreVote => "seen: pre-vote asked",
            MessageType::MsgPreVoteResp if message.reject => "seen: pre-vote refused",
            MessageType::MsgPreVoteResp => "seen: pre-vote granted",
            MessageType::MsgHeartbeat if has_context => "seen: a round of reads begins",
            MessageType::MsgHeartbeat => "seen: heartbeat",
            MessageType::MsgHeartbeatResp if has_context => "seen: a round of reads is confirmed",
            MessageType::MsgHeartbeatResp => "seen: heartbeat answered",
            MessageType::MsgTimeoutNow => "seen: leadership handed over",
            MessageType::MsgProp | MessageType::MsgBoundProp => "seen: proposal forwarded",
            MessageType::MsgReadIndex => {
                let member = &mut self.members[from];
                member.pending_reads += 1;
                if member.pending_reads > 8 {
                    world.count("seen: a member has asked for a read index again and again");
                }
                "seen: read asked of the leader"
            }
            MessageType::MsgReadIndexResp => "seen: read answered by the leader",
            MessageType::MsgSnap => "seen: snapshot sent",
            _ => return,
        };
        world.count(what);
    }

    fn append(&mut self, from: Slot, to: Slot, message: &Message, world: &mut World) {
        let pair = from * self.n + to;
        let member = &mut self.members[from];
        let entries = message.entries.len();
        if message.term > member.led {
            member.led = message.term;
            world.count("seen: first append of a leader");
            let before = self.leader.replace((from, message.term));
            if let Some((leader, term)) = before {
                world.count(if leader == from {
                    "seen: the same member leads again"
                } else {
                    "seen: another member leads"
                });
                world.count(match message.term - term.min(message.term) {
                    0 | 1 => "seen: elected in the first term",
                    2 => "seen: elected in the second term",
                    _ => "seen: elected after several terms",
                });
            }
        }
        if entries > 0 {
            self.in_flight[pair] += 1;
        }
        let in_flight = self.in_flight[pair];
        let bytes: usize =
            message.entries.iter().map(|entry| entry.data.as_ref().map_or(0, |data| data.len())).sum();
        let mut seen = |when: bool, what: &'static str| {
            if when {
                world.count(what);
            }
        };
        seen(entries == 0, "seen: append without entries");
        seen(entries == 1, "seen: append of one entry");
        seen(entries > 1, "seen: append of several entries");
        seen(entries > 16, "seen: append of many entries");
        seen(bytes > 4096, "seen: append of several pages");
        seen(in_flight > 1 && entries > 0, "seen: several appends under way");
        seen(
            in_flight >= self.max_inflight_messages && entries > 0,
            "seen: as many appends under way as may be",
        );
        seen(
            message.entries.iter().any(|entry| entry.term < message.term),
            "seen: a leader sends entries of an earlier term",
        );
        seen(message.commit > message.index + entries as u64, "seen: commit beyond the entries of an append");
    }

    fn note_campaign(&mut self, slot: Slot, term: u64, world: &mut World) {
        if term > self.last_campaign.0 {
            if self.leader.is_some_and(|(_, led)| led < self.last_campaign.0) {
                world.count("seen: a term without a leader");
            }
            self.last_campaign = (term, slot, 1);
        } else if term == self.last_campaign.0 && slot != self.last_campaign.1 && self.last_campaign.2 == 1 {
            self.last_campaign.2 = 2;
            world.count("seen: two stand for election in one term");
        }
    }

    pub fn delivering(&mut self, from: Slot, to: Slot, message: &Message, world: &mut World) {
        let Ok(kind) = MessageType::try_from(message.r#type) else { return };
        if matches!(kind, MessageType::MsgAppResp) {
            self.acknowledged(from, to, message, world);
        }
        if matches!(kind, MessageType::MsgReadIndexResp) {
            let pending_reads = std::mem::take(&mut self.members[to].pending_reads);
            if pending_reads > 1 {
                world.count("seen: read answered after it was asked again");
            }
        }
        if message.term == 0 || message.term >= self.members[to].term {
            return;
        }
        world.count(match kind {
            MessageType::MsgApp => "seen: append of an earlier term arrives",
            MessageType::MsgHeartbeat => "seen: heartbeat of an earlier term arrives",
            MessageType::MsgAppResp => "seen: acknowledgement of an earlier term arrives",
            MessageType::MsgHeartbeatResp => "seen: heartbeat answer of an earlier term arrives",
            MessageType::MsgVote => "seen: candidate of an earlier term",
            MessageType::MsgVoteResp => "seen: vote of an earlier term arrives",
            MessageType::MsgPreVote | MessageType::MsgPreVoteResp => {
                "seen: pre-vote of an earlier term arrives"
            }
            _ => "seen: another message of an earlier term arrives",
        });
    }

    fn acknowledged(&mut self, from: Slot, to: Slot, message: &Message, world: &mut World) {
        let pair = to * self.n + from;
        if message.reject {
            self.in_flight[pair] = 0;
            return;
        }
        self.in_flight[pair] = self.in_flight[pair].saturating_sub(1);
        if std::mem::take(&mut self.refused[pair]) {
            world.count("seen: a refused member follows again");
        }
    }

    pub fn booting(&mut self, slot: Slot) {
        self.members[slot].pending_reads = 0;
        for other in 0..self.n {
            self.in_flight[slot * self.n + other] = 0;
        }
    }

    pub fn died(&self, slot: Slot, world: &mut World) {
        if self.leader.is_some_and(|(leader, _)| leader == slot) {
            world.count("seen: a leader dies");
        }
    }
}
