//! Users, roles and permissions: calls that manage them, and sequences in which authentication is enabled.

use bytes::Bytes;
use detcd_proto::{authpb, etcdserverpb as pb};
use pb::{request_op::Request as Op, watch_request::RequestUnion};
use prost::Message as _;

use super::{
    WorkloadRng,
    cluster::{has_operation, nests},
};
use crate::diff::step::{Action, Caller, Step, Token};
use crate::etcd::path;

const USERS: [&str; 5] = ["root", "u1", "u2", "u3", ""];
const ROLES: [&str; 5] = ["root", "r1", "r2", "r3", ""];
const PASSWORDS: [&str; 3] = ["secret", "", "other"];

/// The number of a watch stream that is closed immediately: synchronising an open stream needs write permission.
const STREAM: u8 = 100;

pub fn manage(rng: &mut WorkloadRng) -> Step {
    let (user, role) = (rng.pick(&USERS).to_owned(), rng.pick(&ROLES).to_owned());
    match rng.below(16) {
        0 | 1 => user_add(rng, &user),
        2 => Step::unary(path::USER_DELETE, &pb::AuthUserDeleteRequest { name: user }),
        3 => Step::unary(path::USER_GET, &pb::AuthUserGetRequest { name: user }),
        4 => Step::unary(path::USER_LIST, &pb::AuthUserListRequest {}),
        5 => {
            let password = rng.pick(&PASSWORDS).to_owned();
            let request = pb::AuthUserChangePasswordRequest { name: user, password, ..Default::default() };
            Step::unary(path::USER_CHANGE_PASSWORD, &request)
        }
        6 | 7 => grant_role(&user, &role),
        8 => Step::unary(path::USER_REVOKE_ROLE, &pb::AuthUserRevokeRoleRequest { name: user, role }),
        9 => role_add(&role),
        10 => Step::unary(path::ROLE_DELETE, &pb::AuthRoleDeleteRequest { role }),
        11 => Step::unary(path::ROLE_GET, &pb::AuthRoleGetRequest { role }),
        12 => Step::unary(path::ROLE_LIST, &pb::AuthRoleListRequest {}),
        13 => grant_permission(rng, &role),
        14 => {
            let (key, range_end) = rng.interval();
            let request = pb::AuthRoleRevokePermissionRequest { role, key, range_end };
            Step::unary(path::ROLE_REVOKE_PERMISSION, &request)
        }
        _ => Step::unary(path::AUTH_STATUS, &pb::AuthStatusRequest {}),
    }
}

fn user_add(rng: &mut WorkloadRng, name: &str) -> Step {
    let password = if rng.percent(70) { "secret".to_owned() } else { rng.pick(&PASSWORDS).to_owned() };
    let options = rng.percent(20).then_some(authpb::UserAddOptions { no_password: rng.percent(70) });
    let request = pb::AuthUserAddRequest { name: name.to_owned(), password, options, ..Default::default() };
    Step::unary(path::USER_ADD, &request)
}

fn role_add(name: &str) -> Step {
    Step::unary(path::ROLE_ADD, &pb::AuthRoleAddRequest { name: name.to_owned() })
}

fn grant_role(user: &str, role: &str) -> Step {
    let request = pb::AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() };
    Step::unary(path::USER_GRANT_ROLE, &request)
}

fn grant_permission(rng: &mut WorkloadRng, role: &str) -> Step {
    let (mut key, mut range_end) = rng.interval();
    // Before 3.6 etcd accepts invalid ranges.
    if key.is_empty() && !rng.is_modern() {
        key = Bytes::from_static(b"k");
    }
    if range_end != b"\0"[..] && range_end <= key && !rng.is_modern() {
        range_end = Bytes::new();
    }
    // A request without a permission crashes etcd 3.4.
    let is_given = !rng.is_modern() || rng.percent(95);
    let perm = is_given.then(|| authpb::Permission { perm_type: rng.number_of(3), key, range_end });
    let request = pb::AuthRoleGrantPermissionRequest { name: role.to_owned(), perm };
    Step::unary(path::ROLE_GRANT_PERMISSION, &request)
}

fn authenticate(name: &str, password: &str) -> Step {
    let request = pb::AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
    Step::unary(path::AUTHENTICATE, &request)
}

fn as_root() -> Caller {
    Caller { token: token("root", "token", ""), ..Caller::default() }
}

fn token(name: &str, key: &'static str, prefix: &'static str) -> Token {
    Token::User { name: name.to_owned(), key, prefix }
}

fn caller(rng: &mut WorkloadRng) -> Caller {
    let name = rng.pick(&["root", "u1", "u1", "u2"]);
    let token = match rng.below(12) {
        0 => Token::None,
        1 => Token::Garbage("nonsense"),
        2 => Token::Garbage("abcdefghijklmnop.1"),
        3..=5 => token(name, "authorization", ""),
        _ => token(name, "token", ""),
    };
    Caller { token, ..Caller::default() }
}

