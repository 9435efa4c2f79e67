//! The part of the log, term and vote that survives power loss, and the messages that must wait for it.
//!
//! There is one write at a time, with all new entries, and term and vote if they changed. The commit index goes along
//! with other writes, and causes one of its own only when it covers a membership change. Two rules follow:
//!
//! * No message leaves while the term and vote that it was made under are not durable. If they change first, the
//!   message is dropped: it spoke for a member of an earlier term.
//! * `durable` is an index that is cut back whenever the log is. A write that finishes after its entries were
//!   replaced therefore counts only for those that still stand.
use super::{Ballot, Log};
use crate::{Moment, SeededBug, SeededBugs};
use alloc::{boxed::Box, collections::VecDeque, vec::Vec};
use detcd_proto::raftpb::{Entry, HardState, Message, SnapshotMetadata};

/// Written as a whole, in this order: the snapshot behind which the log begins anew, entries (they replace those with
/// the same or a higher index; none beside a snapshot), then the hard state. A snapshot without its hard state does
/// not count.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Write {
    /// Consecutive; to be passed to `Raft::persisted`.
    pub number: u64,
    /// A snapshot whose contents are durable already. It voids the log behind its index.
    pub restored: Option<SnapshotMetadata>,
    pub entries: Vec<Entry>,
    pub hard_state: Option<HardState>,
}

#[derive(Clone, Debug)]
pub struct Durability {
    bugs: SeededBugs,
    /// The log is durable up to here.
    durable: u64,
    /// The log was written up to here; at least `durable`.
    written: u64,
    ballot_durable: Ballot,
    ballot_written: Ballot,
    commit_written: u64,
    /// The snapshot that has replaced the log and is not part of a write yet.
    restored: Option<SnapshotMetadata>,
    /// The commit index needs a write of its own.
    owes_commit: bool,
    in_flight: Option<InFlight>,
    writes: u64,
    held: VecDeque<Box<Message>>,
}

#[derive(Clone, Debug)]
struct InFlight {
    since: Moment,
    /// The last of its entries that was not replaced since.
    upto: u64,
    ballot: Ballot,
}

impl Durability {
    /// A term that only the log proves is not durable.
    pub fn recovered(bugs: SeededBugs, last_index: u64, ballot: Ballot, commit: u64) -> Durability {
        Durability {
            bugs,
            durable: last_index,
            written: last_index,
            ballot_durable: ballot,
            ballot_written: ballot,
            commit_written: commit,
            restored: None,
            owes_commit: false,
            in_flight: None,
            writes: 0,
            held: VecDeque::new(),
        }
    }

    pub fn durable(&self) -> u64 {
        self.durable
    }

    /// The end of the entries in finished writes and in the one under way.
    pub fn written(&self) -> u64 {
        self.written
    }

    /// The log was cut back to `last_kept`.
    pub fn truncated(&mut self, last_kept: u64) {
        self.durable = self.durable.min(last_kept);
        self.written = self.written.min(last_kept);
        // A write that ends after its entries were replaced must not count for their replacements.
        if let Some(write) = &mut self.in_flight
            && !self.bugs.has(SeededBug::AsyncAppendAba)
        {
            write.upto = write.upto.min(last_kept);
        }
    }

    /// The log begins anew behind this snapshot. Entries up to `kept` were committed and are as before; those behind
    /// may differ, and a write of them under way counts for nothing.
    pub fn restored(&mut self, kept: u64, snapshot: SnapshotMetadata) {
        self.truncated(kept);
        self.written = snapshot.index;
        self.restored = Some(snapshot);
    }

    /// The snapshot that the next write begins the log with. Nothing else goes into that write.
    pub fn restoring(&self) -> Option<u64> {
        self.restored.as_ref().map(|snapshot| snapshot.index)
    }

    pub fn ballot_is_durable(&self, ballot: Ballot) -> bool {
        self.ballot_durable == ballot || self.bugs.has(SeededBug::VoteNoSync)
    }

    /// Keeps a message until term and vote are durable.
    pub fn hold(&mut self, message: Box<Message>) {
        self.held.push_back(message);
    }

    pub fn drop_held(&mut self) {
        self.held.clear();
    }

    pub fn release(&mut self) -> VecDeque<Box<Message>> {
        core::mem::take(&mut self.held)
    }

    /// The membership has changed. A member that forgot that this is committed would campaign with removed voters:
    /// with two voters of which one was removed, for ever.
    pub fn owe_commit(&mut self) {
        self.owes_commit = true;
    }

    /// When the write under way began.
    pub fn writing_since(&self) -> Option<Moment> {
        self.in_flight.as_ref().map(|write| write.since)
    }

    /// `tells_commit`: a commit index that is not on the disk is reason enough for a write.
    pub fn take_write(
        &mut self,
        now: Moment,
        log: &Log,
        ballot: Ballot,
        commit: u64,
        tells_commit: bool,
    ) -> Option<Write> {
        if self.in_flight.is_some() {
            return None;
        }
        let ballot_news = ballot != self.ballot_written && !self.bugs.has(SeededBug::VoteNoSync);
        let restoring = self.restoring();
        // Entries beside the snapshot would follow a gap if a torn write lost the hard state.
        let upto = restoring.unwrap_or(log.last_index());
        let entries = log.slice(self.written + 1, upto, u64::MAX);
        let commit_news = commit != self.commit_written;
        let commit_is_due = commit_news && (tells_commit || self.owes_commit);
        self.owes_commit = false;
        if entries.is_empty() && !ballot_news && restoring.is_none() && !commit_is_due {
            return None;
        }
        let hard_state = (ballot_news || commit_news || restoring.is_some()).then(|| HardState {
            term: ballot.term,
            vote: if self.bugs.has(SeededBug::VoteNoSync) { 0 } else { ballot.vote.unwrap_or_default().0 },
            commit,
        });
        self.written = upto;
        self.ballot_written = ballot;
        self.commit_written = commit;
        self.writes += 1;
        self.in_flight = Some(InFlight { since: now, upto: self.written, ballot });
        Some(Write { number: self.writes, restored: self.restored.take(), entries, hard_state })
    }

    pub fn persisted(&mut self, number: u64) {
        let write = self.in_flight.take().expect("only what was given out can be persisted");
        assert_eq!(number, self.writes, "one write at a time");
        self.durable = self.durable.max(write.upto);
        self.ballot_durable = write.ballot;
    }

    pub fn check(&self, log: &Log) {
        let is_written = self.durable <= self.written || self.bugs.has(SeededBug::AsyncAppendAba);
        assert!(is_written, "durable before it was written");
        assert!(self.written <= log.last_index(), "written beyond the log");
    }
}

crate::saved::saved!(struct Durability {
    bugs, durable, written, ballot_durable, ballot_written, commit_written, restored, owes_commit, in_flight, writes,
    held
});
crate::saved::saved!(struct InFlight { since, upto, ballot });
