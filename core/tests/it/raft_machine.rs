//! One machine of a Raft test cluster: a disk that survives crashes, and a `Raft` while the machine is up.
//!
//! `raft_scripts` and `raft_sim` build their clusters from machines. `raft_scripts` delivers messages as a script says;
//! `raft_sim` delivers them at random.
use detcd_core::raft::{Raft, RaftSetup, Write};
use detcd_core::{MemberId, Moment, Rng, SeededBugs, Span};
use detcd_proto::raftpb::{ConfState, Entry, HardState, SnapshotMetadata};

/// Settings that all members of a cluster share.
#[derive(Clone, Copy)]
pub struct Settings {
    pub election_timeout: Span,
    pub pre_vote: bool,
    pub message_bytes_max: usize,
    pub inflight_messages_max: usize,
    pub uncommitted_bytes_max: u64,
    pub bugs: SeededBugs,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            election_timeout: Span::millis(1000),
            pre_vote: true,
            message_bytes_max: 1000,
            inflight_messages_max: 4,
            uncommitted_bytes_max: 10_000,
            bugs: SeededBugs::NONE,
        }
    }
}

#[derive(Default)]
pub struct Machine {
    pub raft: Option<Raft>,
    pub disk: Disk,
    pub write_in_flight: Option<Write>,
}

#[derive(Default)]
pub struct Disk {
    /// The index and term of the entry just before `entries`.
    pub base: (u64, u64),
    pub entries: Vec<Entry>,
    pub hard_state: HardState,
    pub snapshot: Option<SnapshotMetadata>,
}

pub fn voters(voters: impl IntoIterator<Item = u64>) -> ConfState {
    ConfState { voters: voters.into_iter().collect(), ..ConfState::default() }
}

impl Machine {
    /// Simulates a power loss. `survives` returns the part of the in-flight write that reached the disk.
    pub fn crash(&mut self, survives: impl FnOnce(Write) -> Option<Write>) {
        self.raft = None;
        if let Some(write) = self.write_in_flight.take().and_then(survives) {
            self.disk.store(write);
        }
    }

    /// Completes the in-flight write and returns its sequence number.
    pub fn complete_write(&mut self) -> Option<u64> {
        let write = self.write_in_flight.take()?;
        let number = write.sequence;
        self.disk.store(write);
        Some(number)
    }
}

/// Tears a write: keeps only its first `entries` entries, and drops its snapshot and hard state.
pub fn tear_write(mut write: Write, entries: usize) -> Write {
    write.entries.truncate(entries);
    (write.snapshot, write.hard_state) = (None, None);
    write
}

impl Disk {
    /// Starts a member from this disk. `initial_conf_state` is the membership before the first entry.
    pub fn start(
        &self,
        id: u64,
        initial_conf_state: &ConfState,
        settings: Settings,
        seed: u64,
        now: Moment,
    ) -> Raft {
        let snapshot = self.snapshot.as_ref();
        let setup = RaftSetup {
            id: MemberId(id),
            conf_state: snapshot.map_or(initial_conf_state, |snapshot| &snapshot.conf_state).clone(),
            hard_state: self.hard_state,
            entries: self.entries.clone(),
            base: self.base,
            applied: snapshot.map_or(self.base.0, |snapshot| snapshot.index),
            heartbeat_interval: Span::nanos(settings.election_timeout.as_nanos() / 10),
            election_timeout: settings.election_timeout,
            pre_vote: settings.pre_vote,
            binds_proposals: false,
            max_message_bytes: settings.message_bytes_max,
            max_inflight_messages: settings.inflight_messages_max,
            max_uncommitted_bytes: settings.uncommitted_bytes_max,
            bugs: settings.bugs,
            rng: Rng::from_seed(seed),
        };
        let mut raft = Raft::new(setup, now);
        snapshot.into_iter().for_each(|snapshot| raft.register_snapshot(snapshot.clone()));
        raft
    }

    /// Applies a write to the disk, with the result that WAL replay would give.
    pub fn store(&mut self, write: Write) {
        if let Some(snapshot) = write.snapshot {
            self.base = (snapshot.index, snapshot.term);
            self.snapshot = Some(snapshot);
            self.entries.clear();
        }
        for entry in write.entries {
            self.entries.truncate((entry.index - self.base.0 - 1) as usize);
            self.entries.push(entry);
        }
        if let Some(state) = write.hard_state {
            self.hard_state = state;
        }
    }

    /// Stores a checkpoint, and raises the commit index to it: in a real WAL, a checkpoint is valid only if its index
    /// is committed.
    pub fn store_checkpoint(&mut self, snapshot: SnapshotMetadata) {
        self.hard_state.commit = self.hard_state.commit.max(snapshot.index);
        self.snapshot = Some(snapshot);
    }

    /// Removes the entries up to `upto`.
    pub fn compact_log(&mut self, upto: u64) {
        if let Some(last) = self.entries.drain(..(upto - self.base.0) as usize).last() {
            self.base = (last.index, last.term);
        }
    }
}