/// The step with its caller. Root makes calls that etcd before 3.6 does not authorise, or not fully: compactions,
/// alarms, leases, nested transactions, and puts in transactions with `prev_kv` or a lease. It does not strip `Bearer `
/// from tokens either, so only reads use that prefix.
fn authorised(rng: &mut WorkloadRng, step: Step, caller: &Caller) -> Step {
    let is_for_all = [path::COMPACT, path::ALARM].contains(&step.path())
        || step.path().starts_with("/etcdserverpb.Lease/")
        || nests(&step)
        || has_operation(&step, |op| matches!(op, Op::RequestPut(put) if put.prev_kv || put.lease != 0));
    if is_for_all && !rng.is_modern() {
        return step.by(as_root());
    }
    if step.path() == path::RANGE && rng.percent(20) {
        let (key, prefix) =
            rng.pick(&[("authorization", "Bearer "), ("token", "Bearer "), ("authorization", "bearer ")]);
        return step.by(Caller { token: token("u1", key, prefix), ..Caller::default() });
    }
    step.by(caller.clone())
}

/// Enables authentication, has various callers make `calls`, and disables it again.
pub fn with_auth_enabled(
    rng: &mut WorkloadRng,
    mut calls: impl FnMut(&mut WorkloadRng) -> Vec<Step>,
) -> Vec<Step> {
    let on = || Step::unary(path::AUTH_ENABLE, &pb::AuthEnableRequest {});
    let off = || Step::unary(path::AUTH_DISABLE, &pb::AuthDisableRequest {});
    let mut steps: Vec<Step> = (0..8).map(|stream| Step::new(Action::CloseWatch { stream })).collect();
    // The users must be able to log in, whatever earlier steps did to them.
    for name in ["root", "u1", "u2"] {
        steps.push(Step::unary(path::USER_DELETE, &pb::AuthUserDeleteRequest { name: name.to_owned() }));
    }
    steps.extend([on(), user_add_plain("root"), on(), grant_role("root", "root"), role_add("root")]);
    for (user, role) in [("u1", "r1"), ("u2", "r2")] {
        steps.extend([user_add_plain(user), role_add(role), grant_role(user, role)]);
        steps.push(grant_permission(rng, role));
        steps.push(grant_permission(rng, role));
    }
    steps.push(authenticate("root", "secret"));
    steps.push(on());
    for name in ["root", "u1", "u2"] {
        steps.push(authenticate(name, "secret"));
    }
    for _ in 0..10 + rng.below(60) {
        let caller = caller(rng);
        let more = match rng.below(20) {
            0..=2 => {
                vec![manage(rng).by(if rng.percent(70) { as_root() } else { caller.clone() })]
            }
            3 => vec![authenticate(rng.pick(&USERS), rng.pick(&PASSWORDS))],
            4 => watch(rng, &caller),
            // Enabling authentication anew invalidates all tokens.
            5 if rng.percent(20) => vec![on().by(caller), authenticate("root", "secret")],
            6 if rng.percent(10) => vec![off().by(caller)],
            _ => {
                let steps = calls(rng);
                let is_alarm = |step: &Step| step.path() == path::ALARM;
                // Before 3.6 etcd does not authorise writes while an alarm is active.
                let is_alarmed = steps.iter().any(is_alarm);
                let caller = if is_alarmed && !rng.is_modern() { as_root() } else { caller };
                // Use root where the sequence must complete: disarming an alarm needs permission, and so does listing
                // leases while waiting for an expiry.
                let needs_root = |step: &Step| {
                    steps.len() > 1 && is_alarm(step) || matches!(step.action, Action::AwaitExpiry { .. })
                };
                let by_root: Vec<bool> = steps.iter().map(needs_root).collect();
                let with_caller = |(step, by_root): (Step, bool)| {
                    if by_root { step.by(as_root()) } else { authorised(rng, step, &caller) }
                };
                steps.into_iter().zip(by_root).map(with_caller).collect()
            }
        };
        steps.extend(more.into_iter().filter(|step| !locks_root_out(step)));
    }
    steps.push(authenticate("root", "secret"));
    steps.push(off().by(as_root()));
    steps.push(off());
    steps
}

/// A new password for root would make it impossible to disable authentication.
fn locks_root_out(step: &Step) -> bool {
    let Action::Unary { path: path::USER_CHANGE_PASSWORD, request } = &step.action else { return false };
    pb::AuthUserChangePasswordRequest::decode(request.clone()).is_ok_and(|request| request.name == "root")
}

fn user_add_plain(name: &str) -> Step {
    let request =
        pb::AuthUserAddRequest { name: name.to_owned(), password: "secret".to_owned(), ..Default::default() };
    Step::unary(path::USER_ADD, &request)
}

fn watch(rng: &mut WorkloadRng, caller: &Caller) -> Vec<Step> {
    let (key, range_end): (Bytes, Bytes) = rng.interval();
    let create = pb::WatchCreateRequest { key, range_end, ..Default::default() };
    let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    vec![
        Step::watch(STREAM, &request).by(caller.clone()),
        Step::new(Action::CloseWatch { stream: STREAM }).by(caller.clone()),
    ]
}
