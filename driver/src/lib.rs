//! The driver carries out what the core decides and reports the outcome back as inputs. It is written once, against
//! [`Runtime`], so the loop that is simulated is the loop that ships.
//!
//! The modules form layers, which docs/ARCHITECTURE.md lists and `cargo xtask tidy` checks.
//! Nothing here decides anything about Raft, leases or keys.
//!
//! This crate is internal to detcd: its API can change in any release.
#![forbid(unsafe_code)]

mod budget;
#[cfg(feature = "conformance")]
pub mod conformance;
mod front;
mod member;
mod node;
pub mod observe;
mod old_names;
mod peer;
pub mod recorder;
pub mod runtime;
pub mod startup;
mod storage;
mod sync;
pub mod transport;
mod watch;

pub use budget::{Account, Unread};
pub use front::watch_parts::Part as WatchPart;
pub use front::{
    election::Observation,
    health::Probe,
    keep_alive::{KeepAliveReplies, KeepAliveRequests},
    kv::RangePieces,
    watch::{WatchReplies, WatchRequests},
};
pub use member::polled::PolledNode;
pub use member::shutdown::{Connections, shut_down};
pub use member::start::{start, start_polled, start_polled_with, start_with};
pub use node::admission::Reserved;
pub use node::archiver::{ArchiveMeters, ArchiveStatus};
pub use node::credentials::{Authentication, Caller, Signer, Tokens};
pub use node::{Loads, Node};
pub use peer::incarnations::{OLD_DATA_ELSEWHERE, PEER_LOST_DATA};
pub use runtime::archiving::{ArchiveSettings, Archiving};
pub use runtime::milestones::Milestone;
pub use runtime::{
    Arrival, CallFailed, Disk, Fault, File, Inbound, Level, Net, PeerAnswer, PeerCall, Runtime, Step,
    StreamFailed, Usage, Versions,
};
pub use storage::recovery::owner;
pub use storage::wal_writer::DISK_FULL;

#[doc(hidden)]
pub use old_names::*;
