//! Restores a snapshot as a new cluster (`etcdutl snapshot restore`).
use super::{LoadedState, LogPosition, View, snap};
use crate::{ClusterId, Member, MemberId, state::bootstrap_entries, wal};
use alloc::{string::String, sync::Arc, vec::Vec};
use bytes::Bytes;
use detcd_proto::{
    etcdserverpb::Metadata,
    raftpb::{ConfState, HardState},
    walpb,
};

/// The files that a member needs for its first start, apart from the bbolt image.
pub struct MemberFiles {
    pub view: View,
    pub log_position: LogPosition,
    /// The name and content of the only WAL segment.
    pub segment: (wal::SegmentName, Bytes),
    /// The name and content of the `.snap` file. A member at index 0 needs neither this file nor an image.
    pub snap: (String, Vec<u8>),
}

/// Builds the initial files of `me`, one of the new cluster's `members`. `revision_bump` raises the revision and
/// compacts all earlier revisions, so that clients cannot confuse new revisions with the old cluster's. Returns `None`
/// if the bump is out of range.
pub fn new_cluster(
    loaded: LoadedState,
    mut members: Vec<Member>,
    me: MemberId,
    revision_bump: Option<i64>,
) -> Option<MemberFiles> {
    members.sort_by_key(|member| member.id);
    let ids: Vec<u64> = members.iter().map(|member| member.id.0).collect();
    let cluster = ClusterId::from_members(members.iter().map(|member| member.id));
    let entries = bootstrap_entries(&members);
    let index = entries.len() as u64;
    let conf_state = ConfState { voters: ids.clone(), ..ConfState::default() };
    let mut view = loaded.view;
    if let Some(revision_bump) = revision_bump {
        view.keyspace = view.keyspace.with_bumped_revision(revision_bump)?;
    }
    view.members = Arc::new(members);
    view.removed = Arc::default();
    let term = wal::BOOTSTRAP_TERM;
    let log_position = LogPosition { index, term, conf_state };
    let snap = (snap::file_name(term, index), snap::encode(&snap::message(&view, &log_position)));

    let metadata = Metadata { node_id: me.0, cluster_id: cluster.0 };
    let mut writer = wal::Writer::create(&metadata, u64::MAX);
    // The vote identifies the WAL as restored from a snapshot: see [`wal::ReplayedWal::restored_snapshot`].
    let vote = ids.first().copied().unwrap_or_default();
    writer.save(&entries, Some(&HardState { term, vote, commit: index }));
    writer.mark_checkpoint(&walpb::Snapshot {
        index,
        term,
        conf_state: Some(log_position.conf_state.clone()),
    });
    let segment = writer.take_write().expect("just written");
    Some(MemberFiles { view, log_position, segment, snap })
}
