//! Generates the inputs that no effect asks for: requests of every kind, and the driver's reports.
use bytes::Bytes;
use detcd_core::{AdminRequest, Input, MemberChange, Pressure, Replica, Ticket};
use detcd_proto::{
    authpb::Permission,
    etcdserverpb::{self as pb, InternalRaftRequest, compare, request_op::Request},
};
use detcd_runtime_sim::{Rng, founder};

/// A part of every value, password and token, and its base64 encoding, in which password hashes travel.
pub const SECRETS: [&str; 2] = ["SECRET", "U0VDUkVU"];
pub const KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];
const ROOT: &str = "root";

pub fn input(rng: &mut Rng, ticket: Ticket, replica: &Replica) -> Input {
    let (lease, peer) = (lease(rng), founder(rng.index(3)).id);
    match rng.below(40) {
        0 => Input::ReadPoint { ticket },
        1 => Input::KeepAlive { ticket, lease },
        2 => Input::TimeToLive { ticket, lease, keys: rng.coin() },
        3 => Input::Leases { ticket },
        4 | 5 => Input::Admin { ticket, order: order(rng) },
        6 if rng.coin() => Input::Linked { peer },
        6 => Input::Lost { peer },
        7 if rng.coin() => Input::MemoryTight { is_tight: rng.coin() },
        7 => Input::Pressure(pressure(rng)),
        kind => {
            let view = &replica.last_update().view;
            let mut request =
                if kind < 22 { auth_request(rng) } else { data_request(rng, view.keyspace.revision()) };
            request.header =
                Some(pb::RequestHeader { id: 0, username: ROOT.into(), auth_revision: view.auth.revision() });
            Input::Propose { ticket, request: Box::new(request) }
        }
    }
}

fn order(rng: &mut Rng) -> AdminRequest {
    let (id, peer_urls) = (founder(3).id, founder(3 + rng.index(2)).peer_urls);
    AdminRequest::ChangeMembers(match rng.below(5) {
        0 => MemberChange::Add { id, peer_urls, is_learner: true },
        1 => MemberChange::Update { id, peer_urls },
        2 => MemberChange::Promote(id),
        3 => MemberChange::Remove(id),
        _ => return AdminRequest::TransferLeadership { to: rng.coin().then(|| founder(rng.index(3)).id) },
    })
}

fn pressure(rng: &mut Rng) -> Pressure {
    Pressure {
        spares_wal_for_peers: rng.coin(),
        streams_snapshot: rng.coin(),
        lacks_room: rng.coin(),
        lacks_checkpoint_room: rng.permille(100),
        log_bytes: rng.coin().then(|| rng.below(2000)),
        raises_alarm: rng.permille(100),
        transfers_leadership: rng.permille(100),
        checkpoint: rng.coin(),
        drops_older: rng.coin(),
        cuts_segment: rng.coin(),
    }
}

fn lease(rng: &mut Rng) -> i64 {
    *rng.pick(&[-3, 1 << 40])
}

fn key(rng: &mut Rng) -> Bytes {
    Bytes::from(*rng.pick(&KEYS))
}

/// The values are few, so that compares find equal values.
fn value(rng: &mut Rng) -> Bytes {
    let repeats = if rng.permille(20) { 400 } else { *rng.pick(&[1, 1, 5]) };
    format!("{}{}", SECRETS[0].repeat(repeats), rng.below(2)).into()
}

pub fn put(rng: &mut Rng) -> pb::PutRequest {
    pb::PutRequest { key: key(rng), value: value(rng), prev_kv: rng.coin(), ..Default::default() }
}

fn delete(rng: &mut Rng) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: key(rng), range_end: "z".into(), prev_kv: rng.coin() }
}

