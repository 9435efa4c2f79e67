//! The memory budget shared by all responses and watch events that clients have not read yet.
//!
//! The budget follows the free memory. While it is exhausted, a large response waits until its own connection has nothing
//! unread, and streams that stall for an election timeout are cancelled, largest first.
use super::{
    lock,
    semaphore::{ByteSemaphore, Charge},
};
use detcd_core::{Config, Moment, Span, seeded};
use std::{
    cmp::Reverse,
    collections::BTreeMap,
    mem,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

#[derive(Default)]
pub struct UnreadBudget {
    pub(crate) semaphore: ByteSemaphore,
    /// The least size of the budget. `None` without a memory limit: streams are then cancelled only to release the files that
    /// they pin.
    pub(crate) bytes_min: Option<u64>,
    stall_timeout: Span,
    accounts: Mutex<BTreeMap<u64, Weak<StreamAccount>>>,
    next_id: AtomicU64,
}

/// One stream's share of the budget for unread responses.
pub struct StreamAccount {
    unread: Arc<UnreadBudget>,
    id: u64,
    pub(crate) connection: u64,
    state: Mutex<AccountState>,
}

#[derive(Default)]
struct AccountState {
    /// Bytes in the stream's outbox. Their charges may be shared with other streams.
    queued_bytes: u64,
    /// The charge for the bytes buffered in the transport.
    transport_charge: Option<Charge>,
    /// A charge granted in advance for the stream's next events.
    prepaid_charge: Option<Charge>,
    /// The time of the first sweep since the client last read from the stream.
    stalled_since: Option<Moment>,
    on_cancel: Vec<Box<dyn FnOnce() + Send>>,
}

impl UnreadBudget {
    pub fn new(config: &Config) -> UnreadBudget {
        let bytes_min = config.memory.map(|budget| budget.unread);
        let bytes_min =
            bytes_min.map(|bytes_min| seeded!(bytes_min, config.bugs, UnreadWithoutBound = u64::MAX));
        let budget = UnreadBudget { bytes_min, stall_timeout: config.election_timeout, ..Default::default() };
        budget.set_limits((0, 0));
        budget
    }

    /// See [`MemoryBudget::unread_limits`](detcd_core::MemoryBudget::unread_limits).
    pub fn set_limits(&self, (shared, first): (u64, u64)) {
        let least = self.bytes_min.unwrap_or(u64::MAX);
        self.semaphore.set_limits((shared.max(least), first.max(least)));
    }

    pub fn used_bytes(&self) -> u64 {
        self.semaphore.usage().0
    }

    pub fn account_count(&self) -> usize {
        lock(&self.accounts).len()
    }

    /// Whether a response is small enough to skip the budget: it takes about as much memory as its stream does anyway.
    pub(crate) fn is_small(&self, bytes: u64) -> bool {
        self.bytes_min.is_none_or(|bytes_min| bytes <= bytes_min / 512)
    }

    pub fn open_account(self: &Arc<UnreadBudget>, connection: u64) -> Arc<StreamAccount> {
        let id = self.next_id.fetch_add(1, Relaxed);
        let account =
            Arc::new(StreamAccount { unread: self.clone(), id, connection, state: Mutex::default() });
        lock(&self.accounts).insert(id, Arc::downgrade(&account));
        account
    }

    /// Cancels stalled streams until half of the budget is free, and returns how many it cancelled. With `cancels_all`,
    /// cancels every stalled stream, to release the old views and files that they pin.
    pub fn sweep(&self, now: Moment, cancels_all: bool) -> u64 {
        let (used_bytes, bytes_max) = self.semaphore.usage();
        if !cancels_all && used_bytes < bytes_max {
            return 0;
        }
        let accounts: Vec<Arc<StreamAccount>> =
            lock(&self.accounts).values().filter_map(Weak::upgrade).collect();
        let mut stalled: Vec<_> = accounts
            .iter()
            .map(|account| (account.stalled_bytes(now), account))
            .filter(|(bytes, _)| *bytes > 0)
            .collect();
        stalled.sort_by_key(|(bytes, _)| Reverse(*bytes));
        // Count the freed bytes here: waiters acquire them immediately, so the semaphore's total may not drop.
        let (mut excess, mut cancelled) =
            (if cancels_all { u64::MAX } else { used_bytes.saturating_sub(bytes_max / 2) }, 0);
        for (bytes, account) in stalled {
            if excess == 0 {
                break;
            }
            let state = mem::take(&mut *lock(&account.state));
            (excess, cancelled) =
                (excess.saturating_sub(bytes), cancelled + u64::from(!state.on_cancel.is_empty()));
            state.on_cancel.into_iter().for_each(|cancel| cancel());
        }
        cancelled
    }
}

impl StreamAccount {
    /// Registers a callback that frees the stream's buffers and closes it with
    /// [`ClientError::Unread`](detcd_core::ClientError::Unread).
    pub fn on_cancel(&self, cancel: impl FnOnce() + Send + 'static) {
        lock(&self.state).on_cancel.push(Box::new(cancel));
    }

    /// Resets the stall timer, because the client has read from the stream.
    pub fn note_progress(&self) {
        lock(&self.state).stalled_since = None;
    }

    /// Charges the bytes buffered in the transport, up to a quarter of the budget: a huge response has reserved its
    /// memory separately, and must not block all other responses.
    pub fn set_transport_bytes(&self, bytes: u64) {
        let bytes = bytes.min(self.unread.bytes_min.map_or(u64::MAX, |bytes_min| bytes_min / 4));
        let charge = (bytes > 0).then(|| self.unread.semaphore.force_acquire(Some(self.connection), bytes));
        let before = mem::replace(&mut lock(&self.state).transport_charge, charge);
        drop(before);
    }

    pub fn set_queued_bytes(&self, bytes: u64) {
        lock(&self.state).queued_bytes = bytes;
    }

    pub fn replace_prepaid_charge(&self, prepaid_charge: Option<Charge>) -> Option<Charge> {
        mem::replace(&mut lock(&self.state).prepaid_charge, prepaid_charge)
    }

    pub(crate) fn has_prepaid_charge(&self) -> bool {
        lock(&self.state).prepaid_charge.is_some()
    }

    fn stalled_bytes(&self, now: Moment) -> u64 {
        let mut state = lock(&self.state);
        let bytes = state.queued_bytes + state.transport_charge.as_ref().map_or(0, |charge| charge.bytes);
        let since = (bytes > 0 || state.prepaid_charge.is_some()).then(|| state.stalled_since.unwrap_or(now));
        state.stalled_since = since;
        if since.is_none_or(|since| now - since < self.unread.stall_timeout) {
            return 0;
        }
        // Release the prepaid charge: the stream's lagging watchers may find no event for a long time.
        let unused = state.prepaid_charge.take();
        drop(state);
        drop(unused);
        bytes
    }
}

impl Drop for StreamAccount {
    fn drop(&mut self) {
        lock(&self.unread.accounts).remove(&self.id);
    }
}
