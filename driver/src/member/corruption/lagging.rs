//! Compares two members whose revisions differ, to tell lag from data loss.
//!
//! A member that has applied every committed entry must have every revision that another member reported earlier.
//! Otherwise it has lost data.
use super::{Revisions, compare_hashes, fetch_hash, may_be_empty_at};
use crate::{Node, Runtime};
use detcd_core::{
    MemberId, StateUpdate,
    corruption::{PeerState, lacks_restored_data},
};
use detcd_proto::etcdserverpb::HashKvResponse;

/// Classifies a peer that lacks the newest revision of `update`. `is_caught_up`: the peer has applied every committed
/// entry.
pub async fn classify_lagging_peer<R: Runtime>(
    node: &Node<R>,
    update: &StateUpdate,
    peer: MemberId,
    is_caught_up: bool,
    revisions: &mut Revisions,
) -> PeerState {
    // Not simulated: a lagging peer that does not return its newest hash.
    let Some((revision, theirs)) = fetch_newest_hash(node, peer, revisions).await else {
        return PeerState::Unknown;
    };
    let keyspace = &update.view.keyspace;
    if lacks_restored_data(revision, is_caught_up, keyspace.revision(), update.raft_status.applied) {
        return PeerState::LacksRestoredData;
    }
    if is_caught_up {
        return PeerState::MissingChanges(theirs.hash);
    }
    match node.hash_at_revision(update, revision).await {
        Ok(ours) => compare_hashes(node, &ours, &theirs, may_be_empty_at(node, update, revision).await),
        // This member has compacted the peer's revision, so it has no hash to compare.
        Err(_) => PeerState::Unknown,
    }
}

/// Classifies a peer that has already compacted the revision that this member wants to compare.
pub async fn classify_compacted_peer<R: Runtime>(
    node: &Node<R>,
    peer: MemberId,
    revisions: &mut Revisions,
) -> PeerState {
    let Some((revision, theirs)) = fetch_newest_hash(node, peer, revisions).await else {
        return PeerState::Unknown;
    };
    if node.wait_for_read_index().await.is_err() {
        return PeerState::Unknown;
    }
    let update = node.latest();
    if update.view.keyspace.revision() >= revision {
        // This member was only lagging. The next check will compare the hashes.
        PeerState::Unknown
    } else {
        classify_peer_ahead(&update, revision, &theirs)
    }
}

/// Classifies a peer with revisions that this member lacks even after applying every committed entry.
fn classify_peer_ahead(update: &StateUpdate, revision: i64, theirs: &HashKvResponse) -> PeerState {
    match lacks_restored_data(update.view.keyspace.revision(), true, revision, update.raft_status.applied) {
        true => PeerState::HasRestoredData,
        false => PeerState::DifferentHash(theirs.hash),
    }
}

/// Classifies a peer with a revision or compaction that this member still lacks after a ReadIndex round. `None` if the
/// peer is not ahead.
pub async fn check_peer_ahead<R: Runtime>(node: &Node<R>, theirs: &HashKvResponse) -> Option<PeerState> {
    let revision = theirs.header.map_or(0, |header| header.revision);
    let is_behind_peer = || {
        let keyspace = &node.latest().view.keyspace;
        keyspace.revision() < revision || keyspace.compact_revision() < theirs.compact_revision
    };
    let exceeds = is_behind_peer() && node.wait_for_read_index().await.is_ok() && is_behind_peer();
    exceeds.then(|| classify_peer_ahead(&node.latest(), revision, theirs))
}

/// Fetches the peer's newest revision and its keyspace hash at that revision.
async fn fetch_newest_hash<R: Runtime>(
    node: &Node<R>,
    peer: MemberId,
    revisions: &mut Revisions,
) -> Option<(i64, HashKvResponse)> {
    let theirs = fetch_hash(node, peer, 0, revisions).await.ok()?;
    let revision = theirs.header.map_or(0, |header| header.revision);
    (revision >= 1).then_some((revision, theirs))
}