/// Compares only for equality, because redaction does not preserve the order of values.
fn txn(rng: &mut Rng) -> pb::TxnRequest {
    let compare = pb::Compare {
        key: key(rng),
        target: compare::CompareTarget::Value.into(),
        target_union: Some(compare::TargetUnion::Value(value(rng))),
        ..Default::default()
    };
    let mut branch = || {
        let read = Request::RequestRange(pb::RangeRequest { key: key(rng), ..Default::default() });
        let write = match rng.below(5) {
            0 => Request::RequestTxn(txn(rng)),
            1 => Request::RequestDeleteRange(delete(rng)),
            _ => Request::RequestPut(put(rng)),
        };
        [read, write].into_iter().skip(rng.index(2)).map(|op| pb::RequestOp { request: Some(op) }).collect()
    };
    pb::TxnRequest { compare: vec![compare], success: branch(), failure: branch() }
}

fn data_request(rng: &mut Rng, revision: i64) -> InternalRaftRequest {
    let mut request = InternalRaftRequest::default();
    match rng.below(16) {
        0 => request.delete_range = Some(delete(rng)),
        1..=3 => request.txn = Some(txn(rng)),
        4 | 5 => request.compaction = Some(pb::CompactionRequest { revision, physical: rng.coin() }),
        6 => request.lease_grant = Some(pb::LeaseGrantRequest { id: lease(rng), ttl: 1 }),
        7 => request.lease_revoke = Some(pb::LeaseRevokeRequest { id: lease(rng) }),
        8 => request.alarm = Some(pb::AlarmRequest::default()),
        9 => request.put = Some(pb::PutRequest { lease: lease(rng), ..put(rng) }),
        _ => request.put = Some(put(rng)),
    }
    request
}

/// One user and one role, so that a short run reaches the requests that need both.
fn auth_request(rng: &mut Rng) -> InternalRaftRequest {
    let mut request = InternalRaftRequest::default();
    let [name, role, password] = [ROOT, ROOT, SECRETS[0]].map(String::from);
    // A client may send its own hash, which need not be valid base64.
    let hashed_password = [SECRETS[1], *rng.pick(&["", "", "", "AA==", "\n", "$2a$", "A"])].concat();
    let (key, range_end) = (Bytes::from(KEYS[0]), Bytes::new());
    macro_rules! set {
        ($field:ident, $message:ident $fields:tt) => {
            request.$field = Some(Box::new(pb::$message $fields))
        };
    }
    match rng.below(24) {
        0..=2 => set!(auth_user_add, AuthUserAddRequest { name, password, hashed_password, options: None }),
        3..=5 => set!(auth_user_grant_role, AuthUserGrantRoleRequest { user: name, role }),
        6 | 7 => set!(auth_role_add, AuthRoleAddRequest { name }),
        8 | 9 => set!(auth_enable, AuthEnableRequest {}),
        10 | 11 => {
            set!(authenticate, InternalAuthenticateRequest { name, password, simple_token: hashed_password })
        }
        12 => set!(auth_disable, AuthDisableRequest {}),
        13 => set!(auth_status, AuthStatusRequest {}),
        14 => set!(auth_user_get, AuthUserGetRequest { name }),
        15 => set!(auth_user_list, AuthUserListRequest {}),
        16 => set!(auth_user_delete, AuthUserDeleteRequest { name }),
        17 => {
            set!(auth_user_change_password, AuthUserChangePasswordRequest { name, password, hashed_password })
        }
        18 => set!(auth_user_revoke_role, AuthUserRevokeRoleRequest { name, role }),
        19 => set!(auth_role_get, AuthRoleGetRequest { role }),
        20 => set!(auth_role_list, AuthRoleListRequest {}),
        21 => set!(auth_role_delete, AuthRoleDeleteRequest { role }),
        22 => set!(auth_role_revoke_permission, AuthRoleRevokePermissionRequest { role, key, range_end }),
        _ => {
            let perm = Some(Permission { perm_type: 0, key, range_end });
            set!(auth_role_grant_permission, AuthRoleGrantPermissionRequest { name, perm });
        }
    }
    request
}
