//! No committed entry may crash a member: it would crash every member, and again at every restart.
use crate::one_member::member;
use bytes::Bytes;
use detcd_core::state::State;
use detcd_core::{ClusterId, Config, Rng};
use detcd_proto::Message as _;
use detcd_proto::etcdserverpb::{
    AlarmRequest, CompactionRequest, Compare, DeleteRangeRequest, InternalRaftRequest, LeaseGrantRequest,
    LeaseRevokeRequest, PutRequest, RangeRequest, RequestHeader, RequestOp, TxnRequest, compare::TargetUnion,
    request_op::Request,
};
use detcd_proto::membershippb::{Attributes, ClusterMemberAttrSetRequest, ClusterVersionSetRequest};
use detcd_proto::raftpb::{ConfChange, Entry};

fn random_i64(rng: &mut Rng) -> i64 {
    match rng.below(10) {
        0 => i64::MIN,
        1 => i64::MAX,
        2 => -1,
        3 => rng.u64() as i64,
        _ => rng.below(40) as i64,
    }
}

fn random_enum_value(rng: &mut Rng) -> i32 {
    if rng.below(12) == 0 { rng.u64() as i32 } else { rng.below(6) as i32 }
}

fn random_key(rng: &mut Rng) -> Bytes {
    const KEYS: [&[u8]; 9] = [b"", b"\0", b"a", b"a\0", b"b", b"c", b"\xff", b"\xff\xff", b"zz"];
    Bytes::from_static(KEYS[rng.below(9) as usize])
}

fn random_bool(rng: &mut Rng) -> bool {
    rng.below(4) == 0
}

fn random_range(rng: &mut Rng) -> RangeRequest {
    RangeRequest {
        key: random_key(rng),
        range_end: random_key(rng),
        limit: random_i64(rng),
        revision: if random_bool(rng) { random_i64(rng) } else { 0 },
        sort_order: random_enum_value(rng),
        sort_target: random_enum_value(rng),
        serializable: random_bool(rng),
        keys_only: random_bool(rng),
        count_only: random_bool(rng),
        min_mod_revision: if random_bool(rng) { random_i64(rng) } else { 0 },
        max_mod_revision: if random_bool(rng) { random_i64(rng) } else { 0 },
        min_create_revision: if random_bool(rng) { random_i64(rng) } else { 0 },
        max_create_revision: if random_bool(rng) { random_i64(rng) } else { 0 },
    }
}

fn random_put(rng: &mut Rng) -> PutRequest {
    PutRequest {
        key: random_key(rng),
        value: random_key(rng),
        lease: if random_bool(rng) { random_i64(rng) } else { 0 },
        prev_kv: random_bool(rng),
        ignore_value: random_bool(rng),
        ignore_lease: random_bool(rng),
    }
}

fn random_delete(rng: &mut Rng) -> DeleteRangeRequest {
    DeleteRangeRequest { key: random_key(rng), range_end: random_key(rng), prev_kv: random_bool(rng) }
}

fn random_compare(rng: &mut Rng) -> Compare {
    let target_union = match rng.below(6) {
        0 => None,
        1 => Some(TargetUnion::Version(random_i64(rng))),
        2 => Some(TargetUnion::CreateRevision(random_i64(rng))),
        3 => Some(TargetUnion::ModRevision(random_i64(rng))),
        4 => Some(TargetUnion::Value(random_key(rng))),
        _ => Some(TargetUnion::Lease(random_i64(rng))),
    };
    Compare {
        result: random_enum_value(rng),
        target: random_enum_value(rng),
        key: random_key(rng),
        range_end: random_key(rng),
        target_union,
    }
}

fn random_operations(rng: &mut Rng, depth: u64) -> Vec<RequestOp> {
    let count = [0, 1, 1, 2, 3][rng.below(5) as usize];
    let one = |_| {
        let request = match rng.below(8) {
            0 => None,
            1 | 2 => Some(Request::RequestRange(random_range(rng))),
            3 | 4 => Some(Request::RequestPut(random_put(rng))),
            5 => Some(Request::RequestDeleteRange(random_delete(rng))),
            _ if depth > 0 => Some(Request::RequestTxn(random_txn(rng, depth - 1))),
            _ => None,
        };
        RequestOp { request }
    };
    (0..count).map(one).collect()
}

