//! Rebuilds the keyspace from the rows of etcd's backend.
use super::{
    Keyspace, Record,
    compactions::{Compactions, Job},
    record::{ByRevision, LARGE, Meta},
    relocate::slice,
    stored_pair::StoredPair,
};
use crate::{SeededBug, SeededBugs, crc32c};
use alloc::{sync::Arc, vec::Vec};
use bytes::Bytes;

/// No cluster comes near this revision, and adding to it cannot overflow.
pub const REVISION_MAX: i64 = 1 << 62;

const MAIN: usize = 8;
const KEY_BYTES: usize = 17;
/// The element that points at a row in a page, which [`Record::stored_len`] includes, in bytes.
const ELEMENT: usize = 16;

/// Takes the rows in the order of their keys; then `finish` takes the compaction bounds.
#[derive(Debug, Default)]
pub struct Restoring {
    keyspace: Keyspace,
    newest: Option<(i64, i64)>,
    scratch: Vec<u8>,
    /// The file with the rows, mapped into memory.
    image: Option<Bytes>,
    bugs: SeededBugs,
}

/// Parses the key of a row: main and sub-revision, and whether the row is a tombstone.
pub fn parse_revision(key: &[u8]) -> Option<((i64, i64), bool)> {
    let (main, rest) = key.split_first_chunk::<MAIN>()?;
    let (sub, mark) = rest.strip_prefix(b"_")?.split_first_chunk::<MAIN>()?;
    let is_tombstone = match mark {
        b"" => false,
        b"t" => true,
        _ => return None,
    };
    Some(((i64::from_be_bytes(*main), i64::from_be_bytes(*sub)), is_tombstone))
}

/// The key of the first row of a revision.
pub fn revision_key(main: i64) -> Vec<u8> {
    let mut key = Vec::with_capacity(KEY_BYTES);
    key.extend_from_slice(&main.to_be_bytes());
    key.push(b'_');
    key.extend_from_slice(&0i64.to_be_bytes());
    key
}

impl Restoring {
    pub fn with_bugs(bugs: SeededBugs) -> Restoring {
        Restoring { bugs, ..Restoring::default() }
    }

    /// Makes large values slices of this file instead of copies.
    pub fn map(&mut self, image: Bytes) {
        self.image = Some(image);
    }

