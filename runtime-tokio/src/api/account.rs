//! A call's entry in the accounting by client, as the gRPC services, the gateway and the v2 API use it.
use crate::protocol::expiring::Terminable;
use detcd_core::ClientError;
use detcd_driver::load::{Call, CallGuard};
use std::{
    task::{Context, Poll},
    time::Instant,
};

impl Terminable for CallGuard {
    fn poll_terminated(&self, context: &mut Context<'_>) -> Poll<ClientError> {
        CallGuard::poll_terminated(self, context)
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
