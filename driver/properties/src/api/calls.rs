//! One well-formed request for every call of the API, with the conditions under which a member serves it.
use super::rig::{Check, Node, Rig, ensure};
use detcd_core::ClientError;
use detcd_proto::{
    etcdserverpb::{self as pb, request_op::Request},
    v3electionpb as election,
};
use detcd_testkit::requests::{compact, delete, get, get_all, grant, message, put, txn};
use futures_util::{
    FutureExt as _, TryFutureExt as _,
    future::{LocalBoxFuture, join_all},
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Any,
    /// A voter, or a learner with the feature gate `LearnerReads`.
    Reader,
    Voter,
}

pub struct Call {
    pub method: &'static str,
    pub role: Role,
    pub needs_quorum: bool,
}

type Pending<'a> = LocalBoxFuture<'a, Result<(), ClientError>>;

/// Makes all calls concurrently. `is_expected` judges the error of each; `state` describes the member in a failure.
pub async fn sweep(
    rig: &Rig,
    node: &Node,
    state: &str,
    is_expected: impl Fn(&Call, Option<&ClientError>) -> bool,
) -> Check {
    let (calls, pending): (Vec<_>, Vec<_>) = all(node).into_iter().unzip();
    let timeout_ms = 2 * node.config().request_timeout().as_millis();
    let results = join_all(pending.into_iter().map(|call| rig.within(timeout_ms, call))).await;
    for (call, result) in calls.iter().zip(results) {
        // As in etcd, only the client's deadline ends a membership change.
        let has_no_timeout = matches!(call.method, "member_add" | "member_remove" | "member_update");
        let result = result.or(has_no_timeout.then_some(Err(ClientError::DeadlineExceeded)));
        let result = result.ok_or_else(|| format!("{} {state} never returns", call.method))?;
        ensure(
            format_args!("{} {state} does not return {result:?}", call.method),
            is_expected(call, result.as_ref().err()),
        )?;
    }
    Ok(())
}

fn all(node: &Node) -> Vec<(Call, Pending<'_>)> {
    let mut calls = Vec::new();
    macro_rules! add {
        ($role:ident, needs_quorum: $needs_quorum:literal, $($method:ident($($request:expr)?)),* $(,)?) => {
            $(calls.push((
                Call { method: stringify!($method), role: Role::$role, needs_quorum: $needs_quorum },
                node.$method($($request)?).map_ok(drop).boxed_local(),
            ));)*
        };
    }
    fn empty<T: Default>() -> T {
        T::default()
    }
    let local = || pb::RangeRequest { serializable: true, ..get_all() };
    let leader = || Some(message!(election::LeaderKey { key: "e/1".into() }));
    add! { Any, needs_quorum: false, status(), snapshot(), range(local()), range_encoded(local()) }
    add! { Reader, needs_quorum: false, range_stream(local()), txn(txn([Request::RequestRange(local())])) }
    add! { Reader, needs_quorum: false, member_list(empty()), lease_leases() }
    add! { Voter, needs_quorum: false, defragment(), hash(), hash_kv(empty()) }
    add! {
        Reader, needs_quorum: true,
        range(get(0)), range_stream(get_all()), txn(txn([Request::RequestRange(get(0))])), lease_time_to_live(empty()),
        member_list(pb::MemberListRequest { linearizable: true }), leader(empty()), authenticate(empty()),
    }
    add! {
        Voter, needs_quorum: true,
        put(put(0, 1)), delete_range(delete(0, 1, false)), txn(txn([Request::RequestPut(put(0, 1))])),
        compact(compact(1)), lease_grant(grant(9)), lease_revoke(empty()), lease_keep_alive(empty()), alarm(empty()),
        downgrade(message!(pb::DowngradeRequest { version: "3.6".into() })), move_leader(empty()),
        lock(empty()), unlock(detcd_proto::v3lockpb::UnlockRequest { key: "l/1".into() }), campaign(empty()),
        proclaim(message!(election::ProclaimRequest { leader: leader() })),
        resign(election::ResignRequest { leader: leader() }),
        member_add(pb::MemberAddRequest { peer_urls: vec![detcd_runtime_sim::peer_url(0)], is_learner: true }),
        member_remove(empty()), member_update(empty()), member_promote(empty()),
        auth_status(empty()), user_add(empty()), user_change_password(empty()),
    }
    let observe = async { node.observe(empty())?.next().await.map(drop) };
    calls.push((Call { method: "observe", role: Role::Reader, needs_quorum: true }, observe.boxed_local()));
    calls
}
