//! Checkpoints: a [`View`] as the backend file that etcd keeps (bbolt), written and read back as bytes. The driver
//! opens the files.
//!
//! - `image` writes one file from its first page to its last; `contents` lists its rows.
//! - `loader` reads any such file, etcd's too, and checks its structure; `loaded` turns the rows into a state.
//! - `sums` verifies a checkpoint: it has the checksums by which flipped bits are noticed.
//! - [`snap`] is the small file that gives an image's place in the log.
//! - `new_cluster` restores a snapshot as a new cluster, `adopt` takes over etcd's data directory, `salvage` saves
//!   what damage has left, `replay` applies entries to a loaded state.
//!
//! An image depends on the applied entries alone: members with the same applied index write the same pairs, however
//! far each is with removing compacted revisions.
mod adopt;
pub mod choose;
mod contents;
mod hash;
mod image;
mod inspect;
mod loaded;
mod loader;
mod locate;
mod new_cluster;
mod page;
mod replay;
mod salvage;
pub mod snap;
mod sums;

#[cfg(test)]
mod fixture_tests;
#[cfg(test)]
mod hostile_tests;
#[cfg(test)]
mod relocation_tests;
#[cfg(test)]
mod round_trip_tests;
#[cfg(test)]
mod testing;

pub use adopt::{adopt, is_v2_write};
pub use hash::Hashing;
pub use image::{Image, PADDING_ONE_IN, Planning};
pub use inspect::{Inspected, Inspecting, Inspector};
pub use loaded::{Loaded, Loading};
pub use loader::{Damage, Loader, Sink, Walk};
pub use locate::{Located, Locating, Locator};
pub use new_cluster::{MemberFiles, new_cluster};
pub use replay::Replay;
pub use salvage::{SalvageOptions, Salvaged, members_in_log, salvage, voters_in_log};
pub use sums::{Beginning, Summing, Sums};

pub use crate::view::LogPosition;

use detcd_proto::raftpb::SnapshotMetadata;

use crate::View;

impl LogPosition {
    pub fn metadata(&self) -> SnapshotMetadata {
        let LogPosition { index, term, conf_state } = self.clone();
        SnapshotMetadata { conf_state, index, term }
    }
}

/// No log comes near this index or term, and adding to it cannot overflow.
const INDEX_MAX: u64 = 1 << 62;
