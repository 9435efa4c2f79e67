//! The object store and the settings that a runtime supplies for the archive.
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
