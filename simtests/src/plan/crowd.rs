//! Waves of concurrent puts during the storm. They make logs long enough to expose slow recovery.
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Crowd {
    pub at_ns: u64,
    /// The number of puts in one wave.
    pub writers: u64,
    pub aim: Aim,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Aim {
    /// One wave goes to a partitioned leader, and one to its successor, which then crashes. The third leader must find
    /// where the first leader's log diverges from its own.
    LongTail,
    /// One wave is compacted, and two more follow while its records are removed.
    Compaction,
}

impl fmt::Display for Crowd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let aim = match self.aim {
            Aim::LongTail => "to a leader that is cut off, and to the next",
            Aim::Compaction => "before and during a compaction",
        };
        write!(f, "from {} ms, waves of {} puts {aim}", self.at_ns / 1_000_000, self.writers)
    }
}
