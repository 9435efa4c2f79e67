//! Limits the bytes queued for the audit log or the trace exporter. A limit on entries is not enough, since a key can
//! be megabytes long.
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const QUEUED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A semaphore with one permit per byte of queue capacity.
pub struct ByteBudget(Arc<Semaphore>);

impl ByteBudget {
    pub fn new() -> ByteBudget {
        ByteBudget(Arc::new(Semaphore::new(QUEUED_BYTES_MAX)))
    }

    /// Reserves bytes until the permit is dropped. `None` if the queue is full.
    pub fn reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.0.clone().try_acquire_many_owned(u32::try_from(bytes).ok()?).ok()
    }
}
