//! A FIFO semaphore that counts bytes. Any amount is granted while usage is below the maximum, so a request larger than
//! the maximum is still admitted.
use super::lock;
use crate::sync::mailbox::Mailbox;
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, Weak},
};

#[derive(Clone)]
pub struct ByteSemaphore(Arc<Mutex<SemaphoreState>>);

struct SemaphoreState {
    bytes_max: u64,
    used_bytes: u64,
    waiters: VecDeque<(u64, Weak<dyn Waiter>)>,
    /// The length of the start of `waiters` that no new waiter passes.
    first_waiters: usize,
    /// Whether `release_and_grant` is running. Prevents recursion when a waiter drops its charge in the callback.
    is_granting: bool,
}

/// A callback in the semaphore's queue. The queue holds it weakly, so a dropped waiter loses its place.
pub trait Waiter: Send + Sync {
    fn on_granted(&self, charge: Charge);
}

impl Waiter for Mailbox<Charge> {
    fn on_granted(&self, charge: Charge) {
        self.push_completion(charge);
    }
}

/// A permit for a number of bytes, released on drop. The release calls waiters, so never drop a charge under a lock
/// that a waiter takes.
pub struct Charge {
    semaphore: ByteSemaphore,
    bytes: u64,
}

impl Charge {
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.semaphore.release_and_grant(self.bytes);
    }
}

impl ByteSemaphore {
    pub fn new(bytes_max: u64) -> ByteSemaphore {
        ByteSemaphore(Arc::new(Mutex::new(SemaphoreState {
            bytes_max,
            used_bytes: 0,
            waiters: VecDeque::new(),
            first_waiters: 0,
            is_granting: false,
        })))
    }

    pub fn used_bytes(&self) -> u64 {
        lock(&self.0).used_bytes
    }

    /// Charges `bytes` even beyond the maximum, to account for memory that is already allocated.
    pub fn force_acquire(&self, bytes: u64) -> Charge {
        lock(&self.0).used_bytes += bytes;
        Charge { semaphore: self.clone(), bytes }
    }

    pub fn try_acquire(&self, bytes: u64) -> Option<Charge> {
        let mut state = lock(&self.0);
        (state.used_bytes < state.bytes_max && state.waiters.is_empty()).then(|| {
            state.used_bytes += bytes;
            Charge { semaphore: self.clone(), bytes }
        })
    }

    pub fn enqueue(&self, bytes: u64, waiter: Weak<dyn Waiter>) {
        self.enqueue_at(bytes, waiter, false);
    }

    fn enqueue_at(&self, bytes: u64, waiter: Weak<dyn Waiter>, goes_first: bool) {
        let mut state = lock(&self.0);
        let at = if goes_first { state.first_waiters } else { state.waiters.len() };
        state.waiters.insert(at, (bytes, waiter));
        // Leave a waiter between two that go first, so that they cannot starve the rest.
        state.first_waiters = (state.first_waiters + 2 * usize::from(goes_first)).min(state.waiters.len());
        drop(state);
        self.release_and_grant(0);
    }

    /// With `goes_first`, passes most of the queue.
    pub(crate) async fn acquire_at(&self, bytes: u64, goes_first: bool) -> Charge {
        let (mailbox, mut granted) = (Arc::new(Mailbox::bounded(1)), Vec::new());
        self.enqueue_at(bytes, Arc::downgrade(&mailbox) as _, goes_first);
        mailbox.recv_batch(&mut granted, 1).await;
        granted.pop().expect("nothing closes this mailbox")
    }

    fn release_and_grant(&self, released_bytes: u64) {
        let mut state = lock(&self.0);
        state.used_bytes -= released_bytes;
        if std::mem::replace(&mut state.is_granting, true) {
            return;
        }
        while state
            .waiters
            .front()
            .is_some_and(|(_, waiter)| state.used_bytes < state.bytes_max || waiter.strong_count() == 0)
            && let Some((bytes, waiter)) = state.waiters.pop_front()
        {
            state.first_waiters = state.first_waiters.saturating_sub(1);
            let Some(waiter) = waiter.upgrade() else { continue };
            state.used_bytes += bytes;
            drop(state);
            waiter.on_granted(Charge { semaphore: self.clone(), bytes });
            drop(waiter);
            state = lock(&self.0);
        }
        state.is_granting = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn waiters_are_served_in_order_and_a_dropped_waiter_is_not_charged() {
        let credit = ByteSemaphore::new(10);
        let first = credit.try_acquire(50).unwrap();
        let mut waiters = [20, 30, 1].map(|bytes| Box::pin(credit.acquire_at(bytes, false)));
        assert!(waiters.iter_mut().all(|waiter| waiter.now_or_never().is_none()));
        let [leaving, second, mut third] = waiters;
        drop((leaving, first));
        assert!(credit.try_acquire(1).is_none() && (&mut third).now_or_never().is_none());
        assert_eq!(credit.used_bytes(), 30);
        drop(second);
        assert_eq!(third.now_or_never().map(|charge| charge.bytes()), Some(1));
        assert_eq!(credit.used_bytes(), 0);
    }
}
