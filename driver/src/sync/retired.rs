//! Frees replaced state updates on the right thread.
//!
//! The last reference to an update frees its changes, and the tree nodes that later writes have copied. If a reader or a hub
//! drops it, the nodes and their reference counts travel between cores with every batch. So the core's thread keeps a
//! replaced update until the others have let go. A large update would take too long there, and goes to a worker.
use crate::Runtime;
use detcd_core::{Limits, StateUpdate};
use std::{mem, sync::Arc};

/// Hubs let go of an update when they take the next. A reader that holds it longer frees it itself.
const KEPT: usize = 2;

pub struct Retired {
    /// The oldest first.
    updates: Vec<Arc<StateUpdate>>,
    /// The most changes that a turn makes without a large entry.
    changes_max: usize,
    /// The most records that the work which they earn removes.
    removed_max: u64,
}

impl Retired {
    pub fn new(limits: &Limits) -> Retired {
        let changes_max = 2 * limits.apply_slice_records;
        Retired { updates: Vec::new(), changes_max, removed_max: (limits.upkeep * changes_max) as u64 }
    }

    /// Whether freeing `replaced` can take longer than a turn may.
    fn is_large(&self, replaced: &StateUpdate, successor: &StateUpdate) -> bool {
        let changes_much = |update: &StateUpdate| update.is_jump || update.changes.len() > self.changes_max;
        // The slices of a compaction publish nothing, so the last view holds every record that they have removed.
        let removed = successor.tally.compacted_records.saturating_sub(replaced.tally.compacted_records);
        changes_much(replaced) || changes_much(successor) || removed > self.removed_max
    }

    pub fn add(&mut self, rt: &impl Runtime, replaced: Arc<StateUpdate>, successor: &StateUpdate) {
        let is_large = self.is_large(&replaced, successor);
        self.updates.push(replaced);
        if is_large {
            let updates = mem::take(&mut self.updates);
            rt.spawn_worker("free-state", async move { drop(updates) });
        }
    }

    /// Called after each turn.
    pub fn free_unused(&mut self) {
        self.updates.retain(|update| Arc::strong_count(update) > 1);
        self.updates.drain(..self.updates.len().saturating_sub(KEPT));
    }
}
