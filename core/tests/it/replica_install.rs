//! A member that needs entries which the leader has compacted installs the leader's snapshot. The tests mock the disks
//! and the network of three members.
use crate::paced::PacedReplica;
use detcd_core::{
    ClientError, ClusterId, Config, Effect, Effects, Input, Member, MemberId, Moment, Outcome, SeededBugs,
    SnapshotSendResult, Span, Ticket, View,
    checkpoint::LogPosition,
    replica::{RecoveredData, RestoredState},
    wal::{CheckpointPosition, Reader, ReplayedWal, SegmentName},
};
use detcd_proto::{
    etcdserverpb as pb,
    raftpb::{Message, MessageType, SnapshotMetadata},
};
use std::collections::BTreeMap;

/// One member of the test cluster, with the effects that it has emitted.
struct TestNode {
    config: Config,
    replica: PacedReplica,
    /// The whole WAL, as one segment.
    wal: Vec<u8>,
    write_in_flight: Option<(u64, Vec<u8>)>,
    /// The member's stored checkpoints, by log index.
    checkpoints: BTreeMap<u64, (View, LogPosition)>,
    is_disk_stalled: bool,
    outbox: Vec<Message>,
    outgoing_snapshots: Vec<Message>,
    /// Received snapshots that the replica wants to install, each with the ID of its temporary file.
    snapshots_to_stage: Vec<(u64, SnapshotMetadata)>,
    dropped_snapshots: Vec<u64>,
    notes: Vec<String>,
    outcomes: Vec<(Ticket, Outcome)>,
    snapshots_installed: u64,
    purge_requests: Vec<(u64, u64)>,
}

struct ThreeMemberCluster {
    now: Moment,
    nodes: Vec<TestNode>,
    is_third_member_isolated: bool,
    last_ticket: u64,
    last_snapshot_file_id: u64,
}

pub fn member(id: u64) -> Member {
    Member {
        id: MemberId(id),
        name: format!("m{id}"),
        peer_urls: vec![format!("http://m{id}:2380")],
        client_urls: vec![format!("http://m{id}:2379")],
        is_learner: false,
    }
}

impl ThreeMemberCluster {
    fn new() -> ThreeMemberCluster {
        ThreeMemberCluster::with_config(|config| config)
    }

    fn with_config(edit: impl Fn(Config) -> Config) -> ThreeMemberCluster {
        let members: Vec<Member> = (1..=3).map(member).collect();
        let cluster = ClusterId::from_members(members.iter().map(|member| member.id));
        let nodes = members[..3].iter().map(|me| {
            let config = Config {
                snapshot_count: 10,
                snapshot_catchup_entries: 2,
                ..Config::new(me.clone(), cluster, members.clone())
            };
            let config = edit(config);
            let mut effects = Effects::default();
            let replica = PacedReplica::boot(config.clone(), None, me.id.0, Moment(1), &mut effects);
            let mut node = TestNode {
                config,
                replica,
                wal: Vec::new(),
                write_in_flight: None,
                checkpoints: BTreeMap::new(),
                is_disk_stalled: false,
                outbox: Vec::new(),
                outgoing_snapshots: Vec::new(),
                snapshots_to_stage: Vec::new(),
                dropped_snapshots: Vec::new(),
                notes: Vec::new(),
                outcomes: Vec::new(),
                snapshots_installed: 0,
                purge_requests: Vec::new(),
            };
            node.execute_effects(Moment(1), effects);
            node
        });
        let mut trio = ThreeMemberCluster {
            now: Moment(1),
            nodes: nodes.collect(),
            is_third_member_isolated: false,
            last_ticket: 0,
            last_snapshot_file_id: 0,
        };
        trio.run_for(Span::secs(5));
        trio
    }

    fn leader(&mut self) -> usize {
        let leads = |node: &TestNode| {
            let raft_status = node.replica.last_update().raft_status;
            raft_status.leader == Some(node.config.me.id)
        };
        self.nodes.iter().position(leads).expect("somebody leads")
    }

    fn turn(&mut self, node_index: usize, input: Input) {
        let now = self.now;
        self.nodes[node_index].turn(now, vec![input]);
    }

