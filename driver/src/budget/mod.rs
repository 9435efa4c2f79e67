//! The accounts of a member's memory and disk budgets (ADR 18).
//!
//! `unread` bounds the responses that clients have not read, and `node::admission` the requests in flight; both use the
//! semaphore in `credit`. In `member`, `monitor` measures the process and the files, `governor` decides before each turn,
//! and `intake` holds back inputs that would exceed a budget.
pub mod credit;
mod unread;

pub use credit::{Charge, Waiter};
pub use unread::{Account, Unread};

use crate::Usage;
use credit::Credit;
use detcd_core::Config;
use std::sync::{
    Arc, Mutex, MutexGuard,
    atomic::{AtomicBool, AtomicU64},
};

/// The state that the member's tasks share. Sizes are in bytes.
pub struct Budgets {
    pub unread: Arc<Unread>,
    pub writes: Credit,
    /// Requests that are arriving or wait for a credit: the small requests, and the large.
    pub arriving: [AtomicU64; 2],
    /// The memory that large requests are about to use.
    pub reserved: AtomicU64,
    /// The monitor's last measurements; the governor takes the sample.
    pub memory_used: AtomicU64,
    pub files_in_memory: AtomicU64,
    pub sample: Mutex<Option<Sample>>,
    /// The governor's last decisions. `is_full`: the state does not fit.
    pub is_full: AtomicBool,
    pub is_checkpoint_urgent: AtomicBool,
    /// While writes wait for disk space, the index of the newest checkpoint, else 0. Older files must be let go.
    pub releases_below: AtomicU64,
    pub is_disk_tight: AtomicBool,
}

/// A measurement of the snap and WAL directories.
pub struct Sample {
    pub snap: Usage,
    pub wal: Usage,
    /// The bytes that were appended to the WAL since the start, at most those that the sample has seen.
    pub wal_written: u64,
}

impl Budgets {
    pub fn new(config: &Config) -> Budgets {
        Budgets {
            unread: Arc::new(Unread::new(config)),
            writes: Credit::new(config.memory.map_or(u64::MAX, |budget| budget.writes)),
            arriving: Default::default(),
            reserved: AtomicU64::default(),
            memory_used: AtomicU64::default(),
            files_in_memory: AtomicU64::default(),
            sample: Mutex::default(),
            is_full: AtomicBool::default(),
            is_checkpoint_urgent: AtomicBool::default(),
            releases_below: AtomicU64::default(),
            is_disk_tight: AtomicBool::default(),
        }
    }
}

pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nothing panics while it holds this lock")
}
