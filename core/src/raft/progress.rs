//! The leader's replication state for one peer: etcd's `tracker.Progress`.
//!
//! The leader probes, one message at a time, until it finds where the logs match. It then pipelines appends, up to the
//! in-flight window. A peer that needs compacted entries is sent a snapshot, and is then probed from the snapshot's
//! index.
use super::{Log, message};
use crate::{MemberId, Moment, SeededBugs, Span, seeded};
use alloc::{collections::VecDeque, vec::Vec};
use detcd_proto::raftpb::{Entry, Message, MessageType};

// Not in `Limits`: simulated inputs fall on both sides.
/// The window for appends from the WAL. Unlike other appends, they do not share their memory with the log.
const WAL_APPENDS_IN_FLIGHT_MAX: usize = 16;
// Not in `Limits`: relative to a setting or a measurement.
/// The WAL after a snapshot is kept for so many election timeouts of silence: the peer may restart to load the snapshot.
const SILENCE_TIMEOUTS_MAX: u64 = 60;

#[derive(Clone, Debug)]
pub struct Progress {
    /// The highest index up to which the peer's log is durable and matches the leader's.
    pub matched: u64,
    /// The highest index that the peer ever acked. Exceeds `matched` only if the peer's disk has since lost entries.
    pub highest_acked: u64,
    /// The index of the next entry to send to the peer.
    pub next: u64,
    pub mode: ProgressMode,
    /// Whether the peer has responded since the last quorum check.
    pub active: bool,
    /// Whether the peer responded between the last two quorum checks.
    pub was_active: bool,
    /// The commit index that the peer learns from the appends that were sent.
    sent_commit: u64,
    /// Send an append even if it is empty, so that the response reveals lost messages.
    force_append: bool,
    /// The latest ReadIndex round that the peer has acked.
    pub acked_read_round: u64,
    /// The peer needs a snapshot that could not be sent, because none is suitable or the peer is inactive.
    pub needs_snapshot: bool,
    /// From a snapshot until the peer has all committed entries: when it was last known to be active.
    pub catching_up_at: Option<Moment>,
    /// Set when the peer rejects an index that it had acked. Its acks are ignored until its next heartbeat response,
    /// because stale acks would cause a tight loop of appends and rejections.
    is_ignoring_acks: bool,
    /// The last entry index of the probe in flight.
    probe_last_index: u64,
    /// The last entry index of each append in flight, in order. Used only in `Replicate` mode.
    inflight: VecDeque<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProgressMode {
    /// Searching for the last matching index. `waiting` is set while a probe is in flight or lost, until the peer
    /// responds.
    Probe {
        waiting: bool,
    },
    Replicate,
    /// A snapshot at index `pending` is being sent to the peer.
    Snapshot {
        pending: u64,
    },
}

/// Flow control for one member.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub message_bytes: u64,
    pub inflight_messages: usize,
    /// Whether an empty append follows entries that were committed before they were sent. Part of fast failover, since
    /// layout 11 of recordings.
    pub repeats_commit: bool,
    pub bugs: SeededBugs,
}

impl Progress {
    /// Whether the peer has responded in the current or the previous quorum check interval.
    pub fn is_recently_active(&self) -> bool {
        self.active || self.was_active
    }

    pub fn new(last_index: u64, active: bool) -> Progress {
        Progress {
            matched: 0,
            highest_acked: 0,
            next: last_index + 1,
            mode: ProgressMode::Probe { waiting: false },
            active,
            was_active: false,
            sent_commit: 0,
            force_append: true,
            acked_read_round: 0,
            needs_snapshot: false,
            catching_up_at: None,
            is_ignoring_acks: false,
            probe_last_index: 0,
            inflight: VecDeque::new(),
        }
    }

    /// Handles the peer's ack of `index`. `base` is the leader's last compacted index.
    pub fn on_append_acked(&mut self, index: u64, base: u64, bugs: SeededBugs) {
        if self.is_ignoring_acks {
            return;
        }
        // A stale ack does not show where the logs diverge. If mistaken for the probe's response, each would resend the
        // whole window, causing a message storm on a link that reorders.
        let is_probe_acked = match self.mode {
            ProgressMode::Probe { waiting } => {
                index >= self.next || (waiting && index >= self.probe_last_index)
            }
            ProgressMode::Replicate | ProgressMode::Snapshot { .. } => false,
        };
        self.needs_snapshot = false;
        self.matched = self.matched.max(index);
        self.highest_acked = self.highest_acked.max(index);
        self.next = self.next.max(self.matched + 1);
        match self.mode {
            ProgressMode::Replicate => {
                let covered = self.inflight.partition_point(|last| *last <= index);
                let freed = seeded!(covered, bugs, WindowFreesOneSlot = covered.min(1));
                self.inflight.drain(..freed);
            }
            ProgressMode::Probe { .. } if is_probe_acked => self.enter_replicate(),
            ProgressMode::Probe { .. } => {}
            // The peer no longer needs the snapshot: another leader may have caught it up.
            ProgressMode::Snapshot { .. } if self.matched >= base => self.enter_replicate(),
            ProgressMode::Snapshot { .. } => {}
        }
    }