    /// Runs the cluster for `span`. Messages arrive instantly, except to and from an isolated member.
    fn run_for(&mut self, span: Span) {
        let end = self.now + span;
        while self.now < end {
            for node_index in 0..self.nodes.len() {
                self.nodes[node_index].turn(self.now, Vec::new());
            }
            self.deliver();
            self.now = self.now + Span::millis(10);
        }
    }

    fn deliver(&mut self) {
        for _ in 0..1000 {
            let mut messages = Vec::new();
            self.nodes.iter_mut().for_each(|node| messages.append(&mut node.outbox));
            if messages.is_empty() {
                return;
            }
            for message in messages {
                let (from, to) = (message.from as usize - 1, message.to as usize - 1);
                if self.is_third_member_isolated && (from == 2 || to == 2) {
                    continue;
                }
                self.turn(to, Input::Receive { from: MemberId(message.from), message: Box::new(message) });
            }
        }
    }

    fn put(&mut self, times: u64) {
        let leader = self.leader();
        for _ in 0..times {
            self.last_ticket += 1;
            let key = format!("k{}", self.last_ticket % 5);
            let put = pb::PutRequest { key: key.into(), value: "v".into(), ..Default::default() };
            let request = Box::new(pb::InternalRaftRequest { put: Some(put), ..Default::default() });
            self.turn(leader, Input::Propose { ticket: Ticket(self.last_ticket), request });
            self.run_for(Span::millis(30));
        }
    }

    /// Isolates member 3 until its peers have compacted the entries that it needs. Returns the leader's index in
    /// `nodes`.
    fn make_third_member_lag(&mut self) -> usize {
        if self.leader() == 2 {
            let order = detcd_core::AdminRequest::TransferLeadership { to: Some(MemberId(1)) };
            self.turn(2, Input::Admin { ticket: Ticket(9_999), order });
            self.run_for(Span::secs(3));
        }
        self.is_third_member_isolated = true;
        self.put(30);
        self.is_third_member_isolated = false;
        self.run_for(Span::millis(500));
        self.leader()
    }

    /// Delivers the leader's pending snapshot to member 3. Returns the ID of the temporary file, and the `MsgSnap`.
    fn deliver_snapshot(&mut self) -> (u64, Message) {
        let leader = self.leader();
        let message = self.nodes[leader].outgoing_snapshots.pop().expect("a checkpoint is to be sent");
        assert_eq!(message.to, 3);
        self.last_snapshot_file_id += 1;
        let (draft, from) = (self.last_snapshot_file_id, MemberId(message.from));
        self.turn(2, Input::CheckpointArrived { from, message: Box::new(message.clone()), draft });
        (draft, message)
    }

    fn stage_snapshot(&mut self, draft: u64) {
        let (requested_draft, snapshot) = self.nodes[2].snapshots_to_stage.pop().expect("it is wanted");
        assert_eq!(requested_draft, draft);
        let leader = self.leader();
        let (view, log_position) = self.nodes[leader].checkpoints[&snapshot.index].clone();
        self.nodes[2].checkpoints.insert(snapshot.index, (view.clone(), log_position.clone()));
        let restored = Some(Box::new(RestoredState { view, log_position, bytes: 4096 }));
        self.turn(2, Input::CheckpointStaged { draft, restored });
    }
}

impl TestNode {
    fn turn(&mut self, now: Moment, inputs: Vec<Input>) {
        let mut effects = Effects::default();
        self.replica.turn(now, inputs.into_iter(), &mut effects);
        self.execute_effects(now, effects);
    }

