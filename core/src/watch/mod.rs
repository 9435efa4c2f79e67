//! Watches: decides, without I/O, which client receives which events. The replica does not know its watchers.
//!
//! A *synced* watcher receives each state update's events (`matching`, `fan_out`). A *lagging* (slow) watcher reads
//! past revisions from the latest [`View`](crate::View) (`scan`, `catch_up`) until it is synced again, or is cancelled
//! because its next revision was compacted. Backpressure from a full stream makes only that stream's watchers lag
//! (`Hub::deliver`). Clients get equal shares of the catch-up work (`lagging`).
//!
//! Each turn has a `budget`; larger work continues in the next turn. Expensive responses are encoded outside the hub
//! (`unencoded`).
//!
//! The hub also sends progress notifications, so they cannot overtake events. The driver authorizes create requests and
//! owns the streams.
mod budget;
mod catch_up;
mod events;
mod fan_out;
mod fragment;
mod hub;
mod index;
mod interface;
mod interval_tree;
mod lagging;
mod matching;
mod reply;
mod scan;
mod stream;
mod sweep;
mod unencoded;
mod watcher;

pub use events::{DeferredEncoding, Events};
pub use fragment::{next_fragment, split_into_fragments};
pub use hub::{DUPLICATE_ID_REASON, EMPTY_RANGE_REASON, Hub, start_key};
pub use interface::{HubConfig, HubInput, ResponseSink, StreamCloseReason, StreamId, WatcherCounts};
pub use reply::SharedReply;
pub use unencoded::UnencodedEvents;

#[cfg(test)]
mod tests;
