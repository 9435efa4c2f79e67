//! Administrative calls to members. They bypass the proxies, so network faults do not affect them.

use std::time::Duration;

use detcd_proto::{Message, etcdserverpb as pb};

use crate::etcd::{Connection, path};
use crate::run::client::call;
use crate::run::cluster::Cluster;

const TIMEOUT: Duration = Duration::from_secs(8);

/// One call to one member. A member that is down or does not answer in time is an error.
pub async fn ask<Q: Message, A: Message + Default>(
    cluster: &Cluster,
    member: usize,
    path: &'static str,
    request: &Q,
) -> Result<A, String> {
    let address =
        cluster.direct_address(member).ok_or_else(|| format!("{} is down", cluster.name(member)))?;
    let asked = async {
        let connection = Connection::connect(&address).await?;
        call(&connection, path, request).await.map_err(|status| status.message().to_owned())
    };
    let asked = tokio::time::timeout(TIMEOUT, asked).await;
    asked.unwrap_or_else(|_| Err(format!("{} does not answer", cluster.name(member))))
}

pub async fn status(cluster: &Cluster, member: usize) -> Result<pb::StatusResponse, String> {
    ask(cluster, member, path::STATUS, &pb::StatusRequest {}).await
}

/// The leader, if a member says that it leads.
pub async fn leader(cluster: &Cluster) -> Option<usize> {
    for member in 0..cluster.len() {
        if let Ok(status) = status(cluster, member).await
            && status.header.is_some_and(|header| header.member_id == status.leader)
        {
            return Some(member);
        }
    }
    None
}

pub async fn move_leader(cluster: &Cluster, from: usize, to: usize) -> Result<(), String> {
    let target = status(cluster, to).await?.header.map_or(0, |header| header.member_id);
    let request = pb::MoveLeaderRequest { target_id: target };
    ask::<_, pb::MoveLeaderResponse>(cluster, from, path::MOVE_LEADER, &request).await.map(drop)
}

/// The leader, and its list of members.
async fn members(cluster: &Cluster) -> Result<(usize, pb::MemberListResponse), String> {
    let leader = leader(cluster).await.ok_or("there is no leader")?;
    Ok((leader, ask(cluster, leader, path::MEMBER_LIST, &pb::MemberListRequest::default()).await?))
}

/// Replaces a stopped member in the cluster's membership. Safe to retry after an error.
pub async fn replace(cluster: &Cluster, old: u64, member: usize) -> Result<(), String> {
    let (via, list) = members(cluster).await?;
    if list.members.iter().any(|known| known.id == old) {
        let request = pb::MemberRemoveRequest { id: old };
        ask::<_, pb::MemberRemoveResponse>(cluster, via, path::MEMBER_REMOVE, &request).await?;
    }
    let url = cluster.peer_url(member);
    if !list.members.iter().any(|known| known.id != old && known.peer_urls.contains(&url)) {
        let request = pb::MemberAddRequest { peer_urls: vec![url], ..pb::MemberAddRequest::default() };
        ask::<_, pb::MemberAddResponse>(cluster, via, path::MEMBER_ADD, &request).await?;
    }
    Ok(())
}

/// The ID of a member, according to the leader.
pub async fn id(cluster: &Cluster, member: usize) -> Result<u64, String> {
    let (_, list) = members(cluster).await?;
    let url = cluster.peer_url(member);
    let known = list.members.iter().find(|known| known.peer_urls.contains(&url));
    known.map(|known| known.id).ok_or_else(|| format!("the leader does not list {}", cluster.name(member)))
}
