//! WAL replay at startup must reproduce the state that applying the entries gave, or halt the member with a reason.
use crate::one_member::ReplicaHarness;
use detcd_core::{AdminRequest, ClientError, Input, Member, MemberChange, MemberId, SeededBugs, Ticket};
use detcd_proto::{
    Message as _,
    etcdserverpb::{AuthUserAddRequest, InternalRaftRequest, PutRequest, Request, RequestHeader},
    membershippb::{Attributes, ClusterMemberAttrSetRequest, ClusterVersionSetRequest},
    raftpb::{ConfChange, ConfChangeType, Entry, EntryType, HardState},
};

fn add_learner(node: &mut ReplicaHarness, id: u64) -> Result<(), ClientError> {
    let peer_urls = vec![format!("http://127.0.1.{id}:2380")];
    let change = MemberChange::Add { id: MemberId(id), peer_urls, is_learner: true };
    let before = node.errors.len();
    node.turn(vec![Input::Admin { ticket: Ticket(id), order: AdminRequest::ChangeMembers(change) }]);
    node.errors.get(before).map_or(Ok(()), |error| Err(error.clone()))
}

fn members(node: &ReplicaHarness) -> Vec<Member> {
    node.replica.last_update().view.members.to_vec()
}

fn boot_with_max_learners(max: usize) -> ReplicaHarness {
    let mut node = ReplicaHarness::boot_with(1, SeededBugs::NONE);
    node.config.max_learners = max;
    node.restart()
}

#[test]
fn learners_survive_a_lower_max_learners() {
    let mut node = boot_with_max_learners(3);
    for id in 11..=13 {
        assert_eq!(add_learner(&mut node, id), Ok(()));
    }
    assert_eq!(add_learner(&mut node, 14), Err(ClientError::TooManyLearners));
    let before = members(&node);
    assert_eq!(before.len(), 4);
    for max in [1, 9, 0, 3] {
        node.config.max_learners = max;
        node = node.restart();
        assert_eq!(members(&node), before, "with a limit of {max}");
    }
    assert_eq!(
        add_learner(&mut node, 15),
        Err(ClientError::TooManyLearners),
        "three were allowed and are there"
    );
    node.config.max_learners = 4;
    node = node.restart();
    assert_eq!(add_learner(&mut node, 16), Ok(()));
    node.config.max_learners = 1;
    node = node.restart();
    assert_eq!(members(&node).len(), 5);
}

