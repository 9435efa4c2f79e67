//! Folds superseded versions of a key into one history entry, a run: about 6 bytes per version instead of 36.
//!
//! A run stores only revisions; the records are in the change log. Compaction removes a key's versions oldest first,
//! and leaves a run unchanged until its last version is removed. So a revision that is missing from the change log is
//! compacted.
use super::{
    Keyspace, Record,
    head::SharedKey,
    keyspace::Version,
    order::{At, ByKey, ByRevision},
    tree::Key as _,
};
use crate::varint;
use alloc::{sync::Arc, vec::Vec};
use core::ops::Range;
use prost::encoding::{encode_varint, encoded_len_varint};

/// The minimum number of history entries to fold into a run. Folding fewer would save no memory.
pub(super) const FOLDED_FROM: usize = 6;
const PACKED_BYTES: usize = 62;

/// The revisions of consecutive superseded versions of one key.
///
/// It is sized like a tree node on purpose. Runs are allocated while hot records are freed, and in the records' size
/// class each run would pin an allocator page, doubling the resident memory.
#[derive(Clone, Debug)]
pub(super) struct Run {
    pub key: SharedKey,
    /// Whether the key was allocated for this run instead of being shared with a record.
    pub owns_key: bool,
    /// Two varints per version: the delta from the previous main revision, and the sub-revision.
    packed: [u8; PACKED_BYTES],
    len: u8,
    last_main: i64,
}

impl Run {
    /// An empty run for the key of this record.
    pub fn new(record: &Record) -> Run {
        let key = record
            .shared_key()
            .cloned()
            .unwrap_or_else(|| SharedKey::from_header_and_slice((), record.key()));
        Run { key, owns_key: !record.has_shared_key(), packed: [0; PACKED_BYTES], len: 0, last_main: 0 }
    }

    /// Appends a revision. Returns false if the run is full.
    pub fn push(&mut self, (main, sub): (i64, i64)) -> bool {
        let (numbers, mut room) =
            ([(main - self.last_main) as u64, sub as u64], &mut self.packed[self.len.into()..]);
        let len: usize = numbers.into_iter().map(encoded_len_varint).sum();
        if len > room.len() {
            return false;
        }
        numbers.into_iter().for_each(|number| encode_varint(number, &mut room));
        (self.len, self.last_main) = (self.len + len as u8, main);
        true
    }

    pub fn first(&self) -> (i64, i64) {
        self.revisions().next().expect("a run has versions")
    }

    pub fn revisions(&self) -> impl Iterator<Item = (i64, i64)> {
        let (mut rest, mut main) = (&self.packed[..self.len.into()], 0);
        core::iter::from_fn(move || {
            main += varint::take(&mut rest)? as i64;
            Some((main, varint::take(&mut rest)? as i64))
        })
    }
}

impl Keyspace {
    /// The history entry that holds the newest version of `at.key` at or before `at.revision`.
    #[inline]
    pub(super) fn entry_at(&self, at: At<'_>) -> Option<&ByKey> {
        self.history.floor(at).map(|(entry, _)| entry).filter(|entry| entry.bytes() == at.key)
    }

    /// The newest record of `entry` at or before revision `upto`, which must not precede the entry's first revision.
    #[inline]
    pub(super) fn record_upto<'a>(&'a self, entry: &'a ByKey, upto: (i64, i64)) -> Option<&'a Record> {
        entry.record().or_else(|| self.change_at(entry.revision_upto(upto)?))
    }

    pub(super) fn change_at(&self, revision: (i64, i64)) -> Option<&Record> {
        let (ByRevision(record), ()) =
            self.log.floor(|change: &ByRevision| change.0.revision() <= revision)?;
        (record.revision() == revision).then_some(record)
    }

    /// Folds superseded versions in and just before `ranks` into runs. Returns by how many entries the history shrank.
    pub(super) fn fold(&mut self, ranks: Range<usize>) -> usize {
        if self.history.len() < self.len() + FOLDED_FROM {
            return 0;
        }
        let mut rank = ranks.start.saturating_sub(FOLDED_FROM);
        let entries: Vec<_> = self.history.by_ranks(rank..ranks.end).collect();
        let mut folds = Vec::new();
        for past in entries.chunk_by(|(_, a), (_, b)| (**a, **b) == (Version::Past, Version::Past)) {
            // Skip the key comparisons if there are too few superseded versions to fold.
            if past.len() < FOLDED_FROM {
                rank += past.len();
                continue;
            }
            for mut alike in past.chunk_by(|(a, _), (b, _)| b.run().is_none() && a.bytes() == b.bytes()) {
                while let [(first, _), .., (ByKey::One(last), _)] = alike
                    && alike.len() >= FOLDED_FROM
                {
                    let mut run = first.run().cloned().unwrap_or_else(|| Run::new(last));
                    let fits =
                        |entry: &ByKey| entry.record().is_none_or(|record| run.push(record.revision()));
                    let taken =
                        alike.iter().map(|(entry, _)| *entry).map(fits).take_while(|fits| *fits).count();
                    if taken > 1 {
                        self.footprint.runs += if first.run().is_none() { run.heap_bytes() } else { 0 };
                        folds.push((rank, taken - 1, alike[taken - 1].0.place().revision, Arc::new(run)));
                    }
                    (rank, alike) = (rank + taken, &alike[taken..]);
                }
                rank += alike.len();
            }
        }
        let before = self.history.len();
        for (rank, surplus, revision, run) in folds.into_iter().rev() {
            self.history.remove_before(At { key: &run.key.slice, revision }, surplus);
            self.history.replace_keys(rank, 1, |_, _| Some(ByKey::Run(run.clone())));
        }
        before - self.history.len()
    }
}
