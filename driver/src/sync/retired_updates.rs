//! Frees replaced state updates on the right thread.
//!
//! Dropping the last reference to an update frees its changes, and the tree nodes that later writes have copied. If a
//! reader or a hub does that, the nodes and their reference counts bounce between CPU caches with every batch. So the
//! core's thread keeps a replaced update until all other references are gone. A large update would stall that thread,
//! and is freed on a worker.
use crate::Runtime;
use detcd_core::{Limits, StateUpdate};
use std::{mem, sync::Arc};

// Not in `Limits`: simulated inputs fall on both sides.
/// How many replaced updates to retain. Hubs release an update when they receive the next; a reader that holds an
/// update longer frees it itself.
const RETAINED_UPDATES_MAX: usize = 2;

pub struct RetiredUpdates {
    /// The replaced updates that are not freed yet, oldest first.
    updates: Vec<Arc<StateUpdate>>,
    /// The maximum number of changes in a turn that applies no large entry.
    changes_max: usize,
    /// The maximum number of records that compaction removes in the background work for `changes_max` changes.
    compacted_records_max: u64,
}

impl RetiredUpdates {
    pub fn new(limits: &Limits) -> RetiredUpdates {
        let changes_max = 2 * limits.store.apply_slice_records;
        RetiredUpdates {
            updates: Vec::new(),
            changes_max,
            compacted_records_max: (limits.store.upkeep * changes_max) as u64,
        }
    }

    /// Whether freeing `replaced` may take too long to do within a turn.
    fn is_large(&self, replaced: &StateUpdate, successor: &StateUpdate) -> bool {
        let has_many_changes =
            |update: &StateUpdate| update.is_from_snapshot || update.changes.len() > self.changes_max;
        // Compaction steps publish no update, so the replaced view still holds every record that they removed.
        let removed = successor.tally.compacted_records.saturating_sub(replaced.tally.compacted_records);
        has_many_changes(replaced) || has_many_changes(successor) || removed > self.compacted_records_max
    }

    pub fn add(&mut self, rt: &impl Runtime, replaced: Arc<StateUpdate>, successor: &StateUpdate) {
        let is_large = self.is_large(&replaced, successor);
        self.updates.push(replaced);
        if is_large {
            let updates = mem::take(&mut self.updates);
            rt.spawn_worker("free-state", async move { drop(updates) });
        }
    }

    /// Frees the updates that have no other reference, and releases the oldest beyond the limit. Called after each
    /// turn.
    pub fn free_unused(&mut self) {
        self.updates.retain(|update| Arc::strong_count(update) > 1);
        self.updates.drain(..self.updates.len().saturating_sub(RETAINED_UPDATES_MAX));
    }
}
