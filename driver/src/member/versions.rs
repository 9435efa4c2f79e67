//! Negotiates the cluster version: the leader polls the other members for their server versions.
use crate::{Fault, Net, Node, PeerCall, PeerResponse, Runtime, sync::mailbox::Mailbox};
use detcd_core::{
    Line, Member, MemberId, Moment, Span, View,
    version::{self, Version},
};
use detcd_proto::{
    etcdserverpb::InternalRaftRequest,
    membershippb::{ClusterVersionSetRequest, DowngradeInfoSetRequest},
};
use std::{
    future::{Future as _, poll_fn},
    pin::pin,
    sync::Arc,
    task::Poll,
};

// Not in `Limits`: a simulated run outlasts it.
/// How long the version check at startup waits for peers. A peer that is itself starting does not respond.
const STARTUP_CHECK_TIMEOUT: Span = Span::secs(1);

/// Periodically proposes cluster version changes while this member is the leader. `wakeup` signals that it was just
/// elected.
pub async fn run<R: Runtime>(node: Node<R>, wakeup: Mailbox<()>) {
    let rt = node.inner.rt.clone();
    let next_check =
        || node.config().downgrade_check_interval.map_or(Moment(u64::MAX), |interval| rt.now() + interval);
    let mut wakeups = Vec::new();
    let mut check_due = next_check();
    while wakeup
        .recv_until(
            &rt,
            Some(check_due.min(rt.now() + node.config().limits.cluster.version_poll)),
            &mut wakeups,
            1,
        )
        .await
    {
        let is_due = !wakeups.is_empty() || check_due <= rt.now();
        let checks_downgrade = is_due && node.config().downgrade_check_interval.is_some();
        wakeups.clear();
        for request in poll_version_changes(&node, checks_downgrade).await {
            // If the proposal fails, the next round repeats it.
            node.propose_internal(request).await.ok();
        }
        if checks_downgrade {
            check_due = next_check();
        }
    }
}

/// Fails if this server is older than the cluster version, or if a peer is too old to talk to. Peers are queried only
/// if the cluster version is low enough to allow such a peer.
pub async fn check_compatibility<R: Runtime>(rt: &R, me: MemberId, view: &View) -> Result<(), Fault> {
    let Some(cluster) = view.cluster_version.as_ref().and_then(|version| Version::parse(version)) else {
        return Ok(());
    };
    if cluster.without_patch() > version::SERVER_VERSION {
        let server = version::SERVER_VERSION;
        return Err(Fault(format!(
            "the cluster is of version {cluster}, and this server of version {server}"
        )));
    }
    // `CLUSTER_VERSION_MIN` is a placeholder until all members have reported their versions.
    if cluster <= version::CLUSTER_VERSION_MIN || cluster >= version::PEER_VERSION_MIN {
        return Ok(());
    }
    let peers: Vec<Member> = view.members.iter().filter(|member| member.id != me).cloned().collect();
    let removed: Vec<MemberId> = view.removed.iter().copied().collect();
    rt.net().set_peers(&peers, &removed);
    let query_peer = async |peer: MemberId| {
        let Ok(PeerResponse::Version(versions)) = rt.net().call(peer, PeerCall::Version).await else {
            return None;
        };
        let is_old =
            Version::parse(&versions.server).is_some_and(|server| server < version::PEER_VERSION_MIN);
        is_old.then(|| version::peer_too_old_message(peer, versions.server))
    };
    let mut queries: Vec<_> = peers.iter().map(|peer| Box::pin(query_peer(peer.id))).collect();
    let mut timeout = pin!(rt.sleep_until(rt.now() + STARTUP_CHECK_TIMEOUT));
    let too_old = poll_fn(|cx| {
        let mut at = 0;
        while let Some(query) = queries.get_mut(at) {
            match query.as_mut().poll(cx) {
                Poll::Ready(Some(reason)) => return Poll::Ready(Some(reason)),
                Poll::Ready(None) => drop(queries.swap_remove(at)),
                Poll::Pending => at += 1,
            }
        }
        if queries.is_empty() { Poll::Ready(None) } else { timeout.as_mut().poll(cx).map(|()| None) }
    });
    too_old.await.map_or(Ok(()), |reason| Err(Fault(reason)))
}

/// The changes to propose: a new cluster version, and the end of a downgrade once all members run the target version.
async fn poll_version_changes<R: Runtime>(
    node: &Node<R>,
    checks_downgrade: bool,
) -> Vec<InternalRaftRequest> {
    let me = node.inner.config.me.id;
    let update = node.latest();
    if update.raft_status.leader != Some(me) {
        return Vec::new();
    }
    let mut servers = Vec::new();
    for member in update.view.members.iter() {
        servers.push(if member.id == me {
            Some(version::SERVER_VERSION)
        } else {
            match node.inner.rt.net().call(member.id, PeerCall::Version).await {
                Ok(PeerResponse::Version(versions)) => Version::parse(&versions.server),
                _ => None,
            }
        });
    }
    let read = |version: &Option<Arc<String>>| version.as_ref().and_then(|version| Version::parse(version));
    let (current, target) = (read(&update.view.cluster_version), read(&update.view.downgrade));
    let version_proposals = version_proposals(current, target, &servers, checks_downgrade);
    if let Some(target) =
        target.filter(|_| version_proposals.iter().any(|request| request.downgrade_info_set.is_some()))
    {
        node.inner.rt.announce(
            Line::new("the cluster has been downgraded").with("cluster-version", target.to_string()),
        );
    }
    version_proposals
}

/// Builds the version changes to propose. `current` is the cluster version, `target` the downgrade target, and
/// `servers` each member's version, if it responded.
fn version_proposals(
    current: Option<Version>,
    target: Option<Version>,
    servers: &[Option<Version>],
    checks_downgrade: bool,
) -> Vec<InternalRaftRequest> {
    let mut version_proposals = Vec::new();
    if let Some(ver) = version::next_cluster_version(current, servers, target) {
        let cluster_version_set = Some(Box::new(ClusterVersionSetRequest { ver: ver.to_string() }));
        version_proposals.push(InternalRaftRequest { cluster_version_set, ..Default::default() });
    }
    if target.is_some_and(|target| checks_downgrade && version::is_downgrade_complete(target, servers)) {
        let downgrade_info_set = Some(Box::new(DowngradeInfoSetRequest::default()));
        version_proposals.push(InternalRaftRequest { downgrade_info_set, ..Default::default() });
    }
    version_proposals
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `--downgrade-check-time=0s` turns the check off.
    #[test]
    fn a_downgrade_completes_only_if_the_downgrade_check_runs() {
        let version = |text| Version::parse(text);
        let (target, servers) = (version("3.6.0"), [version("3.6.1"), version("3.6.9")]);
        assert!(version_proposals(target, target, &servers, false).is_empty());
        let ended = version_proposals(target, target, &servers, true);
        assert!(matches!(&ended[..], [InternalRaftRequest { downgrade_info_set: Some(_), .. }]));
    }
}
