//! The archive of a cluster: full copies of its state and the committed entries behind them, in an object store.
//!
//! A *chain* is a run of entries of one history. It begins with a full copy, and gets further ones. `names` and `catalog`
//! say what a store holds, `entry_file` and `full_copy` are the formats, and `link` proves that two objects belong to one
//! history. `walk` replays a chain for `restore`, `verify` and `changes`. `takeover` and `retention` decide for the member
//! that uploads.
//!
//! Nothing here reads a clock or opens a connection. Times are milliseconds since 1970.
//!
//! This crate is internal to detcd: its API can change in any release.
#![forbid(unsafe_code)]

mod catalog;
pub mod changes;
mod entry_file;
mod error;
mod full_copy;
mod gzip;
mod link;
mod memory;
mod names;
pub mod restore;
pub mod retention;
mod scratch;
mod store;
pub mod takeover;
#[cfg(test)]
mod tests;
pub mod verify;
mod walk;

pub use catalog::{Chain, Stretch, chains, chains_of_one_cluster};
pub use entry_file::{EntryFile, Timed};
pub use error::Error;
pub use full_copy::{Manifest, Packing};
pub use link::Link;
pub use memory::Memory;
pub use names::{ChainId, ChainName, FileName, Point};
pub use scratch::Scratch;
pub use store::{Answer, Listing, Object, Store, StoreError};

/// The version of the formats that this version writes. It reads this one and all before it.
pub const FORMAT: u32 = 1;
