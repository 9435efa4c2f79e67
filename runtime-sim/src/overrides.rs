//! Behaviour of the simulated runtime that a scenario can replace.
use crate::slot::Slot;
use detcd_core::{Moment, Span};
use detcd_driver::{AuthSettings, CallFailed, PeerCall, PeerResponse, RequestStep};
use std::{pin::Pin, sync::Arc};

pub type PeerResult = Result<PeerResponse, CallFailed>;
pub type PendingPeerResult = Pin<Box<dyn Future<Output = PeerResult> + Send>>;
/// Wraps a peer call. Its arguments are the called member, the call, and the future that would serve it.
pub type Intercept = Arc<dyn Fn(Slot, PeerCall, PendingPeerResult) -> PendingPeerResult + Send + Sync>;

#[derive(Default)]
pub struct Overrides {
    /// Applies to members that start from now on.
    pub auth: AuthSettings,
    /// Serves peer calls, so that a member can pose as a slow peer or another release. For members that start from now on.
    pub intercept_call: Option<Intercept>,
    /// A member's clock steps by this much when a script's call or a worker reads it, so that the work seems slow.
    pub clock_read: Option<Span>,
    /// The total of visited records that requests have reported for tracing.
    pub records_visited: usize,
    /// The memory usage that the kernel reports for each process, in bytes.
    pub memory_used: Option<u64>,
    /// Whether the lines that scripts wait for are logged too.
    pub logs_announcements: bool,
    /// If set, collects the phases that requests report for traces.
    pub request_steps: Option<Vec<(RequestStep, Moment)>>,
}
