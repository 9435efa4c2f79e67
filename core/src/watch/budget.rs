//! The work that is left to a turn of a hub.
use crate::meter;

/// Counted in changes. Visiting a watcher or handling an input costs as much as visiting a change.
#[derive(Debug)]
pub struct Budget(pub usize);

impl Budget {
    pub fn is_spent(&self) -> bool {
        self.0 == 0
    }

    /// Accounts for a loop over the hub's own data.
    pub fn spend(&mut self, cost: usize) {
        meter::records(cost);
        self.spend_metered(cost);
    }

    /// Accounts for work that the store has reported to the meter already.
    pub fn spend_metered(&mut self, cost: usize) {
        self.0 = self.0.saturating_sub(cost);
    }
}
