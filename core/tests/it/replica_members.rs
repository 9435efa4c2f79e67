//! Tests of which membership changes a replica rejects, and with which error.
use crate::one_member::{ReplicaHarness, member};
use detcd_core::{
    AdminRequest, ClientError, ClusterId, Config, Effect, Effects, Input, Member, MemberChange, MemberId,
    Moment, Outcome, Replica, Reply, SeededBugs, Span, Ticket, replica::RecoveredData, wal,
};
use detcd_proto::{
    Message as _,
    etcdserverpb::{CompactionRequest, InternalRaftRequest, Metadata, PutRequest},
    membershippb, raftpb,
};

const BOOT_TIME: Moment = Moment(1_000_000_000);

/// The replica of member 1. Its peers do not run; the test only reports them as connected.
struct MembershipHarness {
    replica: Replica,
    now: Moment,
    peers: (Vec<Member>, Vec<MemberId>),
    sent_messages: Vec<raftpb::Message>,
    expelled_effect_count: u32,
    released_effect_count: u32,
}

impl MembershipHarness {
    fn new(replica: Replica) -> MembershipHarness {
        let (peers, sent_messages) = Default::default();
        MembershipHarness {
            replica,
            now: BOOT_TIME,
            peers,
            sent_messages,
            expelled_effect_count: 0,
            released_effect_count: 0,
        }
    }

    fn boot(names: &[&str], edit: impl FnOnce(&mut Config)) -> MembershipHarness {
        let initial_members: Vec<Member> = names.iter().zip(1..).map(|(name, id)| member(id, name)).collect();
        let mut config = Config::new(initial_members[0].clone(), ClusterId(1), initial_members);
        edit(&mut config);
        let mut effects = Effects::default();
        let replica = Replica::boot(config, None, 1, BOOT_TIME, &mut effects);
        let mut node = MembershipHarness::new(replica);
        node.execute_effects(effects);
        node
    }

    fn turn(&mut self, inputs: Vec<Input>) -> Option<Outcome> {
        let mut effects = Effects::default();
        self.replica.turn(self.now, inputs.into_iter(), &mut effects);
        self.execute_effects(effects)
    }

    fn execute_effects(&mut self, mut effects: Effects) -> Option<Outcome> {
        let (mut outcome, mut persisted) = (None, None);
        for effect in effects.drain() {
            match effect {
                Effect::Persist { upto, .. } => persisted = Some(upto),
                Effect::Reply { ticket: Ticket(1), outcome: response } => outcome = Some(response),
                Effect::Peers { peers, removed } => self.peers = (peers, removed),
                Effect::Expelled => self.expelled_effect_count += 1,
                Effect::Released => self.released_effect_count += 1,
                Effect::Send { message, .. } => self.sent_messages.push(*message),
                Effect::Halt { .. } => panic!("a request ended the member"),
                _ => {}
            }
        }
        let later = persisted.and_then(|upto| self.turn(vec![Input::Persisted { upto }]));
        outcome.or(later)
    }

    fn connect_and_wait(&mut self, peers: &[u64], for_secs: u64) {
        self.turn(peers.iter().map(|peer| Input::Linked { peer: MemberId(*peer) }).collect());
        self.now = self.now + Span::secs(for_secs);
    }

    /// Requests a membership change and returns the immediate outcome. `None` if the change waits for the cluster.
    fn request_change(&mut self, change: MemberChange) -> Option<Outcome> {
        let order = AdminRequest::ChangeMembers(change);
        self.turn(vec![Input::Admin { ticket: Ticket(1), order }])
    }

    fn expect_rejection(&mut self, change: MemberChange) -> ClientError {
        self.request_change(change).expect("it is answered at once").expect_err("it is refused")
    }

    fn members(&self) -> Vec<Member> {
        self.replica.last_update().view.members.to_vec()
    }
}

