//! A test harness for one replica. By default, its disk writes complete instantly and its mock peers accept every
//! request.
use crate::paced::Paced;
use detcd_core::{
    ClientError, ClusterId, Config, Effect, Effects, Input, Member, MemberId, Moment, Reply, SeededBugs,
    Span, replica::Recovered, store::Keyspace, wal,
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
pub struct OneMember {
    pub config: Config,
    pub replica: Paced,
    pub now: Moment,
    pub replies: Vec<Reply>,
    pub errors: Vec<ClientError>,
    /// The whole WAL, as one segment.
    pub log: Vec<u8>,
    /// If set, WAL writes do not complete automatically: their numbers collect here until the test reports them as
    /// persisted.
    pub waits: Option<Vec<u64>>,
    /// Proposals that were forwarded to another leader.
    pub forwarded: Vec<InternalRaftRequest>,
    pub notes: Vec<String>,
    /// The keyspace of each `Effect::Spill` that the test has not completed yet.
    pub spills: Vec<Keyspace>,
    /// The indexes of requested checkpoints that the test has not completed yet.
    pub checkpoints: Vec<u64>,
    /// The reason of `Effect::Halt`.
    pub halted: Option<String>,
    /// The ID of a peer that never responds.
    pub silent: Option<u64>,
    /// If set, no peer responds.
    pub is_mute: bool,
}

impl OneMember {
    pub fn boot_with(members: u64, bugs: SeededBugs) -> OneMember {
        let founders = (1..=members).map(|id| member(id, "one")).collect();
        let config = Config { bugs, ..Config::new(member(1, "one"), ClusterId(1), founders) };
        OneMember::start(config, Vec::new())
    }

    pub fn start(config: Config, log: Vec<u8>) -> OneMember {
        let recovered = (!log.is_empty()).then(|| {
            let mut reader = wal::Reader::new(detcd_core::SeededBugs::NONE);
            reader.segment(wal::SegmentName::default(), &log, true).expect("it is whole");
            Recovered { checkpoint: None, log: reader.finish().expect("it is whole") }
        });
        let mut effects = Effects::default();
        let replica = Paced::boot(config.clone(), recovered, 1, Moment(1), &mut effects);
        let mut one = OneMember {
            config,
            replica,
            now: Moment(1),
            replies: Vec::new(),
            errors: Vec::new(),
            log,
            waits: None,
            forwarded: Vec::new(),
            notes: Vec::new(),
            spills: Vec::new(),
            checkpoints: Vec::new(),
            halted: None,
            silent: None,
            is_mute: false,
        };
        one.carry_out(effects);
        for _ in 0..40 {
            one.turn(Vec::new());
            one.now = one.now + Span::millis(100);
        }
        one
    }

    pub fn boot_again(self) -> OneMember {
        OneMember::start(self.config, self.log)
    }

    /// Runs one turn, and all follow-up turns that its effects cause.
    pub fn turn(&mut self, inputs: Vec<Input>) {
        let mut effects = Effects::default();
        self.replica.turn(self.now, inputs.into_iter(), &mut effects);
        self.carry_out(effects);
    }

    fn carry_out(&mut self, mut effects: Effects) {
        let mut heard = Vec::new();
        for effect in effects.drain() {
            match effect {
                Effect::Persist { upto, bytes, .. } => {
                    self.log.extend_from_slice(&bytes);
                    match &mut self.waits {
                        Some(waits) => waits.push(upto),
                        None => heard.push(Input::Persisted { upto }),
                    }
                }
                Effect::Reply { outcome, .. } => match outcome {
                    Ok(reply) => self.replies.push(reply),
                    Err(error) => self.errors.push(error),
                },
                Effect::Send { message, .. } => heard.extend(self.answered(&message)),
                Effect::Spill { keyspace } => self.spills.push(*keyspace),
                Effect::WriteCheckpoint { log_position, .. } => self.checkpoints.push(log_position.index),
                Effect::Halt { why } => self.halted = Some(why),
                Effect::Note(note) => self.notes.push(note.to_string()),
                _ => {}
            }
        }
        if !heard.is_empty() {
            self.turn(heard);
        }
    }

    /// The mock peer's response to `message`, if any.
    fn answered(&mut self, message: &Message) -> Option<Input> {
        if self.is_mute || self.silent == Some(message.to) {
            return None;
        }
        let answer = |kind: MessageType| Message {
            r#type: kind as i32,
            from: message.to,
            to: message.from,
            term: message.term,
            index: message.index + message.entries.len() as u64,
            ..Message::default()
        };
        let answer = match message.r#type() {
            MessageType::MsgPreVote => answer(MessageType::MsgPreVoteResp),
            MessageType::MsgVote => answer(MessageType::MsgVoteResp),
            MessageType::MsgApp => answer(MessageType::MsgAppResp),
            MessageType::MsgHeartbeat => answer(MessageType::MsgHeartbeatResp),
            MessageType::MsgProp => {
                let data = message.entries.iter().filter_map(|entry| entry.data.clone());
                self.forwarded.extend(data.map(|data| InternalRaftRequest::decode(data).expect("a request")));
                return None;
            }
            _ => return None,
        };
        Some(Input::Receive { from: MemberId(message.to), message: Box::new(answer) })
    }
}
