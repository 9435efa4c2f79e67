//! Uploads this member's committed entries and full copies of its state to an archive.
//!
//! `feed` buffers the newest entries on every member. On the leader, `uploader` uploads them from a dedicated thread.
//! The event loop never waits for it: a slow object store may leave a gap in the archive, but never affects
//! availability. `connect` chooses the chain, and `upkeep` probes the store, audits the chain and deletes expired objects.
mod connect;
mod feed;
mod upkeep;
mod uploader;

pub use feed::{ArchiveFeed, FeedWriter, UploadBacklog};

use crate::{ArchiveSettings, ArchiveTarget, Node, Runtime, observe::meters::Count, sync::latch::Latch};
use detcd_core::Span;
use std::pin::pin;

#[derive(Debug, Default)]
pub struct ArchiveMeters {
    pub uploads: Count,
    pub uploaded_bytes: Count,
    /// Uploads, listings and removals that failed.
    pub failures: Count,
    /// How often this member started a new chain because it could not continue the existing chain.
    pub gaps: Count,
    /// The time of the newest full copy that this member has made or found, in milliseconds since 1970. A gauge.
    pub last_copy_ms: Count,
    /// The time of the last audit that found the newest state restorable. A gauge.
    pub last_audit_ms: Count,
    /// Audits that found missing, corrupt or foreign objects.
    pub failed_audits: Count,
    /// 1 if the last probe could not write, read or list. A gauge.
    pub probe_failed: Count,
    /// The expired objects that the last retention run could not delete. A gauge.
    pub undeleted_objects: Count,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ArchiveStatus {
    /// Whether this member is responsible for uploading.
    pub is_uploader: bool,
    /// Age of the oldest applied entry that is not archived yet. Zero unless this member is the uploader.
    pub lag: Span,
    /// The index of the last entry that this member knows to be archived.
    pub archived_index: u64,
    pub buffer_bytes: u64,
}

/// The archiving state shared by a member and its uploader.
pub(crate) struct Archiver {
    pub archiving: ArchiveTarget,
    pub feed: ArchiveFeed,
    pub meters: ArchiveMeters,
    /// `closing` opens when the member begins to stop, `closed` when the uploader has exited.
    closing: Latch,
    closed: Latch,
}

impl Archiver {
    pub fn new(archiving: ArchiveTarget, feed: ArchiveFeed) -> Archiver {
        let (closing, closed) = Default::default();
        Archiver { archiving, feed, meters: ArchiveMeters::default(), closing, closed }
    }

    /// Tells the uploader to flush the remaining entries and exit.
    pub fn close(&self) {
        self.closing.open();
    }

    pub async fn wait_for_exit(&self, rt: &impl Runtime) {
        self.closed.run_until_open(rt.sleep_until(rt.now() + self.archiving.settings.stop_timeout)).await;
    }
}

/// Starts the uploader, if the member archives.
pub(crate) fn start<R: Runtime>(node: &Node<R>) {
    let Some(archiver) = node.inner.archiver.clone() else { return };
    let (node, seed) = (node.clone(), node.inner.rt.entropy());
    node.inner.rt.clone().spawn_pinned("archiver", async move {
        let upkeep = upkeep::Upkeep::new(&node, &archiver);
        let work = async {
            let uploads = pin!(uploader::run(&node, &archiver, &upkeep, seed));
            futures_util::future::select(pin!(upkeep.run()), uploads).await;
        };
        node.inner.stopping.run_until_open(work).await;
        archiver.closed.open();
    });
}

impl<R: Runtime> Node<R> {
    /// The archiver's status and metrics. `None` if archiving is disabled.
    pub fn archive_status(&self) -> Option<(ArchiveStatus, &ArchiveMeters)> {
        // Not simulated: a status request with archiving disabled.
        let archiver = self.inner.archiver.as_ref()?;
        Some((archiver.feed.status(self.inner.rt.now()), &archiver.meters))
    }
}
