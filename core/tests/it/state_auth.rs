//! Users and roles in the replicated state. Each entry names its user, so every member makes the same authorization
//! decision.
use detcd_core::{
    ClientError, ClusterId, Config, Member, MemberId, Outcome, Reply, Rng,
    auth::{TokenChange, base64},
    state::{ApplyEvent, State},
};
use detcd_proto::{
    Message as _,
    authpb::{Permission, UserAddOptions},
    etcdserverpb::{
        AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGetRequest,
        AuthRoleGrantPermissionRequest, AuthRoleListRequest, AuthRoleRevokePermissionRequest,
        AuthStatusRequest, AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest,
        AuthUserGetRequest, AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest,
        DeleteRangeRequest, InternalAuthenticateRequest, InternalRaftRequest, LeaseGrantRequest,
        LeaseRevokeRequest, PutRequest, RequestHeader,
    },
    raftpb::Entry,
};

/// A replicated state, and the index of the last entry applied to it.
struct World {
    state: State,
    index: u64,
}

type RaftRequest = InternalRaftRequest;

impl World {
    fn new() -> World {
        let me = Member {
            id: MemberId(1),
            name: "one".to_string(),
            peer_urls: Vec::new(),
            client_urls: Vec::new(),
            is_learner: false,
        };
        World { state: State::new(&Config::new(me.clone(), ClusterId(1), vec![me])), index: 0 }
    }

