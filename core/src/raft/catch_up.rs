//! Sends a lagging peer evicted entries, which the caller reads back from the WAL.
//!
//! The leader knows their terms, so it finds the peer's position without a read. One read is in flight at a time. If it
//! fails or hangs, the peer gets a snapshot.
use super::{Raft, Role};
use crate::{MemberId, Moment};
use alloc::vec::Vec;
use detcd_proto::raftpb::Entry;

// Not in `Limits`: relative to a setting or a measurement.
/// A read counts as hung after so many election timeouts.
const READ_TIMEOUTS: u64 = 5;

/// A request for committed entries of one term: the entry `first`, and as many up to `last` as fit in `bytes_max`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WalRead {
    pub peer: MemberId,
    pub first: u64,
    pub last: u64,
    pub term: u64,
    pub bytes_max: u64,
}

impl Raft {
    /// Declares that the caller can read back the entries that are evicted from now on.
    pub fn enable_wal_reads(&mut self) {
        self.log.track_evicted();
    }

    /// Declares that the entries up to `index` must not be read back.
    pub fn forget_wal_upto(&mut self, index: u64) {
        let before = self.log.sendable_base();
        self.log.forget_evicted(index);
        self.needs_flush |= self.log.sendable_base() != before;
    }

    /// The WAL should be kept after this index, so that peers which have got a snapshot do not need another.
    pub fn wal_needed_after(&self) -> u64 {
        let (Role::Leader(leader), Some(evicted)) = (&self.role, self.log.evicted()) else { return u64::MAX };
        let positions = leader.progress.values().filter_map(|progress| progress.position_after_snapshot());
        positions.filter(|index| *index >= evicted.floor()).min().unwrap_or(u64::MAX)
    }

    /// The next read, which [`Raft::on_wal_read`] completes.
    pub fn take_wal_read(&mut self) -> Option<WalRead> {
        let (Role::Leader(leader), None) = (&self.role, self.wal_read) else { return None };
        let (evicted, limits) = (self.log.evicted()?, self.settings.limits);
        let waiting =
            leader.progress.iter().filter(|(_, progress)| progress.wants_wal_read(&self.log, limits));
        // A voter may be needed for the quorum. Otherwise the peer that will be done first has priority.
        let (peer, progress) =
            waiting.max_by_key(|(peer, progress)| (self.membership.is_voter(*peer), progress.next))?;
        let term = evicted.term(progress.next).expect("the entry is above the floor");
        let last = evicted.end_of_term(term).min(self.log.base_index());
        let read = WalRead { peer, first: progress.next, last, term, bytes_max: limits.message_bytes };
        self.wal_read = Some((read, self.flushed_at));
        Some(read)
    }

    pub(super) fn give_up_hung_read(&mut self, now: Moment) {
        if self
            .wal_read
            .is_some_and(|(_, since)| now - since >= self.settings.election_timeout.times(READ_TIMEOUTS))
        {
            self.forget_wal_upto(self.log.last_index());
        }
    }

    /// `entries` is empty if the read has failed.
    pub fn on_wal_read(&mut self, entries: Vec<Entry>) {
        let (WalRead { peer, first, last, term, .. }, _) = self.wal_read.take().expect("a read is in flight");
        let is_requested =
            |(entry, index): (&Entry, u64)| (entry.index, entry.term) == (index, term) && index <= last;
        assert!(entries.iter().zip(first..).all(is_requested), "the WAL has returned other entries");
        if first <= self.log.sendable_base() {
            // A purge has overtaken the read.
        } else if entries.is_empty() {
            // Damage hides the rest of its segment, and each further failure would cost a snapshot.
            self.forget_wal_upto(self.log.last_index());
        } else if let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.progress.get_mut(peer)
            && progress.next == first
            && progress.wants_wal_read(&self.log, self.settings.limits)
        {
            let previous_term = self.log.sendable_term(first - 1).expect("the entry is above the floor");
            let append = progress.append(peer, previous_term, entries, self.commit, self.settings.limits);
            self.send(append);
        }
    }
}

crate::saved::saved!(struct WalRead { peer, first, last, term, bytes_max });
