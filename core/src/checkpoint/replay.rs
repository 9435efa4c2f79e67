//! Applies committed entries to a loaded state, without clock, leader or quota.
use super::{LoadedState, LogPosition, View, import::permissive_config};
use crate::{
    raft::membership::{Membership, to_conf_change_v2},
    state::{ApplyEvent, State},
    store::{Change, ColdRecords, Keyspace},
    wal::LearnerLimit,
};
use alloc::{
    format,
    string::{String, ToString},
    vec::Vec,
};
use detcd_proto::{etcdserverpb::Metadata, raftpb::Entry};

#[derive(Clone, Debug)]
pub struct Replay {
    state: State,
    log_position: LogPosition,
}

impl Replay {
    pub fn new(loaded: LoadedState) -> Replay {
        let state = State::from_view(&permissive_config(&Metadata::default()), loaded.view);
        Replay { state, log_position: loaded.log_position }
    }

    /// Sets the two member settings that affect the result of applying an entry.
    pub fn configure(&mut self, lease_ttl_min: i64, learner_limits: Vec<LearnerLimit>) {
        self.state.set_lease_ttl_min(lease_ttl_min);
        self.state.members.restore_learner_limits(learner_limits);
    }

    /// Applies the next entry, and appends its events to `changes`.
    pub fn apply(&mut self, entry: &Entry, changes: &mut Vec<Change>) -> Result<(), String> {
        apply_entry(&mut self.state, &mut self.log_position, entry, changes)?;
        while self.state.store.is_compacting() {
            self.state.store.compact_step(usize::MAX);
        }
        Ok(())
    }

    pub fn keyspace(&self) -> &Keyspace {
        self.state.store.keyspace()
    }

    /// Replaces records on the heap with their file-backed copies in `cold`.
    pub fn relocate(&mut self, mut cold: ColdRecords) {
        self.state.store.relocate(&mut cold, usize::MAX, false);
    }

    pub fn lease_ttl(&self, id: i64) -> Option<i64> {
        self.state.leases.get(id).map(|lease| lease.ttl)
    }

    pub fn view(&self) -> View {
        self.state.view()
    }

    pub fn log_position(&self) -> &LogPosition {
        &self.log_position
    }

    pub fn revision(&self) -> i64 {
        self.state.store.keyspace().revision()
    }
}

pub(super) fn apply_entry(
    state: &mut State,
    log_position: &mut LogPosition,
    entry: &Entry,
    changes: &mut Vec<Change>,
) -> Result<(), String> {
    match state.apply(entry, changes).event {
        ApplyEvent::Unsupported(reason) => {
            return Err(format!("entry {} of the log cannot be carried out: {reason}", entry.index));
        }
        ApplyEvent::MembershipChanged(change) => {
            let changed = Membership::from_conf_state(&log_position.conf_state)
                .with_change(&to_conf_change_v2(&change));
            // Not simulated: a conf change that the state accepts and Raft's membership rejects.
            log_position.conf_state = changed.map_err(|reason| reason.to_string())?.conf_state();
        }
        _ => {}
    }
    (log_position.index, log_position.term) = (entry.index, entry.term);
    Ok(())
}