fn add(id: u64, url: &str, is_learner: bool) -> MemberChange {
    MemberChange::Add { id: MemberId(id), peer_urls: vec![url.to_string()], is_learner }
}

fn update(id: u64, url: &str) -> MemberChange {
    MemberChange::Update { id: MemberId(id), peer_urls: vec![url.to_string()] }
}

fn remove(id: u64) -> MemberChange {
    MemberChange::Remove(MemberId(id))
}

fn promote(id: u64) -> MemberChange {
    MemberChange::Promote(MemberId(id))
}

fn member_ids(outcome: Option<Outcome>) -> Vec<u64> {
    let Some(Ok(Reply::Members(members))) = outcome else { panic!("not done: {outcome:?}") };
    members.iter().map(|member| member.id.0).collect()
}

const NEW_PEER_URL: &str = "http://127.0.0.9:2380";
const MEMBER_1_PEER_URL: &str = "http://127.0.0.1:2380";

#[test]
fn a_member_is_added_only_if_the_quorum_does_not_need_it() {
    let mut node = MembershipHarness::boot(&["a", "b", "c"], |_| {});
    assert_eq!(node.expect_rejection(add(9, NEW_PEER_URL, false)), ClientError::Unhealthy);
    node.connect_and_wait(&[2, 3], 4);
    assert_eq!(
        node.expect_rejection(add(9, NEW_PEER_URL, true)),
        ClientError::Unhealthy,
        "not connected for long"
    );
    node.connect_and_wait(&[], 2);
    assert_eq!(node.request_change(add(9, NEW_PEER_URL, false)), None, "nobody leads yet");
    assert_eq!(node.request_change(add(9, NEW_PEER_URL, true)), None);

    let mut node = MembershipHarness::boot(&["a", "", ""], |_| {});
    assert_eq!(node.expect_rejection(add(9, NEW_PEER_URL, false)), ClientError::MemberNotEnoughStarted);
    assert_eq!(
        node.expect_rejection(add(9, NEW_PEER_URL, true)),
        ClientError::Unhealthy,
        "a learner is in no quorum"
    );
    let mut node = MembershipHarness::boot(&["a"], |config| config.max_learners = 0);
    assert_eq!(node.expect_rejection(add(9, NEW_PEER_URL, true)), ClientError::TooManyLearners);
    let mut node = MembershipHarness::boot(&["a", "", ""], |config| config.strict_reconfig_check = false);
    assert_eq!(node.request_change(add(9, NEW_PEER_URL, false)), None);
}

#[test]
fn a_member_is_removed_only_if_the_others_are_a_quorum() {
    let mut node = MembershipHarness::boot(&["a"], |_| {});
    assert_eq!(node.expect_rejection(remove(1)), ClientError::MemberNotEnoughStarted, "the last one");
    assert_eq!(node.expect_rejection(remove(9)), ClientError::MemberNotFound);
    let mut node = MembershipHarness::boot(&["a", "b", "c"], |_| {});
    assert_eq!(node.request_change(remove(2)), None, "it is down");
    assert_eq!(node.expect_rejection(remove(1)), ClientError::Unhealthy, "this one is up, and no other");
    node.connect_and_wait(&[2], 6);
    assert_eq!(node.expect_rejection(remove(2)), ClientError::Unhealthy, "two are up, and one would be left");
    node.connect_and_wait(&[3], 6);
    assert_eq!(node.request_change(remove(2)), None);
}

