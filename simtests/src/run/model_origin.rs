//! Adds to a difference from the reference model the entry that made it.
use super::{
    harness::Harness,
    recording::{blame::ALL_ALIKE, derive::mentioned, entries::EntryTexts},
};
use detcd_proto::raftpb::Entry;
use std::collections::BTreeMap;

/// `found` names the member and the state in which the difference was found. It stays as it is if no entry made it.
pub fn with_entry(harness: &Harness, log: &BTreeMap<u64, Entry>, found: String) -> String {
    let cluster = &harness.cluster;
    let first = harness.model_comparison.first_entry(cluster, &harness.written_logs, log);
    let Some((entry, revision, difference)) = first else { return found };
    let texts = harness.recorder.read(|history| EntryTexts::new(history, cluster.member_ids()));
    let member = mentioned(&found).next().unwrap_or_default() + 1;
    format!(
        "m{member} {ALL_ALIKE} differ after {}: {difference}\n  found {found}",
        texts.of(entry, revision).1
    )
}
