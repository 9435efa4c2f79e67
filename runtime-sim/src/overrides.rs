//! Behaviour of the simulated runtime that a scenario can replace.
use crate::slot::Slot;
use detcd_core::Moment;
use detcd_driver::{AuthSettings, CallFailed, PeerResponse, RequestStep};
use std::sync::Arc;

pub type PeerResult = Result<PeerResponse, CallFailed>;

#[derive(Default)]
pub struct Overrides {
    /// For members that start from now on.
    pub auth: AuthSettings,
    /// Replaces the responses to peer calls, so that a member can pose as another release. For members that start from
    /// now on.
    pub rewrite_response: Option<Arc<dyn Fn(Slot, PeerResult) -> PeerResult + Send + Sync>>,
    /// The memory usage that the kernel reports for each process, in bytes.
    pub memory_used: Option<u64>,
    /// Whether the lines that scripts wait for are logged too.
    pub logs_announcements: bool,
    /// If set, collects the phases that requests report for traces.
    pub request_steps: Option<Vec<(RequestStep, Moment)>>,
}
