//! The object store and the settings that a runtime supplies for the archive.
use detcd_archive::{Store, retention::Policy};
use detcd_core::{SeededBugs, Span};
use std::sync::Arc;

/// The object store that a member archives to, and its archive settings.
#[derive(Clone)]
pub struct ArchiveTarget {
    pub store: Arc<dyn Store>,
    pub settings: ArchiveSettings,
    /// A fingerprint of the data directory, which differs in a copy of the directory.
    pub directory: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ArchiveSettings {
    /// How long entries are batched before they are uploaded as one file.
    pub interval: Span,
    /// Retention period: any point in time within it stays restorable. `None` keeps everything.
    pub keep: Option<Span>,
    /// Whether this member uploads even when it is not the leader.
    pub always: bool,
    /// Whether to refuse adding members, because this member restores itself from the archive if it loses its data.
    pub stays_alone: bool,
    /// Bytes of recent entries to keep in memory, to bridge a leader change or an outage of the object store.
    pub buffer_bytes: u64,
    /// A file of entries is uploaded before `interval` has elapsed once it reaches this size.
    pub file_bytes: u64,
    pub part_bytes: usize,
    /// A full copy is due after this time, or when the entries since the last copy are larger than both the state and
    /// `copy_bytes`.
    pub copy_interval: Span,
    pub copy_bytes: u64,
    /// The upload intervals between two audits.
    pub audit_intervals: u64,
    /// Maximum number of entries to take from the feed per lock acquisition.
    pub slice_entries: usize,
    /// How long shutdown waits for the last upload.
    pub stop_timeout: Span,
}

impl ArchiveSettings {
    /// The time between full copies. At most half the retention period, so that the active chain always has an
    /// unexpired copy.
    pub fn copy_period(&self) -> Span {
        self.keep.map_or(self.copy_interval, |keep| self.copy_interval.min(Span(keep.0 / 2)))
    }

    /// `None` if everything is kept.
    pub fn retention(&self, bugs: SeededBugs) -> Option<Policy> {
        Some(Policy { keep: self.keep?.as_millis(), copy_interval: self.copy_period().as_millis(), bugs })
    }

    /// The time between audits. A long upload interval does not delay them.
    pub fn audit_period(&self) -> Span {
        self.interval.min(ArchiveSettings::default().interval).times(self.audit_intervals)
    }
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
            audit_intervals: 12,
            slice_entries: 256,
            stop_timeout: Span::secs(3),
        }
    }
}
