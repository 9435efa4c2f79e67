//! A member whose disk has lost synced entries, which the protocol rules out.
//!
//! It may have acknowledged them. With its vote a majority could elect a leader that lacks committed entries, so it does
//! not vote until a leader has sent it as many again.
use super::Raft;
use crate::{Note, SeededBug};

impl Raft {
    /// Notices that the log ends before `commit`, which this member knew to be committed or has acknowledged.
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

    /// Notices that the disk has lost entries up to `upto`, which this member may have acknowledged. A log that
    /// reaches as far again came from leaders that had every committed entry.
    pub fn forgot(&mut self, upto: u64) {
        if upto > self.log.last_index().max(self.lost) {
            self.notes.push(Note::LogTailLost { commit: upto, last_index: self.log.last_index() });
            self.lost = upto;
        }
    }

    /// The log is not whole again yet; until then the old log on the disk must stay.
    pub fn lacks_tail(&self) -> bool {
        self.lost > 0
    }

    /// The leader has sent the lost entries again: this member votes again.
    pub(super) fn regain_tail(&mut self) {
        if self.lost > 0 && self.lost <= self.commit.min(self.durability.durable()) {
            self.notes.push(Note::LogTailFound { commit: self.lost });
            (self.lost, self.lost_commit) = (0, 0);
        }
    }
}
