//! Load by client: accounting, fair shares under overload, and limits (ADR 20).
//!
//! A transport opens a [`Connection`] and begins a [`Call`] for each request. A call counts its own usage. Its `session`
//! (one client on one connection) sums the calls, and a periodic tick moves those sums into the `ledger`, so the path of
//! a request takes no lock of the accounting that other connections need.
mod call;
pub(crate) mod cost;
pub(crate) mod demand;
pub mod fair_queue;
mod flow;
mod leases;
mod ledger;
mod limiter;
mod prefix;
mod registry;
mod session;
mod survey;
mod write_window;

pub use call::{Call, CallGuard, Method};
pub use limiter::{ClientLimit, ClientLimits};
pub use session::Connection;
pub use survey::LoadSummary;

pub(crate) use {detcd_core::fair_order::ShareKey, registry::Load};

#[cfg(test)]
mod tests;
