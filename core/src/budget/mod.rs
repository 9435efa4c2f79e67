//! Computes a member's memory and disk budgets. The driver's governor enforces them (ADR 18).
mod disk;
mod memory;
#[cfg(test)]
mod tests;

pub use disk::{
    BackendLoad, COPIED_BYTES, DiskBudget, DiskDemand, DiskPlan, DiskUsage, SEGMENT_SHARE_DIVISOR,
};
pub use memory::MemoryBudget;

// Not in `Limits`: relative to a setting or a measurement.
/// The NOSPACE alarm is cleared once usage falls below this percentage of the budget.
const ALARM_CLEAR_PERCENT: u64 = 90;

/// How much of a budget the replicated state uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum FillLevel {
    #[default]
    HasRoom,
    /// The hysteresis band: NOSPACE is neither raised nor cleared.
    NearlyFull,
    Full,
}

impl FillLevel {
    pub fn from_usage(needed: u64, budget: u64) -> FillLevel {
        if needed >= budget {
            FillLevel::Full
        } else if needed >= budget - budget / 100 * (100 - ALARM_CLEAR_PERCENT) {
            FillLevel::NearlyFull
        } else {
            FillLevel::HasRoom
        }
    }
}
