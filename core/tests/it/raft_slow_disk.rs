//! Tests of Raft on a disk whose writes take longer than an election timeout.
use crate::raft_machine::{Disk, Settings};
use detcd_core::raft::Raft;
use detcd_core::{MemberId, Moment, Span};
use detcd_proto::Message as _;
use detcd_proto::raftpb::{ConfChange, Entry, EntryType, HardState, Message, MessageType};

const ELECTION_TIMEOUT: Span = Span::millis(1000);

fn raft(voters: &[u64], hard_state: HardState, entries: Vec<Entry>) -> Raft {
    let disk = Disk { hard_state, entries, ..Disk::default() };
    disk.start(1, &crate::raft_machine::voters(voters.iter().copied()), Settings::default(), 1, Moment(0))
}

fn turn(raft: &mut Raft, now: Moment) -> Vec<Message> {
    if raft.deadline() <= now {
        raft.tick(now);
    }
    raft.flush(now);
    raft.take_committed(1000);
    raft.take_messages().map(|m| *m).collect()
}

/// Each campaign must persist its term and vote. A member that campaigned again before that write completed would never
/// win.
#[test]
fn a_voter_whose_writes_take_five_seconds_is_elected() {
    // In the second case the log has a term that the hard state has lost, so a write is needed even before the first
    // campaign.
    for entries in [Vec::new(), vec![Entry { index: 1, term: 1, ..Entry::default() }]] {
        let mut raft = raft(&[1], HardState::default(), entries);
        let mut write_in_flight = None;
        for step in 0..200 {
            let now = Moment(0) + Span::millis(100).times(step);
            if let Some((number, _)) = write_in_flight.take_if(|(_, done)| *done <= now) {
                raft.on_persisted(now, number);
            }
            turn(&mut raft, now);
            if write_in_flight.is_none() {
                write_in_flight = raft.take_write().map(|write| (write.sequence, now + Span::secs(5)));
            }
            assert!(raft.deadline() > now, "it spins while it waits for the disk: {:?}", raft.status());
        }
        assert!(raft.is_leader(), "{:?}", raft.status());
    }
}

/// A member that must postpone its campaign has still lost contact with its leader, so it responds to candidates.
#[test]
fn a_member_that_postpones_its_campaign_grants_pre_votes() {
    let hard_state = HardState { term: 1, ..HardState::default() };
    let mut raft = raft(&[1, 2, 3], hard_state, Vec::new());
    let change = ConfChange { r#type: 0, node_id: 4, ..ConfChange::default() };
    let data = Some(change.encode_to_vec().into());
    let append = Message {
        r#type: MessageType::MsgApp as i32,
        from: 2,
        to: 1,
        term: 1,
        entries: vec![Entry { index: 1, term: 1, r#type: 1, data }],
        commit: 1,
        ..Message::default()
    };
    raft.step(Moment(0), MemberId(2), Box::new(append));
    turn(&mut raft, Moment(0));
    // The membership change is committed but not durable on this member, so it is not applied.
    let mut now = Moment(0);
    while now < Moment(0) + ELECTION_TIMEOUT.times(2) {
        now = now + Span::millis(50);
        turn(&mut raft, now);
    }
    let request = Message {
        r#type: MessageType::MsgPreVote as i32,
        from: 3,
        to: 1,
        term: 2,
        index: 1,
        log_term: 1,
        ..Message::default()
    };
    raft.step(now, MemberId(3), Box::new(request));
    let responses = turn(&mut raft, now);
    assert_eq!(responses.len(), 1, "{:?}", raft.status());
}

fn response(kind: MessageType, from: u64, term: u64) -> Message {
    Message { r#type: kind as i32, from, to: 1, term, ..Message::default() }
}

/// A leader that steps down sends `MsgTimeoutNow` to a recently active peer, even if a silent peer's log is just as
/// long.
#[test]
fn a_leader_with_a_stuck_disk_transfers_to_an_active_peer() {
    let mut raft = raft(&[1, 2, 3, 4, 5], HardState::default(), Vec::new());
    let mut now = Moment(0) + ELECTION_TIMEOUT.times(3);
    for kind in [MessageType::MsgPreVoteResp, MessageType::MsgVoteResp, MessageType::MsgAppResp] {
        turn(&mut raft, now);
        while let Some(write) = raft.take_write() {
            raft.on_persisted(now, write.sequence);
            turn(&mut raft, now);
        }
        for peer in 2..=5 {
            let index = u64::from(kind == MessageType::MsgAppResp);
            raft.step(now, MemberId(peer), Box::new(Message { index, ..response(kind, peer, 1) }));
        }
    }
    assert!(raft.is_leader(), "{:?}", raft.status());
    raft.propose(EntryType::EntryNormal, "x".into()).expect("it leads");
    turn(&mut raft, now);
    assert!(raft.take_write().is_some());
    let mut transfer_targets = Vec::new();
    while raft.is_leader() {
        now = now + Span::millis(100);
        assert!(now < Moment(0) + ELECTION_TIMEOUT.times(20), "it leads on without a disk");
        for peer in 3..=5 {
            raft.step(now, MemberId(peer), Box::new(response(MessageType::MsgHeartbeatResp, peer, 1)));
        }
        let sent = turn(&mut raft, now);
        transfer_targets
            .extend(sent.iter().filter(|m| m.r#type() == MessageType::MsgTimeoutNow).map(|m| m.to));
    }
    assert_eq!(transfer_targets, [3]);
}

#[test]
fn a_rejected_candidate_does_not_postpone_the_election() {
    let entries = vec![Entry { index: 1, term: 1, ..Entry::default() }];
    let mut raft = raft(&[1, 2, 3], HardState { term: 1, ..HardState::default() }, entries);
    turn(&mut raft, Moment(0));
    let (due, now) = (raft.deadline(), Moment(0) + Span::millis(999));
    let request =
        Message { r#type: MessageType::MsgVote as i32, from: 2, to: 1, term: 2, ..Message::default() };
    raft.step(now, MemberId(2), Box::new(request));
    turn(&mut raft, now);
    let write = raft.take_write().unwrap();
    raft.on_persisted(now, write.sequence);
    turn(&mut raft, now);
    assert_eq!(raft.deadline(), due);
}
