//! An immutable snapshot of the keyspace, and all its read operations.
use super::{
    Record, RecordRef,
    change_log::{ChangeLog, Changes},
    compactions::Compactions,
    footprint::{ADD, Footprint, SUBTRACT},
    order::{ByKey, KeyRevision},
    tree::{Counted, Iter, Key as _, Probe, Tree},
};
use crate::{
    ClientError, SeededBugs,
    key::{End, KeyRange},
    seeded,
};
use alloc::{borrow::Cow, sync::Arc};
use core::fmt;

/// The keys with their history. Clones are cheap and share all data.
///
/// `at` is always a main revision; 0 or less means the current revision. Only [`Keyspace::check_readable`] rejects a
/// compacted or future revision. Below the compaction revision, the other methods use whichever records remain.
#[derive(Clone)]
pub struct Keyspace {
    /// Every version of every key, ordered by key, then revision. The tree keeps a count of the live versions.
    pub(super) history: Tree<ByKey, VersionState>,
    pub(super) change_log: ChangeLog,
    pub(super) revision: i64,
    pub(super) compact_revision: i64,
    pub(super) bytes: u64,
    pub(super) footprint: Footprint,
    pub(super) live_bytes: u64,
    pub(super) compactions: Arc<Compactions>,
    pub(super) bugs: SeededBugs,
}

/// Whether a version is its key's current value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VersionState {
    Live,
    /// A superseded version, or a tombstone.
    NotLive,
}

impl Counted for VersionState {
    fn is_counted(&self) -> bool {
        *self == VersionState::Live
    }
}

impl Default for Keyspace {
    fn default() -> Self {
        Keyspace {
            history: Tree::new(),
            change_log: ChangeLog::default(),
            revision: 1,
            compact_revision: -1,
            bytes: 0,
            footprint: Footprint::default(),
            live_bytes: 0,
            compactions: Arc::default(),
            bugs: SeededBugs::NONE,
        }
    }
}

impl fmt::Debug for Keyspace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Not simulated: debug output, which only failure messages use.
        f.debug_struct("Keyspace")
            .field("revision", &self.revision)
            .field("compacted", &self.compact_revision)
            .field("keys", &self.len())
            .field("records", &self.change_log.len())
            .finish()
    }
}

// Not in `Limits`: simulated inputs fall on both sides.
/// The number of one key's history entries to scan linearly before skipping the rest with a tree search.
const LINEAR_SCAN_MAX: usize = 16;

impl Keyspace {
    /// The revision of the newest change; 1 before the first.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The revision of the last compaction, or -1 if there was none.
    pub fn compact_revision(&self) -> i64 {
        self.compact_revision
    }

    /// The number of live keys.
    pub fn len(&self) -> usize {
        self.history.counted_len()
    }

    /// The number of stored records, including old versions and tombstones.
    pub fn record_count(&self) -> usize {
        self.change_log.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The estimated size of the keyspace in etcd's backend file, in bytes. It depends on this member's compaction
    /// progress, so nothing replicated may depend on it.
    pub fn bytes_total(&self) -> u64 {
        self.bytes
    }

    /// The live keys' share of [`Keyspace::bytes_total`].
    pub fn live_bytes(&self) -> u64 {
        self.live_bytes
    }

    /// [`ClientError::FutureRev`] or [`ClientError::Compacted`] unless clients may read at this revision.
    pub fn check_readable(&self, at: i64) -> Result<(), ClientError> {
        if at > self.revision {
            Err(ClientError::FutureRev)
        } else if at > 0 && at < self.compact_revision {
            Err(ClientError::Compacted)
        } else {
            Ok(())
        }
    }

    pub fn get(&self, key: &[u8], at: i64) -> Option<RecordRef<'_>> {
        match self.is_newest(at) {
            true => self.current(key).map(Cow::Borrowed),
            false => self.version_at(key, at).filter(|record| !record.is_tombstone()),
        }
    }

    /// The key's value at the current revision.
    pub fn current(&self, key: &[u8]) -> Option<&Record> {
        let entry = self.entry_at(KeyRevision { key, revision: (i64::MAX, i64::MAX) })?;
        entry.record().filter(|record| !record.is_tombstone())
    }

