//! The changes of a record, by revision and by key. An expiry has no request, and leaves no change.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::lifetime::Lifetime;
use crate::record::{Call, Put, Record, Request, Span, Write};

/// A revocation counts as guarded, because it deletes only keys that still have the lease.
static REVOCATION: Write = Write {
    is_guarded: true,
    absent: Vec::new(),
    edits: Vec::new(),
    compared: Vec::new(),
    reads: Vec::new(),
};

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
    pub fn of(record: &'r Record, lifetimes: &BTreeMap<i64, Lifetime>) -> Changes<'r> {
        let by_revision = replay(record, lifetimes);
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

    /// The later versions of the same key.
    pub fn after(&self, version: &Version<'_>) -> &[Version<'r>] {
        let versions = self.of_key(version.key);
        &versions[versions.partition_point(|other| other.revision <= version.revision)..]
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

/// Applies the writes in revision order, which shows the keys that range deletes and revocations remove.
fn replay<'r>(record: &'r Record, lifetimes: &BTreeMap<i64, Lifetime>) -> Vec<Version<'r>> {
    let writes = record.calls.iter().filter_map(|call| match call.request {
        Request::Revoke { .. } => Some((call, &REVOCATION, call.answer.as_ref()?)),
        _ => call.applied().map(|(write, answer)| (call, write, answer)),
    });
    let mut writes: Vec<_> = writes.collect();
    writes.sort_by_key(|(.., answer)| answer.revision);
    let mut lease_of: BTreeMap<&Bytes, i64> = BTreeMap::new();
    let mut ever_attached: BTreeMap<i64, BTreeSet<&Bytes>> = BTreeMap::new();
    let mut versions = Vec::new();
    for (call, write, answer) in writes {
        let mut removed = BTreeSet::new();
        if let Request::Revoke { lease } = &call.request {
            removed = ever_attached.remove(lease).unwrap_or_default();
            removed.retain(|key| lease_of.get(key) == Some(lease));
        }
        for span in &answer.cleared {
            let keys = lease_of.range::<Bytes, _>(&span.key..).take_while(|(key, _)| span.contains(key));
            for (key, lease) in Vec::from_iter(keys.map(|(key, lease)| (*key, *lease))) {
                lease_of.remove(key);
                // Otherwise the key may have expired before.
                if lease == 0 || lifetimes.get(&lease).is_some_and(|it| it.is_surely_alive(call.ended())) {
                    removed.insert(key);
                }
            }
        }
        let named = answer.changes.iter().map(|change| (&change.key, change.put.as_ref()));
        for (key, put) in removed.into_iter().map(|key| (key, None)).chain(named) {
            if let Some(put) = put {
                lease_of.insert(key, put.lease);
                ever_attached.entry(put.lease).or_default().insert(key);
            } else {
                lease_of.remove(key);
            }
            versions.push(Version { revision: answer.revision, key, put, call, write });
        }
    }
    versions
}
