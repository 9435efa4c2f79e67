//! No peer message may crash a member. These tests send every message type with impossible field values, in every role
//! and state. The member trusts its peers, so its state may become wrong, but it must keep running.
use crate::raft_machine::{Disk, Settings};
use bytes::Bytes;
use detcd_core::raft::Raft;
use detcd_core::{MemberId, Moment, Rng, Span};
use detcd_proto::Message as _;
use detcd_proto::raftpb::{ConfChange, ConfChangeV2, Entry, EntryType, HardState, Message, MessageType};

const ELECTION_TIMEOUT: Span = Span::millis(1000);

struct Member {
    raft: Raft,
    now: Moment,
    sent_messages: Vec<Message>,
    /// If set, disk writes complete only when the test calls `persist`.
    is_disk_manual: bool,
    write_in_flight: Option<u64>,
}

fn member(id: u64, voters: &[u64], hard_state: HardState, entries: Vec<Entry>) -> Member {
    let now = Moment(1);
    let disk = Disk { hard_state, entries, ..Disk::default() };
    let initial_conf_state = crate::raft_machine::voters(voters.iter().copied());
    let raft = disk.start(id, &initial_conf_state, Settings::default(), id, now);
    Member { raft, now, sent_messages: Vec::new(), is_disk_manual: false, write_in_flight: None }
}

impl Member {
    /// Passes a message to Raft, as received from the member in its `from` field.
    fn step(&mut self, m: Message) {
        self.raft.step(self.now, MemberId(m.from), Box::new(m));
    }

    fn advance_clock(&mut self, span: Span) {
        self.now = self.now + span;
    }

    fn persist(&mut self) {
        if let Some(number) = self.write_in_flight.take() {
            self.raft.on_persisted(self.now, number);
        }
    }

    /// Finishes a turn: fires due timers, applies committed entries, collects messages and performs writes.
    fn finish_turn(&mut self) {
        for _ in 0..20 {
            if self.raft.deadline() <= self.now {
                self.raft.tick(self.now);
            }
            self.raft.flush(self.now);
            loop {
                let batch = self.raft.take_committed(500);
                if batch.is_empty() {
                    break;
                }
                for entry in batch {
                    self.apply(&entry);
                }
            }
            self.sent_messages.extend(self.raft.take_messages().map(|m| *m));
            self.raft.take_read_states();
            self.raft.take_notes();
            match self.raft.take_write() {
                Some(write) => self.write_in_flight = Some(write.sequence),
                None => return,
            }
            if self.is_disk_manual {
                return;
            }
            self.persist();
        }
        panic!("it never settles: {:?}", self.raft.status());
    }

    fn apply(&mut self, entry: &Entry) {
        let data = entry.data.clone().unwrap_or_default();
        if entry.r#type == EntryType::EntryConfChangeV2 as i32 {
            self.raft.apply_conf_change(self.now, &ConfChangeV2::decode(data).unwrap_or_default());
        } else if entry.r#type == EntryType::EntryConfChange as i32 {
            self.raft.apply_conf_change_v1(self.now, &ConfChange::decode(data).unwrap_or_default());
        }
    }
}

