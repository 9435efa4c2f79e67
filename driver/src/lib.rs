//! The driver carries out what the core decides and reports the outcome back as inputs. It is written once, against
//! [`Runtime`], so the loop that is simulated is the loop that ships.
//!
//! `turn` calls the core, and `effect_executor` starts the effects. `log_writer`, `checkpoint_writer`, `snapshot_transfer`
//! and `peers` report what disk and network have done. `front` has one method for each call of a client. `watch_hubs` serves
//! watchers, and `archiver` uploads what was applied. `transport` runs the peer links. `startup` prepares the
//! data directory, and `shutdown` ends a server.
//! Nothing here decides anything about Raft, leases or keys.
//!
//! This crate is internal to detcd: its API can change in any release.
#![forbid(unsafe_code)]

mod archiver;
mod backend_file;
mod budget;
mod checkpoint_files;
mod checkpoint_writer;
#[cfg(feature = "conformance")]
pub mod conformance;
mod corruption;
mod credentials;
mod damage;
mod effect_executor;
mod front;
mod image;
mod incarnations;
mod latch;
mod latest_state;
mod leadership;
mod log_writer;
mod mailbox;
pub mod meters;
mod milestones;
mod node;
mod old_names;
mod outbox;
mod peers;
mod pending_requests;
pub mod pipe;
mod polled;
mod pool;
pub mod recorder;
mod recovery;
mod retired;
pub mod runtime;
mod shutdown;
mod size_probe;
mod snapshot_transfer;
mod spill_writer;
pub mod startup;
mod telemetry;
pub mod transport;
mod turn;
mod versions;
mod watch_encoder;
mod watch_hubs;
mod watch_parts;
mod watch_updates;
#[cfg(test)]
mod woken;

pub use archiver::{ArchiveMeters, ArchiveSettings, ArchiveStatus, Archiving};
pub use budget::{Account, Reserved, Unread};
pub use credentials::{Authentication, Caller, Signer, Tokens};
pub use front::{
    election::Observation,
    health::Probe,
    kv::RangePieces,
    renewals::{KeepAliveReplies, KeepAliveRequests},
    watch::{WatchReplies, WatchRequests},
};
pub use incarnations::{OLD_DATA_ELSEWHERE, PEER_LOST_DATA};
pub use log_writer::DISK_FULL;
pub use milestones::Milestone;
pub use node::{Loads, Node, start, start_polled, start_polled_with, start_with};
pub use polled::PolledNode;
pub use recovery::owner;
pub use runtime::{
    Arrival, CallFailed, Disk, Fault, File, Inbound, Level, Net, PeerAnswer, PeerCall, Runtime, Step,
    StreamFailed, Usage, Versions,
};
pub use shutdown::{Connections, shut_down};
pub use watch_parts::Part as WatchPart;

#[doc(hidden)]
pub use old_names::*;
