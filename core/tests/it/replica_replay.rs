//! WAL replay at startup must reproduce the state that applying the entries gave, or halt the member with a reason.
use crate::one_member::OneMember;
use detcd_core::{ClientError, Input, Member, MemberChange, MemberId, Order, SeededBugs, Ticket};
use detcd_proto::{
    Message as _,
    etcdserverpb::{AuthUserAddRequest, InternalRaftRequest, PutRequest, Request, RequestHeader},
    membershippb::{Attributes, ClusterMemberAttrSetRequest, ClusterVersionSetRequest},
    raftpb::{ConfChange, ConfChangeType, Entry, EntryType, HardState},
};

fn add(alone: &mut OneMember, id: u64) -> Result<(), ClientError> {
    let peer_urls = vec![format!("http://127.0.1.{id}:2380")];
    let change = MemberChange::Add { id: MemberId(id), peer_urls, is_learner: true };
    let before = alone.errors.len();
    alone.turn(vec![Input::Admin { ticket: Ticket(id), order: Order::ChangeMembers(change) }]);
    alone.errors.get(before).map_or(Ok(()), |error| Err(error.clone()))
}

fn members(alone: &OneMember) -> Vec<Member> {
    alone.replica.update().view.members.to_vec()
}

fn with_limit(max: usize) -> OneMember {
    let mut alone = OneMember::boot_with(1, SeededBugs::NONE);
    alone.config.max_learners = max;
    alone.boot_again()
}

#[test]
fn learners_survive_a_lower_max_learners() {
    let mut alone = with_limit(3);
    for id in 11..=13 {
        assert_eq!(add(&mut alone, id), Ok(()));
    }
    assert_eq!(add(&mut alone, 14), Err(ClientError::TooManyLearners));
    let before = members(&alone);
    assert_eq!(before.len(), 4);
    for max in [1, 9, 0, 3] {
        alone.config.max_learners = max;
        alone = alone.boot_again();
        assert_eq!(members(&alone), before, "with a limit of {max}");
    }
    assert_eq!(add(&mut alone, 15), Err(ClientError::TooManyLearners), "three were allowed and are there");
    alone.config.max_learners = 4;
    alone = alone.boot_again();
    assert_eq!(add(&mut alone, 16), Ok(()));
    alone.config.max_learners = 1;
    alone = alone.boot_again();
    assert_eq!(members(&alone).len(), 5);
}

/// Appends a committed entry to the member's WAL and restarts the member.
fn with_entry(alone: OneMember, kind: EntryType, data: Vec<u8>) -> OneMember {
    let mut reader = detcd_core::wal::Reader::new(SeededBugs::NONE);
    reader.segment(Default::default(), &alone.log, true).expect("it is whole");
    let log = reader.finish().expect("it is whole");
    let last = log.entries.last().expect("there are some");
    let entry =
        Entry { r#type: kind.into(), term: last.term, index: last.index + 1, data: Some(data.into()) };
    let state = HardState { commit: entry.index, ..log.hard_state };
    let mut writer = detcd_core::wal::Writer::resume(&log, u64::MAX);
    writer.save(&[entry], Some(&state));
    let (_, bytes) = writer.take().expect("there is something");
    let mut bytes_all = alone.log.clone();
    bytes_all.extend_from_slice(&bytes);
    OneMember::start(alone.config, bytes_all)
}

fn with_request(request: InternalRaftRequest) -> OneMember {
    with_entry(OneMember::boot_with(1, SeededBugs::NONE), EntryType::EntryNormal, request.encode_to_vec())
}

#[test]
fn an_entry_that_cannot_be_applied_halts_the_start_with_its_reason() {
    let header = Some(RequestHeader { id: 5, ..Default::default() });
    let attributes = ClusterMemberAttrSetRequest {
        member_id: 0xbad,
        member_attributes: Some(Attributes { name: "x".into(), client_urls: Vec::new() }),
    };
    let version = ClusterVersionSetRequest { ver: "3.9.0".to_string() };
    let older = Request { id: 5, method: "PUT".into(), path: "/1/key".into(), ..Default::default() };
    let mut newer = InternalRaftRequest { header: header.clone(), ..Default::default() }.encode_to_vec();
    // Append an empty protobuf field with the unknown number 1500.
    newer.extend([0xe2, 0x5d, 0]);
    let stranger = ConfChange {
        id: 5,
        r#type: ConfChangeType::ConfChangeAddNode.into(),
        node_id: 9,
        context: Some(b"{}"[..].into()),
    };
    let ask = |request: InternalRaftRequest| {
        (EntryType::EntryNormal, InternalRaftRequest { header: header.clone(), ..request }.encode_to_vec())
    };
    for ((kind, data), why) in [
        (
            ask(InternalRaftRequest {
                cluster_member_attr_set: Some(attributes.into()),
                ..Default::default()
            }),
            "member bad, which is not in the cluster",
        ),
        (
            ask(InternalRaftRequest { cluster_version_set: Some(version.into()), ..Default::default() }),
            "the cluster's version becomes 3.9.0",
        ),
        ((EntryType::EntryNormal, older.encode_to_vec()), "API before version 3"),
        ((EntryType::EntryNormal, newer), "request 1500"),
        ((EntryType::EntryNormal, vec![0xff]), "cannot be read"),
        ((EntryType::EntryConfChange, stranger.encode_to_vec()), "does not describe it"),
        ((EntryType::EntryConfChange, vec![0xff]), "cannot be read"),
        ((EntryType::EntryConfChangeV2, Vec::new()), "joint configuration"),
    ] {
        let alone = with_entry(OneMember::boot_with(1, SeededBugs::NONE), kind, data);
        let halted = alone.halted.as_deref().unwrap_or_else(|| panic!("it starts: {why}"));
        assert!(halted.starts_with("entry ") && halted.contains(why), "{halted}");
        let applied = alone.replica.update().raft_status.applied;
        assert!(
            halted.starts_with(&format!("entry {} of the log", applied + 1)),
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
        let alone = with_entry(OneMember::boot_with(1, SeededBugs::NONE), EntryType::EntryNormal, data);
        assert_eq!(alone.halted, None);
        assert!(alone.replica.update().raft_status.leader.is_some());
    }
    let put = PutRequest { key: "k".into(), ..Default::default() };
    let alone = with_request(InternalRaftRequest { put: Some(put), ..Default::default() });
    assert_eq!((alone.halted, alone.replica.update().view.keyspace.revision()), (None, 2));
}

#[test]
fn users_with_clear_text_passwords_in_the_log_are_restored() {
    let user = AuthUserAddRequest { name: "ann".into(), password: "secret".into(), ..Default::default() };
    let header = Some(RequestHeader { id: 77, ..Default::default() });
    let request = InternalRaftRequest { header, auth_user_add: Some(user.into()), ..Default::default() };
    let alone = with_request(request);
    let hash = |alone: &OneMember| {
        let view = alone.replica.update().view.clone();
        let user = view.auth.user("ann").expect("the log has her");
        String::from_utf8(user.password_hash().to_vec()).expect("it is text")
    };
    let first = hash(&alone);
    assert!(first.starts_with("$2a$10$") && first.len() == 60, "{first}");
    assert_eq!(hash(&alone.boot_again()), first, "members and lives agree");
}
