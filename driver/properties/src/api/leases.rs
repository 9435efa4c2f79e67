//! Lease calls and logins at every member: with limited permissions, at a lagging follower, and for expired leases.
use super::{
    rig::{Check, Node, Rig, ensure, ensure_eq},
    setup::{enable_auth, grant_leases, renewed_ttl},
    tokens::log_in,
};
use detcd_core::{ClientError, Span};
use detcd_driver::{CallFailed, Caller, PeerCall, PeerResponse};
use detcd_proto::{
    authpb::{Permission, permission::Type},
    etcdserverpb::{self as pb, alarm_request::AlarmAction, request_op::Request},
    leasepb::LeaseInternalRequest,
};
use detcd_runtime_sim::Rng;
use detcd_testkit::{
    property::Property,
    requests::{grant, key, message, put, txn},
};
use futures_util::{
    FutureExt as _,
    future::{join, join3},
};

pub const PROPERTY: Property = Property {
    name: "lease-calls",
    rule: "every member describes a lease alike, only to permitted users, and an expired lease delays no other lease",
    share: 20,
    expected: &[],
    play: |context| Rig::play(context, 3, play),
};

const LEASES: i64 = 4;
const KEYS: u64 = 8;
const USER: &str = "user";

async fn play(rig: &Rig, rng: &mut Rng) -> Check {
    let mut config = rig.config(3);
    (config.limits.reads.inline_records, config.limits.leases.renewals_in_flight) = (2 + rng.index(4), 8);
    let nodes: [Node; 3] = rig.boot_all(&config).await?;
    grant_leases(&nodes[0], LEASES).await?;
    if rng.permille(400) {
        return check_expired(rig, &nodes, rng).await;
    }
    check_permissions(rig, &nodes, rng).await?;
    check_lagging(rig, &nodes, rng).await
}

fn ttl(id: i64) -> i64 {
    renewed_ttl(id, LEASES)
}

fn named(node: &Node, name: &str) -> Node {
    node.with_caller(Caller::default().with_common_name(name))
}

/// The user may read and write the keys below these numbers.
async fn restrict_user(node: &Node, readable: u64, writable: u64) -> Check {
    node.role_add(pb::AuthRoleAddRequest { name: USER.into() }).await?;
    for (kind, from, end) in [(Type::Read, "a", readable), (Type::Write, "b", writable)] {
        let perm = Some(Permission { perm_type: kind.into(), key: from.into(), range_end: key(end) });
        node.role_grant_permission(pb::AuthRoleGrantPermissionRequest { name: USER.into(), perm }).await?;
    }
    enable_auth(node, &[USER]).await
}

/// The response of a permitted call. A refusal must cost no proposal, peer call or password hash, so it is immediate.
async fn unless_refused<T>(
    method: &str,
    refusal: Option<ClientError>,
    call: impl Future<Output = Result<T, ClientError>>,
) -> Check<Option<T>> {
    if refusal.is_none() {
        return Ok(Some(call.await?));
    }
    let error = call.now_or_never().and_then(Result::err);
    ensure_eq(format_args!("the immediate error of {method}"), error, refusal).map(|()| None)
}

async fn check_permissions(rig: &Rig, nodes: &[Node], rng: &mut Rng) -> Check {
    // The last lease has no keys. In some seeds no lease has, so that no key's permission protects it.
    let has_keys = rng.permille(800);
    let owners = Vec::from_iter(
        (0..KEYS).map(|_| if has_keys { 1 + rng.index(LEASES as usize - 1) as i64 } else { 0 }),
    );
    let puts = (0..).zip(&owners).map(|(number, &lease)| pb::PutRequest { lease, ..put(number, 0) });
    nodes[0].txn(txn(puts.map(Request::RequestPut))).await?;
    let (readable, writable) = (rng.between(4, KEYS), rng.between(4, KEYS));
    restrict_user(&nodes[0], readable, writable).await?;
    rig.settle().await;
    for _ in 0..12 {
        let (at, name) = (rng.index(2), *rng.pick(&[None, Some(USER), Some(USER), Some("root")]));
        let node = name.map_or(nodes[at].clone(), |name| named(&nodes[at], name));
        let refusal = |is_granted: bool| match name {
            None => Some(ClientError::UserEmpty),
            Some(name) => (name == USER && !is_granted).then_some(ClientError::PermissionDenied),
        };
        let (id, keys) = (1 + rng.index(LEASES as usize + 1) as i64, rng.permille(700));
        let attached = || (0..KEYS).filter(|number| owners[*number as usize] == id);
        let [may_read, may_write] = [readable, writable].map(|end| attached().all(|number| number < end));
        let request = pb::LeaseTimeToLiveRequest { id, keys };
        let call = node.lease_time_to_live(request);
        if let Some(lease) = unless_refused("TimeToLive", refusal(may_read || !keys), call).await? {
            let expected = (ttl(id), attached().filter(|_| keys).map(key).collect());
            ensure_eq("the TTL and the keys of a lease", (lease.granted_ttl, lease.keys), expected)?;
        }
        let call = PeerCall::TimeToLive(LeaseInternalRequest { lease_time_to_live_request: Some(request) });
        let error = nodes[0].serve_peer_call(call).await.err();
        ensure_eq("a peer's TimeToLive", error, (id > LEASES).then_some(CallFailed::NotFound))?;
        let call = node.lease_keep_alive(pb::LeaseKeepAliveRequest { id });
        if let Some(renewed) = unless_refused("KeepAlive", refusal(may_write), call).await? {
            ensure_eq("a renewed TTL", renewed.ttl, ttl(id))?;
        }
        let (mut requests, _replies) = node.keep_alive_stream();
        for id in [id, LEASES] {
            let is_open = requests.send(pb::LeaseKeepAliveRequest { id }).await;
            ensure_eq("a stream is open until its first refusal", is_open, refusal(may_write).is_none())?;
        }
        let listed = node.lease_leases().await.map(|all| Vec::from_iter(all.leases.iter().map(|it| it.id)));
        let ids = (1..=LEASES).map(|id| if at == 0 { LEASES + 1 - id } else { id }).collect();
        ensure_eq("the list of leases", listed, refusal(readable == KEYS || !has_keys).map_or(Ok(ids), Err))?;
        if refusal(false).is_some() {
            unless_refused("UserAdd", refusal(false), node.user_add(Default::default())).await?;
        }
    }
    let anonymous = || Some(ClientError::UserEmpty);
    unless_refused("Grant", anonymous(), nodes[1].lease_grant(grant(9))).await?;
    unless_refused("Revoke", anonymous(), nodes[1].lease_revoke(Default::default())).await.map(drop)
}

