//! The arithmetic of a member's memory limit and of its disk. The driver's governor acts on it (ADR 18).
mod disk;
mod memory;
#[cfg(test)]
mod tests;

pub use disk::{DiskBudget, DiskDemand, DiskPlan, DiskUsage};
pub use memory::MemoryBudget;

/// An alarm is cleared below this share of the budget at which it is raised, in percent.
const ROOM_PERCENT: u64 = 90;

/// How the replicated state relates to a budget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fill {
    #[default]
    Roomy,
    /// NOSPACE is neither raised nor cleared.
    Nearly,
    Full,
}

impl Fill {
    pub fn of(needed: u64, budget: u64) -> Fill {
        if needed >= budget {
            Fill::Full
        } else if needed >= budget - budget / 100 * (100 - ROOM_PERCENT) {
            Fill::Nearly
        } else {
            Fill::Roomy
        }
    }
}