fn incoming_message(kind: MessageType, from: u64, term: u64) -> Message {
    Message { r#type: kind as i32, from, to: 1, term, ..Message::default() }
}

/// A leader of three voters, whose first entry is committed.
fn leader() -> Member {
    let mut node = member(1, &[1, 2, 3], HardState::default(), Vec::new());
    node.advance_clock(ELECTION_TIMEOUT.times(3));
    node.finish_turn();
    node.step(incoming_message(MessageType::MsgPreVoteResp, 2, 1));
    node.finish_turn();
    node.step(incoming_message(MessageType::MsgVoteResp, 2, 1));
    node.finish_turn();
    node.step(Message { index: 1, ..incoming_message(MessageType::MsgAppResp, 2, 1) });
    node.finish_turn();
    assert!(node.raft.is_leader() && node.raft.commit() == 1, "{:?}", node.raft.status());
    node
}

#[test]
fn a_rejection_with_extreme_numbers_is_harmless() {
    for (index, hint, hint_term) in
        [(u64::MAX, u64::MAX, 0), (1, u64::MAX, 0), (u64::MAX, u64::MAX, u64::MAX), (0, 0, 0)]
    {
        let mut node = leader();
        for peer in [2, 3] {
            node.step(Message {
                index,
                reject: true,
                reject_hint: hint,
                log_term: hint_term,
                ..incoming_message(MessageType::MsgAppResp, peer, 1)
            });
        }
        node.finish_turn();
        assert!(node.raft.is_leader());
    }
}

/// A member must not adopt a term near `u64::MAX`: the next election would overflow it.
#[test]
fn a_term_near_overflow_is_never_adopted() {
    for kind in
        [MessageType::MsgApp, MessageType::MsgHeartbeatResp, MessageType::MsgVote, MessageType::MsgPreVote]
    {
        for term in [u64::MAX, u64::MAX - 1] {
            let mut node = member(1, &[1, 2, 3], HardState::default(), Vec::new());
            node.step(incoming_message(kind, 2, term));
            node.finish_turn();
            for _ in 0..4 {
                node.advance_clock(ELECTION_TIMEOUT.times(3));
                node.finish_turn();
                let term = node.raft.term();
                node.step(incoming_message(MessageType::MsgPreVoteResp, 2, term + 1));
                node.finish_turn();
            }
            assert!(node.raft.term() < u64::MAX / 2, "{kind:?} {term}");
        }
    }
}

/// etcd uses term 0 for a member's messages to itself; there is no leader and no vote in it.
#[test]
fn term_zero_has_no_leader_and_no_vote() {
    let mut node = member(1, &[1, 2, 3], HardState::default(), Vec::new());
    for kind in
        [MessageType::MsgApp, MessageType::MsgHeartbeat, MessageType::MsgVote, MessageType::MsgTimeoutNow]
    {
        node.step(incoming_message(kind, 2, 0));
        node.finish_turn();
        assert_eq!((node.raft.leader(), node.raft.status().vote), (None, None), "{kind:?}");
        assert_eq!(node.sent_messages, [], "{kind:?}");
    }
}

/// Local-only message types are ignored when a peer sends them, even with a higher term.
#[test]
fn a_local_only_message_from_a_peer_is_ignored() {
    for kind in [MessageType::MsgHup, MessageType::MsgCheckQuorum, MessageType::MsgStorageAppendResp] {
        let mut node = leader();
        node.step(incoming_message(kind, 2, 9));
        node.finish_turn();
        assert!(node.raft.is_leader(), "{kind:?}");
    }
}

fn number(rng: &mut Rng, near: u64) -> u64 {
    match rng.below(12) {
        0 => 0,
        1 => u64::MAX,
        2 => u64::MAX - 1,
        3 => 1 << 63,
        4 => rng.u64(),
        5 => rng.below(4),
        6 => near.saturating_sub(1 + rng.below(3)),
        7 => near.saturating_add(1 + rng.below(3)),
        _ => near,
    }
}

fn random_bytes(rng: &mut Rng) -> Option<Bytes> {
    let length = [0, 1, 8, 16, 40][rng.below(5) as usize];
    match rng.below(4) {
        0 => None,
        1 => Some(Bytes::from_static(b"CampaignTransfer")),
        2 => {
            // A ReadIndex context (term and round), which may match a pending round.
            let mut name = [0; 16];
            name[7] = rng.below(4) as u8;
            name[15] = rng.below(4) as u8;
            Some(Bytes::copy_from_slice(&name))
        }
        _ => Some((0..length).map(|_| rng.u64() as u8).collect()),
    }
}

fn random_entries(rng: &mut Rng, index: u64, term: u64) -> Vec<Entry> {
    let mut at = index;
    let entries = (0..rng.below(5)).map(|_| {
        at = if rng.below(10) == 0 { number(rng, at) } else { at.wrapping_add(1) };
        let term = if rng.below(6) == 0 { number(rng, term) } else { term };
        let kind = [0, 0, 0, 0, 1, 2, 3, -1][rng.below(8) as usize];
        let data =
            if kind > 0 && rng.below(4) > 0 { Some(random_conf_change(rng)) } else { random_bytes(rng) };
        Entry { index: at, term, r#type: kind, data }
    });
    entries.collect()
}

/// A random v1 `ConfChange`. Decoded as `ConfChangeV2`, the bytes yield a different change or none.
fn random_conf_change(rng: &mut Rng) -> Bytes {
    let change = ConfChange { id: 0, r#type: rng.below(5) as i32, node_id: rng.below(5), context: None };
    change.encode_to_vec().into()
}

fn random_message(rng: &mut Rng, raft: &Raft) -> Message {
    let status = raft.status();
    let near = if rng.below(2) == 0 { status.last_index } else { status.commit };
    let index = number(rng, near);
    let term = number(rng, status.term);
    let log_term = number(rng, status.last_term);
    Message {
        r#type: if rng.below(30) == 0 { rng.u64() as i32 } else { rng.below(24) as i32 },
        to: if rng.below(30) == 0 { number(rng, 1) } else { 1 },
        from: if rng.below(10) == 0 { number(rng, 2) } else { 2 + rng.below(3) },
        term,
        log_term,
        index,
        entries: random_entries(rng, index, term.min(status.term)),
        commit: number(rng, status.commit),
        snapshot: None,
        reject: rng.below(3) == 0,
        reject_hint: number(rng, status.last_index),
        context: random_bytes(rng),
        ..Message::default()
    }
}

#[test]
fn random_messages_never_bring_a_member_down() {
    let mut coverage_counts = [0_u64; 4];
    for seed in 0..4000 {
        let mut rng = Rng::from_seed(seed);
        let mut node = if rng.below(2) == 0 {
            leader()
        } else {
            member(1, &[1, 2, 3], HardState::default(), Vec::new())
        };
        node.is_disk_manual = rng.below(2) == 0;
        for ctx in 0..60 {
            if rng.below(3) == 0 {
                node.persist();
            }
            match rng.below(12) {
                0 => node.advance_clock(Span::millis(rng.below(3000))),
                1 => {
                    let data = random_bytes(&mut rng).unwrap_or_default();
                    // Raft may drop the proposal, which is fine here.
                    node.raft.propose(EntryType::EntryNormal, data).ok();
                }
                2 => {
                    node.raft.transfer_leadership(node.now, None).ok();
                }
                3 => {
                    node.raft.read_index(ctx).ok();
                }
                _ => {
                    let m = random_message(&mut rng, &node.raft);
                    let from = if rng.below(10) == 0 { number(&mut rng, 2) } else { m.from };
                    node.raft.step(node.now, MemberId(from), Box::new(m));
                }
            }
            if rng.below(3) > 0 {
                node.finish_turn();
            }
            coverage_counts[0] += u64::from(node.raft.is_leader());
            coverage_counts[1] += u64::from(node.raft.leader().is_some_and(|leader| leader.0 != 1));
            coverage_counts[2] += u64::from(node.raft.commit() > 3);
            coverage_counts[3] += u64::from(!node.raft.status().conf_state.voters.contains(&1));
        }
    }
    assert!(coverage_counts.iter().all(|times| *times > 0), "something never happened: {coverage_counts:?}");
}

/// Member 1 has the entry that removes member 2, the only other voter, but does not know that it is committed. Member 2
/// has a longer log, and rejects the pre-vote with its stale term.
#[test]
fn a_rejection_from_an_old_term_still_carries_the_commit_index() {
    let remove = ConfChange { id: 0, r#type: 1, node_id: 2, context: None };
    let entry = |index, change: Option<&ConfChange>| Entry {
        index,
        term: 1,
        r#type: i32::from(change.is_some()),
        data: change.map(|change| change.encode_to_vec().into()),
    };
    let log = vec![entry(1, None), entry(2, Some(&remove)), entry(3, None)];
    let hard_state = HardState { term: 3, vote: 0, commit: 1 };
    let mut node = member(1, &[1, 2], hard_state, log);
    node.advance_clock(ELECTION_TIMEOUT.times(2));
    node.finish_turn();
    assert!(!node.raft.is_leader());
    let error = incoming_message(MessageType::MsgPreVoteResp, 2, 1);
    node.step(Message { reject: true, commit: 2, log_term: 1, ..error });
    node.finish_turn();
    assert_eq!(node.raft.status().conf_state.voters, [1]);
    node.advance_clock(ELECTION_TIMEOUT.times(2));
    node.finish_turn();
    assert!(node.raft.is_leader(), "{:?}", node.raft.status());
}

/// Forwarded values must be copied: one long-lived value would otherwise pin the whole message buffer.
#[test]
fn forwarded_values_do_not_keep_their_message_in_memory() {
    let mut node = leader();
    let values = Bytes::from(vec![7; 4000]);
    let entry = |data| Entry { data: Some(data), ..Entry::default() };
    let entries = vec![entry(values.slice(..2000)), entry(values.slice(2000..))];
    node.step(Message { entries, ..incoming_message(MessageType::MsgProp, 2, 0) });
    assert_eq!(node.raft.last_index(), 3);
    assert!(values.is_unique());
}

/// A stale candidate must get a rejection with the higher term (Raft paper §5.1). Otherwise two members that campaign
/// alternately, where only one can reach the other, might never agree on a term.
#[test]
fn a_candidate_of_an_old_term_learns_the_new_one() {
    let mut node = member(1, &[1, 2, 3], HardState { term: 5, ..HardState::default() }, Vec::new());
    node.step(incoming_message(MessageType::MsgVote, 2, 3));
    node.step(incoming_message(MessageType::MsgPreVote, 2, 3));
    node.finish_turn();
    let responses: Vec<_> = node.sent_messages.iter().map(|m| (m.r#type(), m.to, m.term, m.reject)).collect();
    assert_eq!(
        responses,
        [(MessageType::MsgVoteResp, 2, 5, true), (MessageType::MsgPreVoteResp, 2, 5, true)]
    );
}

/// Votes can arrive before the candidate's own term and vote are durable, if it requested them before losing its disk.
/// It must not become leader until that write completes.
#[test]
fn a_candidate_leads_only_once_its_own_vote_is_durable() {
    let mut node = member(1, &[1, 2, 3], HardState::default(), Vec::new());
    node.is_disk_manual = true;
    node.advance_clock(ELECTION_TIMEOUT.times(3));
    node.finish_turn();
    node.step(incoming_message(MessageType::MsgPreVoteResp, 2, 1));
    node.finish_turn();
    for peer in [2, 3] {
        node.step(incoming_message(MessageType::MsgVoteResp, peer, 1));
        node.finish_turn();
    }
    assert!(!node.raft.is_leader());
    node.persist();
    node.finish_turn();
    assert!(node.raft.is_leader() && node.raft.term() == 1, "{:?}", node.raft.status());
}

/// CheckQuorum resets every peer to inactive. A peer that was active just before the check is still the better transfer
/// target.
#[test]
fn a_transfer_prefers_a_recently_active_peer() {
    let mut node = leader();
    node.step(Message { index: 1, ..incoming_message(MessageType::MsgAppResp, 3, 1) });
    node.finish_turn();
    for _ in 0..3 {
        for _ in 0..10 {
            node.advance_clock(Span::millis(100));
            node.finish_turn();
            node.step(incoming_message(MessageType::MsgHeartbeatResp, 3, 1));
        }
    }
    let are_all_peers_inactive = |node: &Member| node.raft.status().peers.iter().all(|peer| !peer.active);
    while !are_all_peers_inactive(&node) {
        node.advance_clock(Span::millis(100));
        node.finish_turn();
    }
    assert_eq!(node.raft.transfer_leadership(node.now, None), Ok(MemberId(3)));
}
