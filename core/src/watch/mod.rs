//! Watches: which client receives which events, decided without I/O. The replica does not know its watchers.
//!
//! A *synced* watcher receives each state update's events (`matching`, `fan_out`). A *lagging* (slow) one reads the past
//! from the latest [`View`](crate::View) (`scan`, `catch_up`) until it is synced again, or cancelled because compaction
//! has passed it. A stream that is full makes only its own watchers lag (`Hub::deliver`).
//!
//! A turn has a `budget`, and larger work continues in the next turn. Heavy events are encoded outside the hub (`draft`).
//!
//! Progress notifications are sent here too, so they cannot overtake events. Authorisation of create requests and the
//! streams themselves are the driver's.
mod budget;
mod catch_up;
mod draft;
mod events;
mod fan_out;
mod fragment;
mod hub;
mod index;
mod interface;
mod intervals;
mod matching;
mod reply;
mod scan;
mod stream;
mod sweep;
mod watcher;

pub use draft::Draft;
pub use events::{Deferred, Events};
pub use fragment::{next_fragment, split};
pub use hub::{Hub, ID_TAKEN, RANGE_EMPTY, key_of};
pub use interface::{Census, HubConfig, HubInput, Sink, StreamEnd, StreamId};
pub use reply::SharedReply;

#[cfg(test)]
mod tests;
