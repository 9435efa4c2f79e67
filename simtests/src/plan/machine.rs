//! The size of one machine. Sizes are about a thousandth of real ones, so that a run can fill them.
use detcd_core::{Config, DiskBudget, MemoryBudget};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A member's files may always take this much.
pub const DISK_FLOOR_BYTES: u64 = 200_000;

/// A machine's disk and memory capacity. `None` is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineSize {
    pub disk_bytes: Option<u64>,
    pub memory_bytes: Option<u64>,
}

impl MachineSize {
    pub fn configure(self, config: &mut Config) {
        if self.disk_bytes.is_some() {
            config.disk = Some(DiskBudget { floor: DISK_FLOOR_BYTES, reserve: 48_000 });
        }
        if let Some(limit) = self.memory_bytes {
            // A simulated process has no overhead beyond the memory that it accounts for.
            config.memory = Some(MemoryBudget { state: limit / 10 * 7, ..MemoryBudget::from_limit(limit) });
        }
    }
}

impl fmt::Display for MachineSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size = |bytes: Option<u64>| {
            bytes.map_or("endless".to_owned(), |bytes| format!("{} kB of", bytes / 1_000))
        };
        write!(f, "{} disk and {} memory", size(self.disk_bytes), size(self.memory_bytes))
    }
}
