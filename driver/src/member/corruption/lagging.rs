//! Compares two members whose revisions differ: one of them lags, or it has lost changes.
//!
//! A member that has applied every committed entry has every revision that another member had before. If not, it has
//! lost some.
use super::{may_be_bare, measure};
use crate::{Net, Node, PeerAnswer, PeerCall, Runtime};
use detcd_core::{
    MemberId, StateUpdate,
    corruption::{PeerState, holds_nothing},
};
use detcd_proto::etcdserverpb::HashKvResponse;

/// The peer has not reached the newest revision of `update`. `is_settled`: although it has applied every committed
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
        // Compacted here, so there is nothing to compare with.
        Err(_) => PeerState::Silence,
    }
}

/// The peer has compacted revisions that this member has.
pub async fn ahead<R: Runtime>(node: &Node<R>, peer: MemberId) -> PeerState {
    let Some((revision, theirs)) = newest(node, peer).await else { return PeerState::Silence };
    if node.read_point().await.is_err() {
        return PeerState::Silence;
    }
    let update = node.latest();
    if update.view.keyspace.revision() >= revision {
        // This member only lagged. The next check compares.
        PeerState::Silence
    } else {
        with_more(&update, revision, &theirs)
    }
}

/// The state of a peer with revisions that this member lacks, although it has applied every committed entry.
fn with_more(update: &StateUpdate, revision: i64, theirs: &HashKvResponse) -> PeerState {
    match holds_nothing(update.view.keyspace.revision(), true, revision, update.raft_status.applied) {
        true => PeerState::All,
        false => PeerState::Other(theirs.hash),
    }
}

/// The peer's state if it has a revision or a compaction that this member lacks, although it has applied every committed
/// entry.
pub async fn exceeding<R: Runtime>(node: &Node<R>, theirs: &HashKvResponse) -> Option<PeerState> {
    let revision = theirs.header.map_or(0, |header| header.revision);
    let is_less = || {
        let keyspace = &node.latest().view.keyspace;
        keyspace.revision() < revision || keyspace.compact_revision() < theirs.compact_revision
    };
    let exceeds = is_less() && node.read_point().await.is_ok() && is_less();
    exceeds.then(|| with_more(&node.latest(), revision, theirs))
}

/// The peer's newest revision, and the hash of its keyspace there.
async fn newest<R: Runtime>(node: &Node<R>, peer: MemberId) -> Option<(i64, HashKvResponse)> {
    let answer = node.inner.rt.net().call(peer, PeerCall::HashKv { revision: 0 }).await;
    let Ok(PeerAnswer::HashKv(theirs)) = answer else { return None };
    let revision = theirs.header.map_or(0, |header| header.revision);
    (revision >= 1).then_some((revision, theirs))
}
