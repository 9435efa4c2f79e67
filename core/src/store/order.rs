//! The two orders of records: by key, and by revision.
use super::{
    Record,
    header::SharedKey,
    tree::{Key, Probe},
    version_run::VersionRun,
};
use crate::prefetch::prefetch;
use alloc::sync::Arc;
use core::cmp::Ordering;

/// An entry of the history, ordered by key, then by its first revision.
#[derive(Clone, Debug)]
pub(super) enum ByKey {
    Single(Record),
    /// Superseded versions of one key. Only their revisions are stored here; the records are in the change log.
    Run(Arc<VersionRun>),
}

const _: () = assert!(size_of::<ByKey>() == size_of::<Record>());

impl Key for ByKey {
    type AbbreviatedKey = u64;
    #[inline]
    fn bytes(&self) -> &[u8] {
        match self {
            ByKey::Single(record) => record.key(),
            ByKey::Run(run) => &run.key.slice,
        }
    }
    fn prefetch_refcount(&self) {
        match self {
            ByKey::Single(record) => record.prefetch_refcount(),
            ByKey::Run(run) => prefetch(Arc::strong_count(run)),
        }
    }
    fn prefetch_bytes(&self) {
        self.record().inspect(|record| record.prefetch_header());
    }
    fn prefetch_slot(&self) {
        prefetch(self.record().is_some());
    }
}

/// The tree position just after `(key, revision)`, whether or not that version exists.
#[derive(Clone, Copy)]
pub(super) struct KeyRevision<'a> {
    pub key: &'a [u8],
    pub revision: (i64, i64),
}

impl ByKey {
    pub fn cmp_to(&self, at: KeyRevision<'_>) -> Ordering {
        match self {
            ByKey::Single(record) => {
                let header = record.header();
                header.key.cmp(at.key).then_with(|| header.revision().cmp(&at.revision))
            }
            ByKey::Run(run) => (&run.key.slice, run.first_revision()).cmp(&(at.key, at.revision)),
        }
    }

    pub fn key_revision(&self) -> KeyRevision<'_> {
        match self {
            ByKey::Single(record) => {
                let header = record.header();
                KeyRevision { key: header.key, revision: header.revision() }
            }
            ByKey::Run(run) => KeyRevision { key: &run.key.slice, revision: run.first_revision() },
        }
    }

    /// The entry's record, or `None` for a run of folded versions. A live version is never folded.
    #[inline]
    pub fn record(&self) -> Option<&Record> {
        if let ByKey::Single(record) = self { Some(record) } else { None }
    }

    pub fn as_run(&self) -> Option<&VersionRun> {
        if let ByKey::Run(run) = self { Some(run) } else { None }
    }

    /// The revisions in this entry, ascending.
    pub fn revisions(&self) -> impl Iterator<Item = (i64, i64)> {
        self.record()
            .map(Record::revision)
            .into_iter()
            .chain(self.as_run().into_iter().flat_map(VersionRun::revisions))
    }

    /// The entry's newest revision at or before `upto`. `upto` must not precede the entry's first revision.
    pub fn revision_upto(&self, upto: (i64, i64)) -> Option<(i64, i64)> {
        match self {
            ByKey::Single(record) => Some(record.revision()),
            ByKey::Run(run) => run.revisions().take_while(|revision| *revision <= upto).last(),
        }
    }

    pub fn shared_key(&self) -> Option<&SharedKey> {
        match self {
            ByKey::Single(record) => record.shared_key(),
            ByKey::Run(run) => Some(&run.key),
        }
    }
}

impl Probe<ByKey> for KeyRevision<'_> {
    fn is_after(&self, version: &ByKey) -> bool {
        version.cmp_to(*self).is_le()
    }
    fn bytes(&self) -> Option<&[u8]> {
        Some(self.key)
    }
}

impl Ord for ByKey {
    fn cmp(&self, other: &ByKey) -> Ordering {
        self.cmp_to(other.key_revision())
    }
}
impl PartialOrd for ByKey {
    fn partial_cmp(&self, other: &ByKey) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl PartialEq for ByKey {
    fn eq(&self, other: &ByKey) -> bool {
        self.cmp(other).is_eq()
    }
}
impl Eq for ByKey {}

/// An entry of the change log, ordered by revision alone.
#[derive(Clone, Debug)]
pub(super) struct ByRevision(pub Record);

impl Key for ByRevision {
    type AbbreviatedKey = ();
}

impl Ord for ByRevision {
    fn cmp(&self, other: &ByRevision) -> Ordering {
        self.0.revision().cmp(&other.0.revision())
    }
}
impl PartialOrd for ByRevision {
    fn partial_cmp(&self, other: &ByRevision) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl PartialEq for ByRevision {
    fn eq(&self, other: &ByRevision) -> bool {
        self.cmp(other).is_eq()
    }
}
impl Eq for ByRevision {}
