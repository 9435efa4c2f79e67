//! The conformance suite for runtimes. Every runtime runs it, so that simulation results carry over to production.
//!
//! Each file states the contract of a part of the runtime, and panics with the rule that was violated. The suite waits
//! on the runtime's clock, so it takes real time in production and simulated time in the simulator.
//!
//! Not covered: power loss, which only the simulator can produce, and `halt`, which exits the process.
mod clock;
mod directories;
mod file_system;
mod files;
mod links;
mod messages;
mod secrets;
mod streams;
mod tasks;

pub use clock::clock;
pub use directories::names;
pub use file_system::file_system;
pub use files::files;
pub use links::{Participant, canned_response, links, peer_calls, unreachable_peer};
pub use messages::messages;
pub use secrets::secrets;
pub use streams::streams;
pub use tasks::tasks;

#[doc(hidden)]
pub use Participant as Stand;

use crate::Runtime;
use detcd_core::Span;

/// Timeout for conditions that must become true, by the runtime's clock.
const TIMEOUT: Span = Span::secs(30);
const POLL_INTERVAL: Span = Span::millis(5);

/// Polls `condition` until it holds. Panics with `description` on timeout.
async fn wait_until<R: Runtime>(rt: &R, description: &str, mut condition: impl FnMut() -> bool) {
    let deadline = rt.now() + TIMEOUT;
    while !condition() {
        assert!(rt.now() < deadline, "waited in vain: {description}");
        rt.sleep_until(rt.now() + POLL_INTERVAL).await;
    }
}
