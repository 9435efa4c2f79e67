//! Where the members keep their values, and the parts of their memory limit.
use detcd_core::{MemoryBudget, config::COLD_THRESHOLD_BYTES};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Memory {
    /// The keyspace size from which small values move from the heap to disk.
    pub cold_from_bytes: u64,
    pub budget: Option<Budget>,
}

/// The parts of a [`MemoryBudget`] that a plan sets. The overall limit is out of reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Budget {
    pub index_bytes: u64,
    pub hot_bytes: u64,
    pub log_bytes: u64,
    pub checkpoint_entries: u64,
}

impl Default for Memory {
    fn default() -> Memory {
        Memory { cold_from_bytes: COLD_THRESHOLD_BYTES, budget: None }
    }
}

impl Memory {
    /// More than any run needs.
    pub const PLENTY: u64 = 1 << 40;

    pub fn budget(&self) -> Option<MemoryBudget> {
        self.budget.map(|budget| MemoryBudget {
            limit: Memory::PLENTY,
            // `index_bytes` is the steady-state size. The budget must also leave room for deleting all keys.
            state: budget.index_bytes * 2,
            writes: Memory::PLENTY,
            unread: Memory::PLENTY,
            hot: budget.hot_bytes,
            log: budget.log_bytes,
            checkpoint_entries: budget.checkpoint_entries,
        })
    }
}

impl fmt::Display for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "small values leave the heap from {} bytes of data", self.cold_from_bytes)?;
        let Some(budget) = self.budget else { return Ok(()) };
        write!(f, ", {} bytes of values stay on it", budget.hot_bytes)?;
        if budget.log_bytes < Memory::PLENTY {
            write!(f, ", {} bytes of entries stay for silent members", budget.log_bytes)?;
        }
        if budget.index_bytes < Memory::PLENTY {
            write!(f, ", keys and revisions may take {} bytes", budget.index_bytes)?;
        }
        Ok(())
    }
}
