//! Accounting for a member's memory and disk budgets (ADR 18).
//!
//! `unread` bounds the responses that clients have not read, and `node::admission` the requests in flight; both use
//! `semaphore`. `member::monitor` measures memory and disk usage, `member::governor` compares it with the
//! budgets before each turn, and `member::throttle` holds back inputs that would exceed a budget.
pub mod semaphore;
mod unread;

pub use semaphore::{Charge, Waiter};
pub use unread::{StreamAccount, UnreadBudget};

use crate::DirUsage;
use detcd_core::Config;
use semaphore::ByteSemaphore;
use std::sync::{
    Arc, Mutex, MutexGuard,
    atomic::{AtomicBool, AtomicU64},
};

/// The budget accounting shared by a member's tasks. Sizes are in bytes.
pub struct Budgets {
    pub unread: Arc<UnreadBudget>,
    pub writes_in_flight: ByteSemaphore,
    /// Memory of the requests that are being received or wait for a semaphore: `[small requests, large requests]`.
    pub incoming_request_bytes: [AtomicU64; 2],
    /// The memory that large requests are about to use.
    pub reserved_bytes: AtomicU64,
    /// The monitor's latest measurements. The governor consumes `disk_sample`.
    pub memory_used: AtomicU64,
    pub tmpfs_bytes: AtomicU64,
    pub disk_sample: Mutex<Option<DiskSample>>,
    /// Set by the governor while the replicated state exceeds the memory or disk budget.
    pub is_full: AtomicBool,
    pub is_checkpoint_urgent: AtomicBool,
    /// While writes wait for disk space, the index of the newest checkpoint; otherwise 0. Readers of older checkpoints
    /// must close their files to free the space.
    pub release_checkpoints_below: AtomicU64,
    pub is_disk_tight: AtomicBool,
}

/// The disk usage of the snap and WAL directories at one time.
pub struct DiskSample {
    pub snap: DirUsage,
    pub wal: DirUsage,
    /// Bytes appended to the WAL since startup. Read before the directories are measured, so the sample reflects at
    /// least these writes.
    pub wal_bytes_written: u64,
}

impl Budgets {
    pub fn new(config: &Config) -> Budgets {
        Budgets {
            unread: Arc::new(UnreadBudget::new(config)),
            writes_in_flight: ByteSemaphore::new(config.memory.map_or(u64::MAX, |budget| budget.writes)),
            incoming_request_bytes: Default::default(),
            reserved_bytes: AtomicU64::default(),
            memory_used: AtomicU64::default(),
            tmpfs_bytes: AtomicU64::default(),
            disk_sample: Mutex::default(),
            is_full: AtomicBool::default(),
            is_checkpoint_urgent: AtomicBool::default(),
            release_checkpoints_below: AtomicU64::default(),
            is_disk_tight: AtomicBool::default(),
        }
    }
}

pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nothing panics while it holds this lock")
}
