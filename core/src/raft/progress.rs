//! The leader's replication state for one peer: etcd's `tracker.Progress`.
//!
//! The leader probes, one message at a time, until it finds where the logs match. It then pipelines appends, up to the
//! in-flight window. A peer that needs compacted entries is sent a snapshot, and is then probed from the snapshot's
//! index.
use super::{Log, message};
use crate::{MemberId, SeededBug, SeededBugs};
use alloc::collections::VecDeque;
use detcd_proto::raftpb::{Message, MessageType};

#[derive(Clone, Debug)]
pub struct Progress {
    /// The highest index up to which the peer's log is durable and matches the leader's.
    pub matched: u64,
    /// The highest index that the peer ever acked. Exceeds `matched` only if the peer's disk has since lost entries.
    pub acked: u64,
    /// The index of the next entry to send to the peer.
    pub next: u64,
    pub mode: Mode,
    /// Whether the peer has responded since the last quorum check.
    pub active: bool,
    /// Whether the peer responded between the last two quorum checks.
    pub was_active: bool,
    /// The highest commit index sent to the peer in an append.
    told_commit: u64,
    /// Send an append even if it is empty, so that the response reveals lost messages.
    nudge: bool,
    /// The latest ReadIndex round that the peer has acked.
    pub confirmed_round: u64,
    /// The peer needs a snapshot that could not be sent, because none is suitable or the peer is inactive.
    pub needs_snapshot: bool,
    /// Set when the peer rejects an index that it had acked. Its acks are ignored until its next heartbeat response,
    /// because stale acks would cause a tight loop of appends and rejections.
    doubted: bool,
    /// The last entry index of the probe in flight.
    probed: u64,
    /// The last entry index of each append in flight, in order. Used only in `Replicate` mode.
    inflight: VecDeque<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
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
    pub bugs: SeededBugs,
}

impl Progress {
    /// Whether the peer has responded in the current or the previous quorum check interval.
    pub fn is_heard(&self) -> bool {
        self.active || self.was_active
    }

    pub fn new(last_index: u64, active: bool) -> Progress {
        Progress {
            matched: 0,
            acked: 0,
            next: last_index + 1,
            mode: Mode::Probe { waiting: false },
            active,
            was_active: false,
            told_commit: 0,
            nudge: true,
            confirmed_round: 0,
            needs_snapshot: false,
            doubted: false,
            probed: 0,
            inflight: VecDeque::new(),
        }
    }

    /// Handles the peer's ack of `index`. `base` is the leader's last compacted index.
    pub fn acknowledged(&mut self, index: u64, base: u64, bugs: SeededBugs) {
        if self.doubted {
            return;
        }
        // A stale ack does not show where the logs diverge. If mistaken for the probe's response, each would resend the
        // whole window, causing a message storm on a link that reorders.
        let found = match self.mode {
            Mode::Probe { waiting } => index >= self.next || (waiting && index >= self.probed),
            Mode::Replicate | Mode::Snapshot { .. } => false,
        };
        self.needs_snapshot = false;
        self.matched = self.matched.max(index);
        self.acked = self.acked.max(index);
        self.next = self.next.max(self.matched + 1);
        match self.mode {
            Mode::Replicate => {
                let covered = self.inflight.partition_point(|last| *last <= index);
                let freed = if bugs.has(SeededBug::WindowFreesOneSlot) { covered.min(1) } else { covered };
                self.inflight.drain(..freed);
            }
            Mode::Probe { .. } if found => self.enter_replicate(),
            Mode::Probe { .. } => {}
            // The peer no longer needs the snapshot: another leader may have caught it up.
            Mode::Snapshot { .. } if self.matched >= base => self.enter_replicate(),
            Mode::Snapshot { .. } => {}
        }
    }

    /// Handles the rejection of an append whose previous index was `rejected_index`. `hint_index` is the last index
    /// that may match.
    pub fn rejected(&mut self, refused: u64, try_at: u64) {
        match self.mode {
            // A stale rejection: the peer has since acked that index.
            Mode::Replicate if refused <= self.matched => {}
            Mode::Replicate => {
                self.enter_probe();
                self.next = try_at.saturating_add(1).min(self.next).max(self.matched + 1);
            }
            // A duplicate rejection of the append that triggered the snapshot.
            Mode::Snapshot { .. } => {}
            // A stale rejection: it is not the response to the current probe.
            Mode::Probe { .. } if self.next - 1 != refused => {}
            Mode::Probe { .. } => {
                if refused == self.matched {
                    // The peer's disk has lost acked entries, so probe for its match index from scratch.
                    self.matched = 0;
                    self.doubted = true;
                }
                self.next = refused.min(try_at.saturating_add(1)).max(self.matched + 1);
                self.mode = Mode::Probe { waiting: self.doubted };
                self.nudge = true;
            }
        }
    }

