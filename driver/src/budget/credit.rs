//! A FIFO semaphore that counts bytes. Any amount is granted while usage is below the maximum, so a request larger than
//! the maximum is still admitted.
use super::lock;
use crate::sync::mailbox::Mailbox;
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, Weak},
};

#[derive(Clone)]
pub struct Credit(Arc<Mutex<State>>);

struct State {
    max: u64,
    used: u64,
    waiting: VecDeque<(u64, Weak<dyn Waiter>)>,
    /// Whether `release_and_grant` is running. Prevents recursion when a waiter drops its charge in the callback.
    is_granting: bool,
}

/// A callback in the semaphore's queue. The queue holds it weakly, so a dropped waiter loses its place.
pub trait Waiter: Send + Sync {
    fn granted(&self, charge: Charge);
}

impl Waiter for Mailbox<Charge> {
    fn granted(&self, charge: Charge) {
        self.push_completion(charge);
    }
}

/// A permit for a number of bytes, released on drop. The release calls waiters, so never drop a charge under a lock
/// that a waiter takes.
pub struct Charge {
    credit: Credit,
    bytes: u64,
}

impl Charge {
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.credit.grant(self.bytes);
    }
}

impl Credit {
    pub fn new(max: u64) -> Credit {
        Credit(Arc::new(Mutex::new(State { max, used: 0, waiting: VecDeque::new(), is_granting: false })))
    }

    pub fn used(&self) -> u64 {
        lock(&self.0).used
    }

    /// Charges `bytes` even beyond the maximum, to account for memory that is already allocated.
    pub fn force(&self, bytes: u64) -> Charge {
        lock(&self.0).used += bytes;
        Charge { credit: self.clone(), bytes }
    }

    pub fn try_take(&self, bytes: u64) -> Option<Charge> {
        let mut state = lock(&self.0);
        (state.used < state.max && state.waiting.is_empty()).then(|| {
            state.used += bytes;
            Charge { credit: self.clone(), bytes }
        })
    }

    pub fn enqueue(&self, bytes: u64, waiter: Weak<dyn Waiter>) {
        lock(&self.0).waiting.push_back((bytes, waiter));
        self.grant(0);
    }

    pub async fn take(&self, bytes: u64) -> Charge {
        let (mailbox, mut granted) = (Arc::new(Mailbox::bounded(1)), Vec::new());
        self.enqueue(bytes, Arc::downgrade(&mailbox) as _);
        mailbox.recv_batch(&mut granted, 1).await;
        granted.pop().expect("nothing closes this mailbox")
    }

    fn grant(&self, returned: u64) {
        let mut state = lock(&self.0);
        state.used -= returned;
        if std::mem::replace(&mut state.is_granting, true) {
            return;
        }
        while state
            .waiting
            .front()
            .is_some_and(|(_, waiter)| state.used < state.max || waiter.strong_count() == 0)
            && let Some((bytes, waiter)) = state.waiting.pop_front()
        {
            let Some(waiter) = waiter.upgrade() else { continue };
            state.used += bytes;
            drop(state);
            waiter.granted(Charge { credit: self.clone(), bytes });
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
    fn waiters_are_served_in_order_and_one_that_leaves_takes_nothing() {
        let credit = Credit::new(10);
        let first = credit.try_take(50).unwrap();
        let mut waiting = [20, 30, 1].map(|bytes| Box::pin(credit.take(bytes)));
        assert!(waiting.iter_mut().all(|waiter| waiter.now_or_never().is_none()));
        let [leaving, second, mut third] = waiting;
        drop((leaving, first));
        assert!(credit.try_take(1).is_none() && (&mut third).now_or_never().is_none());
        assert_eq!(credit.used(), 30);
        drop(second);
        assert_eq!(third.now_or_never().map(|charge| charge.bytes()), Some(1));
        assert_eq!(credit.used(), 0);
    }
}
