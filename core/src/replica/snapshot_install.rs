//! Installs a leader's snapshot, when this member needs entries that the leader has compacted.
//!
//! A snapshot arrives in a temporary file (a "draft"). If Raft needs it, the driver loads it and makes it a durable
//! checkpoint, Raft resets the log, and the next WAL write records the reset. Only then is the state machine replaced,
//! so that this member never serves a state that it could not recover from disk.
use super::{Replica, storage::StorageVersion};
use crate::{
    Effect, Effects, MemberId, Moment, Note, SnapshotSendResult,
    auth::TokenChange,
    saved::{Reader, Saved, SavedStateError, Writer},
    seeded,
    state::State,
    view::RestoredState,
};
use alloc::{boxed::Box, vec::Vec};
use detcd_proto::raftpb::{Message, SnapshotMetadata};

/// The message with which a member exits when loading a snapshot would get it OOM-killed.
pub const RESTART_FOR_SNAPSHOT: &str = "the leader's snapshot is saved, but does not fit into the memory limit beside the present state; start this member again, and it continues from the snapshot";

#[derive(Clone, Debug, Default)]
pub struct SnapshotInstall {
    phase: Phase,
    /// Effects that stage or delete received snapshot files, emitted at the end of the turn.
    effects: Vec<Effect>,
}

#[derive(Clone, Debug, Default)]
enum Phase {
    #[default]
    Idle,
    /// The driver is loading the received snapshot file and making it durable.
    Staging { draft: u64, from: MemberId, snapshot: Box<SnapshotMetadata> },
    /// The snapshot has replaced the in-memory log, but the WAL does not record that yet.
    Restoring(Box<RestoredState>),
    /// The snapshot has replaced the log, but fits in memory only after a restart.
    Restarting,
}

impl SnapshotInstall {
    /// Whether a snapshot has replaced the log but not yet the state machine.
    pub fn is_restoring(&self) -> bool {
        matches!(self.phase, Phase::Restoring(_) | Phase::Restarting)
    }
}

impl Replica {
    /// Handles a peer's snapshot that was fully received into the temporary file `draft`.
    pub(super) fn on_checkpoint_arrived(
        &mut self,
        now: Moment,
        from: MemberId,
        message: Box<Message>,
        draft: u64,
    ) {
        if self.is_bootstrapping {
            return self.snapshot_install.effects.push(Effect::DropCheckpoint { draft });
        }
        self.raft.step(now, from, message);
        let needed_snapshot = self.raft.take_received_snapshot();
        // Drop a snapshot that arrives during another installation. The leader resends it if it is still needed.
        let is_idle = matches!(self.snapshot_install.phase, Phase::Idle);
        match needed_snapshot.filter(|_| is_idle) {
            Some(snapshot) => {
                self.notes.push(Note::SnapshotApplying { index: snapshot.index, applied: self.applied });
                self.snapshot_install
                    .effects
                    .push(Effect::StageCheckpoint { draft, snapshot: Box::new(snapshot.clone()) });
                self.snapshot_install.phase = Phase::Staging { draft, from, snapshot: Box::new(snapshot) };
            }
            None => self.snapshot_install.effects.push(Effect::DropCheckpoint { draft }),
        }
    }

    /// Handles a received snapshot that is now a durable checkpoint. `restored` is `None` if it was unusable.
    pub(super) fn on_checkpoint_staged(
        &mut self,
        now: Moment,
        draft: u64,
        restored: Option<Box<RestoredState>>,
    ) {
        self.restore_staged_snapshot(
            now,
            draft,
            restored.as_ref().map(|restored| restored.view.keyspace.revision()),
            restored,
        );
    }

    /// Resets Raft's log to the staged snapshot. `revision` is `None` if the snapshot is unusable, and `restored` is
    /// `None` if its state was not loaded into memory.
    pub(super) fn restore_staged_snapshot(
        &mut self,
        now: Moment,
        draft: u64,
        revision: Option<i64>,
        restored: Option<Box<RestoredState>>,
    ) {
        let phase = core::mem::take(&mut self.snapshot_install.phase);
        // Not simulated: another phase; the driver stages only the checkpoint that the replica asked for.
        let Phase::Staging { draft: expected_draft, from, snapshot } = phase else {
            panic!("only a checkpoint that was wanted can be staged")
        };
        assert_eq!(draft, expected_draft, "the checkpoint that was wanted is staged");
        let Some(revision) = revision else { return };
        if let Some(restored) = &restored {
            assert_eq!(restored.log_position.index, snapshot.index, "what was staged is what was wanted");
        }
        if revision < self.state.store.keyspace().revision() {
            let reason = "it sends a snapshot with an older revision";
            return self.notes.push(Note::MessageRefused { from, reason });
        }
        if self.raft.restore(now, &snapshot) {
            self.snapshot_install.phase = restored.map_or(Phase::Restarting, Phase::Restoring);
        }
    }

