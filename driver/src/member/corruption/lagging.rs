//! Compares two members whose revisions differ, to tell lag from data loss.
//!
//! A member that has applied every committed entry must have every revision that another member reported earlier.
//! Otherwise it has lost data.
use super::{may_be_bare, measure};
use crate::{Net, Node, PeerAnswer, PeerCall, Runtime};
use detcd_core::{
    MemberId, StateUpdate,
    corruption::{PeerState, holds_nothing},
};
use detcd_proto::etcdserverpb::HashKvResponse;

/// Classifies a peer that lacks the newest revision of `update`. `is_caught_up`: the peer has applied every committed
/// entry.
pub async fn behind<R: Runtime>(
    node: &Node<R>,
    update: &StateUpdate,
    peer: MemberId,
    is_settled: bool,
) -> PeerState {
    let Some((revision, theirs)) = newest(node, peer).await else { return PeerState::Silence };
    let keyspace = &update.view.keyspace;
    if holds_nothing(revision, is_settled, keyspace.revision(), update.raft_status.applied) {
        return PeerState::Nothing;
    }
    if is_settled {
        return PeerState::Fewer(theirs.hash);
    }
    match node.hash_of(update, revision).await {
        Ok(ours) => measure(node, &ours, &theirs, may_be_bare(node, update, revision).await),
        // This member has compacted the peer's revision, so it has no hash to compare.
        Err(_) => PeerState::Silence,
    }
}

/// Classifies a peer that has already compacted the revision that this member wants to compare.
pub async fn ahead<R: Runtime>(node: &Node<R>, peer: MemberId) -> PeerState {
    let Some((revision, theirs)) = newest(node, peer).await else { return PeerState::Silence };
    if node.read_point().await.is_err() {
        return PeerState::Silence;
    }
    let update = node.latest();
    if update.view.keyspace.revision() >= revision {
        // This member was only lagging. The next check will compare the hashes.
        PeerState::Silence
    } else {
        with_more(&update, revision, &theirs)
    }
}

/// Classifies a peer with revisions that this member lacks even after applying every committed entry.
fn with_more(update: &StateUpdate, revision: i64, theirs: &HashKvResponse) -> PeerState {
    match holds_nothing(update.view.keyspace.revision(), true, revision, update.raft_status.applied) {
        true => PeerState::All,
        false => PeerState::Other(theirs.hash),
    }
}

/// Classifies a peer with a revision or compaction that this member still lacks after a ReadIndex round. `None` if the
/// peer is not ahead.
pub async fn exceeding<R: Runtime>(node: &Node<R>, theirs: &HashKvResponse) -> Option<PeerState> {
    let revision = theirs.header.map_or(0, |header| header.revision);
    let is_less = || {
        let keyspace = &node.latest().view.keyspace;
        keyspace.revision() < revision || keyspace.compact_revision() < theirs.compact_revision
    };
    let exceeds = is_less() && node.read_point().await.is_ok() && is_less();
    exceeds.then(|| with_more(&node.latest(), revision, theirs))
}

/// Fetches the peer's newest revision and its keyspace hash at that revision.
async fn newest<R: Runtime>(node: &Node<R>, peer: MemberId) -> Option<(i64, HashKvResponse)> {
    let answer = node.inner.rt.net().call(peer, PeerCall::HashKv { revision: 0 }).await;
    let Ok(PeerAnswer::HashKv(theirs)) = answer else { return None };
    let revision = theirs.header.map_or(0, |header| header.revision);
    (revision >= 1).then_some((revision, theirs))
}
