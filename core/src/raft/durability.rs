//! Tracks how much of the log, term and vote is durable, and holds back the messages that depend on them.
//!
//! One WAL write is in flight at a time. It carries all new entries, and the term and vote if they changed. The commit
//! index piggybacks on other writes, and triggers a write only when it covers a membership change. Two rules follow:
//!
//! - No message is sent until the term and vote that it was created under are durable. If they change first, the
//!   message is stale and is dropped.
//! - `durable_index` is lowered whenever the log is truncated. A write that completes after its entries were
//!   overwritten therefore counts only for the surviving entries.
use super::{Ballot, Log};
use crate::{Moment, SeededBugs, seeded};
use alloc::{boxed::Box, collections::VecDeque, vec::Vec};
use detcd_proto::raftpb::{Entry, HardState, Message, SnapshotMetadata};

/// One WAL write, in this order: a snapshot that resets the log, entries, then the hard state. Entries overwrite stored
/// entries from their index on, and never accompany a snapshot. A snapshot is invalid without its hard state.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Write {
    /// The write's sequence number. Pass it to `Raft::on_persisted` once the write is durable.
    pub sequence: u64,
    /// A snapshot that resets the log, invalidating the entries after its index. Its data is already durable.
    pub snapshot: Option<SnapshotMetadata>,
    pub entries: Vec<Entry>,
    pub hard_state: Option<HardState>,
}

#[derive(Clone, Debug)]
pub struct Durability {
    bugs: SeededBugs,
    /// The index of the last durable log entry.
    durable_index: u64,
    /// The index of the last entry submitted to the WAL. At least `durable_index`.
    written_index: u64,
    ballot_durable: Ballot,
    ballot_written: Ballot,
    commit_written: u64,
    /// A snapshot that has replaced the in-memory log but is not submitted to the WAL yet.
    reset_to_snapshot: Option<SnapshotMetadata>,
    /// The commit index must be persisted even if there is nothing else to write.
    must_persist_commit: bool,
    in_flight: Option<InFlightWrite>,
    write_count: u64,
    held_messages: VecDeque<Box<Message>>,
}

#[derive(Clone, Debug)]
struct InFlightWrite {
    started_at: Moment,
    /// The index of the write's last entry that has not been truncated since.
    last_index: u64,
    ballot: Ballot,
}

impl Durability {
    /// The state after WAL recovery. `ballot` is the stored hard state's: a term seen only in entries is not durable.
    pub fn from_recovery(bugs: SeededBugs, last_index: u64, ballot: Ballot, commit: u64) -> Durability {
        Durability {
            bugs,
            durable_index: last_index,
            written_index: last_index,
            ballot_durable: ballot,
            ballot_written: ballot,
            commit_written: commit,
            reset_to_snapshot: None,
            must_persist_commit: false,
            in_flight: None,
            write_count: 0,
            held_messages: VecDeque::new(),
        }
    }

    pub fn durable_index(&self) -> u64 {
        self.durable_index
    }

    /// The index of the last entry submitted to the WAL, including the write in flight.
    pub fn written_index(&self) -> u64 {
        self.written_index
    }

    /// Records that the log was truncated after `last_kept`.
    pub fn on_log_truncated(&mut self, last_kept: u64) {
        self.durable_index = self.durable_index.min(last_kept);
        self.written_index = self.written_index.min(last_kept);
        // A write that completes after its entries were overwritten must not mark their replacements durable.
        if let Some(write) = &mut self.in_flight {
            seeded!(write.last_index = write.last_index.min(last_kept), self.bugs, AsyncAppendAba = ());
        }
    }

    /// Records that `snapshot` has reset the log. Entries up to `last_kept` were committed and are unchanged. Later
    /// entries may differ, so a write in flight does not make them durable.
    pub fn reset_to_snapshot(&mut self, last_kept: u64, snapshot: SnapshotMetadata) {
        self.on_log_truncated(last_kept);
        self.written_index = snapshot.index;
        self.reset_to_snapshot = Some(snapshot);
    }

    /// The index of the snapshot with which the next WAL write resets the log. That write carries no entries.
    pub fn restoring_index(&self) -> Option<u64> {
        self.reset_to_snapshot.as_ref().map(|snapshot| snapshot.index)
    }