/// Appends a committed entry to the member's WAL and restarts the member.
fn restart_with_entry(node: ReplicaHarness, kind: EntryType, data: Vec<u8>) -> ReplicaHarness {
    let mut reader = detcd_core::wal::Reader::new(SeededBugs::NONE);
    reader.read_segment(Default::default(), &node.wal, true).expect("it is whole");
    let wal = reader.finish().expect("it is whole");
    let last = wal.entries.last().expect("there are some");
    let entry =
        Entry { r#type: kind.into(), term: last.term, index: last.index + 1, data: Some(data.into()) };
    let state = HardState { commit: entry.index, ..wal.hard_state };
    let mut writer = detcd_core::wal::Writer::resume(&wal, u64::MAX);
    writer.save(&[entry], Some(&state));
    let (_, bytes) = writer.take_write().expect("there is something");
    let mut wal_bytes = node.wal.clone();
    wal_bytes.extend_from_slice(&bytes);
    ReplicaHarness::start(node.config, wal_bytes)
}

fn restart_with_request(request: InternalRaftRequest) -> ReplicaHarness {
    restart_with_entry(
        ReplicaHarness::boot_with(1, SeededBugs::NONE),
        EntryType::EntryNormal,
        request.encode_to_vec(),
    )
}

#[test]
fn an_entry_that_cannot_be_applied_halts_the_start_with_its_reason() {
    let header = Some(RequestHeader { id: 5, ..Default::default() });
    let attributes = ClusterMemberAttrSetRequest {
        member_id: 0xbad,
        member_attributes: Some(Attributes { name: "x".into(), client_urls: Vec::new() }),
    };
    let version = ClusterVersionSetRequest { ver: "3.9.0".to_string() };
    let v2_request = Request { id: 5, method: "PUT".into(), path: "/1/key".into(), ..Default::default() };
    let mut unknown_request =
        InternalRaftRequest { header: header.clone(), ..Default::default() }.encode_to_vec();
    // Append an empty protobuf field with the unknown number 1500.
    unknown_request.extend([0xe2, 0x5d, 0]);
    let undescribed_member = ConfChange {
        id: 5,
        r#type: ConfChangeType::ConfChangeAddNode.into(),
        node_id: 9,
        context: Some(b"{}"[..].into()),
    };
    let normal_entry = |request: InternalRaftRequest| {
        (EntryType::EntryNormal, InternalRaftRequest { header: header.clone(), ..request }.encode_to_vec())
    };
    for ((kind, data), reason) in [
        (
            normal_entry(InternalRaftRequest {
                cluster_member_attr_set: Some(attributes.into()),
                ..Default::default()
            }),
            "member bad, which is not in the cluster",
        ),
        (
            normal_entry(InternalRaftRequest {
                cluster_version_set: Some(version.into()),
                ..Default::default()
            }),
            "the cluster's version becomes 3.9.0",
        ),
        ((EntryType::EntryNormal, v2_request.encode_to_vec()), "API before version 3"),
        ((EntryType::EntryNormal, unknown_request), "request 1500"),
        ((EntryType::EntryNormal, vec![0xff]), "cannot be read"),
        ((EntryType::EntryConfChange, undescribed_member.encode_to_vec()), "does not describe it"),
        ((EntryType::EntryConfChange, vec![0xff]), "cannot be read"),
        ((EntryType::EntryConfChangeV2, Vec::new()), "joint configuration"),
    ] {
        let node = restart_with_entry(ReplicaHarness::boot_with(1, SeededBugs::NONE), kind, data);
        let halt_reason = node.halt_reason.as_deref().unwrap_or_else(|| panic!("it starts: {reason}"));
        assert!(halt_reason.starts_with("entry ") && halt_reason.contains(reason), "{halt_reason}");
        let applied = node.replica.last_update().raft_status.applied;
        assert!(
            halt_reason.starts_with(&format!("entry {} of the log", applied + 1)),
            "nothing behind it is applied"
        );
    }
}

#[test]
fn entries_that_etcd_ignores_or_fails_at_are_ignored() {
    let mut test = InternalRaftRequest::default().encode_to_vec();
    // etcd's DowngradeVersionTest, field 9900.
    test.extend([0xe2, 0xea, 0x04, 0]);
    let sync = Request { id: 5, method: "SYNC".into(), ..Default::default() };
    for data in [test, sync.encode_to_vec()] {
        let node =
            restart_with_entry(ReplicaHarness::boot_with(1, SeededBugs::NONE), EntryType::EntryNormal, data);
        assert_eq!(node.halt_reason, None);
        assert!(node.replica.last_update().raft_status.leader.is_some());
    }
    let put = PutRequest { key: "k".into(), ..Default::default() };
    let node = restart_with_request(InternalRaftRequest { put: Some(put), ..Default::default() });
    assert_eq!((node.halt_reason, node.replica.last_update().view.keyspace.revision()), (None, 2));
}

#[test]
fn users_with_clear_text_passwords_in_the_log_are_restored() {
    let user = AuthUserAddRequest { name: "ann".into(), password: "secret".into(), ..Default::default() };
    let header = Some(RequestHeader { id: 77, ..Default::default() });
    let request = InternalRaftRequest { header, auth_user_add: Some(user.into()), ..Default::default() };
    let node = restart_with_request(request);
    let hash = |node: &ReplicaHarness| {
        let view = node.replica.last_update().view.clone();
        let user = view.auth.user("ann").expect("the log has her");
        String::from_utf8(user.password_hash().to_vec()).expect("it is text")
    };
    let first = hash(&node);
    assert!(first.starts_with("$2a$10$") && first.len() == 60, "{first}");
    assert_eq!(hash(&node.restart()), first, "members and lives agree");
}
