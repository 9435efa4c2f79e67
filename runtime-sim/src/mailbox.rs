//! Packets or streams that have arrived at a member and wait to be read.
use std::{
    collections::VecDeque,
    task::{Context, Poll, Waker},
};

pub(crate) struct Mailbox<T> {
    queue: VecDeque<T>,
    reader: Option<Waker>,
    /// The reader found the mailbox empty, and has not been woken since.
    is_awaited: bool,
}

impl<T> Default for Mailbox<T> {
    fn default() -> Mailbox<T> {
        Mailbox { queue: VecDeque::new(), reader: None, is_awaited: false }
    }
}

impl<T> Mailbox<T> {
    pub fn push(&mut self, item: T) {
        self.queue.push_back(item);
        self.wake();
    }

    pub fn pop(&mut self) -> Option<T> {
        self.queue.pop_front()
    }

    pub fn wake(&mut self) {
        if std::mem::take(&mut self.is_awaited)
            && let Some(reader) = &self.reader
        {
            reader.wake_by_ref();
        }
    }

    pub fn poll_next(&mut self, cx: &Context<'_>) -> Poll<T> {
        match self.queue.pop_front() {
            Some(item) => Poll::Ready(item),
            None => {
                self.await_news(cx.waker());
                Poll::Pending
            }
        }
    }

    /// Whether the reader has to poll.
    pub fn has_news(&self) -> bool {
        !self.queue.is_empty() || !self.is_awaited
    }

    fn await_news(&mut self, waker: &Waker) {
        self.is_awaited = true;
        if !self.reader.as_ref().is_some_and(|known| known.will_wake(waker)) {
            self.reader = Some(waker.clone());
        }
    }
}
