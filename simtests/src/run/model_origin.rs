//! Traces a difference from the reference model back to the log entry that caused it.
use super::{
    harness::Harness,
    recording::{blame::ALL_ALIKE, derive::mentioned, entries::EntryTexts},
};
use detcd_proto::raftpb::Entry;
use std::collections::BTreeMap;

/// Adds the causing entry to `found`, which names the member and state that differ. Returns `found` unchanged if no
/// entry caused the difference.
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