    fn execute_effects(&mut self, now: Moment, mut effects: Effects) {
        let mut completions = Vec::new();
        for effect in effects.drain() {
            match effect {
                Effect::Persist { upto, bytes, .. } if self.is_disk_stalled => {
                    self.write_in_flight = Some((upto, bytes.to_vec()));
                }
                Effect::Persist { upto, bytes, .. } => {
                    self.wal.extend_from_slice(&bytes);
                    completions.push(Input::Persisted { upto });
                }
                Effect::WriteCheckpoint { view, log_position } => {
                    let index = log_position.index;
                    self.checkpoints.insert(index, (*view, *log_position));
                    completions.push(Input::CheckpointDone { index, bytes: 4096, cold: None });
                }
                Effect::Forget { checkpoints_below, log_upto } => {
                    self.purge_requests.push((checkpoints_below, log_upto));
                }
                // Reads hang here.
                Effect::ReadWal(_) => {}
                Effect::Send { message, .. } => self.outbox.push(*message),
                Effect::SendCheckpoint { message, view, .. } => {
                    let metadata = message.snapshot.clone().unwrap_or_default().metadata;
                    self.checkpoints.extend(view.map(|view| (metadata.index, (*view, metadata.into()))));
                    self.outgoing_snapshots.push(*message);
                }
                Effect::StageCheckpoint { draft, snapshot } => {
                    self.snapshots_to_stage.push((draft, *snapshot))
                }
                Effect::DropCheckpoint { draft } => self.dropped_snapshots.push(draft),
                Effect::Publish(update) => self.snapshots_installed += u64::from(update.is_from_snapshot),
                Effect::Reply { ticket, outcome } => self.outcomes.push((ticket, outcome)),
                Effect::Note(note) => self.notes.push(note.to_string()),
                Effect::Spill { .. }
                | Effect::Tokens(_)
                | Effect::Peers { .. }
                | Effect::Expelled
                | Effect::Released => {}
                Effect::Halt { why } => panic!("{why}"),
            }
        }
        if !completions.is_empty() {
            self.turn(now, completions);
        }
    }

    fn complete_write(&mut self, now: Moment) {
        self.is_disk_stalled = false;
        let (upto, bytes) = self.write_in_flight.take().expect("a write is under way");
        self.wal.extend_from_slice(&bytes);
        self.turn(now, vec![Input::Persisted { upto }]);
    }

    fn applied_index(&self) -> u64 {
        self.replica.last_update().raft_status.applied
    }

    fn read_wal(&self) -> ReplayedWal {
        let mut reader = Reader::new(self.config.bugs);
        reader.read_segment(SegmentName::default(), &self.wal, true).expect("the log is sound");
        reader.finish().expect("the log is sound")
    }

    /// Restarts after losing all checkpoints. The WAL's entries are useless without them, and are discarded.
    fn restart_without_checkpoints(&mut self, now: Moment) {
        self.checkpoints.clear();
        let mut wal = self.read_wal();
        wal.discard_entries();
        self.boot(RecoveredData { checkpoint: None, wal }, now);
    }

    /// Restarts; unsynced writes are lost.
    fn restart(&mut self, now: Moment) {
        let wal = self.read_wal();
        let marks: Vec<CheckpointPosition> =
            wal.committed_checkpoints().filter(|start| start.index > 0).collect();
        let newest = marks.iter().max_by_key(|start| start.index);
        let checkpoint = newest.map(|start| {
            wal.check_continues_from(*start).expect("the log goes on behind the newest mark");
            let (view, log_position) = self.checkpoints[&start.index].clone();
            RestoredState { view, log_position, bytes: 4096 }
        });
        self.boot(RecoveredData { checkpoint, wal }, now);
    }

    fn boot(&mut self, recovered: RecoveredData, now: Moment) {
        let mut effects = Effects::default();
        self.replica = PacedReplica::boot(self.config.clone(), Some(recovered), 77, now, &mut effects);
        (self.write_in_flight, self.is_disk_stalled) = (None, false);
        self.execute_effects(now, effects);
    }
}

fn have_members_converged(trio: &ThreeMemberCluster) -> bool {
    let of = |node_index: usize| {
        let update = trio.nodes[node_index].replica.last_update();
        let keyspace = &update.view.keyspace;
        (update.raft_status.applied, keyspace.revision(), update.view.members.clone())
    };
    of(0) == of(1) && of(1) == of(2)
}

