//! Removes compacted revisions from the file, at a cost in proportion to their size.
//!
//! **A key's rows must go oldest first.** At its start, etcd takes a key's version from its oldest row, and counts the
//! later rows. A gap would make it write wrong versions, and a missing tombstone would bring the key back.
//!
//! So a sweep goes through the revisions in order, up to the compaction at which it began. Any row on its way has
//! replaced its predecessor by then, so the sweep has already removed that predecessor. This also holds for rows that
//! later compactions report.
use crate::{Edit, KEY_BUCKET, Transaction, leaves::Pass, row_set::RowSet};
use bytes::Bytes;
use std::io;

/// The bytes that may be rewritten for each compacted byte. A sweep rewrites the data at most once, so it ends when
/// the new garbage is about the data divided by this.
const REWRITE_RATIO: i64 = 3;
/// Smaller steps would spend most of their credit on branches.
const CREDIT_MIN: u64 = 128 << 10;
/// A row takes about this much heap while it is edited, beside its own bytes.
pub const ROW_HEAP_BYTES: u64 = 256;
/// Within these bounds, a step may take as much heap as it may write.
const STEP_ROWS_MIN: usize = 1 << 12;
const STEP_ROWS_MAX: usize = 1 << 16;

/// The key of a row in [`KEY_BUCKET`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowId {
    pub revision: i64,
    pub sub_revision: u32,
    pub is_tombstone: bool,
}

impl RowId {
    pub fn from_key(key: &[u8]) -> Option<RowId> {
        let (revision, rest) = key.split_first_chunk()?;
        let (sub_revision, mark) = rest.strip_prefix(b"_")?.split_first_chunk()?;
        let (revision, sub_revision) =
            (i64::from_be_bytes(*revision), u64::from_be_bytes(*sub_revision).try_into().ok()?);
        matches!(mark, b"" | b"t").then_some(RowId { revision, sub_revision, is_tombstone: !mark.is_empty() })
    }

    pub fn revisions(self) -> (i64, i64) {
        (self.revision, self.sub_revision.into())
    }

    pub fn key(self) -> Bytes {
        let mark: &[u8] = if self.is_tombstone { b"t" } else { b"" };
        [&self.revision.to_be_bytes()[..], b"_", &u64::from(self.sub_revision).to_be_bytes(), mark]
            .concat()
            .into()
    }
}

#[derive(Debug, Default)]
pub struct Sweep {
    /// The compacted rows that are still in the file.
    dead: RowSet,
    /// The newest compaction whose rows were all reported.
    compacted: i64,
    /// The running sweep has reached `cursor`, and ends with the revision `horizon`.
    cursor: RowId,
    horizon: i64,
    finished: i64,
    /// The bytes that may still be rewritten.
    credit: i64,
    /// The credit does not apply until this compaction has finished.
    forced: i64,
}

/// Progress that counts once its transaction has committed.
#[must_use]
pub struct SweepStep {
    rows: Vec<RowId>,
    written_bytes: u64,
}

impl SweepStep {
    /// The rows that the step has removed.
    pub fn rows(&self) -> &[RowId] {
        &self.rows
    }
}

impl Sweep {
    /// For a file whose `finishedCompactRev` is `finished`.
    pub fn new(finished: i64) -> Sweep {
        Sweep { compacted: finished, horizon: finished, finished, forced: finished, ..Sweep::default() }
    }

    pub fn dead_rows(&self) -> usize {
        self.dead.len()
    }

    /// Reports a compacted row of `bytes` bytes, after the older rows of its key. Even a row that is compacted before
    /// its commit must be written, before the next step: leaving it out would be a gap.
    pub fn add_dead(&mut self, row: RowId, bytes: u32) {
        self.dead.push(row);
        self.credit += REWRITE_RATIO * i64::from(bytes);
    }

    /// Reports that all rows which a compaction at `revision` removes have been reported. Each batch of
    /// [`Sweep::add_dead`] ends with this call, even if `revision` is unchanged.
    pub fn end_compaction(&mut self, revision: i64) {
        self.dead.sort();
        self.compacted = revision;
        self.begin_next();
    }