    /// Handles the rejection of an append whose previous index was `rejected_index`. `hint_index` is the last index
    /// that may match.
    pub fn on_append_rejected(&mut self, rejected_index: u64, hint_index: u64) {
        match self.mode {
            // A stale rejection: the peer has since acked that index.
            ProgressMode::Replicate if rejected_index <= self.matched => {}
            ProgressMode::Replicate => {
                self.enter_probe();
                self.next = hint_index.saturating_add(1).min(self.next).max(self.matched + 1);
            }
            // A duplicate rejection of the append that triggered the snapshot.
            ProgressMode::Snapshot { .. } => {}
            // A stale rejection: it is not the response to the current probe.
            ProgressMode::Probe { .. } if self.next - 1 != rejected_index => {}
            ProgressMode::Probe { .. } => {
                if rejected_index == self.matched {
                    // The peer's disk has lost acked entries, so probe for its match index from scratch.
                    self.matched = 0;
                    self.is_ignoring_acks = true;
                }
                self.next = rejected_index.min(hint_index.saturating_add(1)).max(self.matched + 1);
                self.mode = ProgressMode::Probe { waiting: self.is_ignoring_acks };
                self.force_append = true;
            }
        }
    }

    /// Starts the interval up to the next quorum check.
    pub fn begin_quorum_check_interval(&mut self) {
        self.was_active = core::mem::take(&mut self.active);
    }

    /// Ends the catch-up of a peer that has been silent for too long.
    pub fn expire_catch_up(&mut self, now: Moment, election_timeout: Span) {
        let active_at = self.catching_up_at.map(|at| if self.active { now } else { at });
        self.catching_up_at = active_at.filter(|at| now - *at < election_timeout.times(SILENCE_TIMEOUTS_MAX));
    }

    /// Resumes probing on a heartbeat response, so that a lost probe cannot stall replication forever.
    pub fn on_heartbeat_response(&mut self, last_index: u64, bugs: SeededBugs) {
        self.is_ignoring_acks = false;
        if let ProgressMode::Probe { waiting } = &mut self.mode {
            seeded!(*waiting = false, bugs, ProbeNeverResumes = ());
        }
        if self.matched < last_index {
            self.force_append = true;
        }
    }

    /// Pauses until a heartbeat response says that the peer has room again, and keeps no WAL for it.
    pub fn on_outgrown(&mut self, wants_snapshot: bool) {
        if self.pending_snapshot_index().is_none() {
            // A new leader knows no match yet, so starting over from it would take a snapshot.
            self.on_unreachable();
            self.mode = ProgressMode::Probe { waiting: true };
            (self.needs_snapshot, self.catching_up_at) = (wants_snapshot, None);
            // No probe is in flight, so no late ack may resume the appends.
            self.probe_last_index = self.next;
        }
    }

    /// Falls back to probing, because appends in flight may have been lost.
    pub fn on_unreachable(&mut self) {
        if self.mode == ProgressMode::Replicate {
            self.enter_probe();
        }
    }

    pub fn on_snapshot_started(&mut self, index: u64) {
        self.mode = ProgressMode::Snapshot { pending: index };
        self.needs_snapshot = false;
        self.inflight.clear();
    }

    /// Records that no snapshot can be sent now, and pauses until the peer responds. Returns false if already recorded.
    pub fn mark_snapshot_needed(&mut self) -> bool {
        self.mode = ProgressMode::Probe { waiting: true };
        !core::mem::replace(&mut self.needs_snapshot, true)
    }

    /// Handles the success (`complete`) or failure of a snapshot transfer. Probing pauses until the peer responds: it
    /// may still be restoring the snapshot, and a failed transfer should not be retried immediately.
    pub fn on_snapshot_sent(&mut self, index: u64, complete: bool) {
        if self.mode == (ProgressMode::Snapshot { pending: index }) {
            self.enter_probe();
            self.mode = ProgressMode::Probe { waiting: true };
            if complete {
                self.next = self.next.max(index + 1);
            }
            self.probe_last_index = self.next - 1;
        }
    }

    fn enter_probe(&mut self) {
        self.mode = ProgressMode::Probe { waiting: false };
        self.next = self.matched + 1;
        self.sent_commit = 0;
        self.inflight.clear();
        self.force_append = true;
    }

    fn enter_replicate(&mut self) {
        self.mode = ProgressMode::Replicate;
        self.next = self.matched + 1;
        self.inflight.clear();
    }