/// A follower has missed a new password, a token and an attached key. Its calls must act on all three.
async fn check_lagging(rig: &Rig, [leader, follower, _]: &[Node; 3], rng: &mut Rng) -> Check {
    let (root, from, to) = (named(leader, "root"), rig.slot(leader), rig.slot(follower));
    let (lag, misses_only_token) = (|| rig.enter(|world| world.clog(from, to)), rng.permille(400));
    if !misses_only_token {
        lag();
    }
    root.put(pb::PutRequest { lease: LEASES, ..put(KEYS, 0) }).await?;
    let change = message!(pb::AuthUserChangePasswordRequest { name: USER.into(), password: "new".into() });
    root.user_change_password(change).await?;
    if misses_only_token {
        rig.settle().await;
        lag();
    }
    let token = log_in(leader, USER, "new".into()).await?;
    let (user, kind) = (follower.with_caller(Caller::with_token(&token)), rng.below(3));
    // One call at a time, because a login appends an entry, which could end another call's wait.
    let call = async {
        match kind {
            0 => log_in(follower, USER, "new".into()).await.map(drop),
            1 => user.put(put(0, 1)).await.map(drop),
            _ => user.status().await.map(drop),
        }
    };
    let (reader, request) = (named(follower, USER), pb::LeaseTimeToLiveRequest { id: LEASES, keys: true });
    let catch_up = rig.sleep_ms(100).map(|()| rig.enter(|world| world.unclog(from, to)));
    let (result, lease, ()) =
        join3(rig.within(1_000, call), reader.lease_time_to_live(request), catch_up).await;
    ensure_eq("a call with new credentials", result, Some(Ok(())))?;
    ensure_eq("a lease with a new, unreadable key", lease.err(), Some(ClientError::PermissionDenied))
}

/// The alarm CORRUPT rejects revocations, so the renewals of an expired lease wait as long as the script wants.
async fn check_expired(rig: &Rig, [leader, follower, _]: &[Node; 3], rng: &mut Rng) -> Check {
    const EXPIRED: i64 = 9;
    let (config, alarm) = (leader.config(), pb::AlarmType::Corrupt.into());
    let granted = leader.lease_grant(pb::LeaseGrantRequest { id: EXPIRED, ttl: 1 }).await?.ttl;
    leader.alarm(pb::AlarmRequest { action: AlarmAction::Activate.into(), member_id: 0, alarm }).await?;
    rig.sleep_ms(granted as u64 * 1_000 + 1_200).await;
    let lease = follower.lease_time_to_live(pb::LeaseTimeToLiveRequest { id: EXPIRED, keys: false }).await?;
    ensure_eq(
        "the TTLs of a lease that awaits its revocation",
        (lease.ttl, lease.granted_ttl),
        (-1, granted),
    )?;
    let renew = |ids| leader.serve_peer_call(PeerCall::Renew(ids));
    for (other, heartbeats) in [(LEASES + 1, 0), (EXPIRED, 2)] {
        let ids = rng.shuffled(vec![1, 2, other]);
        let ttls = ids.iter().map(|&id| (id != EXPIRED).then_some(ttl(id))).collect();
        let response = rig.takes("a batch", config.heartbeat_interval.times(heartbeats), renew(ids)).await?;
        ensure_eq("the TTLs of a batch", response, Ok(PeerResponse::Renewed(ttls)))?;
    }
    // The receiver waits before the first request, and the sender waits for room when the stream times out.
    let (mut requests, mut replies) = leader.keep_alive_stream();
    let pause = rig.handle.sleep(Span::millis(1).0);
    let (done, mut is_done) = detcd_runtime_sim::oneshot();
    rig.handle.spawn_on(rig.slot(leader), "sender", async move {
        pause.await;
        while requests.send(pb::LeaseKeepAliveRequest { id: EXPIRED }).await {}
        done.send(());
    });
    let timeout = config.request_timeout();
    let others = async {
        rig.settle().await;
        // Waiting renewals fill the leader's window, and leave it after an election timeout.
        let live = rig.within(config.election_timeout.as_millis(), renew(vec![1])).await;
        ensure_eq("a renewal after many expired", live, Some(Ok(PeerResponse::Renewed(vec![Some(ttl(1))]))))?;
        let response = rig.takes("a batch without results", timeout, renew(vec![EXPIRED])).await?;
        ensure_eq("a batch without results", response, Err(CallFailed::TimedOut))
    };
    let (response, others) = join(rig.takes("a stream's timeout", timeout, replies.next()), others).await;
    others?;
    ensure_eq(
        "the end of a stream",
        [response?, replies.next().await],
        [Some(Err(ClientError::Timeout)), None],
    )?;
    ensure("the sender notices the end", is_done.until(&rig.handle, rig.handle.now() + 1).await.is_some())
}
