use super::*;
use crate::report::explain::samples::{MS, note, stale_read};

const HEARTBEAT: (MessageType, MessageType) = (MessageType::MsgHeartbeat, MessageType::MsgHeartbeatResp);
const READ_INDEX: (MessageType, MessageType) = (MessageType::MsgReadIndex, MessageType::MsgReadIndexResp);

/// A message that arrives a millisecond later.
fn message(at: u64, from: Slot, to: Slot, kind: MessageType, sum: u64) -> [Recorded; 2] {
    let kind = i32::from(kind);
    let sent = Event::Send { from, to, kind, term: 3, index: 0, bytes: 9, sum };
    let delivered = Event::Deliver { from, to, kind, sum };
    [Recorded { at: at * MS, event: sent }, Recorded { at: (at + 1) * MS, event: delivered }]
}

/// A request from one member, and another's response.
fn exchange(at: u64, members: (Slot, Slot), kinds: (MessageType, MessageType), sum: u64) -> Vec<Recorded> {
    let (from, to) = members;
    [message(at, from, to, kinds.0, sum), message(at + 1, to, from, kinds.1, sum)].concat()
}

/// How read #3, from 200 to 201 ms at m1, was answered.
fn answered(leader: Slot, messages: Vec<Vec<Recorded>>) -> Option<(Slot, u64, String)> {
    let mut recording = stale_read();
    recording.events = [vec![note(150, leader, "became leader term=3")], messages.concat()].concat();
    recording.events.sort_by_key(|kept| kept.at);
    recording.calls[3].ret = Some(210 * MS);
    answer(&recording, &recording.calls[3]).map(|answer| (answer.leader, answer.led_from, answer.text))
}

#[test]
fn a_leader_needs_answers_to_new_heartbeats() {
    let old = || exchange(160, (0, 1), HEARTBEAT, 7);
    // The response to an earlier heartbeat arrives again.
    let late = message(202, 1, 0, MessageType::MsgHeartbeatResp, 7).to_vec();
    assert_eq!(
        answered(0, vec![old(), late]),
        Some((
            0,
            150 * MS,
            "m1 answers #3 as the leader, and no other member has confirmed since #3 was sent that m1 leads"
                .to_owned()
        ))
    );
    let (_, _, text) = answered(0, vec![old(), exchange(202, (0, 1), HEARTBEAT, 8)]).unwrap();
    assert!(text.ends_with("and only m2 has confirmed since #3 was sent that m1 leads"), "{text}");
    let both = vec![exchange(202, (0, 1), HEARTBEAT, 8), exchange(202, (0, 2), HEARTBEAT, 9)];
    let (_, _, text) = answered(0, both).unwrap();
    assert!(text.ends_with("and m2 and m3 have confirmed since #3 was sent that m1 leads"), "{text}");
}

#[test]
fn a_follower_needs_a_read_index_that_it_asked_for_later() {
    assert_eq!(
        answered(2, vec![exchange(180, (0, 2), READ_INDEX, 7)]),
        Some((
            2,
            150 * MS,
            "the newest read index at m1 is of m3, asked for 20.0 ms before #3 was sent".to_owned()
        ))
    );
    let (_, _, text) = answered(2, vec![exchange(202, (0, 2), READ_INDEX, 7)]).unwrap();
    assert_eq!(
        text,
        "m1 answers #3 with a read index of m3, and no other member has confirmed since #3 was sent that m3 leads"
    );
    assert_eq!(answered(2, Vec::new()), None);
}
