use crate::reference::{Model, from_base64};
use bytes::Bytes;
use detcd_proto::{
    Message as _,
    authpb::{Permission, permission::Type},
    etcdserverpb::{self as pb, InternalRaftRequest as Raft},
    raftpb::Entry,
};

fn apply_at(model: &mut Model, user: &str, auth_revision: u64, request: Raft) {
    let header = Some(pb::RequestHeader { id: 1, username: user.into(), auth_revision });
    let data = Some(Raft { header, ..request }.encode_to_vec().into());
    model.apply(&Entry { data, ..Entry::default() }).expect("no password is in the clear");
}

fn apply(model: &mut Model, user: &str, request: Raft) {
    apply_at(model, user, model.auth.revision, request);
}

fn grant_role(user: &str, role: &str) -> Raft {
    let grant = pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
    Raft { auth_user_grant_role: Some(Box::new(grant)), ..Raft::default() }
}

fn put(key: &'static str, lease: i64) -> Raft {
    Raft { put: Some(pb::PutRequest { key: key.into(), lease, ..Default::default() }), ..Raft::default() }
}

/// `ann` may read and write `a` to `c`, `c` to `e`, the key `e`, and all from `x` on.
fn model() -> Model {
    let mut requests = Vec::new();
    for (user, role) in [("root", "root"), ("ann", "r")] {
        let add = pb::AuthUserAddRequest { name: user.into(), ..Default::default() };
        requests.push(Raft { auth_user_add: Some(Box::new(add)), ..Raft::default() });
        let add = pb::AuthRoleAddRequest { name: role.into() };
        requests
            .extend([Raft { auth_role_add: Some(Box::new(add)), ..Raft::default() }, grant_role(user, role)]);
    }
    for (key, end) in [("c", "e"), ("a", "c"), ("e", ""), ("x", "\0")] {
        let perm = Permission { perm_type: Type::Readwrite.into(), key: key.into(), range_end: end.into() };
        let grant = pb::AuthRoleGrantPermissionRequest { name: "r".into(), perm: Some(perm) };
        requests.push(Raft { auth_role_grant_permission: Some(Box::new(grant)), ..Raft::default() });
    }
    requests.push(Raft { auth_enable: Some(Box::default()), ..Raft::default() });
    let mut model = Model::new(1);
    requests.into_iter().for_each(|request| apply(&mut model, "", request));
    model
}

#[test]
fn permissions_must_cover_an_interval_without_a_gap() {
    let model = model();
    let may =
        |key: &'static str, end: &str| model.rights("ann", 11).may_read(&Bytes::from(key), end.as_bytes());
    assert!(may("a", "e") && may("b", "e\0") && may("e", "") && may("y", "\0"));
    assert!(!may("a", "f") && !may("e\0", "") && !may("d", "\0"));
}

#[test]
fn a_write_needs_a_current_user_with_the_right() {
    let mut model = model();
    apply(&mut model, "ann", put("f", 0));
    apply_at(&mut model, "", 0, put("a", 0));
    apply_at(&mut model, "root", 10, put("a", 0));
    assert_eq!(model.revision, 1);

    apply(
        &mut model,
        "ann",
        Raft { lease_grant: Some(pb::LeaseGrantRequest { id: 7, ttl: 5 }), ..Raft::default() },
    );
    apply(&mut model, "ann", put("a", 7));
    apply(&mut model, "root", put("f", 7));
    apply(&mut model, "ann", put("b", 7));
    apply(
        &mut model,
        "ann",
        Raft { lease_revoke: Some(pb::LeaseRevokeRequest { id: 7 }), ..Raft::default() },
    );
    assert_eq!((model.revision, model.leases.len()), (3, 1));
}

#[test]
fn only_a_change_by_root_raises_the_auth_revision() {
    let mut model = model();
    apply(&mut model, "ann", grant_role("ann", "root"));
    apply(&mut model, "root", grant_role("ann", "r"));
    assert_eq!((model.auth.is_enabled, model.auth.revision), (true, 11));
    let delete = pb::AuthRoleDeleteRequest { role: "r".into() };
    apply(&mut model, "root", Raft { auth_role_delete: Some(Box::new(delete)), ..Raft::default() });
    assert_eq!((model.auth.holds("ann", "r"), model.auth.revision), (false, 12));
}

#[test]
fn hashes_are_read_from_base64() {
    assert_eq!(from_base64("aGFzaA=="), Some(Bytes::from("hash")));
    assert_eq!((from_base64("aGFzaA"), from_base64("a*==")), (None, None));
}
