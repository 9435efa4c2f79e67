//! Bounds the state updates queued for a watch hub, and frees large updates on a worker thread.
use crate::{Runtime, sync::lock};
use detcd_core::{Span, StateUpdate};
use std::sync::{Arc, Mutex};

/// Bounds the updates in a hub's inbox. The core never waits for a hub, and each update holds a view.
pub struct UpdateBacklog<T = Arc<StateUpdate>> {
    queued_max: usize,
    inner: Mutex<Inner<T>>,
}

struct Inner<T> {
    queued: usize,
    /// The newest update since the inbox overflowed.
    newest: Option<T>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Admission {
    /// The update goes into the inbox.
    Queued,
    /// The inbox has just overflowed: queue a skip marker, at which the hub jumps to the newest update.
    FirstSkipped,
    /// The update is skipped, and a skip marker is already in the hub's inbox.
    Skipped,
}

impl<T: Clone> UpdateBacklog<T> {
    pub fn new(queued_max: usize) -> UpdateBacklog<T> {
        UpdateBacklog { queued_max, inner: Mutex::new(Inner { queued: 0, newest: None }) }
    }

    pub fn admit(&self, update: &T) -> Admission {
        let mut inner = lock(&self.inner);
        if inner.newest.is_none() && inner.queued < self.queued_max {
            inner.queued += 1;
            return Admission::Queued;
        }
        inner.newest.replace(update.clone()).map_or(Admission::FirstSkipped, |_| Admission::Skipped)
    }

    /// Records that the hub has dequeued an update.
    pub fn note_dequeued(&self) {
        lock(&self.inner).queued -= 1;
    }

    /// Takes the newest skipped update. Called when the hub reaches the skip marker.
    pub fn take_newest(&self) -> Option<T> {
        lock(&self.inner).newest.take()
    }
}

/// Frees a large update on a worker thread, so that its last holder does not stall while dropping every record. Readers
/// and hubs release it soon after the next update; a holder that keeps it for seconds frees it itself.
pub fn free_on_worker<R: Runtime>(rt: &R, update: Arc<StateUpdate>) {
    let timer = rt.clone();
    rt.spawn_worker("update-reaper", async move {
        for doublings in 0..10 {
            if Arc::strong_count(&update) == 1 {
                break;
            }
            timer.sleep_until(timer.now() + Span::millis(10 << doublings)).await;
        }
    });
}

#[cfg(test)]
mod tests {
    use super::{Admission::*, *};

    #[test]
    fn no_update_overtakes_a_skipped_one() {
        let backlog = UpdateBacklog::new(2);
        assert_eq!(
            [1, 2, 3, 4].map(|update| backlog.admit(&update)),
            [Queued, Queued, FirstSkipped, Skipped]
        );
        backlog.note_dequeued();
        backlog.note_dequeued();
        assert_eq!(backlog.admit(&5), Skipped);
        assert_eq!(backlog.take_newest(), Some(5));
        assert_eq!(backlog.admit(&6), Queued);
    }
}