#[test]
fn a_single_member_adds_others_and_reports_rejected_changes() {
    let mut node = MembershipHarness::boot(&["a"], |_| {});
    node.connect_and_wait(&[], 6);
    assert_eq!(member_ids(node.request_change(add(7, NEW_PEER_URL, true))), [1, 7]);
    assert!(node.members()[1].is_learner);
    assert_eq!(node.peers.0.len(), 1);
    for (change, expected_error) in [
        (add(8, "http://127.0.0.8:1", true), ClientError::TooManyLearners),
        (add(7, "http://127.0.0.8:1", false), ClientError::MemberExist),
        (add(8, NEW_PEER_URL, false), ClientError::PeerURLExist),
        (update(9, NEW_PEER_URL), ClientError::MemberNotFound),
        (update(1, NEW_PEER_URL), ClientError::PeerURLExist),
        (promote(9), ClientError::MemberNotFound),
        (promote(7), ClientError::LearnerNotReady),
        (promote(1), ClientError::MemberNotLearner),
        (remove(9), ClientError::MemberNotFound),
    ] {
        assert_eq!(node.expect_rejection(change.clone()), expected_error, "{change:?}");
    }
    assert_eq!(member_ids(node.request_change(update(7, "nonsense"))), [1, 7]);
    assert_eq!(node.members()[1].peer_urls, ["nonsense"]);
    assert!(node.members()[1].is_learner, "new URLs make no voter");
    assert_eq!(member_ids(node.request_change(update(1, MEMBER_1_PEER_URL))), [1, 7]);
    assert_eq!(member_ids(node.request_change(remove(7))), [1]);
    assert_eq!(node.peers, (Vec::new(), vec![MemberId(7)]));
    assert_eq!(node.expect_rejection(remove(7)), ClientError::MemberNotFound);
    assert_eq!(
        node.expect_rejection(add(7, NEW_PEER_URL, false)),
        ClientError::MemberNotFound,
        "it can never come back"
    );
    assert_eq!(node.expelled_effect_count, 0);
}

#[test]
fn reads_skip_read_index_only_if_no_peer_can_be_ahead() {
    let mut node = MembershipHarness::boot(&["a"], |_| {});
    let skips = |node: &MembershipHarness| {
        [0, 1].map(|unapplied| {
            let mut update = detcd_core::StateUpdate::clone(&node.replica.last_update());
            update.raft_status.commit += unapplied;
            update.can_skip_read_index(MemberId(1))
        })
    };
    node.connect_and_wait(&[], 6);
    assert_eq!(skips(&node), [true, true]);
    node.request_change(add(7, NEW_PEER_URL, true));
    assert_eq!(skips(&node), [false, false]);
    node.request_change(remove(7));
    assert_eq!(skips(&node), [true, false]);
}

#[test]
fn invalid_member_ids_and_urls_never_halt_the_member() {
    let mut node = MembershipHarness::boot(&["a"], |_| {});
    node.connect_and_wait(&[], 10);
    for id in [0, 2, 7, u64::MAX] {
        let no_urls = MemberChange::Update { id: MemberId(id), peer_urls: vec![] };
        for change in [no_urls, update(id, ""), update(id, NEW_PEER_URL), remove(id), promote(id)] {
            assert_eq!(node.expect_rejection(change), ClientError::MemberNotFound, "{id}");
        }
    }
    let no_urls = MemberChange::Update { id: MemberId(1), peer_urls: vec![] };
    assert_eq!(member_ids(node.request_change(no_urls)), [1]);
}

