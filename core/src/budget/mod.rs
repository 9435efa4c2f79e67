//! Computes a member's memory and disk budgets. The driver's governor enforces them (ADR 18).
mod disk;
mod memory;
#[cfg(test)]
mod tests;

pub use disk::{DiskBudget, DiskDemand, DiskPlan, DiskUsage};
pub use memory::MemoryBudget;

/// The NOSPACE alarm is cleared once usage falls below this percentage of the budget.
const ROOM_PERCENT: u64 = 90;

/// How much of a budget the replicated state uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fill {
    #[default]
    Roomy,
    /// The hysteresis band: NOSPACE is neither raised nor cleared.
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
