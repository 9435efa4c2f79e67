//! The memory budget shared by all responses and watch events that clients have not read yet.
//!
//! Large responses wait while the budget is exhausted. A stream whose client keeps reading soon releases its share.
//! Streams that stall for an election timeout are cancelled, largest first.
use super::{
    credit::{Charge, Credit},
    lock,
};
use detcd_core::{Config, Moment, SeededBug, Span};
use std::{
    cmp::Reverse,
    collections::BTreeMap,
    mem,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

pub struct Unread {
    pub(crate) credit: Credit,
    /// The size of the budget. `None` without a memory limit: streams are then cancelled only to release the files that
    /// they pin.
    pub(crate) max: Option<u64>,
    grace: Span,
    accounts: Mutex<BTreeMap<u64, Weak<Account>>>,
    next_id: AtomicU64,
}

/// One stream's share of the budget for unread responses.
pub struct Account {
    unread: Arc<Unread>,
    id: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Bytes in the stream's outbox. Their charges may be shared with other streams.
    queued: u64,
    /// The charge for the bytes buffered in the transport.
    held: Option<Charge>,
    /// A charge granted in advance for the stream's next events.
    ticket: Option<Charge>,
    /// The time of the first sweep since the client last read from the stream.
    stalled_since: Option<Moment>,
    on_cancel: Vec<Box<dyn FnOnce() + Send>>,
}

impl Unread {
    pub(crate) fn new(config: &Config) -> Unread {
        let max = config.memory.map(|budget| budget.unread);
        let max = max.map(|max| if config.bugs.has(SeededBug::UnreadWithoutBound) { u64::MAX } else { max });
        Unread {
            credit: Credit::new(max.unwrap_or(u64::MAX)),
            max,
            grace: config.election_timeout,
            accounts: Mutex::default(),
            next_id: AtomicU64::default(),
        }
    }

    pub fn bytes(&self) -> u64 {
        self.credit.used()
    }

    /// Whether a response is small enough to skip the budget: it takes about as much memory as its stream does anyway.
    pub(crate) fn is_small(&self, bytes: u64) -> bool {
        self.max.is_none_or(|max| bytes <= max / 512)
    }

    pub fn open(self: &Arc<Unread>) -> Arc<Account> {
        let id = self.next_id.fetch_add(1, Relaxed);
        let account = Arc::new(Account { unread: self.clone(), id, state: Mutex::default() });
        lock(&self.accounts).insert(id, Arc::downgrade(&account));
        account
    }

    /// Cancels stalled streams until half of the budget is free, and returns how many it cancelled. With `cancels_all`,
    /// cancels every stalled stream, to release the old views and files that they pin.
    pub(crate) fn sweep(&self, now: Moment, cancels_all: bool) -> u64 {
        let max = self.max.unwrap_or(u64::MAX);
        if !cancels_all && self.bytes() < max {
            return 0;
        }
        let accounts: Vec<Arc<Account>> = lock(&self.accounts).values().filter_map(Weak::upgrade).collect();
        let mut stalled: Vec<_> = accounts
            .iter()
            .map(|account| (account.stalled_bytes(now), account))
            .filter(|(bytes, _)| *bytes > 0)
            .collect();
        stalled.sort_by_key(|(bytes, _)| Reverse(*bytes));
        // Count the freed bytes here: waiters acquire them immediately, so the semaphore's total may not drop.
        let (mut excess, mut cancelled) =
            (if cancels_all { u64::MAX } else { self.bytes().saturating_sub(max / 2) }, 0);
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

impl Account {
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
    pub fn hold(&self, bytes: u64) {
        let bytes = bytes.min(self.unread.max.map_or(u64::MAX, |max| max / 4));
        let charge = (bytes > 0).then(|| self.unread.credit.force(bytes));
        let before = mem::replace(&mut lock(&self.state).held, charge);
        drop(before);
    }

    pub(crate) fn set_queued(&self, bytes: u64) {
        lock(&self.state).queued = bytes;
    }

    pub(crate) fn replace_ticket(&self, ticket: Option<Charge>) -> Option<Charge> {
        mem::replace(&mut lock(&self.state).ticket, ticket)
    }

    fn stalled_bytes(&self, now: Moment) -> u64 {
        let mut state = lock(&self.state);
        let bytes = state.queued + state.held.as_ref().map_or(0, Charge::bytes);
        let since = (bytes > 0 || state.ticket.is_some()).then(|| state.stalled_since.unwrap_or(now));
        state.stalled_since = since;
        if since.is_none_or(|since| now - since < self.unread.grace) {
            return 0;
        }
        // Release the prepaid charge: the watcher that requested it may be gone.
        let unused = state.ticket.take();
        drop(state);
        drop(unused);
        bytes
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        lock(&self.unread.accounts).remove(&self.id);
    }
}
