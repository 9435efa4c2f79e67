//! Uploads the committed entries and full copies of this member to an archive.
//!
//! `feed` keeps the newest entries on every member. `uploader` takes them from there on a thread of its own, while this
//! member leads. The main loop never waits for it: a store that is slow may cost history, never service.
mod feed;
mod uploader;

pub(crate) use feed::{Feed, Feeder};

use crate::{ArchiveSettings, Archiving, Node, Runtime, observe::meters::Count, sync::latch::Latch};
use detcd_core::Span;

#[derive(Debug, Default)]
pub struct ArchiveMeters {
    pub uploads: Count,
    pub uploaded_bytes: Count,
    /// Uploads, listings and removals that failed.
    pub failures: Count,
    /// Chains that this member began although the cluster had one.
    pub gaps: Count,
    /// The time of the newest full copy that this member has made or found, in milliseconds since 1970. A gauge.
    pub last_copy_ms: Count,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ArchiveStatus {
    /// Uploading is this member's job.
    pub is_uploader: bool,
    /// How long the oldest applied entry that cannot be restored has waited. Zero on other members.
    pub lag: Span,
    /// The last entry that this member knows to be in the archive.
    pub archived: u64,
    pub buffer_bytes: u64,
}

/// The part of a member that archives.
pub(crate) struct Archiver {
    pub archiving: Archiving,
    pub feed: Feed,
    pub meters: ArchiveMeters,
    /// Opens when the member begins to stop, and when the uploader has ended.
    closing: Latch,
    closed: Latch,
}

impl Archiver {
    pub fn new(archiving: Archiving, feed: Feed) -> Archiver {
        let (closing, closed) = Default::default();
        Archiver { archiving, feed, meters: ArchiveMeters::default(), closing, closed }
    }

    /// Tells the uploader to upload what is left, and to end.
    pub fn close(&self) {
        self.closing.open();
    }

    pub async fn wait_for_end(&self, rt: &impl Runtime) {
        self.closed.or_open(rt.sleep_until(rt.now() + self.archiving.settings.stop_timeout)).await;
    }
}

/// Starts the uploader, if the member archives.
pub(crate) fn start<R: Runtime>(node: &Node<R>) {
    let Some(archiver) = node.inner.archiver.clone() else { return };
    let (node, seed) = (node.clone(), node.inner.rt.entropy());
    node.inner.rt.clone().spawn_pinned("archiver", async move {
        node.inner.stopping.or_open(uploader::run(&node, &archiver, seed)).await;
        archiver.closed.open();
    });
}

impl<R: Runtime> Node<R> {
    /// None if this member does not archive.
    pub fn archive(&self) -> Option<(ArchiveStatus, &ArchiveMeters)> {
        let archiver = self.inner.archiver.as_ref()?;
        Some((archiver.feed.status(self.inner.rt.now()), &archiver.meters))
    }
}