    /// Adds a row after all before it. An error says why etcd cannot have written it.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), &'static str> {
        self.push_at(key, value, None)
    }

    /// Like [`Restoring::push`]. `place`: the offset of `value` in the file, if it is known.
    pub fn push_at(&mut self, key: &[u8], value: &[u8], place: Option<u64>) -> Result<(), &'static str> {
        let (revision, is_tombstone) = parse_revision(key).ok_or("a key that is no revision")?;
        let (main, sub) = revision;
        if !(1..=REVISION_MAX).contains(&main) || !(0..=i64::from(u32::MAX)).contains(&sub) {
            return Err("a revision out of all bounds");
        }
        if self.newest.is_some_and(|newest| newest >= revision) {
            return Err("revisions out of order");
        }
        let pair = StoredPair::decode(value)?;
        let has_key = !pair.key.is_empty();
        let is_sound = if is_tombstone {
            has_key
        } else {
            // A restore that skips revisions leaves a row without a pair.
            value.is_empty()
                || has_key && pair.version > 0 && pair.create_revision > 0 && pair.mod_revision == main
        };
        if !is_sound {
            return Err("a pair that does not fit its revision");
        }
        let meta = Meta {
            main,
            sub,
            create_revision: pair.create_revision,
            version: pair.version,
            lease: pair.lease,
        };
        let record = self.record(meta, &pair, place);
        // Such a row would not be written back as it is: a tombstone has only a key, and a put has a version.
        if record.stored_len() != (key.len() + ELEMENT + value.len()) as u64
            || record.is_tombstone() != is_tombstone
        {
            return Err("a pair in another encoding than etcd's");
        }
        self.newest = Some(revision);
        if !(self.bugs.has(SeededBug::RevisionFallsAfterCompactCrash) && is_tombstone) {
            self.keyspace.revision = main;
        }
        if !(self.bugs.has(SeededBug::LoneTombstoneNotRestored) && self.is_lone_tombstone(&record)) {
            self.keyspace.append(record);
        }
        Ok(())
    }

    /// For [`SeededBug::LoneTombstoneNotRestored`]: whether no restored pair precedes this tombstone.
    fn is_lone_tombstone(&self, record: &Record) -> bool {
        let mut earlier = self.keyspace.log.iter().rev().map(|(change, ())| &change.0);
        record.is_tombstone()
            && earlier.find(|earlier| earlier.key() == record.key()).is_none_or(Record::is_tombstone)
    }

    fn record(&mut self, meta: Meta, pair: &StoredPair<'_>, place: Option<u64>) -> Record {
        if pair.value.len() < LARGE {
            return Record::with_small(meta, pair.key, pair.value, &mut self.scratch);
        }
        let mapped = self
            .image
            .as_ref()
            .zip(place)
            .and_then(|(image, place)| slice(image, place + pair.value_at as u64, pair.value.len()));
        let is_summed = mapped.is_some() && !self.bugs.has(SeededBug::LoadedValuesUnverified);
        let sum = is_summed.then(|| crc32c::of(pair.value));
        let value = mapped.unwrap_or_else(|| Bytes::copy_from_slice(pair.value));
        Record::with_large(meta, pair.key, value, sum, &mut self.scratch)
    }

    /// `scheduled` and `finished` are the bounds of the last compactions that were begun and finished. The records
    /// between them are removed from now on.
    pub fn finish(self, scheduled: Option<i64>, finished: Option<i64>) -> Result<Keyspace, &'static str> {
        let mut keyspace = self.keyspace;
        for bound in [scheduled, finished].into_iter().flatten() {
            if !(0..=REVISION_MAX).contains(&bound) {
                return Err("a compaction out of all bounds");
            }
        }
        keyspace.build_history();
        let finished = finished.unwrap_or(-1);
        keyspace.compacted = scheduled.unwrap_or(-1).max(finished);
        if !self.bugs.has(SeededBug::RevisionFallsAfterCompactCrash) {
            keyspace.revision = keyspace.revision.max(keyspace.compacted);
        }
        if keyspace.compacted > finished {
            let job = Job::resumed(keyspace.compacted, finished);
            keyspace.compactions =
                Arc::new(Compactions { pending: [job].into_iter().collect(), ..Compactions::default() });
        }
        Ok(keyspace)
    }
}

impl Keyspace {
    /// The changes from this place in the log on that the last compaction leaves, each with its place. The result
    /// does not depend on how many of the others are removed yet.
    pub fn surviving(&self, from: usize) -> impl Iterator<Item = (usize, &Record)> {
        let is_clean = self.compactions.pending.is_empty();
        let mut log = self.log.iter();
        if from > 0 {
            log.nth(from - 1);
        }
        let placed = log.enumerate().map(move |(at, (ByRevision(record), ()))| (from + at, record));
        placed.filter(move |(_, record)| is_clean || self.survives(record, self.compacted))
    }

    /// The same pairs with the revision raised by `by` and everything before it compacted; none if there are no such
    /// revisions.
    pub fn skipped(&self, by: i64) -> Option<Keyspace> {
        let main = self.revision.checked_add(by).filter(|main| by > 0 && *main <= REVISION_MAX)?;
        let mut keyspace = self.clone();
        keyspace.add(Record::new(Meta { main, ..Meta::default() }, &[], &Bytes::new(), &mut Vec::new()));
        keyspace.revision = main;
        let previous = core::mem::replace(&mut keyspace.compacted, main);
        Arc::make_mut(&mut keyspace.compactions).pending.push_back(Job::resumed(main, previous));
        Some(keyspace)
    }

    /// The state after a restart, which forgets the hashes of compactions.
    #[cfg(test)]
    pub fn without_hashes(&self) -> Keyspace {
        let mut keyspace = self.clone();
        keyspace.compactions = Arc::default();
        keyspace
    }
}
