//! Automatic compaction, as a plan sets it.
use detcd_core::{Retention, Span};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AutoCompaction {
    #[default]
    None,
    /// Compacts revisions that are older than this.
    Period { ns: u64 },
    /// Keeps this many revisions, and compacts at this interval.
    Revisions { kept: i64, every_ns: u64 },
}

impl AutoCompaction {
    pub fn retention(self) -> Option<Retention> {
        match self {
            AutoCompaction::None => None,
            AutoCompaction::Period { ns } => Some(Retention::Period(Span(ns))),
            AutoCompaction::Revisions { kept, every_ns } => {
                Some(Retention::Revisions { kept, every: Span(every_ns) })
            }
        }
    }

    /// How long after the last write everything is compacted, if there is always a leader.
    pub fn patience_ns(self) -> u64 {
        match self {
            AutoCompaction::None => 0,
            // One period for the revision to age, one since the last compaction, and one between checks.
            AutoCompaction::Period { ns } => 3 * ns,
            AutoCompaction::Revisions { every_ns, .. } => 2 * every_ns,
        }
    }
}

impl fmt::Display for AutoCompaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AutoCompaction::None => f.write_str("nothing is compacted without being asked"),
            AutoCompaction::Period { ns } => write!(f, "{} ms of the past are kept", ns / 1_000_000),
            AutoCompaction::Revisions { kept, every_ns } => {
                write!(f, "{kept} revisions are kept, looked at every {} ms", every_ns / 1_000_000)
            }
        }
    }
}
