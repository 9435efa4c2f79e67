//! Taking over a leader's snapshot, when this member needs entries that the leader's log no longer has.
//!
//! A snapshot arrives as a draft: a file that is not a checkpoint yet. Raft decides whether it is needed. The driver
//! then reads it and makes it a durable checkpoint; Raft replaces the log by it; the log's next write says so. Only
//! then does the state follow, so that this member never shows a state that its disk would not bring back.
use super::{Replica, storage::StorageVersion};
use crate::{
    Effect, Effects, MemberId, Moment, Note, SeededBug, Shipment,
    auth::TokenChange,
    saved::{Damaged, Reader, Saved, Writer},
    state::State,
    view::Restored,
};
use alloc::{boxed::Box, vec::Vec};
use detcd_proto::raftpb::{Message, SnapshotMetadata};

/// The reason with which a member exits in place of being OOM-killed.
pub const RESTART_FOR_SNAPSHOT: &str = "the leader's snapshot is saved, but does not fit into the memory limit beside the present state; start this member again, and it continues from the snapshot";

#[derive(Clone, Debug, Default)]
pub struct Install {
    phase: Phase,
    /// Decisions about drafts, for the next settling.
    effects: Vec<Effect>,
}

#[derive(Clone, Debug, Default)]
enum Phase {
    #[default]
    Idle,
    /// The driver reads the draft and makes it durable.
    Staging { draft: u64, from: MemberId, snapshot: Box<SnapshotMetadata> },
    /// The snapshot has replaced the log in memory, and not on the disk yet.
    Restoring(Box<Restored>),
    /// Like `Restoring`, but only a restart can load the state.
    Restarting,
}

impl Install {
    /// The log was replaced, and the state has not followed yet.
    pub fn is_restoring(&self) -> bool {
        matches!(self.phase, Phase::Restoring(_) | Phase::Restarting)
    }
}

impl Replica {
    /// A peer's snapshot has arrived completely, as this draft.
    pub(super) fn checkpoint_arrived(
        &mut self,
        now: Moment,
        from: MemberId,
        message: Box<Message>,
        draft: u64,
    ) {
        if self.is_founding {
            return self.install.effects.push(Effect::DropCheckpoint { draft });
        }
        self.raft.step(now, from, message);
        let offer = self.raft.take_offer();
        // While one is installed, another is dropped: the leader sends it again if it is still needed.
        let is_free = matches!(self.install.phase, Phase::Idle);
        match offer.filter(|_| is_free) {
            Some(snapshot) => {
                self.notes.push(Note::SnapshotApplying { index: snapshot.index, applied: self.applied });
                self.install
                    .effects
                    .push(Effect::StageCheckpoint { draft, snapshot: Box::new(snapshot.clone()) });
                self.install.phase = Phase::Staging { draft, from, snapshot: Box::new(snapshot) };
            }
            None => self.install.effects.push(Effect::DropCheckpoint { draft }),
        }
    }

    /// The draft is a durable checkpoint now, or was unusable (`None`).
    pub(super) fn checkpoint_staged(&mut self, now: Moment, draft: u64, restored: Option<Box<Restored>>) {
        self.stage(now, draft, restored.as_ref().map(|restored| restored.view.keyspace.revision()), restored);
    }

    /// `revision`: that of a usable draft. `restored`: its state, if that fits into memory.
    pub(super) fn stage(
        &mut self,
        now: Moment,
        draft: u64,
        revision: Option<i64>,
        restored: Option<Box<Restored>>,
    ) {
        let phase = core::mem::take(&mut self.install.phase);
        let Phase::Staging { draft: asked, from, snapshot } = phase else {
            panic!("only a checkpoint that was wanted can be staged")
        };
        assert_eq!(draft, asked, "the checkpoint that was wanted is staged");
        let Some(revision) = revision else { return };
        if let Some(restored) = &restored {
            assert_eq!(restored.log_position.index, snapshot.index, "what was staged is what was wanted");
        }
        if revision < self.state.store.keyspace().revision() {
            let reason = "it sends a snapshot with an older revision";
            return self.notes.push(Note::MessageRefused { from, reason });
        }
        if self.raft.restore(now, &snapshot) {
            self.install.phase = restored.map_or(Phase::Restarting, Phase::Restoring);
        }
    }

    pub(super) fn checkpoint_sent(&mut self, now: Moment, to: MemberId, index: u64, shipment: Shipment) {
        if shipment == Shipment::Unreadable {
            self.raft.lost_snapshot(index);
            self.checkpoints.lost(index, now + self.config.election_timeout);
        }
        self.raft.snapshot_sent(to, index, shipment == Shipment::Complete);
    }

    /// Replaces the state once the disk knows that the log was replaced.
    pub(super) fn replace_state(&mut self, effects: &mut Effects) {
        self.install.effects.drain(..).for_each(|effect| effects.push(effect));
        let Some(index) = self.raft.take_restored() else { return };
        if matches!(self.install.phase, Phase::Restarting) {
            self.is_halted = true;
            return effects.push(Effect::Halt { why: RESTART_FOR_SNAPSHOT.into() });
        }
        let Phase::Restoring(restored) = core::mem::take(&mut self.install.phase) else {
            panic!("the log begins anew behind what was staged")
        };
        let Restored { view, log_position, bytes } = *restored;
        assert_eq!(log_position.index, index, "the state and the log begin at the same place");
        assert!(index > self.applied, "a snapshot leads forward");
        let tally = self.state.tally.clone();
        self.state = State::from_view(&self.config, view);
        self.state.tally = tally;
        self.paused_entry = None;
        let revision = self.state.store.keyspace().revision();
        if !self.config.bugs.has(SeededBug::SnapshotIndexOverwritten) {
            self.applied = index;
        }
        self.applied_term = log_position.term;
        // Watchers catch up from the view.
        self.changes.clear();
        (self.is_dirty, self.has_jumped) = (true, true);
        self.checkpoints.restored(index, bytes, self.persist.written());
        self.memory.restored();
        self.checkpoints.storage = StorageVersion::restored(&self.state);
        effects.push(self.peers());
        if self.state.members.is_removed(self.config.me.id) {
            self.expelled(None);
        }
        // The entries that were skipped may have dropped any token.
        if !self.config.bugs.has(SeededBug::TokensSurviveSnapshot) {
            effects.push(Effect::Tokens(TokenChange::AllDropped));
        }
        effects.note(Note::SnapshotApplied { index, term: log_position.term, revision });
    }
}

crate::saved::saved!(enum Phase {
    0 Idle {}
    1 Staging { draft: draft, from: from, snapshot: snapshot }
    2 Restoring { 0: restored }
    3 Restarting {}
});

impl Saved for Install {
    fn save(&self, to: &mut Writer<'_>) {
        self.phase.save(to);
        let decision = |effect: &Effect| match effect {
            Effect::StageCheckpoint { draft, snapshot } => Some((*draft, Some(snapshot.clone()))),
            Effect::DropCheckpoint { draft } => Some((*draft, None)),
            _ => None,
        };
        self.effects.iter().filter_map(decision).collect::<Vec<_>>().save(to);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, Damaged> {
        let phase = Saved::load(from)?;
        let decisions: Vec<(u64, Option<Box<SnapshotMetadata>>)> = Saved::load(from)?;
        let effect = |(draft, snapshot)| match snapshot {
            Some(snapshot) => Effect::StageCheckpoint { draft, snapshot },
            None => Effect::DropCheckpoint { draft },
        };
        Ok(Install { phase, effects: decisions.into_iter().map(effect).collect() })
    }
}
