//! Batches the wake-ups between a reactor and the core.
//!
//! Waking another thread costs a system call, and the woken thread may preempt the caller immediately. With a wake-up
//! per request, both threads would work in batches of one or two. So each reactor has a task that performs queued
//! wake-ups together.
use futures_util::task::AtomicWaker;
use std::{
    cell::OnceCell,
    future::poll_fn,
    mem,
    sync::{Arc, Mutex, MutexGuard},
    task::{Poll, Waker},
};

#[derive(Default)]
pub struct WakeRelay {
    wakers: Mutex<Vec<Waker>>,
    task: AtomicWaker,
}

thread_local! {
    static CURRENT_RELAY: OnceCell<Arc<WakeRelay>> = const { OnceCell::new() };
}

/// On a reactor thread, defers the wake-up until the ready tasks have run. On any other thread, wakes immediately.
pub fn wake_after_ready_tasks(waker: Waker) {
    CURRENT_RELAY.with(|relay| match relay.get() {
        Some(relay) => relay.wake_all([waker]),
        None => waker.wake(),
    });
}

impl WakeRelay {
    fn lock(&self) -> MutexGuard<'_, Vec<Waker>> {
        self.wakers.lock().expect("nothing panics while it holds this lock")
    }

    /// Queues `wakers` for the reactor's relay task to wake.
    pub fn wake_all(&self, wakers: impl IntoIterator<Item = Waker>) {
        self.lock().extend(wakers);
        self.task.wake();
    }

    /// Runs the relay task, which wakes the queued wakers on its reactor. Never returns.
    pub async fn run(self: Arc<Self>) {
        assert!(CURRENT_RELAY.with(|relay| relay.set(self.clone())).is_ok(), "a reactor has one relay");
        let mut batch = Vec::new();
        poll_fn(|cx| {
            self.task.register(cx.waker());
            mem::swap(&mut batch, &mut *self.lock());
            batch.drain(..).for_each(Waker::wake);
            Poll::Pending
        })
        .await
    }
}