fn random_txn(rng: &mut Rng, depth: u64) -> TxnRequest {
    let compare_count = rng.below(3);
    TxnRequest {
        compare: (0..compare_count).map(|_| random_compare(rng)).collect(),
        success: random_operations(rng, depth),
        failure: random_operations(rng, depth),
    }
}

fn request(rng: &mut Rng) -> InternalRaftRequest {
    let mut request = InternalRaftRequest {
        header: random_bool(rng).then(|| RequestHeader { id: rng.u64(), ..RequestHeader::default() }),
        ..InternalRaftRequest::default()
    };
    match rng.below(12) {
        0..3 => request.put = Some(random_put(rng)),
        3..6 => request.txn = Some(random_txn(rng, 3)),
        6 => request.delete_range = Some(random_delete(rng)),
        7 => {
            request.compaction =
                Some(CompactionRequest { revision: random_i64(rng), physical: random_bool(rng) });
        }
        8 => {
            request.lease_grant = Some(LeaseGrantRequest { ttl: random_i64(rng), id: random_i64(rng) });
        }
        9 => request.lease_revoke = Some(LeaseRevokeRequest { id: random_i64(rng) }),
        10 => {
            let member_id = random_i64(rng) as u64;
            // Raise CORRUPT (2) only rarely, because it blocks all further writes.
            let alarm = if rng.below(50) == 0 { 2 } else { random_enum_value(rng) % 2 };
            request.alarm = Some(AlarmRequest { action: random_enum_value(rng), member_id, alarm });
        }
        _ if random_bool(rng) => {
            let ver = ["", "3.7.0", "x", "-1.-1", "99999999999999999999.1"][rng.below(5) as usize];
            request.cluster_version_set = Some(Box::new(ClusterVersionSetRequest { ver: ver.to_string() }));
        }
        _ => {
            let member_attributes = random_bool(rng).then(Attributes::default);
            let member_id = rng.below(4);
            request.cluster_member_attr_set =
                Some(Box::new(ClusterMemberAttrSetRequest { member_id, member_attributes }));
        }
    }
    request
}

fn entry(rng: &mut Rng, index: u64) -> Entry {
    let (kind, data) = match rng.below(20) {
        0 => (random_enum_value(rng), Some(random_key(rng))),
        1 => {
            let context = random_bool(rng).then(|| random_key(rng));
            let change =
                ConfChange { id: rng.u64(), r#type: random_enum_value(rng), node_id: rng.below(4), context };
            (1, Some(change.encode_to_vec().into()))
        }
        2 => (2, Some(random_key(rng))),
        3 => (0, None),
        _ => (0, Some(request(rng).encode_to_vec().into())),
    };
    Entry { index, term: 1, r#type: kind, data }
}

fn config() -> Config {
    let me = member(1, "one");
    Config::new(me.clone(), ClusterId(1), vec![me])
}

#[test]
fn two_members_apply_random_entries_identically() {
    let (mut changed, mut refused) = (0, 0);
    for seed in 0..600 {
        let mut rng = Rng::from_seed(seed);
        let (mut one, mut two) = (State::new(&config()), State::new(&config()));
        for index in 1..80 {
            let entry = entry(&mut rng, index);
            let (mut changes, mut second_changes) = (Vec::new(), Vec::new());
            let first = one.apply(&entry, &mut changes);
            let second = two.apply(&entry, &mut second_changes);
            assert_eq!(
                format!("{first:?} {changes:?}"),
                format!("{second:?} {second_changes:?}"),
                "{entry:?}"
            );
            changed += changes.len();
            refused += usize::from(first.outcome.is_err());
            // Only one member runs physical compaction, which must not affect the results.
            one.store.compact_step(3);
        }
    }
    assert!(changed > 1000 && refused > 1000, "{changed} {refused}");
}