#[test]
fn a_member_that_lags_behind_the_log_installs_the_leaders_state() {
    let mut trio = ThreeMemberCluster::new();
    let leader = trio.make_third_member_lag();
    let before = trio.nodes[2].applied_index();
    let (draft, message) = trio.deliver_snapshot();
    let index = message.snapshot.as_ref().expect("a snapshot").metadata.index;
    assert!(trio.nodes[leader].outgoing_snapshots.is_empty(), "one at a time");
    trio.nodes[2].is_disk_stalled = true;
    trio.stage_snapshot(draft);
    assert_eq!(
        (trio.nodes[2].applied_index(), trio.nodes[2].snapshots_installed),
        (before, 0),
        "the log does not say so yet"
    );
    let now = trio.now;
    trio.nodes[2].complete_write(now);
    assert_eq!((trio.nodes[2].applied_index(), trio.nodes[2].snapshots_installed), (index, 1));
    assert_eq!(trio.nodes[2].purge_requests.last(), Some(&(index, index)), "what was before leads nowhere");
    trio.turn(
        leader,
        Input::CheckpointSent { to: MemberId(3), index, shipment: SnapshotSendResult::Complete },
    );
    trio.run_for(Span::secs(2));
    assert!(have_members_converged(&trio));
    trio.put(5);
    trio.nodes[2].restart(trio.now);
    trio.run_for(Span::secs(3));
    assert!(have_members_converged(&trio), "what it jumped to is on its disk");
}

#[test]
fn a_crash_before_the_snapshot_is_in_the_wal_keeps_the_old_state() {
    let mut trio = ThreeMemberCluster::new();
    let leader = trio.make_third_member_lag();
    let before = trio.nodes[2].applied_index();
    let (draft, message) = trio.deliver_snapshot();
    trio.nodes[2].is_disk_stalled = true;
    trio.stage_snapshot(draft);
    let now = trio.now;
    trio.nodes[2].restart(now);
    assert!(trio.nodes[2].applied_index() <= before);
    let index = message.snapshot.as_ref().expect("a snapshot").metadata.index;
    trio.turn(leader, Input::CheckpointSent { to: MemberId(3), index, shipment: SnapshotSendResult::Failed });
    trio.run_for(Span::secs(1));
    let (draft, _) = trio.deliver_snapshot();
    trio.stage_snapshot(draft);
    trio.run_for(Span::secs(2));
    assert!(trio.nodes[2].applied_index() >= index);
}

/// Dropping the second snapshot is safe: the leader resends it if it is still needed.
#[test]
fn a_snapshot_is_dropped_while_another_is_installed() {
    let mut trio = ThreeMemberCluster::new();
    trio.make_third_member_lag();
    let (first, message) = trio.deliver_snapshot();
    let from = MemberId(message.from);
    trio.turn(2, Input::CheckpointArrived { from, message: Box::new(message), draft: 77 });
    assert_eq!(trio.nodes[2].dropped_snapshots, [77]);
    trio.stage_snapshot(first);
    trio.run_for(Span::secs(2));
    assert_eq!(trio.nodes[2].snapshots_installed, 1);
}

#[test]
fn a_snapshot_that_is_no_longer_needed_changes_nothing() {
    let mut trio = ThreeMemberCluster::new();
    let leader = trio.make_third_member_lag();
    let (draft, message) = trio.deliver_snapshot();
    trio.stage_snapshot(draft);
    trio.run_for(Span::secs(1));
    let index = message.snapshot.as_ref().expect("a snapshot").metadata.index;
    trio.turn(
        leader,
        Input::CheckpointSent { to: MemberId(3), index, shipment: SnapshotSendResult::Complete },
    );
    trio.run_for(Span::secs(2));
    let from = MemberId(message.from);
    trio.turn(2, Input::CheckpointArrived { from, message: Box::new(message), draft: 78 });
    assert_eq!((trio.nodes[2].dropped_snapshots.clone(), trio.nodes[2].snapshots_installed), (vec![78], 1));
    assert!(have_members_converged(&trio));
}

