//! A running member: its assembly, the event loop around the core, its background tasks, and shutdown.
pub mod corruption;
pub mod effect_executor;
pub mod governor;
pub mod intake;
pub mod monitor;
pub mod polled;
pub mod shutdown;
pub mod start;
pub mod turn;
pub mod versions;
