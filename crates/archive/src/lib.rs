//! The archive of a cluster: full copies of its state and the committed entries behind them, in an object store.
//!
//! A *chain* is a run of entries of one history. It begins with a full copy, and gets further ones. `names` and `catalog`
//! say what a store holds, `entry_file` and `full_copy` are the formats, and `link` proves that two objects belong to one
//! history. `walk` replays a chain for `restore`, `verify` and `changes`. `probe`, `takeover`, `audit` and `retention` decide for
//! the member that uploads. `marker` records who owns a chain, `fork` tells two histories apart, and `coverage` sums up.
//!
//! Nothing here reads a clock or opens a connection. Times are milliseconds since 1970.
//!
//! This crate is internal to detcd: its API can change in any release.
#![forbid(unsafe_code)]

pub mod audit;
mod catalog;
mod chain;
pub mod changes;
pub mod coverage;
mod entry_file;
mod error;
mod fork;
mod full_copy;
mod gzip;
pub mod lineage;
mod link;
mod marker;
mod memory;
mod names;
pub mod probe;
pub mod restore;
pub mod retention;
mod scratch;
mod store;
pub mod takeover;
#[cfg(test)]
mod tests;
pub mod verify;
mod walk;

pub use catalog::{all_chains, chains};
pub use chain::{Chain, Stretch};
pub use entry_file::{EntryFile, Timed};
pub use error::Error;
pub use full_copy::{Manifest, Packing};
pub use link::Link;
pub use marker::{Claim, Marker, Owner, Writer};
pub use memory::Memory;
pub use names::{ChainId, ChainName, FileName, Point};
pub use scratch::Scratch;
pub use store::{Answer, Listing, Object, Store, StoreError, put_again, put_marker};

// Not in `Limits`: part of a format, or a unit.
/// The version inside manifests and entry files. Format 2 of the archive has not changed them, so that members of both
/// formats can share a chain.
pub const FORMAT: u32 = 1;
