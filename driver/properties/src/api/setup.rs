//! The initial state that several scripts need: restored keys, leases and users.
use super::rig::{Check, Node};
use detcd_core::{Config, View, state::State};
use detcd_proto::etcdserverpb as pb;
use detcd_testkit::{
    origin,
    requests::{entry, grant, message},
};
use futures_util::future::try_join_all;

/// The state of a new cluster after these puts.
pub fn view_after(config: &Config, puts: impl Iterator<Item = pb::PutRequest>) -> View {
    let mut state = State::new(config);
    for (index, put) in (1..).zip(puts) {
        state.apply(&entry(index, &message!(pb::InternalRaftRequest { put: Some(put) })), &mut Vec::new());
    }
    state.view()
}

pub fn snapshot_of(view: View) -> Vec<u8> {
    origin::image(view, &Default::default())
}

/// Grants the leases `1..=count`.
pub async fn grant_leases(node: &Node, count: i64) -> Check {
    Ok(try_join_all((1..=count).map(|id| node.lease_grant(grant(id)))).await.map(drop)?)
}

/// The TTL that a renewal returns after [`grant_leases`].
pub fn renewed_ttl(id: i64, count: i64) -> i64 {
    if id <= count { grant(id).ttl } else { 0 }
}

/// Adds root and these users, each with the role of its name, and enables auth.
pub async fn enable_auth(node: &Node, users: &[&str]) -> Check {
    for &name in ["root"].iter().chain(users) {
        node.user_add(message!(pb::AuthUserAddRequest { name: name.into(), password: "old".into() })).await?;
        node.user_grant_role(pb::AuthUserGrantRoleRequest { user: name.into(), role: name.into() }).await?;
    }
    Ok(node.auth_enable(Default::default()).await.map(drop)?)
}
