//! Saves what is left of a member with a damaged log.
use super::{
    Loaded, LogPosition, View,
    adopt::{apply_entries, permissive_config},
};
use crate::{
    MemberId,
    raft::membership::{Membership, widened},
    state::State,
    wal::{Damage, Replayed, Stretch},
};
use alloc::{string::String, vec::Vec};
use core::ops::RangeInclusive;
use detcd_proto::{
    Message,
    etcdserverpb::Metadata,
    raftpb::{ConfChange, Entry, EntryType},
};

/// Everything that a damaged member still has.
#[derive(Debug)]
pub struct Salvaged {
    pub view: View,
    pub log_position: LogPosition,
    /// The entries that are missing, ascending. Later ones were applied without them. If there are none, this state once
    /// existed.
    pub lost: Vec<RangeInclusive<u64>>,
    /// The places where one bit of the log had flipped. The records there are saved as they were written.
    pub mended: Vec<Damage>,
    /// The reason why entries behind the last one may be missing.
    pub end: Option<Lost>,
}

#[derive(Debug)]
pub enum Lost {
    Damage(Damage),
    /// There is only an image.
    Log,
}

/// Applies all entries of the log that the image lacks. Entries need not be marked as committed: a single member may have
/// acknowledged them before the mark was written. None if there are neither entries nor an image.
///
/// `until_lost`: stop before the first entry that is missing, in a state that once existed.
pub fn salvage(
    loaded: Option<Loaded>,
    stretches: &[Stretch],
    until_lost: bool,
) -> Result<Option<Salvaged>, String> {
    let start = loaded.as_ref().map_or(0, |loaded| loaded.log_position.index);
    let mut entries = entries_behind(start, stretches);
    let mut lost = holes(start, &entries);
    let whole = lost
        .first()
        .map_or(entries.len(), |first| entries.partition_point(|entry| entry.index < *first.start()));
    if until_lost {
        entries.truncate(whole);
    }
    if loaded.is_none() && entries.is_empty() {
        return Ok(None);
    }
    let has_end = |stretch: &&Stretch| until_lost && stretch.log.last_index() >= start;
    let damage = stretches.iter().filter(has_end).find_map(|stretch| stretch.damage.clone());
    let damage = damage.or_else(|| stretches.last()?.damage.clone());
    let end = if stretches.is_empty() { Some(Lost::Log) } else { damage.map(Lost::Damage) };

    let owner =
        stretches.iter().map(|stretch| stretch.log.metadata).find(|owner| *owner != Metadata::default());
    let config = permissive_config(&owner.unwrap_or_default());
    let (mut state, mut log_position) = match loaded {
        Some(Loaded { view, log_position, .. }) => (State::from_view(&config, view), log_position),
        None => (State::new(&config), LogPosition::default()),
    };
    state
        .members
        .remember_limits(stretches.iter().flat_map(|stretch| &stretch.log.learner_limits).copied().collect());
    let (adjoining, rest) = entries.split_at(whole);
    apply_entries(&mut state, &mut log_position, adjoining.iter())?;
    // Changes of the members build on each other, and a restored cluster gets new members in any case.
    let rest = rest.iter().filter(|entry| entry.r#type == EntryType::EntryNormal as i32);
    apply_entries(&mut state, &mut log_position, rest)?;
    if until_lost {
        lost.clear();
    }
    let mended = stretches.iter().flat_map(|stretch| stretch.mended.clone()).collect();
    Ok(Some(Salvaged { view: state.view(), log_position, lost, mended, end }))
}

/// The entries behind an image at `start`, ascending; some may be missing between them.
fn entries_behind(start: u64, stretches: &[Stretch]) -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    for Stretch { log, .. } in stretches {
        if let Some(first) = log.entries.first() {
            // A later leader has replaced these.
            entries.truncate(entries.partition_point(|entry| entry.index < first.index));
        }
        entries.extend_from_slice(&log.entries);
    }
    let restored =
        stretches.iter().find_map(|stretch| stretch.log.restored).map_or(0, |restored| restored.index);
    // The first entries of a restored cluster only name the members; the state was in the image.
    entries.retain(|entry| entry.index > start.max(restored));
    entries
}

/// The indices that are missing behind `start`.
fn holes(start: u64, entries: &[Entry]) -> Vec<RangeInclusive<u64>> {
    let mut next = start + 1;
    let ends = entries.iter().filter_map(|entry| {
        let hole = next..=entry.index - 1;
        next = entry.index + 1;
        (!hole.is_empty()).then_some(hole)
    });
    ends.collect()
}

/// The members at the end of the log, as far as the log shows.
pub fn members_in_log(log: &Replayed) -> Vec<MemberId> {
    membership_told(log).all()
}

/// The voters at the end of the log, as far as the log shows.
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
