//! Obtains and reads the account that salvage gives.
use super::{frame::Frame, history::Segments};
use bytes::Bytes;
use detcd_core::{
    SeededBugs,
    wal::{CheckpointPosition, Damage, SalvageAnalysis, SalvageBase, UnusedReason, WalEnd, salvage_analysis},
};
use detcd_proto::{raftpb::Entry, walpb};

pub fn analyze(segments: &Segments, checkpoint: &walpb::Snapshot, bugs: SeededBugs) -> SalvageAnalysis {
    let start = CheckpointPosition { index: checkpoint.index, term: checkpoint.term };
    let voters = checkpoint.conf_state.clone().unwrap_or_default().voters;
    let base = SalvageBase { start, members: voters.clone(), voters, snapshot_name_index: 0 };
    let segments = Vec::from_iter(segments.iter().map(|(name, bytes)| (*name, Bytes::from(bytes.clone()))));
    salvage_analysis(&segments, &base, false, bugs)
}

pub fn places(damages: &[Damage]) -> Vec<(usize, usize)> {
    damages.iter().map(|damage| (damage.segment.seq as usize, damage.offset as usize)).collect()
}

pub fn summary(account: &SalvageAnalysis) -> String {
    format!("{:?}", SalvageAnalysis { kept_entries: Vec::new(), ..account.clone() })
}

/// Whether `found` reports no damage and the same log as `intact`.
pub fn is_unharmed(found: &SalvageAnalysis, intact: &SalvageAnalysis) -> bool {
    let [one, other] =
        [found, intact].map(|it| (it.owner, it.commit, &it.kept_entries, &it.lost_ranges, &it.superseded));
    one == other
        && found.end == WalEnd::Intact
        && found.damages.is_empty()
        && found.unverified_indices.is_empty()
}

/// Records of unknown origin count as a possible loss unless they contradict the log or add nothing to it.
pub fn classify_unlinked<'a>(
    mut frames: impl Iterator<Item = &'a Frame> + Clone,
    found: &SalvageAnalysis,
) -> UnusedReason {
    let kept = |index| found.kept_entries.iter().find(|it| it.index == index);
    let conflicts = |entry: &Entry| kept(entry.index).is_some_and(|it| it.term == entry.term && it != entry);
    let is_news = |entry: &Entry| {
        entry.index > found.checkpoint_index
            && kept(entry.index).is_none_or(|it| it.term < entry.term && it.index > found.commit)
    };
    let last = found.kept_entries.iter().map(|it| it.index).fold(found.commit, u64::max);
    if frames.clone().any(|it| it.entry().is_some_and(conflicts)) {
        UnusedReason::Foreign
    } else if frames
        .any(|it| it.entry().is_some_and(is_news) || it.state().is_some_and(|it| it.commit > last))
    {
        UnusedReason::Unverified
    } else {
        UnusedReason::Stale
    }
}