#[test]
fn a_learner_that_caught_up_is_promoted_automatically_if_configured() {
    for is_enabled in [false, true] {
        let mut node = MembershipHarness::boot(&["a"], |config| config.promote_learners = is_enabled);
        node.connect_and_wait(&[], 6);
        assert_eq!(member_ids(node.request_change(add(7, NEW_PEER_URL, true))), [1, 7]);
        let attributes = membershippb::ClusterMemberAttrSetRequest {
            member_id: 7,
            member_attributes: Some(membershippb::Attributes { name: "g".into(), client_urls: Vec::new() }),
        };
        let cluster_member_attr_set = Some(Box::new(attributes));
        let request = InternalRaftRequest { cluster_member_attr_set, ..Default::default() };
        node.turn(vec![Input::Propose { ticket: Ticket(2), request: Box::new(request) }]);
        node.connect_and_wait(&[7], 2);
        assert!(node.members()[1].is_learner, "it has nothing yet");
        let index = node.replica.last_update().raft_status.applied;
        let term = node.replica.last_update().raft_status.term;
        let r#type = raftpb::MessageType::MsgAppResp.into();
        for index in [0, index] {
            let message = raftpb::Message { r#type, from: 7, to: 1, term, index, ..Default::default() };
            node.turn(vec![Input::Receive { from: MemberId(7), message: Box::new(message) }]);
        }
        node.connect_and_wait(&[], 2);
        node.turn(Vec::new());
        assert_eq!(node.members()[1].is_learner, !is_enabled);
    }
}

#[test]
fn a_removal_reported_by_a_peer_is_announced_once() {
    let mut node = MembershipHarness::boot(&["a", "b", "c"], |_| {});
    for _ in 0..2 {
        node.turn(vec![Input::Expelled { by: MemberId(2) }]);
    }
    assert_eq!(node.expelled_effect_count, 1);
}

#[test]
fn a_removed_member_is_released_once_a_quorum_of_the_others_knows() {
    let mut node = MembershipHarness::boot(&["a", "b", "c", "d", "e"], |_| {});
    for (by, released_effect_count) in [(2, 0), (2, 0), (9, 0), (3, 0), (4, 1), (5, 1)] {
        node.turn(vec![Input::Expelled { by: MemberId(by) }]);
        assert_eq!(
            (node.expelled_effect_count, node.released_effect_count),
            (1, released_effect_count),
            "told by {by}"
        );
    }
}

#[test]
fn a_removed_member_without_a_vote_forgets_its_leader() {
    let mut node = MembershipHarness::boot(&["a", "b", "c"], |config| config.me = member(9, "i"));
    let r#type = raftpb::MessageType::MsgHeartbeat.into();
    let message = raftpb::Message { r#type, from: 2, to: 9, term: 5, ..Default::default() };
    node.turn(vec![Input::Receive { from: MemberId(2), message: Box::new(message) }]);
    assert_eq!(node.replica.last_update().raft_status.leader, Some(MemberId(2)));
    node.turn(vec![Input::Expelled { by: MemberId(2) }]);
    assert_eq!((node.replica.last_update().raft_status.leader, node.released_effect_count), (None, 0));
}

#[test]
fn a_transfer_needs_a_connected_target() {
    let mut leader = ReplicaHarness::boot_with(3, SeededBugs::NONE);
    let transfer = AdminRequest::TransferLeadership { to: None };
    leader.turn(vec![Input::Admin { ticket: Ticket(1), order: transfer.clone() }]);
    assert_eq!(leader.errors, [ClientError::Unhealthy], "it has no links");

    leader.turn(vec![Input::Linked { peer: MemberId(2) }]);
    leader.turn(vec![Input::Admin { ticket: Ticket(2), order: transfer }]);
    assert_eq!(leader.errors.len(), 1, "the second member may lead soon");
    (leader.are_all_peers_silent, leader.errors) = (true, Vec::new());
    leader.turn(vec![Input::Lost { peer: MemberId(2) }]);
    for _ in 0..25 {
        leader.now = leader.now + Span::millis(100);
        leader.turn(Vec::new());
    }
    assert_eq!(leader.errors, [ClientError::TransferTookTooLong]);
}

#[test]
fn a_joining_member_has_an_empty_log_and_sends_no_message() {
    let me = Member {
        id: MemberId(5),
        name: "e".into(),
        peer_urls: vec![NEW_PEER_URL.into()],
        client_urls: Vec::new(),
        is_learner: false,
    };
    let mut effects = Effects::default();
    let config = Config::new(me, ClusterId(1), Vec::new());
    let replica = Replica::boot(config, None, 1, BOOT_TIME, &mut effects);
    let mut node = MembershipHarness::new(replica);
    node.execute_effects(effects);
    node.connect_and_wait(&[], 60);
    node.turn(Vec::new());
    assert!(node.sent_messages.is_empty(), "it asks nobody for a vote");
    assert_eq!(node.replica.last_update().raft_status.term, 0);
    // The joining member responds to a leader that is not in its membership yet.
    let message = raftpb::Message {
        r#type: raftpb::MessageType::MsgApp.into(),
        from: 3,
        to: 5,
        term: 4,
        index: 9,
        log_term: 4,
        ..Default::default()
    };
    node.turn(vec![Input::Receive { from: MemberId(3), message: Box::new(message) }]);
    assert!(
        node.sent_messages
            .iter()
            .any(|response| response.to == 3 && response.reject && response.reject_hint == 0)
    );
}

#[test]
fn force_new_cluster_keeps_the_whole_log() {
    let metadata = Metadata { node_id: 1, cluster_id: 1 };
    let entry = |index: u64, change: Option<raftpb::ConfChange>| raftpb::Entry {
        r#type: i32::from(change.is_some()),
        term: 1,
        index,
        data: change.map(|change| change.encode_to_vec().into()),
    };
    let add_initial_member = |id: u64| {
        let json = format!("{{\"id\":{id},\"peerURLs\":[\"http://127.0.0.{id}:2380\"]}}");
        let r#type = raftpb::ConfChangeType::ConfChangeAddNode.into();
        raftpb::ConfChange { id: 0, r#type, node_id: id, context: Some(json.into_bytes().into()) }
    };
    let mut entries: Vec<_> = (1..=3).map(|id| entry(id, Some(add_initial_member(id)))).collect();
    let request = |index: u64, request: InternalRaftRequest| raftpb::Entry {
        data: Some(request.encode_to_vec().into()),
        ..entry(index, None)
    };
    let put = PutRequest { key: b"k"[..].into(), ..Default::default() };
    let compaction = CompactionRequest { revision: 2, physical: false };
    entries.extend([
        request(4, InternalRaftRequest { put: Some(put), ..Default::default() }),
        request(5, InternalRaftRequest { compaction: Some(compaction), ..Default::default() }),
    ]);
    let mut writer = wal::Writer::create(&metadata, 1 << 20);
    writer.save(&entries, Some(&raftpb::HardState { term: 2, vote: 2, commit: 4 }));
    let (segment, bytes) = writer.take_write().unwrap();
    let mut reader = wal::Reader::new(detcd_core::SeededBugs::NONE);
    reader.read_segment(segment, &bytes, true).unwrap();
    let me = Member {
        id: MemberId(1),
        name: "a".into(),
        peer_urls: vec![MEMBER_1_PEER_URL.into()],
        client_urls: Vec::new(),
        is_learner: false,
    };
    let config = Config { force_new_cluster: true, ..Config::new(me, ClusterId(1), Vec::new()) };
    let mut effects = Effects::default();
    let recovered = RecoveredData { checkpoint: None, wal: reader.finish().unwrap() };
    let mut replica = Replica::boot(config, Some(recovered), 1, BOOT_TIME, &mut effects);
    let due = replica.turn(BOOT_TIME, std::iter::empty(), &mut effects);
    assert!(
        due.is_none_or(|due| due > BOOT_TIME),
        "what was compacted waits for the disk, and does not spin: {due:?}"
    );
    let mut node = MembershipHarness::new(replica);
    node.execute_effects(effects);
    node.connect_and_wait(&[], 3);
    node.turn(Vec::new());
    let raft_status = node.replica.last_update().raft_status;
    assert_eq!(raft_status.leader, Some(MemberId(1)));
    assert_eq!(node.members().len(), 1);
    assert_eq!(node.peers, (Vec::new(), vec![MemberId(2), MemberId(3)]));
    assert_eq!(
        raft_status.applied, 9,
        "two removals follow on the fifth entry, then the term's first and its name"
    );
}
