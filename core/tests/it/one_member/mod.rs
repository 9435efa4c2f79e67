//! A test harness for one replica. By default, its disk writes complete instantly and its mock peers accept every
//! request.
use crate::paced::PacedReplica;
use detcd_core::{
    ClientError, ClusterId, Config, Effect, Effects, Input, Member, MemberId, Moment, Reply, SeededBugs,
    Span, replica::RecoveredData, wal,
};
use detcd_proto::{
    Message as _,
    etcdserverpb::InternalRaftRequest,
    raftpb::{Message, MessageType},
};

pub fn member(id: u64, name: &str) -> Member {
    Member {
        id: MemberId(id),
        name: name.to_string(),
        peer_urls: vec![format!("http://127.0.0.{id}:2380")],
        client_urls: Vec::new(),
        is_learner: false,
    }
}

/// The replica of member 1, either alone or with two mock peers that grant every vote and ack every append.
pub struct ReplicaHarness {
    pub config: Config,
    pub replica: PacedReplica,
    pub now: Moment,
    pub replies: Vec<Reply>,
    pub errors: Vec<ClientError>,
    /// The whole WAL, as one segment.
    pub wal: Vec<u8>,
    /// If set, WAL writes do not complete automatically: their numbers collect here until the test reports them as
    /// persisted.
    pub held_writes: Option<Vec<u64>>,
    /// Proposals that were forwarded to another leader.
    pub forwarded_proposals: Vec<InternalRaftRequest>,
    pub notes: Vec<String>,
    /// The indexes of requested checkpoints that the test has not completed yet.
    pub pending_checkpoints: Vec<u64>,
    /// The reason of `Effect::Halt`.
    pub halt_reason: Option<String>,
    /// The ID of a peer that never responds.
    pub silent_peer: Option<u64>,
    /// If set, no peer responds.
    pub are_all_peers_silent: bool,
}

impl ReplicaHarness {
    pub fn boot_with(members: u64, bugs: SeededBugs) -> ReplicaHarness {
        let initial_members = (1..=members).map(|id| member(id, "one")).collect();
        let config = Config { bugs, ..Config::new(member(1, "one"), ClusterId(1), initial_members) };
        ReplicaHarness::start(config, Vec::new())
    }

    pub fn start(config: Config, wal: Vec<u8>) -> ReplicaHarness {
        let recovered = (!wal.is_empty()).then(|| {
            let mut reader = wal::Reader::new(detcd_core::SeededBugs::NONE);
            reader.read_segment(wal::SegmentName::default(), &wal, true).expect("it is whole");
            RecoveredData { checkpoint: None, wal: reader.finish().expect("it is whole") }
        });
        let mut effects = Effects::default();
        let replica = PacedReplica::boot(config.clone(), recovered, 1, Moment(1), &mut effects);
        let mut harness = ReplicaHarness {
            config,
            replica,
            now: Moment(1),
            replies: Vec::new(),
            errors: Vec::new(),
            wal,
            held_writes: None,
            forwarded_proposals: Vec::new(),
            notes: Vec::new(),
            pending_checkpoints: Vec::new(),
            halt_reason: None,
            silent_peer: None,
            are_all_peers_silent: false,
        };
        harness.execute_effects(effects);
        for _ in 0..40 {
            harness.turn(Vec::new());
            harness.now = harness.now + Span::millis(100);
        }
        harness
    }

    pub fn restart(self) -> ReplicaHarness {
        ReplicaHarness::start(self.config, self.wal)
    }

    /// Runs one turn, and all follow-up turns that its effects cause.
    pub fn turn(&mut self, inputs: Vec<Input>) {
        let mut effects = Effects::default();
        self.replica.turn(self.now, inputs.into_iter(), &mut effects);
        self.execute_effects(effects);
    }

    fn execute_effects(&mut self, mut effects: Effects) {
        let mut next_inputs = Vec::new();
        for effect in effects.drain() {
            match effect {
                Effect::Persist { upto, bytes, .. } => {
                    self.wal.extend_from_slice(&bytes);
                    match &mut self.held_writes {
                        Some(held_writes) => held_writes.push(upto),
                        None => next_inputs.push(Input::Persisted { upto }),
                    }
                }
                Effect::Reply { outcome, .. } => match outcome {
                    Ok(reply) => self.replies.push(reply),
                    Err(error) => self.errors.push(error),
                },
                Effect::Send { message, .. } => next_inputs.extend(self.peer_response(&message)),
                Effect::WriteCheckpoint { log_position, .. } => {
                    self.pending_checkpoints.push(log_position.index)
                }
                Effect::Halt { why } => self.halt_reason = Some(why),
                Effect::Note(note) => self.notes.push(note.to_string()),
                _ => {}
            }
        }
        if !next_inputs.is_empty() {
            self.turn(next_inputs);
        }
    }

    /// The mock peer's response to `message`, if any.
    fn peer_response(&mut self, message: &Message) -> Option<Input> {
        if self.are_all_peers_silent || self.silent_peer == Some(message.to) {
            return None;
        }
        let response = |kind: MessageType| Message {
            r#type: kind as i32,
            from: message.to,
            to: message.from,
            term: message.term,
            index: message.index + message.entries.len() as u64,
            ..Message::default()
        };
        let response = match message.r#type() {
            MessageType::MsgPreVote => response(MessageType::MsgPreVoteResp),
            MessageType::MsgVote => response(MessageType::MsgVoteResp),
            MessageType::MsgApp => response(MessageType::MsgAppResp),
            MessageType::MsgHeartbeat => response(MessageType::MsgHeartbeatResp),
            MessageType::MsgProp => {
                let data = message.entries.iter().filter_map(|entry| entry.data.clone());
                self.forwarded_proposals
                    .extend(data.map(|data| InternalRaftRequest::decode(data).expect("a request")));
                return None;
            }
            _ => return None,
        };
        Some(Input::Receive { from: MemberId(message.to), message: Box::new(response) })
    }
}
