//! Negotiates the cluster version: the leader polls the other members for their server versions.
use crate::{Fault, Net, Node, PeerAnswer, PeerCall, Runtime, sync::mailbox::Mailbox};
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

const INTERVAL: Span = Span::secs(4);
/// How long the version check at startup waits for peers. A peer that is itself starting does not respond.
const START_TIMEOUT: Span = Span::secs(1);

/// Periodically proposes cluster version changes while this member is the leader. `wakeup` signals that it was just
/// elected.
pub async fn run<R: Runtime>(node: Node<R>, wakeup: Mailbox<()>) {
    let rt = node.inner.rt.clone();
    let next_check =
        || node.config().downgrade_check_interval.map_or(Moment(u64::MAX), |interval| rt.now() + interval);
    let mut wakeups = Vec::new();
    let mut check_due = next_check();
    while wakeup.recv_until(&rt, Some(check_due.min(rt.now() + INTERVAL)), &mut wakeups, 1).await {
        let is_due = !wakeups.is_empty() || check_due <= rt.now();
        let checks_downgrade = is_due && node.config().downgrade_check_interval.is_some();
        wakeups.clear();
        for request in wanted(&node, checks_downgrade).await {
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
pub async fn check<R: Runtime>(rt: &R, me: MemberId, view: &View) -> Result<(), Fault> {
    let Some(cluster) = view.cluster_version.as_ref().and_then(|version| Version::parse(version)) else {
        return Ok(());
    };
    if cluster.without_patch() > version::SERVER {
        let server = version::SERVER;
        return Err(Fault(format!(
            "the cluster is of version {cluster}, and this server of version {server}"
        )));
    }
    // `CLUSTER_MIN` is a placeholder until all members have reported their versions.
    if cluster <= version::CLUSTER_MIN || cluster >= version::PEER_MIN {
        return Ok(());
    }
    let peers: Vec<Member> = view.members.iter().filter(|member| member.id != me).cloned().collect();
    let removed: Vec<MemberId> = view.removed.iter().copied().collect();
    rt.net().set_peers(&peers, &removed);
    let ask = async |peer: MemberId| {
        let Ok(PeerAnswer::Version(said)) = rt.net().call(peer, PeerCall::Version).await else { return None };
        let is_old = Version::parse(&said.server).is_some_and(|server| server < version::PEER_MIN);
        is_old.then(|| version::too_old(peer, said.server))
    };
    let mut questions: Vec<_> = peers.iter().map(|peer| Box::pin(ask(peer.id))).collect();
    let mut timeout = pin!(rt.sleep_until(rt.now() + START_TIMEOUT));
    let too_old = poll_fn(|cx| {
        let mut at = 0;
        while let Some(question) = questions.get_mut(at) {
            match question.as_mut().poll(cx) {
                Poll::Ready(Some(why)) => return Poll::Ready(Some(why)),
                Poll::Ready(None) => drop(questions.swap_remove(at)),
                Poll::Pending => at += 1,
            }
        }
        if questions.is_empty() { Poll::Ready(None) } else { timeout.as_mut().poll(cx).map(|()| None) }
    });
    too_old.await.map_or(Ok(()), |why| Err(Fault(why)))
}

/// The changes to propose: a new cluster version, and the end of a downgrade once all members run the target version.
async fn wanted<R: Runtime>(node: &Node<R>, checks_downgrade: bool) -> Vec<InternalRaftRequest> {
    let me = node.inner.config.me.id;
    let update = node.latest();
    if update.raft_status.leader != Some(me) {
        return Vec::new();
    }
    let mut servers = Vec::new();
    for member in update.view.members.iter() {
        servers.push(if member.id == me {
            Some(version::SERVER)
        } else {
            match node.inner.rt.net().call(member.id, PeerCall::Version).await {
                Ok(PeerAnswer::Version(versions)) => Version::parse(&versions.server),
                _ => None,
            }
        });
    }
    let read = |version: &Option<Arc<String>>| version.as_ref().and_then(|version| Version::parse(version));
    let (current, target) = (read(&update.view.cluster_version), read(&update.view.downgrade));
    let requests = requests(current, target, &servers, checks_downgrade);
    if let Some(target) =
        target.filter(|_| requests.iter().any(|request| request.downgrade_info_set.is_some()))
    {
        node.inner.rt.announce(
            Line::new("the cluster has been downgraded").with("cluster-version", target.to_string()),
        );
    }
    requests
}

/// Builds the version changes to propose. `current` is the cluster version, `target` the downgrade target, and
/// `servers` each member's version, if it responded.
fn requests(
    current: Option<Version>,
    target: Option<Version>,
    servers: &[Option<Version>],
    checks_downgrade: bool,
) -> Vec<InternalRaftRequest> {
    let mut requests = Vec::new();
    if let Some(ver) = version::next_cluster_version(current, servers, target) {
        let cluster_version_set = Some(Box::new(ClusterVersionSetRequest { ver: ver.to_string() }));
        requests.push(InternalRaftRequest { cluster_version_set, ..Default::default() });
    }
    if target.is_some_and(|target| checks_downgrade && version::is_back_at(target, servers)) {
        let downgrade_info_set = Some(Box::new(DowngradeInfoSetRequest::default()));
        requests.push(InternalRaftRequest { downgrade_info_set, ..Default::default() });
    }
    requests
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `--downgrade-check-time=0s` turns the check off.
    #[test]
    fn only_a_check_ends_a_downgrade() {
        let version = |text| Version::parse(text);
        let (target, servers) = (version("3.6.0"), [version("3.6.1"), version("3.6.9")]);
        assert!(requests(target, target, &servers, false).is_empty());
        let ended = requests(target, target, &servers, true);
        assert!(matches!(&ended[..], [InternalRaftRequest { downgrade_info_set: Some(_), .. }]));
    }
}
