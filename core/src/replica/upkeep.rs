//! Background work: removing what compactions have made unreadable, and moving values to files.
//!
//! The replica does as much as the turn's [`Pace`](crate::Pace) says, and reports what is left as a [`Backlog`].
use super::{CheckpointBacklog, Replica};
use crate::{
    Moment,
    store::{Holder, Keyspace, Written},
};

/// The facts from which the pacer decides.
#[derive(Clone, Copy, Debug)]
pub struct Backlog<'a> {
    pub keyspace: &'a Keyspace,
    /// The writes of the last turn.
    pub written: Written,
    pub is_compacting: bool,
    /// The file to which values are moving.
    pub relocating: Option<Holder>,
    /// `None` while no checkpoint can begin.
    pub checkpoint: Option<CheckpointBacklog>,
    /// The size of the records that no file has, in bytes. `None` while no spill file can begin.
    pub hot_bytes: Option<u64>,
    pub is_over_hot_budget: bool,
}

impl Replica {
    pub(crate) fn backlog(&self) -> Backlog<'_> {
        let store = &self.state.store;
        Backlog {
            keyspace: store.keyspace(),
            written: self.written,
            is_compacting: store.is_compacting() && !self.is_founding,
            relocating: self.relocating(),
            checkpoint: self.checkpoint_backlog(),
            hot_bytes: self.spillable_bytes(),
            is_over_hot_budget: self.is_over_hot_budget(),
        }
    }

    pub(super) fn continue_upkeep(&mut self, now: Moment, written: Written) {
        if self.old_pacer.is_some() {
            self.old_upkeep(now, written);
        } else {
            let visits = self.pace.compaction_visits;
            self.compact(visits, visits);
            self.is_dirty |= visits > 0 && self.pace.publishes_relocation;
            self.continue_relocation(self.pace.relocation_visits, written, self.pace.publishes_relocation);
        }
        self.reply_to_compactions();
    }

    /// Removes a slice of the records that compactions have made unreadable. If a walk ends before `visits` are used, the
    /// next walk gets at most `carried` of the rest.
    pub(super) fn compact(&mut self, mut visits: usize, carried: usize) {
        let store = &mut self.state.store;
        if visits == 0 || !store.is_compacting() {
            return;
        }
        let records = store.keyspace().records();
        while visits > 0 && store.is_compacting() {
            visits = store.compact_jointly(visits, self.config.limits.compactions_joined).min(carried);
        }
        let (is_done, removed) = (!store.is_compacting(), records - store.keyspace().records());
        // Reads do not see what a slice removes. Publishing each slice would only make the next copy what it touches.
        self.is_dirty |= is_done;
        let tally = self.state.tally_mut();
        tally.compactions += u64::from(is_done);
        tally.compacted_records += removed as u64;
    }

    /// Answers the clients that wait for a physical compaction, once a view can show it.
    fn reply_to_compactions(&mut self) {
        if self.compactions.is_empty() {
            return;
        }
        let done = self.state.complete().0.compacted_physically();
        let ended = self.compactions.extract_if(.., |(bound, ..)| *bound <= done);
        self.replies.extend(ended.map(|(_, ticket, outcome)| (ticket, outcome)));
    }
}
