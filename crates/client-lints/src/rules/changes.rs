//! The changes of a record, by revision and by key. Leases that expire and deletes of ranges leave none.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::record::{Call, Put, Record, Span, Write};

/// A change that took effect.
#[derive(Clone, Copy)]
pub struct Version<'r> {
    pub revision: i64,
    pub key: &'r Bytes,
    /// `None` for a delete.
    pub put: Option<&'r Put>,
    pub call: &'r Call,
    pub write: &'r Write,
}

impl<'r> Version<'r> {
    pub fn value(&self) -> Option<&'r Bytes> {
        self.put.map(|put| &put.value)
    }

    /// The attached lease, or 0.
    pub fn lease(&self) -> i64 {
        self.put.map_or(0, |put| put.lease)
    }

    /// Whether the key was created on condition that it was absent.
    pub fn is_claim(&self) -> bool {
        self.put.is_some()
            && self.write.absent.contains(self.key)
            && self.call.answer.as_ref().is_some_and(|answer| answer.succeeded)
    }

    /// Whether its writer was told that it took effect.
    pub fn is_confirmed(&self) -> bool {
        self.call.received().is_some()
    }
}

pub struct Changes<'r> {
    by_revision: Vec<Version<'r>>,
    by_key: BTreeMap<&'r [u8], Vec<Version<'r>>>,
}

impl<'r> Changes<'r> {
    pub fn of(record: &'r Record) -> Changes<'r> {
        let mut by_revision = Vec::new();
        for call in &record.calls {
            let Some((write, answer)) = call.applied() else { continue };
            by_revision.extend(answer.changes.iter().map(|change| Version {
                revision: answer.revision,
                key: &change.key,
                put: change.put.as_ref(),
                call,
                write,
            }));
        }
        by_revision.sort_by_key(|version| version.revision);
        let mut by_key: BTreeMap<&[u8], Vec<Version<'_>>> = BTreeMap::new();
        for version in &by_revision {
            by_key.entry(version.key).or_default().push(*version);
        }
        Changes { by_revision, by_key }
    }

    pub fn all(&self) -> &[Version<'r>] {
        &self.by_revision
    }

    pub fn keys(&self) -> impl Iterator<Item = (&'r [u8], &[Version<'r>])> {
        self.by_key.iter().map(|(key, versions)| (*key, versions.as_slice()))
    }

    /// The versions of a key, oldest first.
    pub fn of_key(&self, key: &[u8]) -> &[Version<'r>] {
        self.by_key.get(key).map_or(&[], Vec::as_slice)
    }

    /// The version that a change at this revision replaces.
    pub fn before(&self, key: &[u8], revision: i64) -> Option<&Version<'r>> {
        let versions = self.of_key(key);
        versions[..versions.partition_point(|version| version.revision < revision)].last()
    }

    /// The changes of a span after the revision `after` and before `until`.
    pub fn between<'a>(
        &'a self,
        span: &'a Span,
        after: i64,
        until: i64,
    ) -> impl Iterator<Item = &'a Version<'r>> {
        let versions = if span.end.is_empty() { self.of_key(&span.key) } else { &self.by_revision };
        let later = versions[versions.partition_point(|version| version.revision <= after)..].iter();
        later.take_while(move |version| version.revision < until).filter(|version| span.contains(version.key))
    }
}
