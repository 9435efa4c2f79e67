//! A leader's view of one other member, and what it sends next: etcd's `tracker.Progress`.
//!
//! The leader probes, one message at a time, until it finds where both logs agree. Then it replicates: it sends ahead
//! without waiting, up to a window. A member that needs entries that the log no longer has is sent a snapshot, and
//! probed behind it.
use super::{Log, message};
use crate::{MemberId, SeededBug, SeededBugs};
use alloc::collections::VecDeque;
use detcd_proto::raftpb::{Message, MessageType};

#[derive(Clone, Debug)]
pub struct Progress {
    /// The member's log is durable up to here and equals the leader's.
    pub matched: u64,
    /// The highest index it ever acknowledged; above `matched` only if its disk has lost entries since.
    pub acked: u64,
    /// The next entry to send.
    pub next: u64,
    pub mode: Mode,
    /// Heard since the last quorum check.
    pub active: bool,
    /// Heard between the last two quorum checks.
    pub was_active: bool,
    /// The commit index in the messages sent so far.
    told_commit: u64,
    /// Messages may be lost: send an append even without news, to learn from the response.
    nudge: bool,
    /// The latest read round it confirmed.
    pub confirmed_round: u64,
    /// The member needs a snapshot and none could be sent: none fits, or the member was silent.
    pub needs_snapshot: bool,
    /// The member rejected an index that it had acknowledged. Until it answers a heartbeat, its acknowledgements do not
    /// count: they would bring the same rejections again, as fast as the link allows.
    doubted: bool,
    /// The last index of the probe under way.
    probed: u64,
    /// The last index of each append under way, in order; only while replicating.
    inflight: VecDeque<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// `waiting`: a probe is under way, or was lost; the next response of any kind resumes.
    Probe {
        waiting: bool,
    },
    Replicate,
    /// The snapshot of this index is on its way.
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
    /// Heard since the quorum check before the last.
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

    /// The member's log is durable up to `index`; the leader's log goes back to `base`.
    pub fn acknowledged(&mut self, index: u64, base: u64, bugs: SeededBugs) {
        if self.doubted {
            return;
        }
        // A response to an older message does not say where the logs part. Taken for the response to the probe, each
        // would send the whole window again: with a link that reorders, a storm.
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
            // Another leader may have brought it up to date: it needs no snapshot.
            Mode::Snapshot { .. } if self.matched >= base => self.enter_replicate(),
            Mode::Snapshot { .. } => {}
        }
    }

    /// The member rejected an append behind `refused`; `try_at` is the last index that may match.
    pub fn rejected(&mut self, refused: u64, try_at: u64) {
        match self.mode {
            // Late: that index has been acknowledged since.
            Mode::Replicate if refused <= self.matched => {}
            Mode::Replicate => {
                self.enter_probe();
                self.next = try_at.saturating_add(1).min(self.next).max(self.matched + 1);
            }
            // A repeated response to the append that made the snapshot necessary.
            Mode::Snapshot { .. } => {}
            // Late: this does not answer the probe.
            Mode::Probe { .. } if self.next - 1 != refused => {}
            Mode::Probe { .. } => {
                if refused == self.matched {
                    // Its disk has lost acknowledged entries: find out anew what is left.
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

    /// The member is alive: a lost probe must not keep it waiting for ever.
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

    /// Messages under way may be lost: probe again.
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

    /// No snapshot can be sent now; that is tried again when the member is heard. Returns false if it was known already.
    pub fn snapshot_missing(&mut self) -> bool {
        self.mode = Mode::Probe { waiting: true };
        !core::mem::replace(&mut self.needs_snapshot, true)
    }

    /// The snapshot has arrived (`complete`) or failed. Probing waits until the member is heard: it may not have
    /// restored the snapshot yet, and a failed one is not to be sent again at once.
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

    /// The next append to this member, if one is due. `Err`: the log no longer has the entries it needs, from that
    /// index on; the caller decides between `snapshot_begun` and `snapshot_missing`.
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
            // Only in probes: with entries behind the term, the bug would never end.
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

    /// The index of the snapshot under way.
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
