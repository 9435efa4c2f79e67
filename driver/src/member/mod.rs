//! A running member: its assembly, the event loop around the core, its background tasks, and shutdown.
mod committer;
pub mod corruption;
pub mod effect_executor;
pub mod event_loop;
pub mod governor;
pub mod monitor;
pub mod observers;
pub mod polled;
pub mod room;
pub mod shutdown;
pub mod start;
pub mod throttle;
pub mod versions;