    /// Prefetches the tree paths of the first [`PREFETCH_BATCH`](super::tree::PREFETCH_BATCH) `keys` into the CPU
    /// cache. Call it just before reading or writing them.
    pub fn prefetch_keys<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) {
        self.history.prefetch_paths(keys);
    }

    /// The key-value pairs in `range` at revision `at`, sorted by key.
    pub fn range(&self, range: &KeyRange, at: i64) -> RangeIter<'_> {
        RangeIter(if range.is_single() {
            RangeScan::SingleKey(self.get(&range.start, at))
        } else if self.is_newest(at) {
            RangeScan::Newest(self.history.range_counted(range_start(range), range_end(range)))
        } else {
            RangeScan::PastRevision(PastRevision {
                keyspace: self,
                versions: self.history.range(range_start(range), range_end(range)),
                peeked: None,
                at,
            })
        })
    }

    /// The current key-value pairs in `range`, in descending key order.
    pub fn range_backwards(&self, range: &KeyRange) -> RangeIter<'_> {
        RangeIter(RangeScan::Backwards(self.history.range_counted(range_start(range), range_end(range))))
    }

    /// The number of history entries in `range`, which bounds the cost of any scan over it. O(log n).
    pub fn history_entry_count(&self, range: &KeyRange) -> usize {
        self.history.range(range_start(range), range_end(range)).len()
    }

    /// The number of keys that [`Keyspace::range`] yields. Needs no scan of the range if few or no changes followed
    /// `at`.
    pub fn count(&self, range: &KeyRange, at: i64) -> usize {
        let mut counter = RangeCounter::new(self, range, at);
        while counter.step().is_some() {}
        counter.count()
    }

    /// The number of stored changes after revision `at`. O(log n).
    pub fn change_count_after(&self, at: i64) -> usize {
        self.change_log_after(at).len()
    }

    fn change_log_after(&self, at: i64) -> Changes<'_> {
        self.change_log.since((at, i64::MAX))
    }

    /// Samples key-value pairs evenly from `range` at revision `at`, each weighted by the number of pairs that it
    /// represents. Costs `samples` searches, and at least one. Covers only the first `limit` pairs, or the first
    /// `limit` stored versions if `at` is in the past.
    pub fn sample(
        &self,
        range: &KeyRange,
        at: i64,
        limit: usize,
        samples: usize,
    ) -> impl Iterator<Item = (RecordRef<'_>, usize)> {
        let is_newest = self.is_newest(at);
        let mut versions = match is_newest {
            true => self.history.range_counted(range_start(range), range_end(range)),
            false => self.history.range(range_start(range), range_end(range)),
        };
        let len = versions.len().min(limit);
        // For a single key, the only sample is the version that a read returns.
        let single = range.is_single().then(|| self.get(&range.start, at)).flatten();
        let stride = len.div_ceil(samples.max(1)).max(1);
        let strides = if range.is_single() { 0 } else { len.div_ceil(stride) };
        let mut consumed = 0;
        let strided_samples = (0..strides).filter_map(move |nth| {
            // Vary the offset within each stride: a fixed offset could hit an invisible version of every key.
            let weight = stride.min(len - nth * stride);
            let position = nth * stride + fibonacci_hash(nth) % weight;
            // Not simulated: a position beyond the versions; every position is below `len`.
            let (entry, _) = versions.nth(position - consumed)?;
            consumed = position + 1;
            let is_in_entry =
                |record: &RecordRef<'_>| entry.revisions().any(|revision| revision == record.revision());
            let visible = if is_newest {
                entry.record().map(Cow::Borrowed)
            } else {
                self.get(entry.bytes(), at).filter(is_in_entry)
            };
            Some((visible?, weight))
        });
        single.map(|record| (record, 1)).into_iter().chain(strided_samples)
    }

    /// Every change since revision `from`, in order. `from` is clamped to [`Keyspace::compact_revision`], so callers
    /// must check for compaction first.
    pub fn changes(&self, from: i64) -> impl Iterator<Item = RecordRef<'_>> {
        let changes = self.change_log.since((from.max(self.compact_revision), i64::MIN));
        // If the compaction revision changed a key twice, hide the first change: it may or may not be removed yet.
        let visible = |record: &RecordRef<'_>| {
            record.mod_revision() != self.compact_revision
                || self.survives_compaction(record, self.compact_revision)
        };
        changes.filter(visible)
    }

    /// The number of changes at the revision of the last compaction.
    pub fn change_count_at_compact_revision(&self) -> usize {
        self.change_log.between((self.compact_revision, i64::MIN)..(self.compact_revision, i64::MAX)).len()
    }

    /// The key's value before this change's revision, unless it had none or that revision is compacted. As in etcd, a
    /// put that creates its key has no previous value, even if the same revision deleted the key first.
    pub fn prev(&self, record: &Record) -> Option<RecordRef<'_>> {
        let before = record.mod_revision() - 1;
        let creates_key = !record.is_tombstone() && record.create_revision() == record.mod_revision();
        if creates_key || before < self.compact_revision {
            return None;
        }
        self.version_at(record.key(), before).filter(|record| !record.is_tombstone())
    }

    /// The newest version of a key, tombstones included, up to this main revision.
    pub(super) fn version_at(&self, key: &[u8], main: i64) -> Option<RecordRef<'_>> {
        self.version_upto(key, (main, i64::MAX))
    }

    fn version_upto(&self, key: &[u8], revision: (i64, i64)) -> Option<RecordRef<'_>> {
        self.record_upto(self.entry_at(KeyRevision { key, revision })?, revision)
    }

    /// Whether a compaction at revision `bound` keeps this record: it is newer than `bound`, or its key's newest
    /// version at `bound`. Tombstones older than `bound` are never kept.
    pub(super) fn survives_compaction(&self, record: &Record, bound: i64) -> bool {
        let at = KeyRevision { key: record.key(), revision: (bound, i64::MAX) };
        record.mod_revision() > bound
            || (!record.is_tombstone() || record.mod_revision() == bound)
                && self.entry_at(at).and_then(|entry| entry.revision_upto(at.revision))
                    == Some(record.revision())
    }

    /// Adds the newest record of the change log to the history.
    pub(super) fn index(&mut self, record: &Record) {
        let version = if record.is_tombstone() { VersionState::NotLive } else { VersionState::Live };
        let shape = record.shape();
        self.history.insert_and_edit_previous(ByKey::Single(record.clone()), version, |before, version| {
            if let (ByKey::Single(before), VersionState::Live) = (before, *version)
                && before.key() == record.key()
            {
                *version = VersionState::NotLive;
                let superseded = before.shape();
                self.live_bytes -= superseded.stored_len();
                self.footprint.count_live(SUBTRACT, &superseded);
            }
        });
        let len = self.footprint.count_record(ADD, &shape);
        if version == VersionState::Live {
            self.live_bytes += len;
            self.footprint.count_live(ADD, &shape);
        }
        self.bytes += len;
    }

    /// Whether a read at revision `at` sees the current state.
    pub fn is_newest(&self, at: i64) -> bool {
        at <= 0 || at >= self.revision
    }
}

