//! The model's keyspace: all versions of all keys, with rollback.

use super::keys::Keys;
use crate::{check::fingerprint::hash_words, history::KeyValue};

/// A key after one change. `version` 0 is a tombstone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Version<'h> {
    pub revision: i64,
    pub create: i64,
    pub version: i64,
    pub lease: i64,
    pub value: &'h [u8],
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Mark {
    revision: i64,
    journal: usize,
    fingerprint: u128,
}

pub(super) struct Store<'h> {
    /// The versions of each key, by key number, oldest first.
    versions: Vec<Vec<Version<'h>>>,
    /// The newest complete revision. Writes go to the next one until [`Store::commit`].
    revision: i64,
    /// The first revision with known contents.
    origin: i64,
    /// The keys of `versions` in the order in which they were written.
    journal: Vec<usize>,
    /// The sum of the hashes of all live pairs: equal contents have equal sums.
    fingerprint: u128,
}

impl<'h> Store<'h> {
    pub fn new(keys: &Keys<'h>, revision: i64, contents: &'h [KeyValue]) -> Self {
        let mut store = Self {
            versions: vec![Vec::new(); keys.len()],
            revision,
            origin: revision,
            journal: Vec::new(),
            fingerprint: 0,
        };
        for kv in contents {
            let version = Version {
                revision: kv.mod_revision,
                create: kv.create_revision,
                version: kv.version,
                lease: kv.lease,
                value: &kv.value,
            };
            store.push(keys.id(&kv.key), version);
        }
        store
    }

    pub fn revision(&self) -> i64 {
        self.revision
    }

    pub fn origin(&self) -> i64 {
        self.origin
    }

    pub fn fingerprint(&self) -> u128 {
        self.fingerprint
    }

    /// The newest pair, uncommitted writes included.
    pub fn live(&self, key: usize) -> Option<&Version<'h>> {
        self.versions[key].last().filter(|version| version.version > 0)
    }

    /// The pair at `revision`, which must not be before [`Store::origin`].
    pub fn live_at(&self, key: usize, revision: i64) -> Option<&Version<'h>> {
        let versions = &self.versions[key];
        // Fast path: the replay nearly always reads the newest revision.
        let newest = versions.last().filter(|version| version.revision <= revision);
        let version = newest.or_else(|| {
            let upto = versions.partition_point(|version| version.revision <= revision);
            versions[..upto].last()
        });
        version.filter(|version| version.version > 0)
    }

    pub fn keys(&self) -> usize {
        self.versions.len()
    }

    /// All known versions of a key, oldest first.
    pub fn history_of(&self, key: usize) -> &[Version<'h>] {
        &self.versions[key]
    }

    /// Writes a key. `None` keeps its old value or lease, for which the key must exist.
    pub fn put(&mut self, key: usize, value: Option<&'h [u8]>, lease: Option<i64>) {
        let before = self.live(key).copied();
        let revision = self.revision + 1;
        self.push(
            key,
            Version {
                revision,
                create: before.map_or(revision, |b| b.create),
                version: before.map_or(1, |b| b.version + 1),
                lease: lease.or(before.map(|b| b.lease)).unwrap_or(0),
                value: value.or(before.map(|b| b.value)).unwrap_or(&[]),
            },
        );
    }

    pub fn delete(&mut self, key: usize) {
        self.push(key, Version { revision: self.revision + 1, create: 0, version: 0, lease: 0, value: &[] });
    }

    pub fn is_dirty(&self, since: Mark) -> bool {
        self.journal.len() > since.journal
    }

    /// Ends a revision that has written something.
    pub fn commit(&mut self) {
        self.revision += 1;
    }

    pub fn mark(&self) -> Mark {
        Mark { revision: self.revision, journal: self.journal.len(), fingerprint: self.fingerprint }
    }

    /// The keys written since `mark`, in order; a key written twice is there twice.
    pub fn written_since(&self, mark: Mark) -> &[usize] {
        &self.journal[mark.journal..]
    }

    pub fn rollback(&mut self, mark: Mark) {
        for key in self.journal.drain(mark.journal..).rev() {
            self.versions[key].pop();
        }
        self.revision = mark.revision;
        self.fingerprint = mark.fingerprint;
    }

    fn push(&mut self, key: usize, version: Version<'h>) {
        if let Some(before) = self.live(key) {
            self.fingerprint = self.fingerprint.wrapping_sub(hash(key, before));
        }
        if version.version > 0 {
            self.fingerprint = self.fingerprint.wrapping_add(hash(key, &version));
        }
        self.versions[key].push(version);
        self.journal.push(key);
    }
}

fn hash(key: usize, version: &Version<'_>) -> u128 {
    let numbers = [
        key as u64,
        version.revision as u64,
        version.create as u64,
        version.version as u64,
        version.lease as u64,
    ];
    let (whole, rest) = version.value.as_chunks::<8>();
    let words = whole.iter().map(|word| u64::from_le_bytes(*word));
    let last = (!rest.is_empty()).then(|| {
        let mut word = [0; 8];
        word[..rest.len()].copy_from_slice(rest);
        u64::from_le_bytes(word)
    });
    hash_words(numbers.into_iter().chain([version.value.len() as u64]).chain(words).chain(last))
}
