//! Work behind the writes: removing what compactions have made unreadable, and moving values to files.
//!
//! Each turn does a small slice, so that requests have their turn in between. A turn can apply a thousand writes, so a
//! slice of a fixed size would let a backlog grow with the number of writers. So each write also earns a share of the
//! work that is more than itself ([`Limits::upkeep`](crate::Limits)). A walk over the records then ends before the writes
//! have added as many again, and what waits is bounded by what clients can read.
use super::Replica;
use crate::{Moment, SeededBug, store::Holder};

/// Slices in a row would keep a core busy that the requests need. So they pause while clients write.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pacing {
    next_slice: Moment,
    /// Until then, clients count as writing.
    busy_until: Moment,
}

impl Replica {
    /// Does the work that the writes of this turn have earned, and a slice if one is due.
    pub(super) fn continue_upkeep(&mut self, now: Moment) {
        let pause = self.config.upkeep_pause;
        if !self.changes.is_empty() {
            self.pacing.busy_until = now + pause.times(2);
        }
        let has_slice = self.pacing.next_slice <= now;
        if has_slice && now < self.pacing.busy_until {
            self.pacing.next_slice = now + pause;
        }
        self.continue_compaction(now, has_slice);
        self.continue_relocation(has_slice);
    }

    /// Removes a slice of the records that compactions have made unreadable, and answers clients that wait for the end.
    fn continue_compaction(&mut self, now: Moment, has_slice: bool) {
        if self.state.store.is_compacting() {
            self.compact_slice(now, has_slice);
        }
        let done = self.state.store.compacted_physically();
        let mut at = 0;
        while let Some((bound, ..)) = self.compactions.get(at) {
            if *bound <= done {
                let (_, ticket, outcome) = self.compactions.remove(at);
                self.reply(ticket, outcome);
            } else {
                at += 1;
            }
        }
    }

    fn work_per_write(&self) -> usize {
        if self.config.bugs.has(SeededBug::WritersOutrunCompaction) { 0 } else { self.config.limits.upkeep }
    }

    fn compact_slice(&mut self, now: Moment, has_slice: bool) {
        let limits = self.config.limits;
        if self.compaction_left == 0 && self.compaction_due <= now {
            self.compaction_left = self.config.compaction_batch;
            self.compaction_due = now + self.config.compaction_pause;
        }
        // Neither the batch nor the pause lets writers outrun a compaction.
        let written: usize = self.changes.iter().map(|change| change.record.visits()).sum();
        let earned = written.saturating_mul(self.work_per_write());
        self.compaction_left = self.compaction_left.saturating_add(earned);
        let mut slice =
            self.compaction_left.min(earned.max(if has_slice { limits.compaction_slice } else { 0 }));
        if slice == 0 {
            return;
        }
        self.compaction_left -= slice;
        // Reads do not see what a slice removes. Publishing each would only make the next one copy what it touches.
        let records = self.state.store.keyspace().records();
        while slice > 0 && self.state.store.is_compacting() {
            // Visits that writes have earned are never lost: the next compaction gets the rest.
            slice = self.state.store.compact_jointly(slice, limits.compactions_joined).min(earned);
        }
        let is_done = !self.state.store.is_compacting();
        if is_done {
            self.compaction_left = 0;
        }
        self.is_dirty |= is_done;
        let removed = records - self.state.store.keyspace().records();
        let tally = self.state.tally_mut();
        tally.compactions += u64::from(is_done);
        tally.compacted_records += removed as u64;
    }

    /// When the next slice of a compaction or a relocation is due.
    pub(super) fn upkeep_due(&self, now: Moment) -> Option<Moment> {
        let (store, now) = (&self.state.store, now.max(self.pacing.next_slice));
        let is_relocating = store.is_relocating(Holder::Checkpoint) || store.is_relocating(Holder::Spill);
        if is_relocating || store.is_compacting() && self.compaction_left > 0 {
            return Some(now);
        }
        store.is_compacting().then_some(self.compaction_due.max(now))
    }
}

crate::saved::saved!(struct Pacing { next_slice, busy_until });
