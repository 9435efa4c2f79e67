//! A call's entry in the accounting by client, as the gRPC services, the gateway and the v2 API use it.
use crate::protocol::expiring::Terminable;
use detcd_core::ClientError;
use detcd_driver::load::{Call, CallGuard};
use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    task::{Context, Poll},
    time::Instant,
};

pub struct Account {
    call: Call,
    /// `None` once the call has ended.
    guard: Mutex<Option<CallGuard>>,
}

impl Account {
    pub fn new(guard: CallGuard) -> Account {
        Account { call: guard.call().clone(), guard: Mutex::new(Some(guard)) }
    }

    pub fn call(&self) -> &Call {
        &self.call
    }

    /// Must precede the end of the response, or the client's next call could find this call still in flight.
    pub fn end(&self) {
        let guard = self.guard().take();
        drop(guard);
    }

    pub fn is_terminated(&self) -> bool {
        self.guard().as_ref().is_some_and(CallGuard::is_terminated)
    }

    fn guard(&self) -> MutexGuard<'_, Option<CallGuard>> {
        self.guard.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Terminable for Account {
    fn poll_terminated(&self, context: &mut Context<'_>) -> Poll<ClientError> {
        self.guard().as_ref().map_or(Poll::Pending, |guard| guard.poll_terminated(context))
    }
}

/// Runs `work`, and returns its cost with its result.
pub fn measured<T>(work: impl FnOnce() -> T) -> (T, u64) {
    let started_at = Instant::now();
    (work(), u64::try_from(started_at.elapsed().as_micros()).unwrap_or_default())
}

/// Runs `work` at the cost of `call`.
pub fn charged<T>(call: Option<&Call>, work: impl FnOnce() -> T) -> T {
    let (output, cost) = measured(work);
    call.iter().for_each(|call| call.charge(cost));
    output
}
