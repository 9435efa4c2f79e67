//! A queue between two tasks, one of which reads.
use std::{
    collections::VecDeque,
    future::{Future, poll_fn},
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
};

pub(crate) struct Pipe<T>(Arc<Mutex<Queue<T>>>);

struct Queue<T> {
    items: VecDeque<T>,
    has_ended: bool,
    waker: Option<Waker>,
}

impl<T> Clone for Pipe<T> {
    fn clone(&self) -> Pipe<T> {
        Pipe(self.0.clone())
    }
}

impl<T> Default for Pipe<T> {
    fn default() -> Pipe<T> {
        Pipe(Arc::new(Mutex::new(Queue { items: VecDeque::new(), has_ended: false, waker: None })))
    }
}

impl<T> Pipe<T> {
    fn lock(&self) -> MutexGuard<'_, Queue<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Appends an item. After the end of the pipe, drops it and returns false.
    pub fn push(&self, item: T) -> bool {
        let waker = {
            let mut queue = self.lock();
            if queue.has_ended {
                return false;
            }
            queue.items.push_back(item);
            queue.waker.take()
        };
        // Wake outside the lock: a waker may hold the last reference to a task.
        if let Some(waker) = waker {
            waker.wake();
        }
        true
    }

    /// Makes an item that was read the next one again.
    pub fn put_back(&self, item: T) {
        self.lock().items.push_front(item);
    }

    /// Closes the pipe for pushes. Unread items can still be read.
    pub fn end(&self) {
        let waker = {
            let mut queue = self.lock();
            queue.has_ended = true;
            queue.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    pub fn has_ended(&self) -> bool {
        self.lock().has_ended
    }

    /// Polls the next item; None once the pipe has ended and is empty.
    pub fn poll_next(&self, cx: &mut Context<'_>) -> Poll<Option<T>> {
        let before;
        let polled = {
            let mut queue = self.lock();
            match queue.items.pop_front() {
                Some(item) => return Poll::Ready(Some(item)),
                None if queue.has_ended => return Poll::Ready(None),
                None => {
                    before = queue.waker.replace(cx.waker().clone());
                    Poll::Pending
                }
            }
        };
        drop(before);
        polled
    }

    pub async fn next(&self) -> Option<T> {
        poll_fn(|cx| self.poll_next(cx)).await
    }
}

/// Ends its pipe when it is dropped.
pub(crate) struct EndOnDrop<T>(pub Pipe<T>);

impl<T> Drop for EndOnDrop<T> {
    fn drop(&mut self) {
        self.0.end();
    }
}

/// The output of the future that ends first.
pub(crate) async fn first<T>(one: impl Future<Output = T>, other: impl Future<Output = T>) -> T {
    let mut one = pin!(one);
    let mut other = pin!(other);
    poll_fn(|cx| match one.as_mut().poll(cx) {
        Poll::Ready(output) => Poll::Ready(output),
        Poll::Pending => other.as_mut().poll(cx),
    })
    .await
}
