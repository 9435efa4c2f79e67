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
    sent_messages: Vec<Message>,
    replies: Vec<(Ticket, Outcome)>,
}

impl Follower {
    fn boot(bugs: SeededBugs) -> Follower {
        let members = (1..=3).map(|id| member(id, "")).collect();
        let config = Config { bugs, ..Config::new(member(2, ""), ClusterId(1), members) };
        let mut effects = Effects::default();
        let replica = Replica::boot(config, None, 1, NOW, &mut effects);
        let mut follower = Follower { replica, sent_messages: Vec::new(), replies: Vec::new() };
        follower.execute_effects(effects);
        follower
    }

    /// Runs one turn and all follow-up turns. Disk writes complete instantly.
    fn turn(&mut self, inputs: Vec<Input>) {
        let mut effects = Effects::default();
        let wake = self.replica.turn(NOW, inputs.into_iter(), &mut effects);
        self.execute_effects(effects);
        if wake.is_some_and(|wake| wake <= NOW) {
            self.turn(Vec::new());
        }
    }

    /// The `MsgReadIndex` messages that the follower has sent.
    fn read_index_requests(&self) -> Vec<&Message> {
        let is_read_index = |message: &&Message| message.r#type == MessageType::MsgReadIndex as i32;
        self.sent_messages.iter().filter(is_read_index).collect()
    }

    fn execute_effects(&mut self, mut effects: Effects) {
        let mut persisted = None;
        for effect in effects.drain() {
            match effect {
                Effect::Persist { upto, .. } => persisted = Some(upto),
                Effect::Reply { ticket, outcome } => self.replies.push((ticket, outcome)),
                Effect::Send { message, .. } => self.sent_messages.push(*message),
                _ => {}
            }
        }
        if let Some(upto) = persisted {
            self.turn(vec![Input::Persisted { upto }]);
        }
    }
}

fn message_from(leader: u64, term: u64, kind: MessageType, entries: Vec<Entry>) -> Input {
    let message = Message { r#type: kind as i32, from: leader, to: 2, term, entries, ..Message::default() };
    Input::Receive { from: MemberId(leader), message: Box::new(message) }
}

/// Returns a follower with one read in flight and another queued for the next ReadIndex round, and the leader's
/// undelivered response to the first.
fn follower_with_two_reads(bugs: SeededBugs) -> (Follower, Input) {
    let mut follower = Follower::boot(bugs);
    follower.turn(vec![message_from(1, 2, MessageType::MsgHeartbeat, Vec::new())]);
    follower.turn(vec![Input::ReadPoint { ticket: Ticket(1) }]);
    follower.turn(vec![Input::ReadPoint { ticket: Ticket(2) }]);
    assert!(follower.replies.is_empty());
    let [request] = &follower.read_index_requests()[..] else { panic!("one round at a time") };
    let response = message_from(1, 2, MessageType::MsgReadIndexResp, request.entries.clone());
    (follower, response)
}

/// Delivers the old leader's ReadIndex response and a new leader's first heartbeat in the same turn.
fn race_response_with_leader_change(bugs: SeededBugs) -> Follower {
    let (mut follower, response) = follower_with_two_reads(bugs);
    follower.turn(vec![response, message_from(3, 3, MessageType::MsgHeartbeat, Vec::new())]);
    follower
}

fn requests_sent_after_first_response(bugs: SeededBugs) -> usize {
    let (mut follower, response) = follower_with_two_reads(bugs);
    follower.turn(vec![response]);
    follower.read_index_requests().len()
}

/// The next ReadIndex round must not wait for another input, which may take a whole heartbeat interval.
#[test]
fn a_read_index_response_starts_the_next_round() {
    assert_eq!(requests_sent_after_first_response(SeededBugs::NONE), 2);
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn seeded_bug_delays_the_next_read_index_round() {
    assert_eq!(
        requests_sent_after_first_response(SeededBugs::only(detcd_core::SeededBug::NextRoundWaits)),
        1
    );
}

#[test]
fn a_response_from_the_previous_leader_is_ignored() {
    let follower = race_response_with_leader_change(SeededBugs::NONE);
    assert_eq!(follower.replies, [(Ticket(1), Err(ClientError::LeaderChanged))]);
    let last = follower.sent_messages.last().expect("the other read asks the new leader");
    assert_eq!((last.r#type, last.to), (MessageType::MsgReadIndex as i32, 3));
}

/// The second read began after the ReadIndex request was sent, perhaps after a write at the new leader. The old
/// leader's read index is therefore stale for it.
#[cfg(feature = "seeded-bugs")]
#[test]
fn seeded_bug_serves_a_read_with_a_stale_read_index() {
    let follower =
        race_response_with_leader_change(SeededBugs::only(detcd_core::SeededBug::ReadVsLeaderChange));
    assert_eq!(follower.replies, [1, 2].map(|ticket| (Ticket(ticket), Ok(detcd_core::Reply::ReadPoint))));
}