/// A damaged snapshot is not installed, and the leader's retry succeeds.
#[test]
fn an_unreadable_snapshot_changes_nothing() {
    let mut trio = ThreeMemberCluster::new();
    let leader = trio.make_third_member_lag();
    let before = trio.nodes[2].applied_index();
    let (draft, message) = trio.deliver_snapshot();
    trio.nodes[2].snapshots_to_stage.clear();
    trio.turn(2, Input::CheckpointStaged { draft, restored: None });
    let index = message.snapshot.as_ref().expect("a snapshot").metadata.index;
    trio.turn(leader, Input::CheckpointSent { to: MemberId(3), index, shipment: SnapshotSendResult::Failed });
    trio.run_for(Span::secs(1));
    assert_eq!(trio.nodes[2].applied_index(), before);
    let (draft, _) = trio.deliver_snapshot();
    trio.stage_snapshot(draft);
    trio.run_for(Span::secs(1));
    assert_eq!(trio.nodes[2].snapshots_installed, 1);
}

/// If the driver has dropped the view, the leader sends a new one, even at the same index: it may be unable to
/// commit further entries without the lagging member.
#[test]
fn a_snapshot_that_is_gone_is_offered_again() {
    let mut trio = ThreeMemberCluster::new();
    let leader = trio.make_third_member_lag();
    let mut lost = Vec::new();
    for _ in 0..3 {
        let message = trio.nodes[leader].outgoing_snapshots.pop().expect("a checkpoint is to be sent");
        let index = message.snapshot.as_ref().expect("a snapshot").metadata.index;
        trio.turn(
            leader,
            Input::CheckpointSent { to: MemberId(3), index, shipment: SnapshotSendResult::Unreadable },
        );
        trio.run_for(Span::secs(2));
        lost.push(index);
    }
    assert!(lost[0] <= lost[1] && lost[1] == lost[2], "{lost:?}");
    let (draft, message) = trio.deliver_snapshot();
    assert_eq!(message.snapshot.as_ref().expect("a snapshot").metadata.index, lost[2]);
    trio.stage_snapshot(draft);
    trio.run_for(Span::secs(1));
    assert_eq!(trio.nodes[2].snapshots_installed, 1);
}

/// Requests that are pending during a snapshot install are served from the new state or time out.
#[test]
fn requests_survive_the_replacement_of_the_state_or_time_out() {
    let mut trio = ThreeMemberCluster::new();
    trio.make_third_member_lag();
    let put = pb::PutRequest { key: "waits".into(), value: "v".into(), ..Default::default() };
    let request = Box::new(pb::InternalRaftRequest { put: Some(put), ..Default::default() });
    trio.turn(2, Input::Propose { ticket: Ticket(501), request });
    trio.turn(2, Input::ReadPoint { ticket: Ticket(502) });
    trio.run_for(Span::millis(100));
    let outcomes = |trio: &ThreeMemberCluster| trio.nodes[2].outcomes.clone();
    assert!(outcomes(&trio).iter().all(|(ticket, _)| ticket.0 < 501), "it is behind");
    let (draft, message) = trio.deliver_snapshot();
    trio.stage_snapshot(draft);
    let leader = trio.leader();
    let index = message.snapshot.as_ref().expect("a snapshot").metadata.index;
    trio.turn(
        leader,
        Input::CheckpointSent { to: MemberId(3), index, shipment: SnapshotSendResult::Complete },
    );
    trio.run_for(Span::secs(10));
    let outcomes = outcomes(&trio);
    let of = |ticket: u64| {
        let mut all = outcomes.iter().filter(|(known, _)| known.0 == ticket).map(|(_, outcome)| outcome);
        (all.next(), all.next())
    };
    assert!(matches!(of(501), (Some(Ok(_) | Err(ClientError::Timeout)), None)), "{:?}", of(501));
    assert!(matches!(of(502), (Some(Ok(_)), None)), "{:?}", of(502));
}

