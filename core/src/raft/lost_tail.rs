//! Handles a member whose disk has lost fsynced entries, which Raft assumes never happens.
//!
//! The member may have acked the lost entries, so its vote could elect a leader that lacks committed entries. It
//! therefore does not vote until a leader has refilled its log to the previous length.
use super::Raft;
use crate::{Note, seeded};

impl Raft {
    /// Suspends voting if the log ends before `commit`, an index that this member had acked or knew to be committed.
    pub(super) fn detect_lost_tail(&mut self, commit: u64) {
        let last_index = self.log.last_index();
        if commit <= last_index || commit <= self.lost_commit_index {
            return;
        }
        if commit > self.lost_tail_index {
            self.notes.push(Note::LogTailLost { commit, last_index });
        }
        seeded!(
            (self.lost_tail_index, self.lost_commit_index) = (self.lost_tail_index.max(commit), commit),
            self.bugs,
            LostTailStillVotes = ()
        );
    }

    /// Suspends voting because the disk lost entries up to `upto`, which this member may have acked. Voting is safe
    /// once the log is that long again, since the new entries come from leaders that had every committed entry.
    pub fn record_lost_tail(&mut self, upto: u64) {
        if upto > self.log.last_index().max(self.lost_tail_index) {
            self.notes.push(Note::LogTailLost { commit: upto, last_index: self.log.last_index() });
            self.lost_tail_index = upto;
        }
    }

    /// Whether entries lost from disk are still missing. The old WAL files must be kept while they are.
    pub fn has_lost_tail(&self) -> bool {
        self.lost_tail_index > 0
    }

    /// Resumes voting once the entries lost from disk are committed and durable again.
    pub(super) fn clear_lost_tail_if_recovered(&mut self) {
        if self.lost_tail_index > 0
            && self.lost_tail_index <= self.commit.min(self.durability.durable_index())
        {
            self.notes.push(Note::LogTailFound { commit: self.lost_tail_index });
            (self.lost_tail_index, self.lost_commit_index) = (0, 0);
        }
    }
}
