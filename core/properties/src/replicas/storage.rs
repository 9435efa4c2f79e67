//! The oracle for checkpoints and the log in memory. A ledger of effects recounts the replica's accounts.
use super::machine::{Machine, Oracle, Turn};
use detcd_core::{Effect, Input, Moment, Note, raft::ProgressMode, version::Version};
use detcd_proto::raftpb::{Entry, MessageType};
use detcd_testkit::property::{Checked, same};
use std::{mem, sync::Arc};

/// The replica counts a segment's header one write before it emits the header.
pub const SEGMENT_HEADER_BYTES_MAX: u64 = 400;

/// The accounts of one state. A snapshot from the leader replaces them.
#[derive(Default)]
struct Ledger {
    /// The bytes of the WAL since the checkpoint in progress was taken.
    since_taken: Option<u64>,
    wal_bytes: u64,
    failures: u32,

    checkpoint_index: u64,
}

#[derive(Default)]
pub struct Storage {
    ledger: Ledger,
    written_bytes: u64,
    retry_at: Moment,

    lacks_room: bool,
    is_restoring: bool,
    may_drop_older: bool,
    purged_below: u64,
    /// Received snapshots that are not staged, dropped or refused yet.
    undecided: usize,
    staged_version: Option<Version>,
    /// The number of cluster versions among `versions` that the checkpoint in progress supersedes.
    superseded_versions: usize,
    /// The cluster versions in the newest checkpoint and after it.
    versions: Vec<Option<Version>>,
}

impl Oracle for Storage {
    fn input(&mut self, now: Moment, input: &Input, machine: &Machine) {
        let (ledger, config) = (&mut self.ledger, machine.replica.config());
        match input {
            Input::CheckpointDone { .. } => {
                if let Some(wal) = ledger.since_taken.take() {
                    (ledger.wal_bytes, ledger.failures) = (wal, 0);
                }
            }
            Input::CheckpointFailed { .. } => {
                self.retry_at = now + config.election_timeout.times(5 << ledger.failures);
                ledger.failures += 1;
            }
            Input::CheckpointStaged { restored: Some(restored), .. } => {
                self.staged_version =
                    restored.view.cluster_version.as_ref().and_then(|version| Version::parse(version))
            }
            Input::CheckpointArrived { .. } => self.undecided += 1,
            Input::Receive { message, .. } if message.r#type == MessageType::MsgSnap as i32 => {
                self.undecided += 1
            }
            Input::Pressure(pressure) => {
                self.lacks_room = pressure.lacks_checkpoint_room;
                self.may_drop_older = pressure.drops_older;
                if pressure.checkpoint {
                    self.retry_at = now;
                }
            }
            _ => {}
        }
    }

    fn check(&mut self, turn: &Turn<'_>, machine: &Machine) -> Checked {
        let demand = machine.replica.resource_demand();
        ensure!(
            !demand.disk.may_checkpoint || demand.applied > demand.checkpoint_index,
            "writes may wait for a checkpoint that has no new entry"
        );
        self.is_restoring |= turn.out.notes.iter().any(|note| matches!(note, Note::SnapshotRestored { .. }));
        if turn.out.published.is_some_and(|update| update.is_from_snapshot) {
            (self.ledger, self.is_restoring, self.may_drop_older) = (Ledger::default(), false, true);
            (self.versions, self.superseded_versions) = (vec![self.staged_version], 0);
        }
        let (ledger, written, may_drop_older) = (
            &mut self.ledger,
            machine.replica.backlog().last_turn_writes.bytes,
            mem::take(&mut self.may_drop_older),
        );
        if demand.checkpoint_index > ledger.checkpoint_index {
            ledger.checkpoint_index = demand.checkpoint_index;
            self.versions.drain(..mem::take(&mut self.superseded_versions));
        }
        self.written_bytes += written;

        for effect in turn.effects {
            match effect {
                Effect::Note(Note::ClusterVersion { version }) => self.versions.push(Version::parse(version)),
                Effect::Persist { bytes, .. } => {
                    ledger.wal_bytes += bytes.len() as u64;
                    ledger.since_taken.iter_mut().for_each(|wal| *wal += bytes.len() as u64);
                }
                Effect::WriteCheckpoint { log_position, .. } => {
                    ensure!(
                        turn.now >= self.retry_at && !self.lacks_room,
                        "a checkpoint begins during a backoff or without room"
                    );
                    ensure!(log_position.index > demand.checkpoint_index, "a checkpoint is repeated");
                    ledger.since_taken = Some(0);
                    self.superseded_versions = self.versions.len().saturating_sub(1);
                }
                Effect::StageCheckpoint { .. }
                | Effect::DropCheckpoint { .. }
                | Effect::Note(Note::MessageRefused { .. }) => {
                    self.undecided = self.undecided.saturating_sub(1)
                }
                Effect::Note(Note::MemberAdded(member)) => {
                    ensure!(!member.is_learner || machine.is_writing, "the learner limit is not saved")
                }

                Effect::Forget { checkpoints_below: oldest, log_upto } => {
                    let exists = mem::replace(&mut self.purged_below, *oldest) <= *oldest;
                    ensure!(
                        log_upto <= oldest && (may_drop_older || exists && *oldest < demand.checkpoint_index),
                        "{effect:?} leaves no fallback"
                    );
                }
                _ => {}
            }
        }
        self.check_accounts(turn, machine)?;
        check_log(turn, machine)
    }
}

