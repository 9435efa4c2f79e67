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
pub mod load;
mod member;
mod node;
pub mod observe;
mod old_names;
mod peer;
pub mod recorder;
pub mod runtime;
pub mod startup;
mod storage;
pub mod sync;
pub mod transport;
pub mod watch;

pub use budget::{
    Budgets, Charge, DiskSample, StreamAccount, UnreadBudget, Waiter, semaphore::ByteSemaphore,
};
pub use front::watch_parts::{LargeResponseEncoder, ResponsePart as WatchPart};
pub use front::{
    election::LeaderStream,
    health::HealthProbe,
    keep_alive::{KeepAliveReplies, KeepAliveRequests},
    kv::RangeStream,
    watch::{WatchReplies, WatchRequests},
};
pub use member::polled::PolledNode;
pub use member::shutdown::{Connections, shut_down};
pub use member::start::{start, start_polled, start_polled_with, start_with};
pub use member::{governor::Governor, throttle::InputThrottle};
pub use node::admission::MemoryReservation;
pub use node::archiver::{ArchiveFeed, ArchiveMeters, ArchiveStatus, FeedWriter, UploadBacklog};
pub use node::credentials::{AuthSettings, Caller, TokenProvider, TokenSigner};
pub use node::{Node, QueueLengths};
pub use peer::incarnations::{KEEP_BOTH_COPIES, LOGS_DIFFER, OLD_DATA_ELSEWHERE, PEER_LOST_DATA};
pub use peer::snapshot_transfer;
pub use runtime::archiving::{ArchiveSettings, ArchiveTarget};
pub use runtime::{
    CallFailed, DirUsage, Disk, Fault, File, InboundSnapshot, Level, Net, PeerCall, PeerEvent, PeerResponse,
    RequestStep, Runtime, StreamFailed, TurnChecker, Versions,
};
pub use storage::recovery::owner;
pub use storage::wal_writer::DISK_FULL;

#[doc(hidden)]
pub use old_names::*;
