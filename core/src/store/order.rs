//! The two orders of records: by key, and by revision.
use super::{
    Record,
    head::Head,
    tree::{Key, Probe},
};
use core::{cmp::Ordering, hint::black_box};

/// A record in the history, ordered by key, then by revision.
#[derive(Clone, Debug)]
pub(super) struct ByKey(pub Record);

impl Key for ByKey {
    type Head = u64;
    fn bytes(&self) -> &[u8] {
        self.0.key()
    }
    fn fetch(&self) {
        self.0.fetch();
    }
    fn fetch_bytes(&self) {
        black_box(self.0.head().first().copied());
    }
    fn touch(&self) {
        black_box(self.0.is_cold());
    }
}

/// The cut after this version of this key, whether that version exists or not.
#[derive(Clone, Copy)]
pub(super) struct At<'a> {
    pub key: &'a [u8],
    pub revision: (i64, i64),
}

impl ByKey {
    pub fn cmp_to(&self, at: At<'_>) -> Ordering {
        let head = Head::of(self.0.head());
        head.key.cmp(at.key).then_with(|| head.revision().cmp(&at.revision))
    }
    pub fn place(&self) -> At<'_> {
        let head = Head::of(self.0.head());
        At { key: head.key, revision: head.revision() }
    }
}

impl Probe<ByKey> for At<'_> {
    fn is_behind(&self, version: &ByKey) -> bool {
        version.cmp_to(*self).is_le()
    }
    fn bytes(&self) -> Option<&[u8]> {
        Some(self.key)
    }
}

impl Ord for ByKey {
    fn cmp(&self, other: &ByKey) -> Ordering {
        self.cmp_to(other.place())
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

/// A record in the log of changes, ordered by revision alone.
#[derive(Clone, Debug)]
pub(super) struct ByRevision(pub Record);

impl Key for ByRevision {
    type Head = ();
    fn fetch(&self) {
        self.0.fetch();
    }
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
