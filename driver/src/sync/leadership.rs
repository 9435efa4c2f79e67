//! The leader known to this member, with a signal for leader changes.
//!
//! `LatestState::wait_for` wakes its waiters at every state update. Calls forwarded to the leader wait here instead, so
//! that they add no wake-ups to the write path.
use crate::sync::{latch::Latch, lock};
use detcd_core::{MemberId, StateUpdate};
use std::sync::Mutex;

#[derive(Clone)]
pub struct Leadership {
    pub leader: Option<MemberId>,
    /// A latch that opens when the leader or the term changes.
    pub changed: Latch,
}

pub struct CurrentLeadership(Mutex<Leadership>);

impl CurrentLeadership {
    pub fn new(first: &StateUpdate) -> CurrentLeadership {
        CurrentLeadership(Mutex::new(Leadership {
            leader: first.raft_status.leader,
            changed: Latch::default(),
        }))
    }

    pub fn get(&self) -> Leadership {
        lock(&self.0).clone()
    }

    pub fn update(&self, before: &StateUpdate, after: &StateUpdate) {
        let (before, after) = (&before.raft_status, &after.raft_status);
        if (before.leader, before.term) != (after.leader, after.term) {
            let next = Leadership { leader: after.leader, changed: Latch::default() };
            let previous = std::mem::replace(&mut *lock(&self.0), next);
            previous.changed.open();
        }
    }
}
