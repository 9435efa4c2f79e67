//! Watches: which client receives which events, decided without I/O. The replica does not know its watchers.
//!
//! A *synced* watcher receives each state update's events through `index`. A *lagging* (slow) one reads the past from
//! the latest [`View`](crate::View): `catch_up` collects a bounded slice per turn until it is synced again, or
//! cancelled because compaction has passed it. A stream that is full makes only its own watchers lag
//! (`Hub::deliver`).
//!
//! Progress notifications are sent here too, so they cannot overtake events. Authorisation of create requests and the
//! streams themselves are the driver's.
mod catch_up;
mod events;
mod fragment;
mod hub;
mod index;
mod interface;
mod reply;
mod watcher;

pub use events::Events;
pub use fragment::split;
pub use hub::{Hub, ID_TAKEN, RANGE_EMPTY, key_of};
pub use interface::{Census, HubConfig, HubInput, Sink, StreamEnd, StreamId};
pub use reply::{SharedReply, fragments};

#[cfg(test)]
mod tests;
