//! Finds the entry at which the core diverged from the model. Members' states are only sampled, so this replays the log
//! and compares after each entry.
use super::{ModelComparison, compare_hash, compare_view};
use crate::{check::checkers::WrittenLogs, world::cluster::Cluster};
use detcd_proto::raftpb::Entry;
use std::collections::BTreeMap;

impl ModelComparison {
    /// The first entry after which the core differs from the model, with the revision and the difference. `None` if all
    /// entries apply correctly: the divergence then has another cause, such as a restart.
    pub fn first_entry<'a>(
        &self,
        cluster: &Cluster,
        written: &WrittenLogs,
        log: &'a BTreeMap<u64, Entry>,
    ) -> Option<(&'a Entry, i64, String)> {
        let (mut model, applied) = self.first_model(cluster);
        let (mut state, from) = written.first_state(cluster);
        for (&index, entry) in log.range(from.min(applied + 1)..) {
            if index >= from {
                state.apply(entry, &mut Vec::new());
            }
            if index > applied {
                model.apply(entry).ok()?;
            }
            if index < from || index <= applied {
                continue;
            }
            let view = state.view();
            let compared =
                compare_view(&model, &view).and_then(|()| compare_hash(&model, &view, model.revision));
            if let Err(difference) = compared {
                return Some((entry, view.keyspace.revision(), difference.to_string()));
            }
        }
        None
    }
}