    /// Starts the interval up to the next quorum check.
    pub fn begin_check(&mut self) {
        self.was_active = core::mem::take(&mut self.active);
    }

    /// Resumes probing on a heartbeat response, so that a lost probe cannot stall replication forever.
    pub fn answered_heartbeat(&mut self, last_index: u64, bugs: SeededBugs) {
        self.doubted = false;
        if let Mode::Probe { waiting } = &mut self.mode
            && !bugs.has(SeededBug::ProbeNeverResumes)
        {
            *waiting = false;
        }
        if self.matched < last_index {
            self.nudge = true;
        }
    }

    /// Falls back to probing, because appends in flight may have been lost.
    pub fn lost(&mut self) {
        if self.mode == Mode::Replicate {
            self.enter_probe();
        }
    }

    pub fn snapshot_begun(&mut self, index: u64) {
        self.mode = Mode::Snapshot { pending: index };
        self.needs_snapshot = false;
        self.inflight.clear();
    }

    /// Records that no snapshot can be sent now, and pauses until the peer responds. Returns false if already recorded.
    pub fn snapshot_missing(&mut self) -> bool {
        self.mode = Mode::Probe { waiting: true };
        !core::mem::replace(&mut self.needs_snapshot, true)
    }

    /// Handles the success (`complete`) or failure of a snapshot transfer. Probing pauses until the peer responds: it
    /// may still be restoring the snapshot, and a failed transfer should not be retried immediately.
    pub fn snapshot_sent(&mut self, index: u64, complete: bool) {
        if self.mode == (Mode::Snapshot { pending: index }) {
            self.enter_probe();
            self.mode = Mode::Probe { waiting: true };
            if complete {
                self.next = self.next.max(index + 1);
            }
            self.probed = self.next - 1;
        }
    }

    fn enter_probe(&mut self) {
        self.mode = Mode::Probe { waiting: false };
        self.next = self.matched + 1;
        self.told_commit = 0;
        self.inflight.clear();
        self.nudge = true;
    }

    fn enter_replicate(&mut self) {
        self.mode = Mode::Replicate;
        self.next = self.matched + 1;
        self.inflight.clear();
    }

    pub fn nudge(&mut self) {
        self.nudge = true;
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
        let full = match self.mode {
            Mode::Probe { waiting: true } | Mode::Snapshot { .. } => return Ok(None),
            Mode::Probe { waiting: false } => false,
            Mode::Replicate => self.inflight.len() >= limits.inflight_messages,
        };
        let news = !full && self.next <= log.last_index();
        let commit_news = commit.min(self.next - 1) > self.told_commit;
        if !news && !commit_news && !self.nudge {
            return Ok(None);
        }
        let index = self.next - 1;
        let is_probe = full || matches!(self.mode, Mode::Probe { .. });
        let log_term = match log.term(index) {
            Some(term) => term,
            // The seeded bug is limited to probes: with pipelined entries, this would loop forever.
            None if limits.bugs.has(SeededBug::CompactedTermZero) && is_probe => 0,
            None => return Err(self.next),
        };
        let entries =
            if full { alloc::vec::Vec::new() } else { log.slice(self.next, u64::MAX, limits.message_bytes) };
        let last = index + entries.len() as u64;
        self.nudge = false;
        self.told_commit = self.told_commit.max(commit.min(last));
        match &mut self.mode {
            Mode::Probe { waiting } => {
                *waiting = true;
                self.probed = last;
            }
            Mode::Replicate if last > index => {
                self.next = last + 1;
                self.inflight.push_back(last);
            }
            Mode::Replicate | Mode::Snapshot { .. } => {}
        }
        Ok(Some(Message { index, log_term, entries, commit, ..message::to(MessageType::MsgApp, to) }))
    }

    /// The index of the snapshot in flight to the peer.
    pub fn pending(&self) -> Option<u64> {
        match self.mode {
            Mode::Snapshot { pending } => Some(pending),
            Mode::Probe { .. } | Mode::Replicate => None,
        }
    }

    pub fn inflight(&self) -> usize {
        self.inflight.len()
    }
}

crate::saved::saved!(struct Progress {
    matched, acked, next, mode, active, was_active, told_commit, nudge, confirmed_round, needs_snapshot, doubted,
    probed, inflight
});
crate::saved::saved!(enum Mode { 0 Probe { waiting: waiting } 1 Replicate {} 2 Snapshot { pending: pending } });
crate::saved::saved!(struct Limits { message_bytes, inflight_messages, bugs });
