//! The call that pays for a watch stream, and the stream's part in its client's number of watchers.
use crate::{load::Call, sync::lock};
use detcd_core::ClientError;
use std::sync::Mutex;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamKind {
    Client,
    /// Serves a lock or an election. Its watchers are neither counted nor limited, because the client did not create them.
    Internal,
}

pub struct StreamOwner {
    pub call: Call,
    pub kind: StreamKind,
    /// `None` for an internal stream, and for a closed stream, whose hub may still have creates queued.
    watchers: Mutex<Option<u64>>,
}

impl StreamOwner {
    pub fn new(call: Call, kind: StreamKind) -> StreamOwner {
        StreamOwner { call, kind, watchers: Mutex::new((kind == StreamKind::Client).then_some(0)) }
    }

    pub fn admit_watcher(&self) -> Result<(), ClientError> {
        if let Some(watchers) = &mut *lock(&self.watchers) {
            self.call.add_watcher()?;
            *watchers += 1;
        }
        Ok(())
    }

    pub fn release_watchers(&self, count: u64) {
        if let Some(watchers) = &mut *lock(&self.watchers) {
            self.call.remove_watchers(count);
            *watchers -= count;
        }
    }

    /// Releases all watchers without waiting for the hub, because the client's next stream may belong to another hub.
    pub fn close(&self) {
        if let Some(watchers) = lock(&self.watchers).take() {
            self.call.remove_watchers(watchers);
        }
    }
}