    pub fn force_append(&mut self) {
        self.force_append = true;
    }

    /// The next append to this peer, if one is due. `Err` holds a needed index that was compacted; the caller must then
    /// call `on_snapshot_started` or `mark_snapshot_needed`.
    pub fn next_append(
        &mut self,
        to: MemberId,
        log: &Log,
        commit: u64,
        limits: Limits,
    ) -> Result<Option<Message>, u64> {
        let is_window_full = match self.mode {
            ProgressMode::Probe { waiting: true } | ProgressMode::Snapshot { .. } => return Ok(None),
            ProgressMode::Probe { waiting: false } => false,
            ProgressMode::Replicate => self.inflight.len() >= limits.inflight_messages,
        };
        // Evicted entries are sent when they have been read.
        let sends_entries = !is_window_full && !self.is_next_in_wal(log);
        let has_new_entries = sends_entries && self.next <= log.last_index();
        let has_new_commit = commit.min(self.next - 1) > self.sent_commit;
        if !has_new_entries && !has_new_commit && !self.force_append {
            return Ok(None);
        }
        let index = self.next - 1;
        let is_probe = is_window_full || matches!(self.mode, ProgressMode::Probe { .. });
        let log_term = match log.sendable_term(index) {
            Some(term) => term,
            // The seeded bug is limited to probes: with pipelined entries, this would loop forever.
            None => seeded!(None, limits.bugs, CompactedTermZero = is_probe.then_some(0)).ok_or(self.next)?,
        };
        let entries =
            if sends_entries { log.slice(self.next, u64::MAX, limits.message_bytes) } else { Vec::new() };
        Ok(Some(self.append(to, log_term, entries, commit, limits)))
    }

    /// Builds the append of `entries`, which begin at `next` and follow an entry of term `log_term`.
    pub fn append(
        &mut self,
        to: MemberId,
        log_term: u64,
        entries: Vec<Entry>,
        commit: u64,
        limits: Limits,
    ) -> Message {
        let index = self.next - 1;
        let last = index + entries.len() as u64;
        self.force_append = false;
        // A peer ignores an append that begins below its own commit index, as a repeated probe may. Unless more entries
        // follow, its clients would wait for the next heartbeat.
        let known = if limits.repeats_commit && commit <= last { index } else { last };
        self.sent_commit = self.sent_commit.max(commit.min(known));
        match &mut self.mode {
            ProgressMode::Probe { waiting } => {
                *waiting = true;
                self.probe_last_index = last;
            }
            ProgressMode::Replicate if last > index => {
                self.next = last + 1;
                self.inflight.push_back(last);
            }
            ProgressMode::Replicate | ProgressMode::Snapshot { .. } => {}
        }
        Message { index, log_term, entries, commit, ..message::to(MessageType::MsgApp, to) }
    }

    fn is_next_in_wal(&self, log: &Log) -> bool {
        self.next <= log.base_index() && self.next > log.sendable_base()
    }

    pub fn wants_wal_read(&self, log: &Log, limits: Limits) -> bool {
        self.is_next_in_wal(log)
            && self.mode == ProgressMode::Replicate
            && self.inflight.len() < limits.inflight_messages.min(WAL_APPENDS_IN_FLIGHT_MAX)
    }

    /// The index from which the peer continues after a snapshot.
    pub fn position_after_snapshot(&self) -> Option<u64> {
        self.catching_up_at.map(|_| match self.mode {
            ProgressMode::Snapshot { pending } => pending,
            ProgressMode::Probe { .. } => self.next - 1,
            ProgressMode::Replicate => self.matched,
        })
    }

    /// The index of the snapshot in flight to the peer.
    pub fn pending_snapshot_index(&self) -> Option<u64> {
        match self.mode {
            ProgressMode::Snapshot { pending } => Some(pending),
            ProgressMode::Probe { .. } | ProgressMode::Replicate => None,
        }
    }

    pub fn inflight(&self) -> usize {
        self.inflight.len()
    }
}

crate::saved::saved!(struct Progress {
    matched, highest_acked, next, mode, active, was_active, sent_commit, force_append, acked_read_round, needs_snapshot, is_ignoring_acks,
    probe_last_index, inflight
} since 8 { catching_up_at });
crate::saved::saved!(enum ProgressMode { 0 Probe { waiting: waiting } 1 Replicate {} 2 Snapshot { pending: pending } });
crate::saved::saved!(struct Limits { message_bytes, inflight_messages, bugs } since 11 { repeats_commit });

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_leader_probes_a_peer_that_was_outgrown_at_the_end_of_its_log() {
        let mut progress = Progress::new(100, true);
        progress.on_outgrown(false);
        progress.on_heartbeat_response(101, SeededBugs::NONE);
        assert_eq!((progress.next, progress.mode), (101, ProgressMode::Probe { waiting: false }));
    }
}
