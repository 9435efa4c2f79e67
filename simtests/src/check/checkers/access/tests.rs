use super::*;
use crate::world::client::{
    auth_call::Command,
    probe::{AdminCall, Probe},
};
use detcd_core::auth::base64;
use detcd_proto::{
    Message as _,
    authpb::{Permission, permission::Type},
    etcdserverpb::{self as pb, InternalRaftRequest as Raft},
};
use std::sync::Arc;

const TOKEN: &str = "t.7";

fn hashed(password: &str) -> String {
    base64::encode(format!("sim$4${password}").as_bytes())
}

fn add_user(name: &str) -> Raft {
    let add =
        pb::AuthUserAddRequest { name: name.into(), hashed_password: hashed("old"), ..Default::default() };
    Raft { auth_user_add: Some(Box::new(add)), ..Raft::default() }
}

fn grant_role(user: &str, role: &str) -> Raft {
    let grant = pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
    Raft { auth_user_grant_role: Some(Box::new(grant)), ..Raft::default() }
}

/// `ann` may read `a` to `c`. Entry 7 enables authentication, 8 makes her token, and 9 changes her password.
fn log() -> Log {
    let perm = Some(Permission { perm_type: Type::Read.into(), key: "a".into(), range_end: "c".into() });
    let grant = pb::AuthRoleGrantPermissionRequest { name: "r".into(), perm };
    let login = pb::InternalAuthenticateRequest {
        name: "ann".into(),
        simple_token: "t".into(),
        ..Default::default()
    };
    let change = pb::AuthUserChangePasswordRequest {
        name: "ann".into(),
        hashed_password: hashed("new"),
        ..Default::default()
    };
    let requests = [
        add_user("root"),
        grant_role("root", "root"),
        add_user("ann"),
        Raft {
            auth_role_add: Some(Box::new(pb::AuthRoleAddRequest { name: "r".into() })),
            ..Raft::default()
        },
        grant_role("ann", "r"),
        Raft { auth_role_grant_permission: Some(Box::new(grant)), ..Raft::default() },
        Raft { auth_enable: Some(Box::default()), ..Raft::default() },
        Raft { authenticate: Some(Box::new(login)), ..Raft::default() },
        Raft { auth_user_change_password: Some(Box::new(change)), ..Raft::default() },
    ];
    let entry = |(index, request): (u64, Raft)| {
        let header = Some(pb::RequestHeader { username: "root".into(), ..Default::default() });
        let data = Some(Raft { header, ..request }.encode_to_vec().into());
        (index, Entry { index, data, ..Entry::default() })
    };
    (1..).zip(requests).map(entry).collect()
}

/// A history in which the password change returned `result` at time 10.
fn notes(result: AuthResult) -> Notes {
    let command = Command::Password("ann".into(), "new".into());
    let mut notes = Notes { changes: vec![Change::new(command.clone(), 8)], ..Notes::default() };
    changes::answer(&mut notes.changes, &command, (8, 9), &result, 10);
    notes
}

fn complaint(mut notes: Notes) -> String {
    notes.check(&mut Model::new(1), 0, &log()).err().unwrap_or_default()
}

/// Judges a call of `ann` that arrived at time 20.
fn judge(asked: Asked, applied: (u64, u64), ruling: Ruling) -> String {
    let user = User { name: "ann".into(), token: Some(TOKEN.into()) };
    let decisions = vec![Decision { member: 0, user, asked, arrived_ns: 20, applied, ruling }];
    complaint(Notes { decisions, ..notes(Ok(None)) })
}

fn probe(probe: Probe) -> Asked {
    Asked::Other(AuthCall::Probe(probe))
}

#[test]
fn a_call_needs_its_right() {
    let watch = |end: &'static str| probe(Probe::Watch { key: "a".into(), range_end: end.into() });
    assert_eq!(judge(watch("c"), (8, 8), Ruling::Passed), "");
    assert_eq!(judge(watch("d"), (8, 8), Ruling::Denied), "");
    assert!(judge(watch("d"), (8, 8), Ruling::Passed).contains("who lacks the right"));
    assert!(judge(watch("c"), (8, 8), Ruling::Denied).contains("who has the right"));
    let snapshot = || probe(Probe::Admin(AdminCall::Snapshot));
    assert!(judge(snapshot(), (8, 8), Ruling::Passed).contains("who lacks the right"));
    assert_eq!(judge(snapshot(), (6, 8), Ruling::Passed), "", "authentication was off at first");
}

#[test]
fn only_a_member_that_lags_may_accept_an_ended_token() {
    assert_eq!(judge(probe(Probe::Status), (8, 9), Ruling::Passed), "");
    assert!(judge(probe(Probe::Status), (9, 9), Ruling::Passed).contains("ended token"));
    let linearizable = Asked::Recorded(Call::Request(Arc::new(Request::get("a"))));
    assert!(judge(linearizable, (8, 9), Ruling::Passed).contains("ended token"));
}

#[test]
fn a_login_needs_the_password_at_its_entry() {
    let with = |password: &str| {
        let login = Login { user: "ann".into(), password: password.into(), token: TOKEN.into() };
        complaint(Notes { logins: [(8, login)].into(), ..notes(Ok(None)) })
    };
    assert_eq!(with("old"), "");
    assert!(with("new").contains("where it is \"old\""));
}

#[test]
fn a_refused_change_has_no_effect_and_an_acknowledged_one_has() {
    assert_eq!(complaint(notes(Err(ClientError::Timeout))), "");
    assert!(
        complaint(notes(Err(ClientError::Stopped))).starts_with("entry 9 makes a change that was refused")
    );
    let (mut lost, command) = (notes(Ok(None)), Command::DeleteUser("ann".into()));
    lost.changes.push(Change::new(command.clone(), 8));
    changes::answer(&mut lost.changes, &command, (8, 9), &Ok(None), 10);
    assert!(complaint(lost).starts_with("a change was acknowledged"));
}
