//! An archive that all members write to, and the faults of its object store.
use detcd_core::Span;
use detcd_driver::ArchiveSettings;
use detcd_runtime_sim::{Latency, Slot};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Archive {
    pub interval_ms: u64,
    pub keep_ms: Option<u64>,
    pub copy_interval_ms: u64,
    pub copy_bytes: u64,
    pub buffer_bytes: u64,
    pub file_bytes: u64,
    pub part_bytes: usize,
    pub slice_entries: usize,
    /// This member uploads besides the leader.
    pub second_uploader: Option<Slot>,
    /// If set, the archive starts with the chain of an earlier cluster that had the same IDs. The value is the number
    /// of entries after that chain's full copy.
    pub predecessor: Option<u64>,
    pub store: StoreFaults,
}

/// Faults of the object store. They end with the storm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreFaults {
    pub latency: Latency,
    /// Thousandths of the requests that fail without effect. The next two fields are for requests that take effect but
    /// lose their response, and requests that fail but take effect later.
    pub failed_permille: u64,
    pub unanswered_permille: u64,
    pub overdue_permille: u64,
    /// Listings lack some of the objects that are younger than this.
    pub list_lag_ms: u64,
    pub outages: Vec<Outage>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    pub at_ms: u64,
    pub for_ms: u64,
    /// Only uploads fail, as in a store that is full.
    pub is_full: bool,
}

impl StoreFaults {
    pub const NONE: StoreFaults = StoreFaults {
        latency: Latency::new(500, 1_000, 0, 0),
        failed_permille: 0,
        unanswered_permille: 0,
        overdue_permille: 0,
        list_lag_ms: 0,
        outages: Vec::new(),
    };
}

impl Archive {
    pub fn settings(&self, member: Slot) -> ArchiveSettings {
        ArchiveSettings {
            interval: Span::millis(self.interval_ms),
            keep: self.keep_ms.map(Span::millis),
            always: self.second_uploader == Some(member),
            stays_alone: false,
            buffer_bytes: self.buffer_bytes,
            file_bytes: self.file_bytes,
            part_bytes: self.part_bytes,
            copy_interval: Span::millis(self.copy_interval_ms),
            copy_bytes: self.copy_bytes,
            slice_entries: self.slice_entries,
            stop_timeout: Span::millis(self.interval_ms),
            ..ArchiveSettings::default()
        }
    }
}

impl fmt::Display for Archive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a file after {} ms or {} bytes", self.interval_ms, self.file_bytes)?;
        write!(f, ", a full copy after {} ms or {} bytes", self.copy_interval_ms, self.copy_bytes)?;
        write!(f, " in parts of {}, a buffer of {}", self.part_bytes, self.buffer_bytes)?;
        if let Some(keep_ms) = self.keep_ms {
            write!(f, ", kept for {keep_ms} ms")?;
        }
        if let Some(member) = self.second_uploader {
            write!(f, ", m{} always uploads", member + 1)?;
        }
        if self.predecessor.is_some() {
            f.write_str(", with a chain of an earlier cluster")?;
        }
        Ok(())
    }
}

impl fmt::Display for StoreFaults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; in 1000, {} fail", self.latency, self.failed_permille)?;
        write!(f, ", {} lose their answer, {} act late", self.unanswered_permille, self.overdue_permille)?;
        write!(f, "; listings lag by {} ms", self.list_lag_ms)?;
        self.outages.iter().try_for_each(|Outage { at_ms, for_ms, is_full }| {
            write!(f, "; {} at {at_ms} ms for {for_ms} ms", if *is_full { "full" } else { "down" })
        })
    }
}
