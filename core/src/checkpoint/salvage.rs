//! Recovers as much state as possible from a member with a damaged WAL.
use super::{
    Loaded, LogPosition, View,
    adopt::{apply_entries, permissive_config},
};
use crate::{
    MemberId, SeededBugs,
    raft::membership::{Membership, widened},
    state::{State, v2_published},
    wal::{Account, Base, Replayed, SegmentName, Start, account},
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
    pub until_lost: bool,
    /// Also apply WAL records that cannot be proven to belong to this member.
    pub apply_unverified: bool,
    /// The highest index in the name of a snapshot file, readable or not.
    pub named_index: u64,
    pub bugs: SeededBugs,
}

/// The state recovered from a damaged member.
#[derive(Debug)]
pub struct Salvaged {
    pub view: View,
    pub log_position: LogPosition,
    pub account: Account,
    /// The number of recovered entries that were applied to `view`: all of them, unless `stop_at_first_loss` is set.
    pub applied: usize,
}

/// Applies the WAL entries that follow the checkpoint, even beyond the stored commit index: a sole member may have
/// acknowledged them before it persisted that index. Returns `None` if there are neither entries nor a checkpoint.
pub fn salvage(
    loaded: Option<Loaded>,
    segments: &[(SegmentName, Bytes)],
    options: SalvageOptions,
) -> Result<Option<Salvaged>, String> {
    let mut base = Base { named_index: options.named_index, ..Base::default() };
    if let Some(Loaded { view, log_position, .. }) = &loaded {
        base.start = Start { index: log_position.index, term: log_position.term };
        base.members = view.members.iter().map(|member| member.id.0).collect();
        base.voters = Membership::of(&log_position.conf_state).all_voters().iter().map(|id| id.0).collect();
    }
    let account = account(segments, &base, options.apply_unverified, options.bugs);
    let first_lost = account.lost.first().map_or(u64::MAX, |lost| *lost.start());
    let whole = account.kept.partition_point(|entry| entry.index < first_lost);
    let applied = if options.until_lost { whole } else { account.kept.len() };
    if loaded.is_none() && applied == 0 {
        return Ok(None);
    }

    let config = permissive_config(&account.owner.unwrap_or_default());
    let (mut state, mut log_position) = match loaded {
        Some(Loaded { view, log_position, .. }) => (State::from_view(&config, view), log_position),
        None => (State::new(&config), LogPosition::default()),
    };
    state.members.remember_limits(account.learner_limits.clone());
    let (adjoining, rest) = account.kept[..applied].split_at(whole);
    apply_entries(&mut state, &mut log_position, adjoining.iter())?;
    // Skip membership changes after a gap: they build on each other, and a restored cluster gets new members anyway.
    apply_entries(&mut state, &mut log_position, rest.iter().filter(|entry| !changes_members(entry)))?;
    if let Some(last) = rest.last() {
        (log_position.index, log_position.term) = (last.index, last.term);
    }
    Ok(Some(Salvaged { view: state.view(), log_position, account, applied }))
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
            Err(_) => Request::decode(data).is_ok_and(|request| publishes(&request)),
        }
}

/// The members as of the WAL's last entry, derived from the WAL alone.
pub fn members_in_log(log: &Replayed) -> Vec<MemberId> {
    membership_told(log).all()
}

/// The voters as of the WAL's last entry, derived from the WAL alone.
pub fn voters_in_log(log: &Replayed) -> Vec<MemberId> {
    membership_told(log).all_voters()
}

fn membership_told(log: &Replayed) -> Membership {
    let marked = log.snapshots.iter().rev().find_map(|mark| Some((mark.index, mark.conf_state.as_ref()?)));
    let (from, mut membership) =
        marked.map_or_else(Default::default, |(index, conf_state)| (index, Membership::of(conf_state)));
    for entry in log.entries.iter().filter(|entry| entry.index > from) {
        if entry.r#type == EntryType::EntryConfChange as i32
            && let Ok(change) = ConfChange::decode(entry.data.clone().unwrap_or_default())
            && let Ok(changed) = membership.changed(&widened(&change))
        {
            membership = changed;
        }
    }
    membership
}
