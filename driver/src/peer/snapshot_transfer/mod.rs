//! Snapshots between members, outside the main loop: `send` streams one to a peer whose next entries the log no longer
//! has, `receive` writes it to a temporary file, and `install` turns that file into a checkpoint once the core wants
//! it.
//!
//! When a stream breaks, the receiver keeps what it has. The next sender asks for the checksums of that part and sends
//! only the rest. A failed transfer never ends the member.
mod install;
mod receive;
mod send;

pub use install::{Decision, Installer};
pub use receive::{InboundStreams, Receiver};
pub use send::{Outgoing, Sender};

use crate::{runtime::pipe::Ack, storage::checkpoint_files as files};
use detcd_core::{Span, checkpoint::Sums};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

/// Timeout for one piece.
const PIECE_TIMEOUT: Span = Span::secs(30);

/// Members accept at least this much, whatever their quota.
const IMAGE_BYTES_MIN: u64 = 16 << 30;

/// A complete image in a temporary file.
struct ReceivedSnapshot {
    bytes: u64,
    sums: Sums,
    ack: Ack,
}

/// Complete images that wait for the decision of the core, by number.
#[derive(Clone, Default)]
pub struct ReceivedSnapshots(Arc<Mutex<BTreeMap<u64, ReceivedSnapshot>>>);

impl ReceivedSnapshots {
    fn put(&self, number: u64, received: ReceivedSnapshot) {
        self.0.lock().expect("nothing panics while it holds this lock").insert(number, received);
    }

    fn take(&self, number: u64) -> Option<ReceivedSnapshot> {
        self.0.lock().expect("nothing panics while it holds this lock").remove(&number)
    }
}

/// The maximum size of a received image: several times this member's quota, because peers may have another one.
/// `quota`: as configured, where 0 is etcd's default and a negative number means none.
pub fn bytes_max(quota: i64) -> u64 {
    u64::try_from(quota).map_or(u64::MAX, |quota| quota.saturating_mul(4).max(IMAGE_BYTES_MIN))
}

/// The next start removes files with such a name.
fn temporary_path(number: u64) -> String {
    files::draft(&format!("received.{number}"))
}
