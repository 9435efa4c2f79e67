//! A bounded multi-producer queue with a single reader that receives in batches. It depends on no async runtime, so it
//! behaves the same under each.
use crate::{Runtime, sync::lock};
use detcd_core::Moment;
use std::{
    collections::VecDeque,
    future::{Future, poll_fn},
    pin::pin,
    ptr,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicPtr, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

pub struct Mailbox<T>(Arc<Shared<T>>);

struct Shared<T> {
    inner: Mutex<Inner<T>>,
    /// The data pointer of the waker in `inner.reader`, or null. Lets a waiting reader be polled again without taking
    /// the lock.
    waker_ptr: AtomicPtr<()>,
}

struct Inner<T> {
    queue: VecDeque<T>,
    limit: usize,
    reader: Option<Waker>,
    closed: bool,
    /// Batches taken since the reader last waited.
    batches_since_yield: u32,
    /// Whether a waker returned by [`Mailbox::push_deferred`] has yet to be woken.
    has_deferred_wake: bool,
    /// Up to this queue length, items that can wait do not wake the reader; see [`Mailbox::set_wake_threshold`].
    wake_threshold: usize,
}

// Not in `Limits`: simulated inputs fall on both sides.
/// After this many batches without a wait, the reader yields to other tasks on its thread.
const BATCHES_PER_YIELD: u32 = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PushError {
    Full,
    Closed,
}

impl<T> Inner<T> {
    fn push(&mut self, item: T, limit: usize) -> Result<(), PushError> {
        if self.closed {
            return Err(PushError::Closed);
        }
        if self.queue.len() >= limit {
            return Err(PushError::Full);
        }
        self.queue.push_back(item);
        Ok(())
    }
}

impl<T> Shared<T> {
    fn lock(&self) -> MutexGuard<'_, Inner<T>> {
        lock(&self.inner)
    }

    /// Takes the reader's waker, if the reader is waiting.
    fn take_reader(&self, inner: &mut Inner<T>) -> Option<Waker> {
        let reader = inner.reader.take();
        if reader.is_some() {
            self.waker_ptr.store(ptr::null_mut(), Ordering::Release);
        }
        reader
    }

    fn wake_reader(&self, mut inner: MutexGuard<'_, Inner<T>>) {
        let reader = self.take_reader(&mut inner);
        drop(inner);
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

/// The deferred wake-up of [`Mailbox::push_deferred`]: wakes the reader if items are still queued.
impl<T> Wake for Shared<T> {
    fn wake(self: Arc<Self>) {
        let mut inner = self.lock();
        inner.has_deferred_wake = false;
        if !inner.queue.is_empty() {
            self.wake_reader(inner);
        }
    }
}

impl<T> Clone for Mailbox<T> {
    fn clone(&self) -> Self {
        Mailbox(self.0.clone())
    }
}

impl<T: Send> Mailbox<T> {
    pub fn bounded(limit: usize) -> Mailbox<T> {
        let inner = Inner {
            queue: VecDeque::new(),
            limit,
            reader: None,
            closed: false,
            batches_since_yield: 0,
            has_deferred_wake: false,
            wake_threshold: 0,
        };
        Mailbox(Arc::new(Shared { inner: Mutex::new(inner), waker_ptr: AtomicPtr::default() }))
    }

    fn lock(&self) -> MutexGuard<'_, Inner<T>> {
        self.0.lock()
    }

    /// Adds an item without waking the reader, so that more items can join the batch. Returns a waker that the caller
    /// must wake soon, unless a deferred wake-up is already pending. Meanwhile, any other push wakes the reader as
    /// usual.
    pub fn push_deferred(&self, item: T, can_wait: bool) -> Result<Option<Waker>, PushError>
    where
        T: 'static,
    {
        let mut inner = self.lock();
        let limit = inner.limit;
        inner.push(item, limit)?;
        self.0.waker_ptr.store(ptr::null_mut(), Ordering::Release);
        let skips_wake = can_wait && inner.queue.len() <= inner.wake_threshold;
        let needs_wake =
            inner.reader.is_some() && !skips_wake && !std::mem::replace(&mut inner.has_deferred_wake, true);
        Ok(needs_wake.then(|| Waker::from(self.0.clone())))
    }

    /// Items pushed with `can_wait` cause no wake-up while at most `items` are queued. The reader must ensure that
    /// something else wakes it.
    pub fn set_wake_threshold(&self, items: usize) {
        let mut inner = self.lock();
        inner.wake_threshold = items.min(inner.limit / 2);
    }

    pub fn push(&self, item: T) -> Result<(), PushError> {
        let inner = self.lock();
        let limit = inner.limit;
        self.insert(inner, item, limit)
    }

    /// Like `push` with twice the limit, so that clients that fill the queue cannot block messages from peers.
    pub fn push_urgent(&self, item: T) -> Result<(), PushError> {
        let inner = self.lock();
        let limit = inner.limit.saturating_mul(2);
        self.insert(inner, item, limit)
    }

    /// Pushes the result of work that the reader started. Ignores the limit, since that work bounds the number of
    /// results. Drops the item if the mailbox is closed.
    pub fn push_completion(&self, item: T) {
        // Fails only if the mailbox is closed.
        self.insert(self.lock(), item, usize::MAX).ok();
    }

    /// Like `push_completion`, but leaves it to the caller to wake the reader.
    pub fn push_without_wake(&self, item: T) -> Option<Waker> {
        let mut inner = self.lock();
        inner.push(item, usize::MAX).ok()?;
        self.0.take_reader(&mut inner)
    }

    fn insert(&self, mut inner: MutexGuard<'_, Inner<T>>, item: T, limit: usize) -> Result<(), PushError> {
        inner.push(item, limit)?;
        self.0.wake_reader(inner);
        Ok(())
    }

    #[allow(clippy::len_without_is_empty, reason = "the length is a gauge")]
    pub fn len(&self) -> usize {
        self.lock().queue.len()
    }

    /// Pops the first item without waiting, if `is_wanted` accepts it.
    pub fn pop_if(&self, is_wanted: impl FnOnce(&T) -> bool) -> Option<T> {
        let queue = &mut self.lock().queue;
        if is_wanted(queue.front()?) { queue.pop_front() } else { None }
    }

    /// Rejects further pushes. The reader still receives the queued items.
    pub fn close(&self) {
        let mut inner = self.lock();
        inner.closed = true;
        self.0.wake_reader(inner);
    }

    /// Waits for items and appends up to `max` of them. False when the mailbox is closed and empty.
    pub async fn recv_batch(&self, into: &mut Vec<T>, max: usize) -> bool {
        poll_fn(|cx| self.poll_batch(cx, into, max)).await
    }

    /// Like `recv_batch`, but returns without items at `deadline`. Polls the queue before the timer, so that the order
    /// is deterministic.
    pub async fn recv_until<R: Runtime>(
        &self,
        rt: &R,
        deadline: Option<Moment>,
        into: &mut Vec<T>,
        max: usize,
    ) -> bool {
        let Some(at) = deadline else { return self.recv_batch(into, max).await };
        let mut sleep = pin!(rt.sleep_until(at));
        poll_fn(|cx| match self.poll_batch(cx, into, max) {
            Poll::Ready(open) => Poll::Ready(open),
            Poll::Pending => sleep.as_mut().poll(cx).map(|()| true),
        })
        .await
    }

    #[inline]
    pub fn poll_batch(&self, cx: &mut Context<'_>, into: &mut Vec<T>, max: usize) -> Poll<bool> {
        // Lock-free fast path: every push and `close` clears `waker_ptr`, so while it is set, nothing has changed.
        let waker_ptr = self.0.waker_ptr.load(Ordering::Acquire);
        if !waker_ptr.is_null() && ptr::eq(waker_ptr, cx.waker().data()) {
            return Poll::Pending;
        }
        self.poll_queue(cx, into, max)
    }

    fn poll_queue(&self, cx: &mut Context<'_>, into: &mut Vec<T>, max: usize) -> Poll<bool> {
        let mut inner = self.lock();
        if inner.queue.is_empty() {
            if inner.closed {
                return Poll::Ready(false);
            }
            match &mut inner.reader {
                Some(waker) => waker.clone_from(cx.waker()),
                none => *none = Some(cx.waker().clone()),
            }
            // Store the cloned waker's data pointer, not that of `cx`: no other waker can reuse it while the clone
            // lives.
            let reader = inner.reader.as_ref().map_or(ptr::null(), Waker::data);
            self.0.waker_ptr.store(reader.cast_mut(), Ordering::Release);
            inner.batches_since_yield = 0;
            return Poll::Pending;
        }
        if inner.batches_since_yield == BATCHES_PER_YIELD {
            inner.batches_since_yield = 0;
            drop(inner);
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        inner.batches_since_yield += 1;
        // Most batches have one item, for which `pop_front` is cheaper than `drain`.
        let queue = &mut inner.queue;
        into.extend((0..max).map_while(|_| queue.pop_front()));
        Poll::Ready(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sync::counting_waker::CountingWaker;

    #[test]
    fn the_waker_of_the_last_poll_is_woken() {
        let mailbox = Mailbox::bounded(1);
        let woken = [Arc::<CountingWaker>::default(), Arc::default()];
        let [one, two] = woken.clone().map(Waker::from);
        let mut received = Vec::new();
        let mut poll = |waker: &Waker| mailbox.poll_batch(&mut Context::from_waker(waker), &mut received, 1);
        assert!([&one, &one, &two, &two].into_iter().all(|waker| poll(waker).is_pending()));
        mailbox.push(7).unwrap();
        assert_eq!(poll(&two), Poll::Ready(true));
        assert!(poll(&two).is_pending() && poll(&one).is_pending());
        mailbox.close();
        assert_eq!(poll(&one), Poll::Ready(false));
        assert_eq!(received, [7]);
        assert_eq!(woken.map(|woken| woken.0.load(Ordering::Relaxed)), [1, 1]);
    }

    #[test]
    fn deferred_pushes_share_one_wake_and_delay_no_other_push() {
        let (mailbox, woken) = (Mailbox::bounded(100), Arc::<CountingWaker>::default());
        let (waker, wakes) = (Waker::from(woken.clone()), || woken.0.load(Ordering::Relaxed));
        let take = || {
            let mut received = Vec::new();
            while mailbox.poll_batch(&mut Context::from_waker(&waker), &mut received, 10).is_ready() {}
            received
        };
        assert!(take().is_empty());
        let deferred_wake = mailbox.push_deferred(1, true).unwrap().unwrap();
        assert!(mailbox.push_deferred(2, false).unwrap().is_none());
        assert_eq!(wakes(), 0);
        mailbox.push_completion(3);
        assert_eq!((wakes(), take()), (1, vec![1, 2, 3]));
        deferred_wake.wake();
        assert_eq!(wakes(), 1, "nothing is left");

        mailbox.set_wake_threshold(1);
        assert!(mailbox.push_deferred(4, true).unwrap().is_none());
        assert_eq!(take(), [4], "a timer finds it");
        assert!(mailbox.push_deferred(5, true).unwrap().is_none());
        mailbox.push_deferred(6, true).unwrap().unwrap().wake();
        assert_eq!((wakes(), take()), (2, vec![5, 6]));
    }

    #[test]
    fn a_reader_yields_even_if_the_queue_is_never_empty() {
        let mailbox = Mailbox::bounded(1000);
        for item in 0..1000 {
            mailbox.push(item).unwrap();
        }
        let mut received = Vec::new();
        let mut yields = 0;
        {
            let mut reader = Box::pin(async {
                while received.len() < 1000 {
                    assert!(mailbox.recv_batch(&mut received, 1).await);
                }
            });
            let mut context = Context::from_waker(Waker::noop());
            while reader.as_mut().poll(&mut context).is_pending() {
                yields += 1;
            }
        }
        assert_eq!(received, (0..1000).collect::<Vec<_>>());
        assert!((1000 / 20..1000 / 10).contains(&yields), "{yields}");
    }
}
