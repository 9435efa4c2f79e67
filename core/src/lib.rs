//! The core of detcd: Raft, the replicated state and its storage formats, as a deterministic state machine.
//!
//! [`Replica::turn`] takes [`Input`]s and a [`Moment`], and appends [`Effect`]s. The core has no clock, disk, network
//! or entropy, and no order that depends on an address or a hash: the same inputs at the same moments give the same
//! effects, byte for byte, on every machine. The driver executes the effects and reports their results as inputs.
//!
//! The module docs of `raft` and `replica` say where a vote is granted, an entry applied or a lease expired.
//!
//! Modules import downwards only:
//!
//! - `pacer → replica → {raft, state, wal}`
//! - `state → command → {store, lease}`, `state → auth`
//! - `command → query → {view, store}`
//! - `checkpoint → {raft, state, wal, view}`
//! - `watch → view`
//! - `store → tree`
//!
//! `raft` does not look inside entries; `store` does not know Raft; `watch` and `query` do not know the replica.
//! `saved` has the serialization trait that all state implements.
//!
//! This crate is internal to detcd: its API can change in any release.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

pub mod auth;
pub mod budget;
pub mod checkpoint;
pub mod command;
pub mod config;
pub mod corruption;
pub mod crc32c;
pub mod deferred;
pub mod effect;
pub mod error;
pub mod fair_order;
mod header;
pub mod id;
pub mod input;
pub mod json;
pub mod key;
pub mod lease;
pub mod limits;
pub mod line;
pub mod meter;
#[cfg(feature = "meter")]
pub mod mutant;
pub mod note;
mod old_names;
pub mod pacer;
mod prefetch;
pub mod query;
pub mod quota;
pub mod raft;
pub mod replica;
pub mod rng;
pub mod saved;
pub mod seeded_bug;
pub mod state;
pub mod store;
pub mod time;
pub mod urls;
pub mod varint;
pub mod version;
pub mod view;
pub mod wal;
pub mod watch;

pub use budget::{DiskBudget, MemoryBudget};
pub use config::{Config, Member, Retention};
pub use effect::{Effect, Effects, Outcome, Reply};
pub use error::{ClientError, Code};
pub use id::{ClusterId, MemberId, Ticket};
pub use input::{AdminRequest, Input, MemberChange, Pace, Pressure, SnapshotSendResult};
pub use key::KeyRange;
pub use limits::Limits;
pub use line::Line;
pub use note::Note;
pub use pacer::Pacer;
pub use replica::Replica;
pub use rng::Rng;
pub use seeded_bug::{SeededBug, SeededBugs};
pub use time::{Moment, Span};
pub use view::{RaftStatus, StateUpdate, View};

#[doc(hidden)]
pub use old_names::*;
