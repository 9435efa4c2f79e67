//! The work budget that bounds one turn of a watch hub.
use crate::meter;

/// The work that the current turn may still do. Visiting a change, visiting a watcher and handling an input each cost
/// one unit.
#[derive(Debug)]
pub struct TurnBudget(pub usize);

impl TurnBudget {
    /// Runs work that bounds itself, and deducts its cost. Also returns that cost, which may exceed the budget.
    pub fn measure<T>(&mut self, work: impl FnOnce(&mut TurnBudget) -> T) -> (T, usize) {
        let mut unlimited = TurnBudget(usize::MAX);
        let result = work(&mut unlimited);
        let cost = usize::MAX - unlimited.0;
        self.spend_already_metered(cost);
        (result, cost)
    }

    pub fn is_spent(&self) -> bool {
        self.0 == 0
    }

    /// Deducts `cost`, and reports it to the simulator's work meter. For loops over the hub's own data.
    pub fn spend(&mut self, cost: usize) {
        meter::records(cost);
        self.spend_already_metered(cost);
    }

    /// Deducts `cost` for work that the store has already reported to the simulator's work meter.
    pub fn spend_already_metered(&mut self, cost: usize) {
        self.0 = self.0.saturating_sub(cost);
    }
}
