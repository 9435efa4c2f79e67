//! Accounting for a member's memory and disk budgets (ADR 18).
//!
//! `unread` bounds the responses that clients have not read, and `node::admission` the requests in flight.
//! `member::monitor` measures memory and disk usage, `member::governor` compares it with the budgets before each turn, and
//! `member::throttle` holds back inputs that would exceed a budget.
pub mod semaphore;
mod unread;

pub use semaphore::{Charge, Waiter};
pub use unread::{StreamAccount, UnreadBudget};

use crate::{
    DirUsage,
    sync::{activity::Activity, latch::Latch, lock},
};
use detcd_core::Config;
use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

/// The budget accounting shared by a member's tasks. Sizes are in bytes.
#[derive(Default)]
pub struct Budgets {
    pub unread: Arc<UnreadBudget>,
    /// Memory of the requests that are being received or have to wait: `[small requests, large requests]`.
    pub incoming_request_bytes: [AtomicU64; 2],
    /// The memory that large requests are about to use.
    pub reserved_bytes: AtomicU64,
    /// The monitor's latest measurements. The governor consumes `disk_sample`.
    pub memory_used: AtomicU64,
    pub tmpfs_bytes: AtomicU64,
    pub disk_sample: Mutex<Option<DiskSample>>,
    /// Set by the governor while the replicated state exceeds the memory or disk budget.
    pub is_full: AtomicBool,
    pub is_memory_tight: AtomicBool,
    /// The free space of the backend's disk, and whether the backend should return what it can.
    pub disk_free: AtomicU64,
    pub is_disk_low: AtomicBool,
    /// A client has asked for the same, once.
    pub defragments: AtomicBool,
    /// Whether writes wait for disk space, and whether readers of old views must give up for it.
    pub is_disk_starved: AtomicBool,
    pub needs_pinned_space: AtomicBool,
    pub is_disk_tight: AtomicBool,
    /// A snapshot from the leader did not fit the disk, and this member still needs one.
    pub is_snapshot_refused: AtomicBool,
    /// Work wakes the monitors.
    pub memory_activity: Activity,
    pub disk_activity: Activity,
    /// Whether this member lags for lack of room. The latch opens then, and is replaced afterwards.
    pub is_outgrown: AtomicBool,
    pub outgrown: Mutex<Latch>,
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
            disk_free: AtomicU64::new(u64::MAX),
            ..Budgets::default()
        }
    }

    /// Returns the previous value.
    pub fn set_outgrown(&self, is_outgrown: bool) -> bool {
        let mut latch = lock(&self.outgrown);
        if is_outgrown {
            latch.open();
        } else if latch.is_open() {
            *latch = Latch::default();
        }
        self.is_outgrown.swap(is_outgrown, Relaxed)
    }
}