    pub fn ballot_is_durable(&self, ballot: Ballot) -> bool {
        seeded!(self.ballot_durable == ballot, self.bugs, VoteNoSync = true)
    }

    /// Holds back a message until the term and vote are durable.
    pub fn hold_message(&mut self, message: Box<Message>) {
        self.held_messages.push_back(message);
    }

    pub fn drop_held_messages(&mut self) {
        self.held_messages.clear();
    }

    pub fn take_held_messages(&mut self) -> VecDeque<Box<Message>> {
        core::mem::take(&mut self.held_messages)
    }

    /// Forces a write of the commit index after a membership change. A member that forgot the commit in a restart would
    /// ask removed voters for votes, and could never win if one of two voters was removed.
    pub fn force_commit_write(&mut self) {
        self.must_persist_commit = true;
    }

    /// When the WAL write in flight started.
    pub fn writing_since(&self) -> Option<Moment> {
        self.in_flight.as_ref().map(|write| write.started_at)
    }

    /// Builds the next WAL write, unless one is in flight. With `flush_commit`, a new commit index alone triggers a
    /// write.
    pub fn take_write(
        &mut self,
        now: Moment,
        log: &Log,
        ballot: Ballot,
        commit: u64,
        flush_commit: bool,
    ) -> Option<Write> {
        if self.in_flight.is_some() {
            return None;
        }
        let is_ballot_changed = seeded!(ballot != self.ballot_written, self.bugs, VoteNoSync = false);
        let restoring_index = self.restoring_index();
        // Never write entries with a snapshot: if a torn write lost the hard state, they would follow a gap.
        let last_index = restoring_index.unwrap_or(log.last_index());
        let entries = log.slice(self.written_index + 1, last_index, u64::MAX);
        let is_commit_changed = commit != self.commit_written;
        let commit_is_due = is_commit_changed && (flush_commit || self.must_persist_commit);
        self.must_persist_commit = false;
        if entries.is_empty() && !is_ballot_changed && restoring_index.is_none() && !commit_is_due {
            return None;
        }
        let hard_state =
            (is_ballot_changed || is_commit_changed || restoring_index.is_some()).then(|| HardState {
                term: ballot.term,
                vote: seeded!(ballot.vote.unwrap_or_default().0, self.bugs, VoteNoSync = 0),
                commit,
            });
        assert!(last_index >= self.written_index, "a WAL write ends before the previous write");
        self.ballot_written.assert_precedes(ballot);
        self.written_index = last_index;
        self.ballot_written = ballot;
        self.commit_written = commit;
        self.write_count += 1;
        self.in_flight = Some(InFlightWrite { started_at: now, last_index: self.written_index, ballot });
        Some(Write {
            sequence: self.write_count,
            snapshot: self.reset_to_snapshot.take(),
            entries,
            hard_state,
        })
    }

    pub fn on_persisted(&mut self, number: u64) {
        let write = self.in_flight.take().expect("only what was given out can be persisted");
        assert_eq!(number, self.write_count, "one write at a time");
        // Not simulated: the variant of this assertion for the seeded bug `AsyncAppendAba`.
        assert!(
            seeded!(write.last_index <= self.written_index, self.bugs, AsyncAppendAba = true),
            "a truncated entry became durable"
        );
        self.ballot_durable.assert_precedes(write.ballot);
        self.durable_index = self.durable_index.max(write.last_index);
        self.ballot_durable = write.ballot;
    }

    pub fn check_invariants(&self, log: &Log) {
        let is_written = seeded!(self.durable_index <= self.written_index, self.bugs, AsyncAppendAba = true);
        assert!(is_written, "durable before it was written");
        assert!(self.written_index <= log.last_index(), "written beyond the log");
    }
}

crate::saved::saved!(struct Durability {
    bugs, durable_index, written_index, ballot_durable, ballot_written, commit_written, reset_to_snapshot, must_persist_commit, in_flight, write_count,
    held_messages
});
crate::saved::saved!(struct InFlightWrite { started_at, last_index, ballot });
