//! Snapshots: encodes a [`View`] as an image, a bbolt file in the format of etcd's backend, and decodes it. The
//! driver does the I/O.
//!
//! - `image` writes the file sequentially; `contents` lists its rows.
//! - `loader` reads and validates any such file, including etcd's; `state_builder` builds the state from the rows.
//! - `checksums` has the block checksums that detect bit flips.
//! - [`snap`] is etcd's `.snap` file, which records an image's log position.
//! - `new_cluster` restores a snapshot as a new cluster, `import` imports etcd's data directory, `salvage` recovers a
//!   damaged member's data, and `replay` applies entries to a loaded state.
//!
//! An image depends only on the applied entries: members with the same applied index write the same rows, regardless of
//! their progress in physical compaction.
mod checksums;

mod contents;
mod hash;
mod image;
mod import;
mod inspect;
mod loader;
mod locate;
mod new_cluster;
pub mod page;
mod replay;
mod salvage;
pub mod snap;
mod state_builder;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use checksums::{Checksummer, Checksums, ImagePrefix};
pub use contents::{BackendContents, Bucket, Row};
pub use hash::BackendHasher;
pub use image::{Image, ImagePlanner, PADDING_DIVISOR};
pub use import::{apply_entries, complete_etcd_state, import_etcd_member, is_v2_write};
pub use inspect::{InspectSink, Inspection, Inspector};
pub use loader::{Damage, Loader, PageWalker, RowSink};
pub use locate::{BackendPosition, PositionReader, PositionSink};
pub use new_cluster::{MemberFiles, new_cluster};
pub use replay::Replay;
pub use salvage::{SalvageOptions, SalvagedState, members_in_wal, salvage, voters_in_wal};
pub use state_builder::{LoadedState, StateBuilder};

pub use crate::view::LogPosition;

use detcd_proto::raftpb::SnapshotMetadata;

use crate::View;

impl From<SnapshotMetadata> for LogPosition {
    fn from(SnapshotMetadata { conf_state, index, term }: SnapshotMetadata) -> LogPosition {
        LogPosition { index, term, conf_state }
    }
}

impl LogPosition {
    pub fn metadata(&self) -> SnapshotMetadata {
        let LogPosition { index, term, conf_state } = self.clone();
        SnapshotMetadata { conf_state, index, term }
    }
}

// Not in `Limits`: larger values are invalid.
/// The largest index or term accepted from a file. No real log comes near it, and adding to it cannot overflow.
const INDEX_MAX: u64 = 1 << 62;
