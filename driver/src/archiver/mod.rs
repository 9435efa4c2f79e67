//! Uploads the committed entries and full copies of this member to an archive.
//!
//! `feed` keeps the newest entries on every member. `uploader` takes them from there on a thread of its own, while this
//! member leads. The main loop never waits for it: a store that is slow may cost history, never service.
mod feed;
mod uploader;

pub(crate) use feed::{Feed, Feeder};

use crate::{Node, Runtime, latch::Latch, meters::Count};
use detcd_archive::Store;
use detcd_core::Span;
use std::sync::Arc;

/// Where and how a member archives.
#[derive(Clone)]
pub struct Archiving {
    pub store: Arc<dyn Store>,
    pub settings: ArchiveSettings,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ArchiveSettings {
    /// An entry waits this long for others to share its file.
    pub interval: Span,
    /// Every moment within this time stays restorable. None: nothing is removed.
    pub keep: Option<Span>,
    /// This member also uploads while another one leads.
    pub always: bool,
    /// This member refuses to add others, because it restores itself if it loses its data.
    pub stays_alone: bool,
    /// The newest entries stay in memory up to this size. They bridge a change of the leader or an outage of the store.
    pub buffer_bytes: u64,
    /// A file is uploaded before its time once it has this size.
    pub file_bytes: u64,
    pub part_bytes: usize,
    /// A full copy is due after this time, or when the entries behind the last one exceed the state and `copy_bytes`.
    pub copy_interval: Span,
    pub copy_bytes: u64,
    /// Entries that are taken from the feed under one lock.
    pub slice_entries: usize,
    /// A member that stops waits this long for its last upload.
    pub stop_timeout: Span,
}

impl Default for ArchiveSettings {
    fn default() -> ArchiveSettings {
        ArchiveSettings {
            interval: Span::secs(5),
            keep: Some(Span::secs(30 * 24 * 3600)),
            always: false,
            stays_alone: false,
            buffer_bytes: 64 << 20,
            file_bytes: 4 << 20,
            part_bytes: 8 << 20,
            copy_interval: Span::secs(24 * 3600),
            copy_bytes: 64 << 20,
            slice_entries: 256,
            stop_timeout: Span::secs(3),
        }
    }
}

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
    let Some(archiver) = node.0.archiver.clone() else { return };
    let (node, seed) = (node.clone(), node.0.rt.entropy());
    node.0.rt.clone().spawn_pinned("archiver", async move {
        node.0.stopping.or_open(uploader::run(&node, &archiver, seed)).await;
        archiver.closed.open();
    });
}

impl<R: Runtime> Node<R> {
    /// None if this member does not archive.
    pub fn archive(&self) -> Option<(ArchiveStatus, &ArchiveMeters)> {
        let archiver = self.0.archiver.as_ref()?;
        Some((archiver.feed.status(self.0.rt.now()), &archiver.meters))
    }
}