/// A deterministic pseudo-random hash of `number` (Fibonacci hashing with an xor-shift).
pub(super) fn fibonacci_hash(number: usize) -> usize {
    let mixed = (number as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    ((mixed ^ mixed >> 29).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 33) as usize
}

/// The tree position just before the first key in `range`.
fn range_start(range: &KeyRange) -> impl Probe<ByKey> {
    KeyRevision { key: &range.start, revision: (i64::MIN, i64::MIN) }
}

/// The tree position just after the last key in `range`.
fn range_end(range: &KeyRange) -> impl Probe<ByKey> {
    match &range.end {
        End::Single => UpperBound(Some(KeyRevision { key: &range.start, revision: (i64::MAX, i64::MAX) })),
        End::Before(end) => UpperBound(Some(KeyRevision { key: end, revision: (i64::MIN, i64::MIN) })),
        End::Open => UpperBound(None),
    }
}

/// The upper bound of a range scan. `None` is the end of the tree.
struct UpperBound<'a>(Option<KeyRevision<'a>>);

impl Probe<ByKey> for UpperBound<'_> {
    fn is_after(&self, version: &ByKey) -> bool {
        self.0.is_none_or(|at| at.is_after(version))
    }
    fn bytes(&self) -> Option<&[u8]> {
        self.0.as_ref().and_then(Probe::bytes)
    }
}

/// Iterates over the key-value pairs of a range at one revision, in key order.
pub struct RangeIter<'a>(RangeScan<'a>);

