//! Delivers state updates to the watch hubs, and the hubs' responses to client streams.
pub mod encoder;
pub mod hubs;
pub mod outbox;
pub mod owner;
mod panic_sink;
pub mod updates;
