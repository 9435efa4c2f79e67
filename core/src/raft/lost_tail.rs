//! Handles a member whose disk has lost fsynced entries, which Raft assumes never happens.
//!
//! The member may have acked the lost entries, so its vote could elect a leader that lacks committed entries. It
//! therefore does not vote until a leader has refilled its log to the previous length.
use super::Raft;
use crate::{Note, SeededBug};

impl Raft {
    /// Suspends voting if the log ends before `commit`, an index that this member had acked or knew to be committed.
    pub(super) fn miss_tail(&mut self, commit: u64) {
        let last_index = self.log.last_index();
        if commit <= last_index || commit <= self.lost_commit {
            return;
        }
        if commit > self.lost {
            self.notes.push(Note::LogTailLost { commit, last_index });
        }
        if !self.bugs.has(SeededBug::LostTailStillVotes) {
            (self.lost, self.lost_commit) = (self.lost.max(commit), commit);
        }
    }

    /// Suspends voting because the disk lost entries up to `upto`, which this member may have acked. Voting is safe
    /// once the log is that long again, since the new entries come from leaders that had every committed entry.
    pub fn forgot(&mut self, upto: u64) {
        if upto > self.log.last_index().max(self.lost) {
            self.notes.push(Note::LogTailLost { commit: upto, last_index: self.log.last_index() });
            self.lost = upto;
        }
    }

    /// Whether entries lost from disk are still missing. The old WAL files must be kept while they are.
    pub fn lacks_tail(&self) -> bool {
        self.lost > 0
    }

    /// Resumes voting once the entries lost from disk are committed and durable again.
    pub(super) fn regain_tail(&mut self) {
        if self.lost > 0 && self.lost <= self.commit.min(self.durability.durable()) {
            self.notes.push(Note::LogTailFound { commit: self.lost });
            (self.lost, self.lost_commit) = (0, 0);
        }
    }
}
