//! Linearizable reads of a follower, and a change of the leader.
use crate::one_member::member;
use detcd_core::{
    ClientError, ClusterId, Config, Effect, Effects, Input, MemberId, Moment, Outcome, Replica, SeededBugs,
    Ticket,
};
use detcd_proto::raftpb::{Entry, Message, MessageType};

const NOW: Moment = Moment(1);

/// Member 2 of a three-member cluster. The test mocks its peers.
struct Follower {
    replica: Replica,
    sent: Vec<Message>,
    replies: Vec<(Ticket, Outcome)>,
}

impl Follower {
    fn boot(bugs: SeededBugs) -> Follower {
        let members = (1..=3).map(|id| member(id, "")).collect();
        let config = Config { bugs, ..Config::new(member(2, ""), ClusterId(1), members) };
        let mut effects = Effects::default();
        let replica = Replica::boot(config, None, 1, NOW, &mut effects);
        let mut follower = Follower { replica, sent: Vec::new(), replies: Vec::new() };
        follower.carry_out(effects);
        follower
    }

    /// Runs one turn and all follow-up turns. Disk writes complete instantly.
    fn turn(&mut self, inputs: Vec<Input>) {
        let mut effects = Effects::default();
        let wake = self.replica.turn(NOW, inputs.into_iter(), &mut effects);
        self.carry_out(effects);
        if wake.is_some_and(|wake| wake <= NOW) {
            self.turn(Vec::new());
        }
    }

    /// The `MsgReadIndex` messages that the follower has sent.
    fn questions(&self) -> Vec<&Message> {
        let asks = |message: &&Message| message.r#type == MessageType::MsgReadIndex as i32;
        self.sent.iter().filter(asks).collect()
    }

    fn carry_out(&mut self, mut effects: Effects) {
        let mut persisted = None;
        for effect in effects.drain() {
            match effect {
                Effect::Persist { upto, .. } => persisted = Some(upto),
                Effect::Reply { ticket, outcome } => self.replies.push((ticket, outcome)),
                Effect::Send { message, .. } => self.sent.push(*message),
                _ => {}
            }
        }
        if let Some(upto) = persisted {
            self.turn(vec![Input::Persisted { upto }]);
        }
    }
}

fn from(leader: u64, term: u64, kind: MessageType, entries: Vec<Entry>) -> Input {
    let message = Message { r#type: kind as i32, from: leader, to: 2, term, entries, ..Message::default() };
    Input::Receive { from: MemberId(leader), message: Box::new(message) }
}

/// Returns a follower with one read in flight and another queued for the next ReadIndex round, and the leader's
/// undelivered response to the first.
fn two_reads(bugs: SeededBugs) -> (Follower, Input) {
    let mut follower = Follower::boot(bugs);
    follower.turn(vec![from(1, 2, MessageType::MsgHeartbeat, Vec::new())]);
    follower.turn(vec![Input::ReadPoint { ticket: Ticket(1) }]);
    follower.turn(vec![Input::ReadPoint { ticket: Ticket(2) }]);
    assert!(follower.replies.is_empty());
    let [question] = &follower.questions()[..] else { panic!("one round at a time") };
    let answer = from(1, 2, MessageType::MsgReadIndexResp, question.entries.clone());
    (follower, answer)
}

/// Delivers the old leader's ReadIndex response and a new leader's first heartbeat in the same turn.
fn race(bugs: SeededBugs) -> Follower {
    let (mut follower, answer) = two_reads(bugs);
    follower.turn(vec![answer, from(3, 3, MessageType::MsgHeartbeat, Vec::new())]);
    follower
}

fn questions_after_an_answer(bugs: SeededBugs) -> usize {
    let (mut follower, answer) = two_reads(bugs);
    follower.turn(vec![answer]);
    follower.questions().len()
}

/// The next ReadIndex round must not wait for another input, which may take a whole heartbeat interval.
#[test]
fn the_next_round_begins_with_the_answer_to_the_last() {
    assert_eq!(questions_after_an_answer(SeededBugs::NONE), 2);
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn next_round_waits_for_an_input() {
    assert_eq!(questions_after_an_answer(SeededBugs::only(detcd_core::SeededBug::NextRoundWaits)), 1);
}

#[test]
fn an_answer_of_the_previous_leader_is_ignored() {
    let follower = race(SeededBugs::NONE);
    assert_eq!(follower.replies, [(Ticket(1), Err(ClientError::LeaderChanged))]);
    let last = follower.sent.last().expect("the other read asks the new leader");
    assert_eq!((last.r#type, last.to), (MessageType::MsgReadIndex as i32, 3));
}

/// The second read began after the ReadIndex request was sent, perhaps after a write at the new leader. The old
/// leader's read index is therefore stale for it.
#[cfg(feature = "seeded-bugs")]
#[test]
fn read_vs_leader_change_answers_a_read_of_the_next_round() {
    let follower = race(SeededBugs::only(detcd_core::SeededBug::ReadVsLeaderChange));
    assert_eq!(follower.replies, [1, 2].map(|ticket| (Ticket(ticket), Ok(detcd_core::Reply::ReadPoint))));
}