enum RangeScan<'a> {
    SingleKey(Option<RecordRef<'a>>),
    Newest(Iter<'a, ByKey, VersionState>),
    Backwards(Iter<'a, ByKey, VersionState>),
    PastRevision(PastRevision<'a>),
}

impl<'a> RangeIter<'a> {
    /// Advances by one key in O(log n). Returns the key's record, if it was live at the revision, and the number of
    /// records visited. In contrast, `next` may skip any number of keys that were not live.
    #[inline]
    pub fn next_key(&mut self) -> Option<(Option<RecordRef<'a>>, usize)> {
        let pair = match &mut self.0 {
            RangeScan::SingleKey(record) => record.take()?,
            // Not simulated: a run instead of a record, in either direction; only superseded versions are folded.
            RangeScan::Newest(versions) => Cow::Borrowed(versions.next()?.0.record()?),
            RangeScan::Backwards(versions) => Cow::Borrowed(versions.next_back()?.0.record()?),
            RangeScan::PastRevision(past) => return past.next_key(),
        };
        Some((Some(pair), 1))
    }

    /// An upper bound of the number of keys left.
    pub fn keys_max(&self) -> usize {
        match &self.0 {
            RangeScan::SingleKey(record) => usize::from(record.is_some()),
            RangeScan::Newest(versions) | RangeScan::Backwards(versions) => versions.len(),
            RangeScan::PastRevision(past) => past.versions_left(),
        }
    }
}

impl<'a> Iterator for RangeIter<'a> {
    type Item = RecordRef<'a>;

    fn next(&mut self) -> Option<RecordRef<'a>> {
        loop {
            if let (Some(pair), _) = self.next_key()? {
                return Some(pair);
            }
        }
    }
}

/// Computes [`Keyspace::count`] incrementally.
pub struct RangeCounter<'a> {
    count: usize,
    remaining_work: RemainingWork<'a>,
}

enum RemainingWork<'a> {
    Nothing,
    RangeIter(RangeIter<'a>),
    /// Starts from the current key count and undoes the changes after revision `at`.
    UndoChanges {
        keyspace: &'a Keyspace,
        range: &'a KeyRange,
        at: i64,
        later: Changes<'a>,
    },
}

impl<'a> RangeCounter<'a> {
    pub fn new(keyspace: &'a Keyspace, range: &'a KeyRange, at: i64) -> RangeCounter<'a> {
        if range.is_single() {
            return RangeCounter {
                count: keyspace.get(&range.start, at).iter().count(),
                remaining_work: RemainingWork::Nothing,
            };
        }
        let count = keyspace.history.count_range(range_start(range), range_end(range));
        if keyspace.is_newest(at) {
            return RangeCounter { count, remaining_work: RemainingWork::Nothing };
        }
        let later = keyspace.change_log_after(seeded!(at, keyspace.bugs, PastCountOffByOne = at + 1));
        if later.len() >= keyspace.history_entry_count(range) {
            return RangeCounter {
                count: 0,
                remaining_work: RemainingWork::RangeIter(keyspace.range(range, at)),
            };
        }
        RangeCounter { count, remaining_work: RemainingWork::UndoChanges { keyspace, range, at, later } }
    }

    /// Does O(log n) work and returns the number of records visited, or `None` when the count is complete.
    pub fn step(&mut self) -> Option<usize> {
        match &mut self.remaining_work {
            RemainingWork::Nothing => None,
            RemainingWork::RangeIter(pairs) => {
                let (pair, visits) = pairs.next_key()?;
                self.count += usize::from(pair.is_some());
                Some(visits)
            }
            RemainingWork::UndoChanges { keyspace, range, at, later } => {
                let change = later.next()?;
                // Undo each key once, at its first change after `at`. An update of a key created after `at` cannot be
                // that change, so it needs no search.
                if !range.contains(change.key()) || (change.version() > 1 && change.create_revision() > *at) {
                    return Some(1);
                }
                let (main, sub) = change.revision();
                let earlier = keyspace.version_upto(change.key(), (main, sub - 1));
                if earlier.as_ref().is_none_or(|earlier| earlier.mod_revision() <= *at) {
                    self.count += usize::from(earlier.is_some_and(|earlier| !earlier.is_tombstone()));
                    self.count -= usize::from(keyspace.current(change.key()).is_some());
                }
                Some(3)
            }
        }
    }

    pub fn count(&self) -> usize {
        self.count
    }
}

struct PastRevision<'a> {
    keyspace: &'a Keyspace,
    versions: Iter<'a, ByKey, VersionState>,
    /// The first version of the next key, if it was read already.
    peeked: Option<&'a ByKey>,
    at: i64,
}

impl<'a> PastRevision<'a> {
    fn next_key(&mut self) -> Option<(Option<RecordRef<'a>>, usize)> {
        let left = self.versions_left();
        let first = self.peeked.take().or_else(|| self.next_version())?;
        let found = self.newest_of_key(first).filter(|record| !record.is_tombstone());
        Some((found, (left - self.versions_left()).min(LINEAR_SCAN_MAX + 2)))
    }

    fn versions_left(&self) -> usize {
        self.versions.len() + usize::from(self.peeked.is_some())
    }

    fn next_version(&mut self) -> Option<&'a ByKey> {
        self.versions.next().map(|(entry, _)| entry)
    }

    /// Returns the newest version of `first`'s key at revision `self.at`, and advances the scan to the next key.
    fn newest_of_key(&mut self, first: &'a ByKey) -> Option<RecordRef<'a>> {
        let key = first.bytes();
        let mut found = None;
        let mut version = Some(first);
        for _ in 0..LINEAR_SCAN_MAX {
            match version {
                Some(entry) if entry.bytes() == key => {
                    if entry.key_revision().revision.0 <= self.at {
                        found = Some(entry);
                    }
                }
                next_key => {
                    self.peeked = next_key;
                    return self.keyspace.record_upto(found?, (self.at, i64::MAX));
                }
            }
            version = self.next_version();
        }
        self.versions.skip_to(KeyRevision { key, revision: (i64::MAX, i64::MAX) });
        self.peeked = version.filter(|entry| entry.bytes() != key);
        if self.peeked.is_some() {
            // The key's versions ended exactly at the scan limit, so `skip_to` skipped nothing.
            return self.keyspace.record_upto(found?, (self.at, i64::MAX));
        }
        self.keyspace.version_at(key, self.at)
    }
}
