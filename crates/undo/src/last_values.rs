//! The value that each key had just before its own deletion. A deletion takes time, and clients write meanwhile.
use crate::{
    Selection, State,
    deletions::{Deletion, liveness},
    kubernetes,
};
use detcd_core::store::{Change, Record};
use std::collections::BTreeSet;

/// Follows the changes after the beginning of a deletion, and adds the newer values to the state before it.
pub struct LastValues<'a> {
    state: &'a mut State,
    selection: &'a Selection,
    last_revision: i64,
    /// Only a key's first loss counts: a controller may have created a blank successor since.
    lost: BTreeSet<Vec<u8>>,
}

impl<'a> LastValues<'a> {
    /// `state` must be at the revision before `deletion`.
    pub fn new(state: &'a mut State, selection: &'a Selection, deletion: &Deletion) -> LastValues<'a> {
        LastValues { state, selection, last_revision: deletion.last.0, lost: BTreeSet::new() }
    }

    /// Takes the next change, which may come from the end of a lease.
    pub fn observe(&mut self, change: &Change) {
        let (key, lost_at) = (change.record.key(), change.record.mod_revision());
        let Some(last) = &change.prev else { return };
        if lost_at <= self.state.revision
            || !self.selection.contains(key)
            || liveness(change) != (true, false)
        {
            return;
        }
        let is_new = last.create_revision() > self.state.revision;
        if is_new && (lost_at > self.last_revision || is_transient(last)) || !self.lost.insert(key.to_vec()) {
            return;
        }
        // An encrypted object may have got a `deletionTimestamp` in any update.
        if last.mod_revision() > self.state.revision && !kubernetes::is_opaque(last.value()) {
            self.state.last_values.insert(key.to_vec(), last.clone());
        }
    }
}

/// Whether a key that was created during a deletion is a lock, or a controller's replacement for a deleted object.
fn is_transient(record: &Record) -> bool {
    record.lease() != 0
        || kubernetes::metadata(record.value()).is_some_and(|it| !it.owner_references.is_empty())
}
