//! A one-shot flag that wakes every waiting task when it is set. Used to stop the driver's tasks.
use std::{
    collections::BTreeMap,
    future::{Future, poll_fn},
    pin::pin,
    sync::{Arc, Mutex, MutexGuard},
    task::{Context, Poll, Waker},
};

#[derive(Clone, Default)]
pub struct Latch(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    open: bool,
    waiting: BTreeMap<u64, Waker>,
    /// The ID of the most recently created waiter.
    last_waiter: u64,
}

/// A future's registration with the latch. Removes its waker when dropped.
struct Waiter<'a> {
    latch: &'a Latch,
    number: u64,
}

impl Latch {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }

    pub fn open(&self) {
        let waiting = {
            let mut inner = self.lock();
            inner.open = true;
            std::mem::take(&mut inner.waiting)
        };
        for waker in waiting.into_values() {
            waker.wake();
        }
    }

    pub fn is_open(&self) -> bool {
        self.lock().open
    }

    pub async fn wait(&self) {
        let waiter = self.waiter();
        poll_fn(|cx| waiter.poll(cx)).await
    }

    /// The output of `work`, or None if the latch opens first.
    pub async fn or_open<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        let waiter = self.waiter();
        poll_fn(|cx| match work.as_mut().poll(cx) {
            Poll::Ready(done) => Poll::Ready(Some(done)),
            Poll::Pending => waiter.poll(cx).map(|()| None),
        })
        .await
    }

    fn waiter(&self) -> Waiter<'_> {
        let mut inner = self.lock();
        inner.last_waiter += 1;
        Waiter { latch: self, number: inner.last_waiter }
    }
}

impl Waiter<'_> {
    fn poll(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut inner = self.latch.lock();
        if inner.open {
            return Poll::Ready(());
        }
        let before = inner.waiting.insert(self.number, cx.waker().clone());
        drop(inner);
        // Drop the previous waker outside the lock: it may own the last reference to its task.
        drop(before);
        Poll::Pending
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let waker = self.latch.lock().waiting.remove(&self.number);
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
            let mut waits = Box::pin(latch.or_open(pending::<()>()));
            assert!(waits.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
            assert!(waits.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
            assert_eq!(latch.lock().waiting.len(), 1, "a waiter has one waker");
        }
        assert!(latch.lock().waiting.is_empty());
    }

    #[test]
    fn opening_wakes_every_waiter() {
        let latch = Latch::default();
        let mut context = Context::from_waker(Waker::noop());
        let (mut waits, mut works) = (Box::pin(latch.wait()), Box::pin(latch.or_open(pending::<()>())));
        assert!(
            waits.as_mut().poll(&mut context).is_pending() && works.as_mut().poll(&mut context).is_pending()
        );
        latch.open();
        assert!(waits.as_mut().poll(&mut context).is_ready());
        assert_eq!(works.as_mut().poll(&mut context), Poll::Ready(None));
        assert_eq!(Box::pin(latch.or_open(ready(7))).as_mut().poll(&mut context), Poll::Ready(Some(7)));
    }
}
