//! Reads that the invariant must accept, and reads that it must reject.
use super::*;
use bytes::Bytes;
use detcd_proto::raftpb::Entry;

const TERM: u64 = 5;
const COMMIT: u64 = 20;

/// Member 1, in a cluster with these voters.
fn member(voters: &[u64]) -> Member {
    let mut member = Member { id: MemberId(1), ..Member::default() };
    member.configure(&ids(voters));
    member
}

fn ids(numbers: &[u64]) -> Vec<MemberId> {
    numbers.iter().copied().map(MemberId).collect()
}

fn message(kind: MessageType, from: u64, to: u64, context: &'static [u8]) -> Message {
    let context = Some(Bytes::from_static(context));
    let entries = vec![Entry { data: context.clone(), ..Entry::default() }];
    Message {
        r#type: kind.into(),
        from,
        to,
        term: TERM,
        index: COMMIT,
        context,
        entries,
        ..Message::default()
    }
}

/// Member 1 sends a heartbeat, and `peer` answers it.
fn round(member: &mut Member, peer: u64, context: &'static [u8]) {
    member.sending(&message(MessageType::MsgHeartbeat, 1, peer, context));
    member.delivering(&message(MessageType::MsgHeartbeatResp, peer, 1, context));
}

fn may_serve(member: &Member, read: Arrival) -> bool {
    member.serve(read, (COMMIT, TERM)).is_ok()
}

#[test]
fn a_majority_of_the_voters_confirms_a_read() {
    let mut leader = member(&[1, 2, 3]);
    let read = leader.arrive(TERM, COMMIT);
    assert!(!may_serve(&leader, read));
    round(&mut leader, 4, b"a");
    assert!(!may_serve(&leader, read), "member 4 is no voter");
    round(&mut leader, 2, b"a");
    assert!(may_serve(&leader, read));
    assert!(leader.serve(read, (COMMIT - 1, TERM)).is_err());
    assert!(leader.serve(read, (COMMIT, TERM - 1)).is_err());
}

#[test]
fn the_only_voter_confirms_itself() {
    let mut leader = member(&[1]);
    let read = leader.arrive(TERM, COMMIT);
    assert!(may_serve(&leader, read));
}

#[test]
fn a_context_from_before_a_read_does_not_confirm_it() {
    let mut leader = member(&[1, 2, 3]);
    leader.sending(&message(MessageType::MsgHeartbeat, 1, 2, b"a"));
    let read = leader.arrive(TERM, COMMIT);
    round(&mut leader, 2, b"a");
    assert!(!may_serve(&leader, read));
}

#[test]
fn a_removed_voter_confirms_only_reads_from_before_its_removal() {
    let mut leader = member(&[1, 2, 3]);
    let before = leader.arrive(TERM, COMMIT);
    leader.configure(&ids(&[1, 2]));
    let after = leader.arrive(TERM, COMMIT);
    round(&mut leader, 3, b"a");
    assert!(may_serve(&leader, before) && !may_serve(&leader, after));
}

#[test]
fn a_follower_applies_an_index_that_it_asked_for_after_the_read() {
    let mut follower = member(&[1, 2, 3]);
    let early = follower.arrive(TERM, 0);
    follower.sending(&message(MessageType::MsgReadIndex, 1, 2, b"a"));
    let late = follower.arrive(TERM, 0);
    follower.delivering(&message(MessageType::MsgReadIndexResp, 2, 1, b"a"));
    assert!(may_serve(&follower, early) && !may_serve(&follower, late));
    assert!(follower.serve(early, (COMMIT - 1, TERM)).is_err());
}

#[test]
fn a_read_index_is_confirmed_recent_and_of_the_leaders_term() {
    let mut leader = member(&[1, 2, 3]);
    let request = leader.arrive(TERM, COMMIT);
    leader.requests.insert((2, number(b"r")), request);
    let answer = message(MessageType::MsgReadIndexResp, 1, 2, b"r");
    assert!(leader.tell(&answer, Some(TERM)).is_err());
    round(&mut leader, 3, b"a");
    assert_eq!(leader.tell(&answer, Some(TERM)), Ok(()));
    assert!(leader.tell(&answer, Some(TERM - 1)).is_err());
    assert!(leader.tell(&Message { index: COMMIT - 1, ..answer }, Some(TERM)).is_err());
}
