//! Recovers as much state as possible from a member with a damaged WAL.
use super::{
    LoadedState, LogPosition, View,
    import::{apply_entries, permissive_config},
};
use crate::{
    MemberId, SeededBugs,
    raft::membership::{Membership, to_conf_change_v2},
    state::{State, v2_published},
    wal::{CheckpointPosition, ReplayedWal, SalvageAnalysis, SalvageBase, SegmentName, salvage_analysis},
};
use alloc::{string::String, vec::Vec};
use bytes::Bytes;
use detcd_proto::{
    Message,
    etcdserverpb::{InternalRaftRequest, Request},
    raftpb::{ConfChange, Entry, EntryType},
};

#[derive(Clone, Copy, Debug, Default)]
pub struct SalvageOptions {
    /// Stop before the first lost entry, in a state that once existed.
    pub stop_at_first_loss: bool,
    /// Also apply WAL records that cannot be proven to belong to this member.
    pub apply_unverified: bool,
    /// The highest index in the name of a snapshot file, readable or not.
    pub snapshot_file_index: u64,
    pub bugs: SeededBugs,
}

/// The state recovered from a damaged member.
#[derive(Debug)]
pub struct SalvagedState {
    pub view: View,
    pub log_position: LogPosition,
    pub report: SalvageAnalysis,
    /// The number of recovered entries that were applied to `view`: all of them, unless `stop_at_first_loss` is set.
    pub applied_count: usize,
}

/// Applies the WAL entries that follow the checkpoint, even beyond the stored commit index: a sole member may have
/// acknowledged them before it persisted that index. Returns `None` if there are neither entries nor a checkpoint.
pub fn salvage(
    loaded: Option<LoadedState>,
    segments: &[(SegmentName, Bytes)],
    options: SalvageOptions,
) -> Result<Option<SalvagedState>, String> {
    let mut base = SalvageBase { snapshot_name_index: options.snapshot_file_index, ..SalvageBase::default() };
    if let Some(LoadedState { view, log_position, .. }) = &loaded {
        base.start = CheckpointPosition { index: log_position.index, term: log_position.term };
        base.members = view.members.iter().map(|member| member.id.0).collect();
        base.voters = Membership::from_conf_state(&log_position.conf_state)
            .all_voters()
            .iter()
            .map(|id| id.0)
            .collect();
    }
    let report = salvage_analysis(segments, &base, options.apply_unverified, options.bugs);
    let first_lost = report.lost_ranges.first().map_or(u64::MAX, |lost| *lost.start());
    let contiguous_count = report.kept_entries.partition_point(|entry| entry.index < first_lost);
    let applied_count = if options.stop_at_first_loss { contiguous_count } else { report.kept_entries.len() };
    if loaded.is_none() && applied_count == 0 {
        return Ok(None);
    }

    let config = permissive_config(&report.owner.unwrap_or_default());
    let (mut state, mut log_position) = match loaded {
        Some(LoadedState { view, log_position, .. }) => (State::from_view(&config, view), log_position),
        None => (State::new(&config), LogPosition::default()),
    };
    state.members.restore_learner_limits(report.learner_limits.clone());
    let (contiguous, rest) = report.kept_entries[..applied_count].split_at(contiguous_count);
    apply_entries(&mut state, &mut log_position, contiguous.iter())?;
    // Skip membership changes after a gap: they build on each other, and a restored cluster gets new members anyway.
    // Not simulated: an unsupported entry after a gap.
    apply_entries(&mut state, &mut log_position, rest.iter().filter(|entry| !changes_members(entry)))?;
    if let Some(last) = rest.last() {
        (log_position.index, log_position.term) = (last.index, last.term);
    }
    Ok(Some(SalvagedState { view: state.view(), log_position, report, applied_count }))
}

/// Whether an entry changes the membership, or publishes the name and URLs of a member.
fn changes_members(entry: &Entry) -> bool {
    let data = entry.data.clone().unwrap_or_default();
    let publishes = |request: &Request| v2_published(request).is_some();
    entry.r#type != EntryType::EntryNormal as i32
        || match InternalRaftRequest::decode(data.clone()) {
            Ok(request) => {
                request.cluster_member_attr_set.is_some() || request.v2.as_deref().is_some_and(publishes)
            }
            // Not simulated: a v2 request after a gap, either bare or inside an `InternalRaftRequest`.
            Err(_) => Request::decode(data).is_ok_and(|request| publishes(&request)),
        }
}

/// The members as of the WAL's last entry, derived from the WAL alone.
pub fn members_in_wal(wal: &ReplayedWal) -> Vec<MemberId> {
    membership_in_wal(wal).all_members()
}

/// The voters as of the WAL's last entry, derived from the WAL alone.
pub fn voters_in_wal(wal: &ReplayedWal) -> Vec<MemberId> {
    membership_in_wal(wal).all_voters()
}

fn membership_in_wal(wal: &ReplayedWal) -> Membership {
    let last_snapshot =
        wal.snapshots.iter().rev().find_map(|mark| Some((mark.index, mark.conf_state.as_ref()?)));
    let (from, mut membership) = last_snapshot.map_or_else(Default::default, |(index, conf_state)| {
        (index, Membership::from_conf_state(conf_state))
    });
    for entry in wal.entries.iter().filter(|entry| entry.index > from) {
        if entry.r#type == EntryType::EntryConfChange as i32
            && let Ok(change) = ConfChange::decode(entry.data.clone().unwrap_or_default())
            && let Ok(changed) = membership.with_change(&to_conf_change_v2(&change))
        {
            membership = changed;
        }
    }
    membership
}
