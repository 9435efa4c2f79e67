//! A fuse kills a member in place of its k-th append, sync or message. That covers every point between two effects,
//! which a crash at a random time hits only by chance.
use crate::{event::WorldEvent, slot::Slot};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effect {
    Append,
    Sync,
    Send,
}

impl Effect {
    pub(crate) fn of(what: &WorldEvent<'_>) -> Option<(Slot, Effect)> {
        match *what {
            WorldEvent::Appending { member, .. } => Some((member, Effect::Append)),
            WorldEvent::SyncIssued { member } => Some((member, Effect::Sync)),
            WorldEvent::Sending { from, .. } => Some((from, Effect::Send)),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Fuse {
    pub effect: Effect,
    /// The number of effects of this kind that pass before the fuse fires.
    pub left: u64,
    /// The machine loses power too.
    pub power: bool,
}