/// A member loses its state after it may have acknowledged its whole log. It gets back a snapshot and one entry, then
/// loses power. Returns whether it then votes for a candidate whose log is just as incomplete.
fn grants_vote_with_partly_recovered_log(bugs: SeededBugs) -> bool {
    // A leader of an earlier release sends a checkpoint, which is older than its state.
    let mut trio = ThreeMemberCluster::with_config(|config| Config {
        bugs,
        has_live_backend: false,
        max_message_bytes: 1,
        ..config
    });
    if trio.leader() == 2 {
        let order = detcd_core::AdminRequest::TransferLeadership { to: Some(MemberId(1)) };
        trio.turn(2, Input::Admin { ticket: Ticket(9_999), order });
        trio.run_for(Span::secs(3));
    }
    trio.put(30);
    let leader = trio.leader();
    let newest = |trio: &ThreeMemberCluster| trio.nodes[leader].checkpoints.keys().last().copied();
    while newest(&trio).is_none_or(|newest| newest + 6 > trio.nodes[2].applied_index()) {
        trio.put(1);
    }
    let applied_before_loss = trio.nodes[2].applied_index();
    trio.nodes[2].restart_without_checkpoints(trio.now);
    while trio.nodes.iter().all(|node| node.outgoing_snapshots.is_empty()) {
        trio.run_for(Span::millis(50));
    }
    let (draft, message) = trio.deliver_snapshot();
    let index = message.snapshot.as_ref().expect("a snapshot").metadata.index;
    assert!(index + 2 < applied_before_loss, "more than an entry follows: {index} of {applied_before_loss}");
    trio.stage_snapshot(draft);
    trio.nodes[2].is_disk_stalled = true;
    let leader = trio.leader();
    trio.turn(
        leader,
        Input::CheckpointSent { to: MemberId(3), index, shipment: SnapshotSendResult::Complete },
    );
    trio.run_for(Span::millis(500));
    let (_, written) = trio.nodes[2].write_in_flight.take().expect("a write is under way");
    trio.nodes[2].wal.extend_from_slice(&written);
    trio.nodes[2].restart(trio.now);
    let update = trio.nodes[2].replica.last_update();
    assert!((index..applied_before_loss).contains(&update.raft_status.applied));
    trio.nodes[2].outbox.clear();
    let last = trio.nodes[2].read_wal().entries.last().cloned().expect("an entry");
    let vote_request = Message {
        r#type: MessageType::MsgVote.into(),
        from: 2,
        to: 3,
        term: update.raft_status.term + 5,
        index: last.index,
        log_term: last.term,
        ..Message::default()
    };
    trio.turn(2, Input::Receive { from: MemberId(2), message: Box::new(vote_request) });
    let responses = trio.nodes[2].outbox.iter().filter(|m| m.r#type() == MessageType::MsgVoteResp);
    let responses: Vec<bool> = responses.map(|response| !response.reject).collect();
    assert_eq!(responses.len(), 1);
    responses[0]
}

#[test]
fn a_member_that_lost_entries_does_not_vote_until_it_has_them_again() {
    assert!(!grants_vote_with_partly_recovered_log(SeededBugs::NONE));
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn seeded_bug_votes_despite_lost_entries_after_a_restart() {
    assert!(grants_vote_with_partly_recovered_log(SeededBugs::only(
        detcd_core::SeededBug::VotePromiseForgotten
    )));
}

#[test]
fn a_hung_read_of_the_wal_gives_way_to_a_snapshot() {
    let mut trio = ThreeMemberCluster::with_config(|config| Config {
        snapshot_count: 1000,
        log_memory_bytes: 0,
        ..config
    });
    let leader = trio.make_third_member_lag();
    assert!(trio.nodes[leader].outgoing_snapshots.is_empty());
    trio.run_for(Span::secs(6));
    assert_eq!(trio.nodes[leader].outgoing_snapshots.len(), 1);
}

#[test]
fn the_wal_after_a_snapshot_outlasts_a_restart_of_its_receiver_but_not_its_death() {
    let mut trio = ThreeMemberCluster::new();
    let leader = trio.make_third_member_lag();
    let index = trio.deliver_snapshot().1.snapshot.unwrap().metadata.index;
    trio.turn(
        leader,
        Input::CheckpointSent { to: MemberId(3), index, shipment: SnapshotSendResult::Complete },
    );
    trio.is_third_member_isolated = true;
    trio.put(40);
    trio.run_for(Span::secs(30));
    assert_eq!(trio.nodes[leader].purge_requests.last().unwrap().1, index);
    trio.run_for(Span::secs(40));
    assert!(trio.nodes[leader].purge_requests.last().unwrap().1 > index);
}
