//! A one-shot flag that wakes every waiting task when it is set. Used to stop the driver's tasks.
use crate::sync::lock;
use std::{
    collections::BTreeMap,
    future::{Future, poll_fn},
    pin::pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker},
};

#[derive(Clone, Default)]
pub struct Latch(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    open: bool,
    wakers: BTreeMap<u64, Waker>,
    /// The ID of the most recently created waiter.
    last_waiter_id: u64,
}

/// A future's registration with the latch. Removes its waker when dropped.
struct Waiter<'a> {
    latch: &'a Latch,
    id: u64,
}

impl Latch {
    pub fn open(&self) {
        let wakers = {
            let mut inner = lock(&self.0);
            inner.open = true;
            std::mem::take(&mut inner.wakers)
        };
        for waker in wakers.into_values() {
            waker.wake();
        }
    }

    pub fn is_open(&self) -> bool {
        lock(&self.0).open
    }

    pub async fn wait(&self) {
        let waiter = self.waiter();
        poll_fn(|cx| waiter.poll(cx)).await
    }

    /// The output of `work`, or None if the latch opens first.
    pub async fn run_until_open<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        let waiter = self.waiter();
        poll_fn(|cx| match work.as_mut().poll(cx) {
            Poll::Ready(done) => Poll::Ready(Some(done)),
            Poll::Pending => waiter.poll(cx).map(|()| None),
        })
        .await
    }

    fn waiter(&self) -> Waiter<'_> {
        let mut inner = lock(&self.0);
        inner.last_waiter_id += 1;
        Waiter { latch: self, id: inner.last_waiter_id }
    }
}

impl Waiter<'_> {
    fn poll(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut inner = lock(&self.latch.0);
        if inner.open {
            return Poll::Ready(());
        }
        let previous = inner.wakers.insert(self.id, cx.waker().clone());
        drop(inner);
        // Drop the previous waker outside the lock: it may own the last reference to its task.
        drop(previous);
        Poll::Pending
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let waker = lock(&self.latch.0).wakers.remove(&self.id);
        drop(waker);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        future::{pending, ready},
        task::Wake,
    };

    struct NoWake;

    impl Wake for NoWake {
        fn wake(self: Arc<Self>) {}
    }

    #[test]
    fn a_dropped_waiter_leaves_no_waker_behind() {
        let latch = Latch::default();
        for _ in 0..100 {
            let waker = Waker::from(Arc::new(NoWake));
            let mut wait_future = Box::pin(latch.run_until_open(pending::<()>()));
            assert!(wait_future.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
            assert!(wait_future.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
            assert_eq!(lock(&latch.0).wakers.len(), 1, "a waiter has one waker");
        }
        assert!(lock(&latch.0).wakers.is_empty());
    }

    #[test]
    fn opening_wakes_every_waiter() {
        let latch = Latch::default();
        let mut context = Context::from_waker(Waker::noop());
        let (mut wait_future, mut work_future) =
            (Box::pin(latch.wait()), Box::pin(latch.run_until_open(pending::<()>())));
        assert!(
            wait_future.as_mut().poll(&mut context).is_pending()
                && work_future.as_mut().poll(&mut context).is_pending()
        );
        latch.open();
        assert!(wait_future.as_mut().poll(&mut context).is_ready());
        assert_eq!(work_future.as_mut().poll(&mut context), Poll::Ready(None));
        assert_eq!(
            Box::pin(latch.run_until_open(ready(7))).as_mut().poll(&mut context),
            Poll::Ready(Some(7))
        );
    }
}
