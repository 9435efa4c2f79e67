//! Keeps a member within its memory limit and its disk (ADR 18).
//!
//! | file | job |
//! |---|---|
//! | `monitor` | measures the process and the files, on a dedicated thread |
//! | `governor` | decides before each turn: NOSPACE, early checkpoints, files to give up, how much log may be added |
//! | `intake` | holds back the inputs that would add more |
//! | `admission` | bounds the requests in flight |
//! | `unread` | bounds the responses that clients have not read |
//! | `credit` | the semaphore behind those two |
mod admission;
mod credit;
pub mod governor;
pub mod intake;
pub mod monitor;
mod unread;

pub use admission::Reserved;
pub use credit::{Charge, Waiter};
pub use unread::{Account, Unread};

use credit::Credit;
use detcd_core::Config;
use std::sync::{
    Arc, Mutex, MutexGuard,
    atomic::{AtomicBool, AtomicU64},
};

/// The state that the member's tasks share. Sizes are in bytes.
pub struct Budgets {
    pub unread: Arc<Unread>,
    writes: Credit,
    /// Requests that are arriving or wait for a credit: the small requests, and the large.
    arriving: [AtomicU64; 2],
    /// The memory that large requests are about to use.
    reserved: AtomicU64,
    /// The monitor's last measurements; the governor takes the sample.
    memory_used: AtomicU64,
    files_in_memory: AtomicU64,
    sample: Mutex<Option<monitor::Sample>>,
    /// The governor's last decisions. `is_full`: the state does not fit.
    pub is_full: AtomicBool,
    pub is_checkpoint_urgent: AtomicBool,
    /// While writes wait for disk space, the index of the newest checkpoint, else 0. Older files must be let go.
    pub releases_below: AtomicU64,
    is_disk_tight: AtomicBool,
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

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nothing panics while it holds this lock")
}
