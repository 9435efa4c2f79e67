//! Folds superseded versions of a key into one history entry, a run: 3 to 6 bytes per version instead of 36.
//!
//! A run stores only revisions; the records are in the change log. Compaction removes a key's versions oldest first,
//! and leaves a run unchanged until its last version is removed. So a revision that is missing from the change log is
//! compacted.
use super::{
    Keyspace, Record, RecordRef,
    header::SharedKey,
    keyspace::VersionState,
    order::{ByKey, KeyRevision},
    tree::Key as _,
};
use crate::varint;
use alloc::{borrow::Cow, sync::Arc, vec::Vec};
use core::ops::Range;
use prost::encoding::{encode_varint, encoded_len_varint};
use triomphe::ThinArc;

// Not in `Limits` (3 constants): a memory layout that simulated data exceeds.
/// The minimum number of history entries to fold into a run. Folding fewer would save no memory.
pub(super) const FOLD_ENTRIES_MIN: usize = 6;
const ENCODED_REVISIONS_BYTES: usize = 54;
/// A read of an old version scans its run, so a run has at most this many bytes of earlier revisions.
const EARLIER_BYTES_MAX: usize = 8 * ENCODED_REVISIONS_BYTES;

/// The revisions of consecutive superseded versions of one key.
///
/// It is sized like a tree node on purpose. Runs are allocated while hot records are freed, and in the records' size
/// class each run would pin an allocator page, doubling the resident memory.
#[derive(Clone, Debug)]
pub(super) struct VersionRun {
    pub key: SharedKey,
    /// Whether the key was allocated for this run instead of being shared with a record.
    pub owns_key: bool,
    /// Two varints per version: the delta from the previous main revision, and the sub-revision.
    encoded_revisions: [u8; ENCODED_REVISIONS_BYTES],
    len: u8,
    /// The revisions that have overflowed from `encoded_revisions`.
    pub earlier: Option<ThinArc<(), u8>>,
    last_main_revision: i64,
}

impl VersionRun {
    /// An empty run for the key of this record.
    pub fn new(record: &Record) -> VersionRun {
        let key = record
            .shared_key()
            .cloned()
            .unwrap_or_else(|| SharedKey::from_header_and_slice((), record.key()));
        VersionRun {
            key,
            owns_key: !record.has_shared_key(),
            encoded_revisions: [0; ENCODED_REVISIONS_BYTES],
            len: 0,
            earlier: None,
            last_main_revision: 0,
        }
    }

    /// Appends a revision. Returns false if the run is full.
    pub fn push(&mut self, (main, sub): (i64, i64)) -> bool {
        let numbers = [(main - self.last_main_revision) as u64, sub as u64];
        let len: usize = numbers.into_iter().map(encoded_len_varint).sum();
        if usize::from(self.len) + len > ENCODED_REVISIONS_BYTES {
            let [earlier, latest] = self.encoded();
            if earlier.len() + latest.len() > EARLIER_BYTES_MAX {
                return false;
            }
            (self.earlier, self.len) =
                (Some(ThinArc::from_header_and_slice((), &[earlier, latest].concat())), 0);
        }
        let mut spare = &mut self.encoded_revisions[self.len.into()..];
        numbers.into_iter().for_each(|number| encode_varint(number, &mut spare));
        (self.len, self.last_main_revision) = (self.len + len as u8, main);
        true
    }

    fn encoded(&self) -> [&[u8]; 2] {
        [self.earlier.as_ref().map_or(&[], |bytes| &bytes.slice), &self.encoded_revisions[..self.len.into()]]
    }

    pub fn first_revision(&self) -> (i64, i64) {
        self.revisions().next().expect("a run has versions")
    }

    pub fn has_revision_after(&self, revision: (i64, i64)) -> bool {
        self.last_main_revision > revision.0 || self.revisions().any(|other| other > revision)
    }

    pub fn revisions(&self) -> impl Iterator<Item = (i64, i64)> {
        let ([mut rest, mut latest], mut main) = (self.encoded(), 0);
        core::iter::from_fn(move || {
            if rest.is_empty() {
                rest = core::mem::take(&mut latest);
            }
            main += varint::take(&mut rest)? as i64;
            // Not simulated: a main revision without its sub revision; they are encoded in pairs.
            Some((main, varint::take(&mut rest)? as i64))
        })
    }
}

impl Keyspace {
    /// The history entry that holds the newest version of `at.key` at or before `at.revision`.
    #[inline]
    pub(super) fn entry_at(&self, at: KeyRevision<'_>) -> Option<&ByKey> {
        self.history.floor(at).map(|(entry, _)| entry).filter(|entry| entry.bytes() == at.key)
    }

    /// The newest record of `entry` at or before revision `upto`, which must not precede the entry's first revision.
    #[inline]
    pub(super) fn record_upto<'a>(&'a self, entry: &'a ByKey, upto: (i64, i64)) -> Option<RecordRef<'a>> {
        // Not simulated: a run that begins after `upto`; the callers pass an entry at or before it.
        entry.record().map(Cow::Borrowed).or_else(|| self.change_log.get(entry.revision_upto(upto)?))
    }

    /// Folds superseded versions in and just before `ranks` into runs. Returns by how many entries the history shrank.
    pub(super) fn fold_old_versions(&mut self, ranks: Range<usize>) -> usize {
        if self.history.len() < self.len() + FOLD_ENTRIES_MIN {
            return 0;
        }
        let mut rank = ranks.start.saturating_sub(FOLD_ENTRIES_MIN);
        let entries: Vec<_> = self.history.range_by_rank(rank..ranks.end).collect();
        let mut folds = Vec::new();
        for old_versions in
            entries.chunk_by(|(_, a), (_, b)| (**a, **b) == (VersionState::NotLive, VersionState::NotLive))
        {
            // Skip the key comparisons if there are too few superseded versions to fold.
            if old_versions.len() < FOLD_ENTRIES_MIN {
                rank += old_versions.len();
                continue;
            }
            for mut same_key in
                old_versions.chunk_by(|(a, _), (b, _)| b.as_run().is_none() && a.bytes() == b.bytes())
            {
                while let [(first, _), .., (ByKey::Single(last), _)] = same_key
                    && same_key.len() >= FOLD_ENTRIES_MIN
                {
                    let mut run = first.as_run().cloned().unwrap_or_else(|| VersionRun::new(last));
                    let fits =
                        |entry: &ByKey| entry.record().is_none_or(|record| run.push(record.revision()));
                    let folded_count =
                        same_key.iter().map(|(entry, _)| *entry).map(fits).take_while(|fits| *fits).count();
                    if folded_count > 1 {
                        self.footprint.run_bytes +=
                            run.heap_bytes() - first.as_run().map_or(0, VersionRun::heap_bytes);
                        folds.push((
                            rank,
                            folded_count - 1,
                            same_key[folded_count - 1].0.key_revision().revision,
                            Arc::new(run),
                        ));
                    }
                    (rank, same_key) = (rank + folded_count, &same_key[folded_count..]);
                }
                rank += same_key.len();
            }
        }
        let len_before = self.history.len();
        for (rank, surplus, revision, run) in folds.into_iter().rev() {
            self.history.remove_before(KeyRevision { key: &run.key.slice, revision }, surplus);
            self.history.replace_keys(rank, 1, |_, _| Some(ByKey::Run(run.clone())));
        }
        len_before - self.history.len()
    }
}