    /// Removes the rows of the compactions so far at any cost, as `defrag` and a full disk require.
    pub fn force(&mut self) {
        self.forced = self.compacted;
    }

    /// etcd's `finishedCompactRev`: no row that this compaction removes is left.
    pub fn finished_revision(&self) -> i64 {
        self.finished
    }

    pub fn has_work(&self) -> bool {
        self.budget() > 0 && self.ahead().next().is_some()
    }

    /// Removes the next rows, and writes about `bytes_max` for it at most. Call it once in a transaction, which must
    /// leave `scheduledCompactRev` at the newest compaction that has reported a row.
    pub async fn step(&self, transaction: &mut Transaction<'_>, bytes_max: u64) -> io::Result<SweepStep> {
        let (budget, before) = (self.budget().min(bytes_max), transaction.written_bytes);
        let rows_max = ((bytes_max / ROW_HEAP_BYTES) as usize).clamp(STEP_ROWS_MIN, STEP_ROWS_MAX);
        let mut rows = Vec::from_iter(self.ahead().take(if budget > 0 { rows_max } else { 0 }));
        let removed = remove(transaction, &rows, bytes_max.saturating_mul(4), budget).await?;
        rows.truncate(removed);
        Ok(SweepStep { rows, written_bytes: transaction.written_bytes - before })
    }

    /// A step that removes all reported rows. No gap can remain, so the transaction need not add any of them.
    /// Its result takes 16 bytes per row.
    pub async fn complete(
        &self,
        transaction: &mut Transaction<'_>,
        read_bytes_max: u64,
    ) -> io::Result<SweepStep> {
        let rows = Vec::from_iter(self.dead.iter_from(RowId::default()));
        for mut rest in rows.chunks(STEP_ROWS_MIN) {
            while !rest.is_empty() {
                rest = &rest[remove(transaction, rest, read_bytes_max, u64::MAX).await?..];
            }
        }
        Ok(SweepStep { rows, written_bytes: 0 })
    }

    /// Call this after the step's commit, and before any other method.
    pub fn confirm(&mut self, step: SweepStep) {
        if self.finished >= self.forced {
            self.credit -= step.written_bytes as i64;
        }
        if let Some((first, last)) = step.rows.first().zip(step.rows.last()) {
            self.dead.remove(*first, *last);
            // A revision can delete a key and put it again, and a compaction at that revision keeps both rows.
            self.cursor = RowId { revision: last.revision, ..RowId::default() };
        }
        self.begin_next();
        if self.dead_rows() == 0 {
            self.credit = self.credit.min(0);
        }
    }

    fn budget(&self) -> u64 {
        if self.finished < self.forced {
            u64::MAX
        } else {
            self.credit.try_into().ok().filter(|credit| *credit >= CREDIT_MIN).unwrap_or(0)
        }
    }

    fn ahead(&self) -> impl Iterator<Item = RowId> {
        self.dead.iter_from(self.cursor).take_while(|row| row.revision <= self.horizon)
    }

    fn begin_next(&mut self) {
        while self.finished < self.compacted && self.ahead().next().is_none() {
            (self.finished, self.horizon, self.cursor) = (self.horizon, self.compacted, RowId::default());
        }
    }
}

/// Returns how many of the rows it has removed within the limits.
async fn remove(
    transaction: &mut Transaction<'_>,
    rows: &[RowId],
    read_bytes_max: u64,
    written_bytes_max: u64,
) -> io::Result<usize> {
    let edits = Vec::from_iter(rows.iter().map(|row| Edit { key: row.key(), value: None }));
    let mut pass = Pass {
        read_bytes_left: read_bytes_max,
        ..Pass::new(&edits, transaction.written_bytes.saturating_add(written_bytes_max))
    };
    transaction.rewrite(KEY_BUCKET, &mut pass).await?;
    Ok(edits.len() - pass.edits.len())
}