    fn apply(&mut self, mut request: RaftRequest, name: &str, revision: u64) -> (Outcome, ApplyEvent) {
        request.header = Some(RequestHeader { id: 1, username: name.to_string(), auth_revision: revision });
        self.index += 1;
        let data = Some(request.encode_to_vec().into());
        let entry = Entry { index: self.index, term: 1, r#type: 0, data };
        let applied = self.state.apply(&entry, &mut Vec::new());
        (applied.outcome, applied.event)
    }

    /// Applies `request` as user `name`, authenticated at the current auth revision.
    fn apply_as(&mut self, name: &str, request: RaftRequest) -> Result<Reply, ClientError> {
        let revision = self.state.auth.revision();
        self.apply(request, name, revision).0
    }

    /// A state with auth enabled and two users: `root`, and `ann` with the role `r`.
    fn with_users() -> World {
        let mut world = World::new();
        for request in [
            user_add("root", "hash"),
            user_add("ann", "hash"),
            role_add("r"),
            grant_role("root", "root"),
            grant_role("ann", "r"),
            grant_permission("r", 2, "a", "b"),
            RaftRequest { auth_enable: Some(Box::new(AuthEnableRequest {})), ..RaftRequest::default() },
        ] {
            world.apply(request, "", 0).0.unwrap();
        }
        world
    }
}

fn user_add(name: &str, hash: &str) -> RaftRequest {
    let (name, hashed_password) = (name.to_string(), base64::encode(hash.as_bytes()));
    let add = AuthUserAddRequest { name, hashed_password, ..Default::default() };
    RaftRequest { auth_user_add: Some(Box::new(add)), ..RaftRequest::default() }
}

fn role_add(name: &str) -> RaftRequest {
    RaftRequest {
        auth_role_add: Some(Box::new(AuthRoleAddRequest { name: name.to_string() })),
        ..RaftRequest::default()
    }
}

fn grant_role(user: &str, role: &str) -> RaftRequest {
    let grant = AuthUserGrantRoleRequest { user: user.to_string(), role: role.to_string() };
    RaftRequest { auth_user_grant_role: Some(Box::new(grant)), ..RaftRequest::default() }
}

fn grant_permission(role: &str, perm_type: i32, key: &'static str, range_end: &'static str) -> RaftRequest {
    let perm = Some(Permission { perm_type, key: key.into(), range_end: range_end.into() });
    let grant = AuthRoleGrantPermissionRequest { name: role.to_string(), perm };
    RaftRequest { auth_role_grant_permission: Some(Box::new(grant)), ..RaftRequest::default() }
}

fn put(key: &'static str, lease: i64) -> RaftRequest {
    RaftRequest {
        put: Some(PutRequest { key: key.into(), lease, ..Default::default() }),
        ..RaftRequest::default()
    }
}

fn log_in(name: &str, token_prefix: &str) -> RaftRequest {
    let (name, simple_token) = (name.to_string(), token_prefix.to_string());
    let login = InternalAuthenticateRequest { name, password: String::new(), simple_token };
    RaftRequest { authenticate: Some(Box::new(login)), ..RaftRequest::default() }
}

#[test]
fn a_request_with_an_old_auth_revision_is_rejected() {
    let mut world = World::with_users();
    let revision = world.state.auth.revision();
    assert!(world.apply(put("a", 0), "ann", revision).0.is_ok());
    assert_eq!(world.apply(put("b", 0), "ann", revision).0, Err(ClientError::PermissionDenied));
    assert_eq!(world.apply(put("a", 0), "", 0).0, Err(ClientError::UserEmpty));
    world.apply_as("root", role_add("another")).unwrap();
    assert_eq!(world.apply(put("a", 0), "ann", revision).0, Err(ClientError::AuthOldRevision));
    assert_eq!(world.apply(put("a", 0), "root", revision).0, Err(ClientError::AuthOldRevision));
    assert_eq!(world.apply(role_add("r2"), "root", revision).0.map(|_| ()), Ok(()));
    assert_eq!(world.state.store.keyspace().revision(), 2, "one put, and no change of users is one of keys");
}

#[test]
fn a_lease_with_keys_of_others_is_revoked_only_by_root_and_the_cluster() {
    let mut world = World::with_users();
    let grant =
        |id| RaftRequest { lease_grant: Some(LeaseGrantRequest { id, ttl: 60 }), ..RaftRequest::default() };
    let revoke = |id| RaftRequest { lease_revoke: Some(LeaseRevokeRequest { id }), ..RaftRequest::default() };
    for id in [1, 2] {
        world.apply_as("ann", grant(id)).unwrap();
    }
    world.apply_as("root", put("z", 1)).unwrap();
    world.apply_as("ann", put("a", 2)).unwrap();
    assert_eq!(world.apply_as("ann", put("a", 1)), Err(ClientError::PermissionDenied));
    assert_eq!(world.apply_as("ann", revoke(1)), Err(ClientError::PermissionDenied));
    assert!(world.apply_as("ann", revoke(2)).is_ok());
    assert!(world.apply_as("root", revoke(1)).is_ok());
    assert_eq!(world.apply_as("ann", revoke(1)), Err(ClientError::LeaseNotFound));
}

#[test]
fn tokens_are_added_and_dropped_with_their_entries() {
    let mut world = World::new();
    world.apply(user_add("root", "hash"), "", 0).0.unwrap();
    assert_eq!(world.apply(log_in("root", "word"), "", 0).0, Err(ClientError::AuthNotEnabled));
    let mut world = World::with_users();
    let (outcome, event) = world.apply(log_in("ann", "word"), "", 0);
    let token = format!("word.{}", world.index - 1);
    let Ok(Reply::Authenticate(response)) = outcome else { panic!("{outcome:?}") };
    assert_eq!(response.token, token);
    assert_eq!(event, ApplyEvent::TokensChanged(TokenChange::Assigned { token, user: "ann".to_string() }));
    assert_eq!(world.apply(log_in("eve", "word"), "", 0), (Err(ClientError::AuthFailed), ApplyEvent::None));
    // Members with self-contained tokens (JWT) assign none.
    let (outcome, event) = world.apply(log_in("ann", ""), "", 0);
    assert!(matches!(outcome, Ok(Reply::Authenticate(response)) if response.token.is_empty()));
    assert_eq!(event, ApplyEvent::None);
    let revision = world.state.auth.revision();
    let delete = AuthUserDeleteRequest { name: "ann".to_string() };
    let delete = RaftRequest { auth_user_delete: Some(Box::new(delete)), ..RaftRequest::default() };
    let tokens_dropped = TokenChange::Dropped { user: "ann".to_string() };
    assert_eq!(world.apply(delete, "root", revision).1, ApplyEvent::TokensChanged(tokens_dropped));
    let disable_auth =
        RaftRequest { auth_disable: Some(Box::new(AuthDisableRequest {})), ..RaftRequest::default() };
    assert_eq!(
        world.apply(disable_auth, "root", revision).1,
        ApplyEvent::TokensChanged(TokenChange::AllDropped)
    );
}

#[test]
fn passwords_are_hashes_in_base64() {
    let mut world = World::new();
    world.apply(user_add("ann", "$2a$hash"), "", 0).0.unwrap();
    assert_eq!(&world.state.auth.user("ann").unwrap().password_hash()[..], b"$2a$hash");
    let raft_request = |clear: &str, hashed: &str| {
        let add = AuthUserAddRequest {
            name: "bob".to_string(),
            password: clear.to_string(),
            hashed_password: hashed.to_string(),
            options: Some(UserAddOptions::default()),
        };
        RaftRequest { auth_user_add: Some(Box::new(add)), ..RaftRequest::default() }
    };
    assert_eq!(world.apply(raft_request("", "no base64"), "", 0).0, Err(ClientError::NoPasswordUser));
    assert!(world.state.auth.user("bob").is_none());
    assert!(world.apply(raft_request("", ""), "", 0).0.is_ok(), "the hash of nothing");
    let delete = AuthUserDeleteRequest { name: "bob".to_string() };
    let delete = RaftRequest { auth_user_delete: Some(Box::new(delete)), ..RaftRequest::default() };
    world.apply(delete, "", 0).0.unwrap();
    world.apply(raft_request("clear", ""), "", 0).0.unwrap();
    let hash = world.state.auth.user("bob").unwrap().password_hash().clone();
    assert!(hash.starts_with(b"$2a$10$"), "as etcd 3.4 left it in the log");
}

#[test]
fn the_root_role_shows_its_permissions() {
    let mut world = World::with_users();
    let get = |role: &str| AuthRoleGetRequest { role: role.to_string() };
    let raft_request =
        |role| RaftRequest { auth_role_get: Some(Box::new(get(role))), ..RaftRequest::default() };
    assert_eq!(
        world.apply_as("root", raft_request("root")),
        Err(ClientError::RoleNotFound),
        "no role object has to exist"
    );
    world.apply_as("root", role_add("root")).unwrap();
    let Ok(Reply::RoleGet(response)) = world.apply_as("root", raft_request("root")) else {
        panic!("it is there")
    };
    let [everything] = &response.perm[..] else { panic!("{response:?}") };
    assert_eq!(
        (everything.perm_type, &everything.key[..], &everything.range_end[..]),
        (2, &b""[..], &b"\0"[..])
    );
}

fn random_request(rng: &mut Rng) -> RaftRequest {
    let names = ["root", "ann", "bob", "r", "s", ""];
    let mut name = || names[rng.below(6) as usize].to_string();
    let (name, role) = (name(), name());
    let keys = ["", "\0", "a", "b", "c", "\u{7f}"];
    let (key, range_end) = (keys[rng.below(6) as usize], keys[rng.below(6) as usize]);
    let (key, range_end) = (key.into(), range_end.into());
    let hashed_password = ["aGFzaA==", "?", ""][rng.below(3) as usize].to_string();
    let raft_request = RaftRequest::default();
    match rng.below(20) {
        0 => RaftRequest { auth_enable: Some(Box::default()), ..raft_request },
        1 if rng.below(4) == 0 => RaftRequest { auth_disable: Some(Box::default()), ..raft_request },
        1 => RaftRequest { auth_status: Some(Box::new(AuthStatusRequest {})), ..raft_request },
        2 | 3 => {
            let options = (rng.below(3) == 0).then(|| UserAddOptions { no_password: rng.below(2) == 0 });
            let add = AuthUserAddRequest { name, password: String::new(), options, hashed_password };
            RaftRequest { auth_user_add: Some(Box::new(add)), ..raft_request }
        }
        4 => RaftRequest { auth_user_delete: Some(Box::new(AuthUserDeleteRequest { name })), ..raft_request },
        5 => {
            let change = AuthUserChangePasswordRequest { name, password: String::new(), hashed_password };
            RaftRequest { auth_user_change_password: Some(Box::new(change)), ..raft_request }
        }
        6..9 => grant_role(&name, &role),
        9 => RaftRequest {
            auth_user_revoke_role: Some(Box::new(AuthUserRevokeRoleRequest { name, role })),
            ..raft_request
        },
        10 => RaftRequest { auth_user_get: Some(Box::new(AuthUserGetRequest { name })), ..raft_request },
        11 => RaftRequest { auth_role_get: Some(Box::new(AuthRoleGetRequest { role })), ..raft_request },
        12 => RaftRequest { auth_user_list: Some(Box::new(AuthUserListRequest {})), ..raft_request },
        13 => RaftRequest { auth_role_list: Some(Box::new(AuthRoleListRequest {})), ..raft_request },
        14 => role_add(&name),
        15 => {
            RaftRequest { auth_role_delete: Some(Box::new(AuthRoleDeleteRequest { role })), ..raft_request }
        }
        16 => {
            let perm_type = rng.below(5) as i32 - 1;
            let perm = (rng.below(8) > 0).then_some(Permission { perm_type, key, range_end });
            let grant = AuthRoleGrantPermissionRequest { name, perm };
            RaftRequest { auth_role_grant_permission: Some(Box::new(grant)), ..raft_request }
        }
        17 => {
            let revoke = AuthRoleRevokePermissionRequest { role, key, range_end };
            RaftRequest { auth_role_revoke_permission: Some(Box::new(revoke)), ..raft_request }
        }
        18 => log_in(&name, &role),
        _ if rng.below(2) == 0 => RaftRequest {
            put: Some(PutRequest { key, prev_kv: rng.below(2) == 0, ..Default::default() }),
            ..raft_request
        },
        _ => RaftRequest {
            delete_range: Some(DeleteRangeRequest { key, range_end, prev_kv: false }),
            ..raft_request
        },
    }
}

#[test]
fn members_decide_random_requests_alike_and_a_root_user_remains() {
    let (mut succeeded, mut enabled) = (0, 0);
    for seed in 0..400 {
        let mut rng = Rng::from_seed(seed);
        let mut worlds = [World::new(), World::new()];
        for _ in 0..120 {
            let request = random_request(&mut rng);
            let before = worlds[0].state.auth.clone();
            let name = ["root", "ann", "bob", ""][rng.below(4) as usize];
            let revision = before.revision();
            let revision = if rng.below(4) == 0 { rng.below(revision + 1) } else { revision };
            let [(outcome, event), second] =
                worlds.each_mut().map(|world| world.apply(request.clone(), name, revision));
            assert_eq!((&outcome, event), (&second.0, second.1));
            let auth = &worlds[0].state.auth;
            let revision_increase = auth.revision() - before.revision();
            assert!(revision_increase <= u64::from(outcome.is_ok()), "{request:?} by {name}");
            if auth.is_enabled() {
                assert!(auth.user("root").unwrap().is_root());
                enabled += 1;
            }
            if before.is_enabled() && revision_increase > 0 {
                assert!(before.user(name).is_some_and(|user| user.is_root()), "{request:?} by {name}");
            }
            succeeded += usize::from(outcome.is_ok());
        }
    }
    assert!(succeeded > 1000 && enabled > 1000, "{succeeded} {enabled}");
}