impl Storage {
    fn check_accounts(&self, turn: &Turn<'_>, machine: &Machine) -> Checked {
        let (backlog, demand) = (machine.replica.backlog(), machine.replica.resource_demand());
        let (ledger, update) = (&self.ledger, &machine.state.update);

        ensure!(self.undecided == 0 || machine.is_writing, "a received snapshot is forgotten");
        ensure!(
            (turn.before.update.tally.put_bytes..=self.written_bytes).contains(&update.tally.put_bytes),
            "written bytes are miscounted"
        );
        if let Some(growth) = backlog.checkpoint {
            ensure!(
                growth.log_bytes.abs_diff(ledger.wal_bytes) <= SEGMENT_HEADER_BYTES_MAX,
                "WAL bytes are miscounted"
            );
        } else {
            let is_busy = demand.disk.is_checkpointing || self.is_restoring || machine.is_writing;
            ensure!(is_busy || self.lacks_room || turn.now < self.retry_at, "checkpoints are blocked");
        }
        let highest = self.versions.iter().max().filter(|highest| Some(*highest) != self.versions.last());
        same("the storage version", update.raft_status.storage_above_cluster, highest.copied().flatten())
    }
}

/// A turn applies a bounded number of bytes, and entries that no peer needs leave the memory.
fn check_log(turn: &Turn<'_>, Machine { replica, state, .. }: &Machine) -> Checked {
    let (Some(update), config, raft) = (turn.out.published, replica.config(), &state.raft) else {
        return Ok(());
    };
    ensure!(Arc::strong_count(&turn.before.update) == 1, "the replica retains a replaced view");
    ensure!(std::ptr::eq(update, &*state.update), "the visible state is not the published state");
    let size = |entry: &Entry| entry.data.as_ref().map_or(0, |data| data.len());
    if let [_, between @ .., _] = &update.entries[..] {
        ensure!(
            between.iter().map(size).sum::<usize>() <= config.max_apply_bytes,
            "a turn applies too many bytes"
        );
    }
    let (first, limit) =
        (replica.raft().first_index(), config.memory.map_or(config.log_memory_bytes, |budget| budget.log));
    let is_needed = first + config.snapshot_catchup_entries > update.raft_status.applied.min(raft.durable)
        || raft.peers.iter().any(|peer| peer.matched < first || peer.mode != ProgressMode::Replicate);
    ensure!(
        is_needed
            || replica.raft().log_bytes() <= limit
            || replica.entries().skip(1).map(size).sum::<usize>() as u64 <= limit,
        "entry {first} stays in memory"
    );
    Ok(())
}
