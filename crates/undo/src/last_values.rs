//! The value that each key had just before its own deletion. A deletion takes time, and clients write meanwhile.
use crate::{
    Selection, State,
    deletions::{Deletion, liveness},
    kubernetes,
};
use detcd_core::store::{Change, Record};
use std::collections::{BTreeMap, BTreeSet};

/// Follows the changes after the beginning of a deletion, and adds the newer values to the state before it.
pub struct LastValues<'a> {
    state: &'a mut State,
    selection: &'a Selection,
    last_revision: i64,
    /// Only a key's first loss counts: a controller may have created a blank successor since.
    lost: BTreeSet<Vec<u8>>,
    /// The TTLs of the live keys that were written with a lease since the beginning.
    ttls: BTreeMap<Vec<u8>, i64>,
}

impl<'a> LastValues<'a> {
    /// `state` must be at the revision before `deletion`.
    pub fn new(state: &'a mut State, selection: &'a Selection, deletion: &Deletion) -> LastValues<'a> {
        LastValues {
            state,
            selection,
            last_revision: deletion.last.0,
            lost: BTreeSet::new(),
            ttls: BTreeMap::new(),
        }
    }

    /// Takes the next change, which may come from the end of a lease, and the TTL of its record's lease.
    pub fn observe(&mut self, change: &Change, ttl: Option<i64>) {
        let (key, lost_at) = (change.record.key(), change.record.mod_revision());
        let last_ttl = self.ttls.remove(key);
        self.ttls.extend(ttl.filter(|_| self.selection.contains(key)).map(|ttl| (key.to_vec(), ttl)));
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
        // An encrypted object may have got a `deletionTimestamp` in any update, and a volume may have been released.
        let is_volume =
            !is_new && self.selection.path(key).is_some_and(|path| path.resource == b"persistentvolumes");
        if last.mod_revision() > self.state.revision && !kubernetes::is_opaque(last.value()) && !is_volume {
            self.state.later_ttls.extend(last_ttl.map(|ttl| (last.lease(), ttl)));
            self.state.last_values.insert(key.to_vec(), last.clone());
        }
    }
}

/// Whether a key that was created during a deletion is a lock, or a controller's replacement for a deleted object.
fn is_transient(record: &Record) -> bool {
    record.lease() != 0
        || kubernetes::metadata(record.value()).is_some_and(|it| !it.owner_references.is_empty())
}
