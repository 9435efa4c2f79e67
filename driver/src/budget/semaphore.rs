//! A semaphore that counts bytes by connection. Any amount is granted while usage is below a limit, so no request is too
//! large. A connection that holds nothing has a higher limit, and the connection that holds least is served first.
use super::lock;
use crate::sync::mailbox::Mailbox;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, Mutex, Weak},
};

#[derive(Clone, Default)]
pub struct ByteSemaphore(Arc<Mutex<SemaphoreState>>);

#[derive(Default)]
struct SemaphoreState {
    /// The limit for all connections, and that for a connection that holds nothing.
    limits: (u64, u64),
    used_bytes: u64,
    shares: BTreeMap<u64, Share>,
    /// The connections with waiters: their bytes, the number of their oldest waiter, and their ID.
    order: BTreeSet<(u64, u64, u64)>,
    last_number: u64,
    /// Whether `grant` is running. Prevents recursion when a waiter drops its charge in the callback.
    is_granting: bool,
}

#[derive(Default)]
struct Share {
    used_bytes: u64,
    /// Number, bytes and callback.
    waiters: VecDeque<(u64, u64, Weak<dyn Waiter>)>,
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
    pub connection: Option<u64>,
    pub bytes: u64,
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.semaphore.edit_and_grant(|state| {
            state.used_bytes -= self.bytes;
            self.connection.into_iter().for_each(|id| state.edit(id, |share| share.used_bytes -= self.bytes));
        });
    }
}

impl SemaphoreState {
    fn edit<T>(&mut self, id: u64, edit: impl FnOnce(&mut Share) -> T) -> T {
        let share = self.shares.entry(id).or_default();
        let rank = |share: &Share| share.waiters.front().map(|(number, ..)| (share.used_bytes, *number, id));
        rank(share).map(|rank| self.order.remove(&rank));
        let result = edit(share);
        self.order.extend(rank(share));
        if share.used_bytes == 0 && share.waiters.is_empty() {
            self.shares.remove(&id);
        }
        result
    }

    fn admits(&self, own_bytes: u64) -> bool {
        self.used_bytes < if own_bytes == 0 { self.limits.1 } else { self.limits.0 }
    }

    fn charge(&mut self, semaphore: &ByteSemaphore, connection: Option<u64>, bytes: u64) -> Charge {
        self.used_bytes += bytes;
        connection.into_iter().for_each(|id| self.edit(id, |share| share.used_bytes += bytes));
        Charge { semaphore: semaphore.clone(), connection, bytes }
    }
}

impl ByteSemaphore {
    pub fn set_limits(&self, limits: (u64, u64)) {
        self.edit_and_grant(|state| state.limits = limits);
    }

    /// The bytes in use, and the limit for all connections.
    pub fn usage(&self) -> (u64, u64) {
        let state = lock(&self.0);
        (state.used_bytes, state.limits.0)
    }

    /// Charges `bytes` even beyond the limits. Bytes that several connections share count for none of them.
    pub fn force_acquire(&self, connection: Option<u64>, bytes: u64) -> Charge {
        lock(&self.0).charge(self, connection, bytes)
    }

    pub fn try_acquire(&self, connection: u64, bytes: u64) -> Option<Charge> {
        let mut state = lock(&self.0);
        let own_bytes = state.shares.get(&connection).map_or(0, |share| share.used_bytes);
        state.admits(own_bytes).then(|| state.charge(self, Some(connection), bytes))
    }

    pub fn enqueue(&self, connection: u64, bytes: u64, waiter: Weak<dyn Waiter>) {
        self.edit_and_grant(|state| {
            state.last_number += 1;
            let number = state.last_number;
            state.edit(connection, |share| {
                while share.waiters.front().is_some_and(|(.., waiter)| waiter.strong_count() == 0) {
                    share.waiters.pop_front();
                }
                share.waiters.push_back((number, bytes, waiter));
            });
        });
    }

    pub(crate) async fn acquire(&self, connection: u64, bytes: u64) -> Charge {
        let (mailbox, mut granted) = (Arc::new(Mailbox::bounded(1)), Vec::new());
        self.enqueue(connection, bytes, Arc::downgrade(&mailbox) as _);
        mailbox.recv_batch(&mut granted, 1).await;
        granted.pop().expect("nothing closes this mailbox")
    }

    fn edit_and_grant(&self, edit: impl FnOnce(&mut SemaphoreState)) {
        let mut state = lock(&self.0);
        edit(&mut state);
        if std::mem::replace(&mut state.is_granting, true) {
            return;
        }
        while let Some(&(_, _, id)) = state.order.first().filter(|(own_bytes, ..)| state.admits(*own_bytes))
            && let Some((_, bytes, waiter)) = state.edit(id, |share| share.waiters.pop_front())
        {
            let Some(waiter) = waiter.upgrade() else { continue };
            let charge = state.charge(self, Some(id), bytes);
            drop(state);
            waiter.on_granted(charge);
            drop(waiter);
            state = lock(&self.0);
        }
        state.is_granting = false;
    }
}