    pub(super) fn on_checkpoint_sent(
        &mut self,
        now: Moment,
        to: MemberId,
        index: u64,
        shipment: SnapshotSendResult,
    ) {
        if self.config.has_live_backend && shipment != SnapshotSendResult::Failed {
            self.raft.unregister_snapshot(index);
        } else if shipment == SnapshotSendResult::Unreadable {
            // Not simulated: an unreadable checkpoint in the replay of a recording before layout 9.
            self.raft.unregister_snapshot(index);
            self.checkpoints.on_unreadable(index, now + self.config.election_timeout);
        }
        self.raft.report_snapshot(to, index, shipment == SnapshotSendResult::Complete);
    }

    /// Replaces the state machine with the leader's snapshot, once the log reset is durable in the WAL.
    pub(super) fn replace_state(&mut self, effects: &mut Effects) {
        self.snapshot_install.effects.drain(..).for_each(|effect| effects.push(effect));
        let Some(index) = self.raft.take_restored_index() else { return };
        if matches!(self.snapshot_install.phase, Phase::Restarting) {
            self.is_halted = true;
            return effects.push(Effect::Halt { why: RESTART_FOR_SNAPSHOT.into() });
        }
        let Phase::Restoring(restored) = core::mem::take(&mut self.snapshot_install.phase) else {
            panic!("the log begins anew behind what was staged")
        };
        let RestoredState { view, log_position, bytes } = *restored;
        assert_eq!(log_position.index, index, "the state and the log begin at the same place");
        assert!(index > self.applied, "a snapshot leads forward");
        let (tally, removed) =
            (self.state.tally.clone(), self.state.store.removed.as_ref().map(|_| Default::default()));
        self.state = State::from_view(&self.config, view);
        (self.state.tally, self.state.store.removed) = (tally, removed);
        self.paused_entry = None;
        let revision = self.state.store.keyspace().revision();
        seeded!(self.applied = index, self.config.bugs, SnapshotIndexOverwritten = ());
        self.applied_term = log_position.term;
        // Discard pending watch events: watchers catch up from the snapshot's view.
        self.changes.clear();
        (self.is_dirty, self.is_state_replaced) = (true, true);
        self.checkpoints.on_snapshot_restored(index, bytes, self.wal_writes.bytes_written());
        self.memory.on_snapshot_restored();
        self.proposals.unbind_all();
        self.checkpoints.storage_version = StorageVersion::from_checkpoint(&self.state);
        effects.push(self.peers_effect());
        // Not simulated: a snapshot that removes this member, and the panic for a log reset without a staged state.
        if self.state.members.is_removed(self.config.me.id) {
            self.on_self_removed(None);
        }
        // Invalidate all auth tokens: the entries that the snapshot skips may have revoked any of them.
        seeded!(
            effects.push(Effect::Tokens(TokenChange::AllDropped)),
            self.config.bugs,
            TokensSurviveSnapshot = ()
        );
        effects.note(Note::SnapshotApplied { index, term: log_position.term, revision });
    }
}

crate::saved::saved!(enum Phase {
    0 Idle {}
    1 Staging { draft: draft, from: from, snapshot: snapshot }
    2 Restoring { 0: restored }
    3 Restarting {}
});

impl Saved for SnapshotInstall {
    fn save(&self, to: &mut Writer<'_>) {
        self.phase.save(to);
        let decision = |effect: &Effect| match effect {
            // Not simulated: saving while any effect but `DropCheckpoint` is pending.
            Effect::StageCheckpoint { draft, snapshot } => Some((*draft, Some(snapshot.clone()))),
            Effect::DropCheckpoint { draft } => Some((*draft, None)),
            _ => None,
        };
        self.effects.iter().filter_map(decision).collect::<Vec<_>>().save(to);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        let phase = Saved::load(from)?;
        let decisions: Vec<(u64, Option<Box<SnapshotMetadata>>)> = Saved::load(from)?;
        // Not simulated: loading a state that was saved with pending effects.
        let effect = |(draft, snapshot)| match snapshot {
            Some(snapshot) => Effect::StageCheckpoint { draft, snapshot },
            None => Effect::DropCheckpoint { draft },
        };
        Ok(SnapshotInstall { phase, effects: decisions.into_iter().map(effect).collect() })
    }
}
