//! Every reachable state must survive a round trip through a checkpoint unchanged.
use crate::checkpoint::{
    BackendHasher, LoadedState, LogPosition, PageWalker, RowSink,
    testing::{image, load, walk},
};
use crate::{
    ClusterId, Config, Member, MemberId, View, crc32c,
    state::{
        State,
        member_json::{self, MemberContext},
    },
};
use alloc::{boxed::Box, format, string::String, vec, vec::Vec};
use detcd_proto::{
    Message,
    authpb::{Permission, UserAddOptions},
    etcdserverpb as pb,
    etcdserverpb::{InternalRaftRequest as Ask, request_op::Request},
    membershippb as mb,
    raftpb::{ConfChange, ConfState, Entry},
};
use proptest::prelude::*;

fn member(id: u64) -> Member {
    Member {
        id: MemberId(id),
        name: String::new(),
        peer_urls: vec![format!("http://m{id}:2380")],
        client_urls: Vec::new(),
        is_learner: false,
    }
}

struct World {
    state: State,
    index: u64,
}

impl World {
    fn new() -> World {
        World { state: State::new(&config()), index: 0 }
    }

    fn apply_entry(&mut self, kind: i32, data: Vec<u8>) {
        self.index += 1;
        let entry = Entry { index: self.index, term: 3, r#type: kind, data: Some(data.into()) };
        self.state.apply(&entry, &mut Vec::new());
    }

    fn apply_request(&mut self, request: Ask) {
        self.apply_entry(0, request.encode_to_vec());
    }

    fn apply_conf_change(&mut self, kind: i32, id: u64) {
        let description = MemberContext { member: member(id), is_promote: false };
        let context = Some(member_json::encode(&description).into());
        self.apply_entry(1, ConfChange { id: 1, r#type: kind, node_id: id, context }.encode_to_vec());
    }

    /// Applies the request that `kind` selects; `a` and `b` choose its arguments.
    fn step(&mut self, kind: u8, a: u8, b: u16) {
        let key = vec![b'k', a % 7];
        let value = vec![b as u8; usize::from(if b.is_multiple_of(50) { b } else { b % 40 })];
        let lease = if a.is_multiple_of(3) { LEASES[usize::from(a) % LEASES.len()] } else { 0 };
        let put =
            pb::PutRequest { key: key.clone().into(), value: value.into(), lease, ..Default::default() };
        let range_end = if a.is_multiple_of(2) { vec![b'k', a % 7 + 2].into() } else { Default::default() };
        let delete = pb::DeleteRangeRequest { key: key.into(), range_end, prev_kv: false };
        let name = format!("u{}", a % 3);
        let revision = self.state.store.keyspace().revision();
        let id = LEASES[usize::from(a) % LEASES.len()];
        let member = u64::from(a % 5) + 1;
        match kind % 24 {
            0..8 => self.apply_request(Ask { put: Some(put), ..Ask::default() }),
            8 | 9 => self.apply_request(Ask { delete_range: Some(delete), ..Ask::default() }),
            10 => {
                let op = |request| pb::RequestOp { request: Some(request) };
                let success = vec![op(Request::RequestDeleteRange(delete)), op(Request::RequestPut(put))];
                self.apply_request(Ask {
                    txn: Some(pb::TxnRequest { success, ..Default::default() }),
                    ..Ask::default()
                });
            }
            11 => {
                let revision = revision - i64::from(b % 6);
                let compaction = Some(pb::CompactionRequest { revision, physical: false });
                self.apply_request(Ask { compaction, ..Ask::default() });
            }
            12 => {
                self.state.store.compact_step(usize::from(b % 9));
            }
            13 | 14 => {
                let lease_grant = Some(pb::LeaseGrantRequest { id, ttl: i64::from(b) + 5 });
                self.apply_request(Ask { lease_grant, ..Ask::default() });
            }
            15 => self
                .apply_request(Ask { lease_revoke: Some(pb::LeaseRevokeRequest { id }), ..Ask::default() }),
            16 => {
                let checkpoints = vec![pb::LeaseCheckpoint { id, remaining_ttl: i64::from(b % 9) }];
                let lease_checkpoint = Some(pb::LeaseCheckpointRequest { checkpoints });
                self.apply_request(Ask { lease_checkpoint, ..Ask::default() });
            }
            17 => {
                let alarm = pb::AlarmRequest {
                    action: i32::from(b % 3),
                    member_id: member,
                    // A NOSPACE alarm would stop all later writes.
                    alarm: if a == 0 { 2 } else { 0 },
                };
                self.apply_request(Ask { alarm: Some(alarm), ..Ask::default() });
            }
            18 => self.apply_conf_change([0, 1, 3][usize::from(b % 3)], member),
            19 => {
                let ver = format!("3.{}.0", b % 8);
                let version = Some(Box::new(mb::ClusterVersionSetRequest { ver: ver.clone() }));
                self.apply_request(Ask { cluster_version_set: version, ..Ask::default() });
                let downgrade = mb::DowngradeInfoSetRequest { enabled: a.is_multiple_of(2), ver };
                self.apply_request(Ask { downgrade_info_set: Some(Box::new(downgrade)), ..Ask::default() });
            }
            20 => {
                let options = Some(UserAddOptions { no_password: b.is_multiple_of(2) });
                let hashed_password = String::from("aGFzaA==");
                let add = pb::AuthUserAddRequest { name, options, hashed_password, ..Default::default() };
                self.apply_request(Ask { auth_user_add: Some(Box::new(add)), ..Ask::default() });
            }
            21 => {
                let add = pb::AuthRoleAddRequest { name: format!("r{}", b % 3) };
                self.apply_request(Ask { auth_role_add: Some(Box::new(add)), ..Ask::default() });
                let grant = pb::AuthUserGrantRoleRequest { user: name, role: format!("r{}", b % 3) };
                self.apply_request(Ask { auth_user_grant_role: Some(Box::new(grant)), ..Ask::default() });
            }
            22 => {
                let perm = Permission {
                    perm_type: i32::from(a % 3),
                    key: vec![b as u8 | 1].into(),
                    ..Default::default()
                };
                let name = format!("r{}", a % 3);
                let grant = pb::AuthRoleGrantPermissionRequest { name, perm: Some(perm) };
                self.apply_request(Ask {
                    auth_role_grant_permission: Some(Box::new(grant)),
                    ..Ask::default()
                });
            }
            _ => {
                let member_attributes =
                    Some(mb::Attributes { name: name.clone(), client_urls: vec![format!("http://c{b}")] });
                let set = mb::ClusterMemberAttrSetRequest { member_id: member, member_attributes };
                self.apply_request(Ask { cluster_member_attr_set: Some(Box::new(set)), ..Ask::default() });
            }
        }
    }

    fn log_position(&self) -> LogPosition {
        let voters = self.state.members.iter().map(|member| member.id.0).collect();
        LogPosition { index: self.index, term: 3, conf_state: ConfState { voters, ..Default::default() } }
    }
}

const LEASES: [i64; 5] = [1, 7, -3, i64::MIN, i64::MAX];

fn config() -> Config {
    Config::new(member(1), ClusterId(9), Vec::new())
}

/// Dumps every part of a view to a string, for comparison.
fn description(view: &View) -> String {
    let keyspace = view.keyspace.without_hashes();
    let mut out = format!("{keyspace:?} {}\n", keyspace.bytes_total());
    let readable = keyspace.compact_revision().max(0)..=keyspace.revision();
    // Sample the revisions, because hashing each revision scans all changes.
    let step = usize::try_from(keyspace.revision() / 50).expect("not negative") + 1;
    for revision in readable.step_by(step) {
        out += &format!("{revision}: {:?}\n", keyspace.hash_kv(revision));
    }
    out += &format!("{:?}\n", keyspace.changes(0).collect::<Vec<_>>());
    out += &format!("{:?}\n", view.leases.iter().collect::<Vec<_>>());
    out += &format!("{:?} {:?} {:?}\n", view.auth, view.members, view.removed);
    out += &format!("{:?} {:?} {:?}\n", view.alarms, view.cluster_version, view.downgrade);
    out
}

fn hash(view: &View, log_position: &LogPosition, budget: usize) -> u32 {
    let mut hasher = BackendHasher::new(view.clone(), log_position);
    loop {
        if let Some(hash) = hasher.step(budget) {
            return hash;
        }
    }
}

/// Computes the backend hash from a file's rows, to cross-check `BackendHasher`.
struct HashSink {
    checksum: u32,
    in_meta: bool,
}

impl RowSink for HashSink {
    fn enter_bucket(&mut self, bucket: &[u8]) -> bool {
        self.checksum = crc32c::chain(self.checksum, bucket);
        self.in_meta = bucket == b"meta";
        true
    }

    fn visit_row(&mut self, key: &[u8], value: &[u8]) -> Result<(), &'static str> {
        let excluded_keys = [&b"term"[..], b"consistent_index", b"storageVersion"];
        if !(self.in_meta && excluded_keys.contains(&key)) {
            self.checksum = crc32c::chain(self.checksum, &[key, value].concat());
        }
        Ok(())
    }
}

fn check_round_trip(mut world: World) {
    let (view, log_position) = (world.state.view(), world.log_position());
    let file = image(&view, &log_position);
    let LoadedState { view: reloaded, log_position: loaded_position, storage_version } =
        load(&file).expect("our own file");
    assert_eq!(loaded_position, log_position);
    assert_eq!(storage_version.as_deref(), view.storage_version());
    let file_hash =
        walk(PageWalker::with_sink(file.len() as u64, HashSink { checksum: 0, in_meta: false }), &file);
    let file_hash = file_hash.and_then(PageWalker::into_sink).expect("our own file").checksum;
    assert_eq!(hash(&view, &log_position, 3), file_hash);
    assert_eq!(hash(&reloaded, &log_position, usize::MAX), file_hash);
    // The image omits compacted records, so finish the physical compaction before comparing.
    while !world.state.store.compact_step(usize::MAX) {}
    let view = world.state.view();
    assert_eq!(description(&State::from_view(&config(), reloaded.clone()).view()), description(&view));
    assert!(image(&view, &log_position) == file, "the same state, the same bytes");
    assert!(image(&reloaded, &log_position) == file, "the round trip changes nothing");
}

#[test]
fn an_empty_state_survives_the_round_trip() {
    check_round_trip(World::new());
}

/// Exercises a three-level B+tree: a leaf holds about thirty of these records, and a branch about a hundred leaves.
#[test]
fn many_and_large_values_survive_the_round_trip() {
    let mut world = World::new();
    let mut key = 0u32;
    let mut put = |world: &mut World, len: usize| {
        key += 1;
        let value = vec![key as u8; len].into();
        let put =
            pb::PutRequest { key: format!("{key:08}").into_bytes().into(), value, ..Default::default() };
        world.apply_request(Ask { put: Some(put), ..Ask::default() });
    };
    for len in [0, 1, 3990, 4000, 4096, 5000, 100_000, 1_400_000, 7, 12_300] {
        put(&mut world, len);
    }
    for _ in 0..4_000 {
        put(&mut world, 100);
    }
    for id in 1..1000 {
        let id = if id % 3 == 0 { -id } else { id };
        world.apply_request(Ask {
            lease_grant: Some(pb::LeaseGrantRequest { id, ttl: 100 }),
            ..Ask::default()
        });
    }
    check_round_trip(world);
}

/// The names of users and roles are the only bbolt keys whose length a client chooses.
#[test]
fn names_of_any_length_survive_the_round_trip() {
    for len in (1..9000).step_by(97).chain([4064, 32_767, 100_000]) {
        let mut world = World::new();
        for first in 'a'..='e' {
            let name = format!("{first}{}", "r".repeat(len));
            world.apply_request(Ask {
                auth_role_add: Some(pb::AuthRoleAddRequest { name }.into()),
                ..Ask::default()
            });
        }
        check_round_trip(world);
    }
}

proptest! {
    #[test]
    fn any_state_survives_the_round_trip(steps in proptest::collection::vec((any::<u8>(), any::<u8>(), any::<u16>()), 0..400)) {
        let mut world = World::new();
        for (kind, a, b) in steps {
            world.step(kind, a, b);
        }
        check_round_trip(world);
    }
}

/// A compaction interrupted by a restart continues on the loaded keyspace; its hash is unknown.
#[test]
fn an_interrupted_compaction_continues_after_loading() {
    use crate::store::{KeyspaceLoader, Store, revision_key};
    let mut world = World::new();
    for key in 0..60 {
        let put = pb::PutRequest { key: vec![b'k', key % 7].into(), ..Default::default() };
        world.apply_request(Ask { put: Some(put), ..Ask::default() });
    }
    let keyspace = world.state.store.keyspace().clone();
    let mut builder = KeyspaceLoader::default();
    let (mut key, mut value) = (Vec::new(), Vec::new());
    for (_, record) in keyspace.surviving_records(0) {
        key.clear();
        value.clear();
        record.write_backend_key(&mut key);
        record.write_backend_value(&mut value);
        builder.push(&key, &value).expect("a row of our own");
    }
    let restored = builder.finish(Some(30), Some(10)).expect("sound marks");
    assert_eq!(restored.compact_revision(), 30);
    assert_eq!(restored.record_count(), keyspace.record_count());
    let mut store = Store::from_keyspace(restored, crate::SeededBugs::NONE);
    assert!(store.is_compacting() && store.physical_compact_revision() == 10);
    world.state.store.compact(30).expect("a valid revision");
    let pending = store.keyspace().hash_kv(30).expect("readable");
    while !store.compact_step(3) {}
    while !world.state.store.compact_step(3) {}
    let clean = world.state.store.keyspace().without_hashes();
    assert_eq!(store.keyspace().hash_kv(30), clean.hash_kv(30));
    assert_eq!(Ok(pending), clean.hash_kv(30));
    assert_eq!(store.keyspace().hash_kv(0), clean.hash_kv(0));
    assert_eq!(store.keyspace().record_count(), clean.record_count());
    assert_eq!(revision_key(30).len(), 17);
}

/// A restore with a revision bump leaves a row without a key-value pair, and compacts all earlier revisions.
#[test]
fn a_revision_bump_row_only_advances_the_revision() {
    use crate::{
        KeyRange,
        store::{KeyspaceLoader, revision_key},
    };
    let mut builder = KeyspaceLoader::default();
    builder.push(&revision_key(1_000_000), b"").expect("etcd writes it");
    let keyspace = builder.finish(Some(1_000_000), None).expect("sound marks");
    assert_eq!((keyspace.revision(), keyspace.compact_revision()), (1_000_000, 1_000_000));
    assert_eq!(keyspace.range(&KeyRange::new(vec![0].into(), vec![0].into()), 0).count(), 0);
    let mut view = World::new().state.view();
    view.keyspace = keyspace;
    let loaded = load(&image(&view, &LogPosition::default())).expect("our own file");
    assert_eq!(description(&loaded.view), description(&view));
    assert_eq!(loaded.view.keyspace.record_count(), 1);
}

#[test]
fn no_branch_has_a_single_child() {
    use crate::checkpoint::page::{BRANCH_FLAG, Header, PAGE_BYTES};
    let (mut world, mut branches) = (World::new(), Vec::new());
    // Each row takes a leaf, and a branch page has room for 123.
    for _ in 0..130 {
        let put = pb::PutRequest { key: "k".into(), value: vec![0; 3_990].into(), ..Default::default() };
        world.apply_request(Ask { put: Some(put), ..Default::default() });
        let file = image(&world.state.view(), &LogPosition::default());
        let headers = (0..)
            .zip(file.chunks(PAGE_BYTES))
            .filter_map(|(id, page)| Header::read(page).filter(|it| it.id == id));
        branches = headers.filter(|header| header.flags == BRANCH_FLAG).collect();
        assert!(branches.iter().all(|branch| branch.count > 1), "{branches:?}");
    }
    assert_eq!(branches.len(), 3);
}
