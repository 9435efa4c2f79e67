//! Transfers snapshots between members, outside the main loop: `send` streams a snapshot to a peer that needs compacted
//! entries, `receive` writes it to a temporary file, and `install` turns that file into a checkpoint once the core
//! accepts it.
//!
//! Transfers are resumable. When a stream breaks, the receiver keeps the partial file. The next sender requests its
//! checksums and sends only the rest. A failed transfer never halts the member.
mod install;
mod receive;
mod send;

pub use install::{SnapshotDecision, SnapshotInstaller};
pub use receive::{InboundStreams, Receiver};
pub use send::{Sender, SenderCommand};

use crate::{runtime::pipe::Ack, storage::checkpoint_files as files, sync::lock};
use detcd_core::checkpoint::Checksums;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

// Not in `Limits`: larger values are invalid.
/// Lower bound of the size limit for received snapshots, whatever the member's quota.
const IMAGE_SIZE_LIMIT_MIN: u64 = 16 << 30;

/// A fully received snapshot image in a temporary file.
struct ReceivedSnapshot {
    checksums: Checksums,
    ack: Ack,
}

/// Received snapshots that wait for the core to accept or reject them, by stream number.
#[derive(Clone, Default)]
pub struct ReceivedSnapshots(Arc<Mutex<BTreeMap<u64, ReceivedSnapshot>>>);

impl ReceivedSnapshots {
    fn put(&self, number: u64, received: ReceivedSnapshot) {
        lock(&self.0).insert(number, received);
    }

    fn take(&self, number: u64) -> Option<ReceivedSnapshot> {
        lock(&self.0).remove(&number)
    }
}

/// The maximum size of a received image: several times this member's quota, because peers may have a larger quota.
/// `quota` is the configured value: 0 is etcd's default, and a negative number means unlimited.
pub fn bytes_max(quota: i64) -> u64 {
    u64::try_from(quota).map_or(u64::MAX, |quota| quota.saturating_mul(4).max(IMAGE_SIZE_LIMIT_MIN))
}

/// The path of the file that receives stream `number`. The next start removes such files.
fn temporary_path(number: u64) -> String {
    files::temp_path(&format!("received.{number}"))
}
