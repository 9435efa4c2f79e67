//! The latest state that the core has published. Readers take it without entering the main loop.
use crate::sync::{
    leadership::{CurrentLeadership, Leadership},
    lock,
};
use detcd_core::StateUpdate;
use std::{
    future::{Future, poll_fn},
    pin::pin,
    sync::{
        Arc, Mutex, RwLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Poll, Waker},
};

#[derive(Clone)]
pub struct LatestState(Arc<Inner>);

struct Inner {
    latest: RwLock<Arc<StateUpdate>>,
    /// Tasks that wait for a condition, for example during start and stop.
    wakers: Mutex<Vec<Waker>>,
    leadership: CurrentLeadership,
    /// A copy from `latest`. Every request checks it, and needs no lock for that.
    is_learner: AtomicBool,
}

impl LatestState {
    pub fn new(first: Arc<StateUpdate>) -> LatestState {
        let leadership = CurrentLeadership::new(&first);
        LatestState(Arc::new(Inner {
            leadership,
            is_learner: first.raft_status.is_learner.into(),
            latest: RwLock::new(first),
            wakers: Mutex::default(),
        }))
    }

    /// Replaces the latest update and returns the previous update. `notify` runs under the write lock, so no reader
    /// sees an older state than `notify` has announced.
    pub fn publish(
        &self,
        update: Arc<StateUpdate>,
        notify: impl FnOnce(&Arc<StateUpdate>),
    ) -> Arc<StateUpdate> {
        let previous = {
            let mut latest = self.0.latest.write().expect("nothing panics while it holds this lock");
            self.0.is_learner.store(update.raft_status.is_learner, Relaxed);
            notify(&update);
            self.0.leadership.update(&latest, &update);
            std::mem::replace(&mut *latest, update)
        };
        let wakers = std::mem::take(&mut *lock(&self.0.wakers));
        for waker in wakers {
            waker.wake();
        }
        previous
    }

    /// Reads the latest state without taking a reference. `read` must be brief.
    pub fn inspect<T>(&self, read: impl FnOnce(&StateUpdate) -> T) -> T {
        read(&self.0.latest.read().expect("nothing panics while it holds this lock"))
    }

    pub fn is_learner(&self) -> bool {
        self.0.is_learner.load(Relaxed)
    }

    pub fn leadership(&self) -> Leadership {
        self.0.leadership.get()
    }

    pub fn latest(&self) -> Arc<StateUpdate> {
        self.0.latest.read().expect("nothing panics while it holds this lock").clone()
    }

    /// Waits until the latest state satisfies `condition`. Returns false if `timeout` completes first.
    pub async fn wait_for_or_timeout(
        &self,
        condition: impl Fn(&StateUpdate) -> bool,
        timeout: impl Future<Output = ()>,
    ) -> bool {
        let (mut state, mut timeout) = (pin!(self.wait_for(condition)), pin!(timeout));
        poll_fn(|cx| match state.as_mut().poll(cx) {
            Poll::Ready(()) => Poll::Ready(true),
            Poll::Pending => timeout.as_mut().poll(cx).map(|()| false),
        })
        .await
    }

    /// Waits until the latest state satisfies `condition`.
    pub async fn wait_for(&self, condition: impl Fn(&StateUpdate) -> bool) {
        poll_fn(|cx| {
            if condition(&self.latest()) {
                return Poll::Ready(());
            }
            lock(&self.0.wakers).push(cx.waker().clone());
            // Not simulated: an update between the two checks, which needs a second thread.
            // An update may have been published since the check above.
            if condition(&self.latest()) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await
    }
}
