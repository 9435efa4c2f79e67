//! Background work: removing compacted records, and relocating values to mmapped files.
//!
//! The replica does as much as the turn's [`Pace`](crate::Pace) allows, and reports the remaining work as a
//! [`Backlog`].
use super::{CheckpointBacklog, Replica};
use crate::{
    Moment,
    store::{ColdRecords, Keyspace, RecordList, WriteStats},
};

/// The outstanding background work, from which the pacer schedules the next turn's share.
#[derive(Clone, Copy, Debug)]
pub struct Backlog<'a> {
    pub keyspace: &'a Keyspace,
    /// The amount of data written to the keyspace in the last turn.
    pub last_turn_writes: WriteStats,
    pub is_compacting: bool,

    /// The log growth since the newest checkpoint, or `None` while no checkpoint can start.
    pub checkpoint: Option<CheckpointBacklog>,
}

impl Replica {
    pub fn backlog(&self) -> Backlog<'_> {
        let store = &self.state.store;
        Backlog {
            keyspace: store.keyspace(),
            last_turn_writes: self.last_turn_writes,
            is_compacting: store.is_compacting() && !self.is_bootstrapping,

            checkpoint: self.checkpoint_backlog(),
        }
    }

    /// See [`Store::relocate`](crate::store::Store::relocate). It changes the outcome of no turn.
    pub fn relocate(&mut self, cold: &mut ColdRecords, count: usize, keeps_live_on_heap: bool) {
        self.state.store.relocate(cold, count, keeps_live_on_heap);
    }

    /// See [`Store::take_removed`](crate::store::Store::take_removed).
    pub fn take_removed(&mut self, view: &Keyspace) -> RecordList {
        self.state.store.take_removed(view)
    }

    pub(super) fn run_background_work(&mut self, now: Moment, written: WriteStats) {
        if self.legacy_pacer.is_some() {
            self.run_legacy_background_work(now, written);
        } else {
            let visits = self.pace.compaction_visits;
            self.compact(visits, visits);
            self.is_dirty |= (visits > 0 || self.config.has_live_backend) && self.pace.publishes_relocation;
            self.continue_relocation(self.pace.relocation_visits, written, self.pace.publishes_relocation);
        }
        self.reply_to_compactions();
    }

    /// Removes compacted records, visiting at most `visits` records. If a compaction pass finishes early, at most
    /// `carry_over_max` of the unused budget goes to the next pass.
    pub(super) fn compact(&mut self, mut visits: usize, carry_over_max: usize) {
        let store = &mut self.state.store;
        if visits == 0 || !store.is_compacting() {
            return;
        }
        let records = store.keyspace().record_count();
        while visits > 0 && store.is_compacting() {
            visits =
                store.compact_merged(visits, self.config.limits.store.compactions_joined).min(carry_over_max);
        }
        let (is_done, removed) = (!store.is_compacting(), records - store.keyspace().record_count());
        // Publish only when the compaction is done. Reads cannot see the removed records anyway, and each published
        // view would force the next slice to copy the tree nodes that it modifies.
        self.is_dirty |= is_done;
        let tally = self.state.tally_mut();
        tally.compactions += u64::from(is_done);
        tally.compacted_records += removed as u64;
    }

    /// Responds to the clients that wait for a physical compaction, once its result is visible to reads.
    fn reply_to_compactions(&mut self) {
        if self.compaction_waiters.is_empty() {
            return;
        }
        let compacted_revision = self.state.fully_applied().0.physical_compact_revision();
        let ended = self.compaction_waiters.extract_if(.., |(bound, ..)| *bound <= compacted_revision);
        self.replies.extend(ended.map(|(_, ticket, outcome)| (ticket, outcome)));
    }
}
