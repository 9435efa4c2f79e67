//! Batches the wake-ups between a reactor and the core.
//!
//! Waking another thread costs a system call, and the woken thread may preempt the caller at once. With a wake-up for each
//! request, both threads work in batches of one or two. So each reactor has a task that performs a list of wake-ups.
use futures_util::task::AtomicWaker;
use std::{
    cell::OnceCell,
    future::poll_fn,
    mem,
    sync::{Arc, Mutex, MutexGuard},
    task::{Poll, Waker},
};

#[derive(Default)]
pub struct Relay {
    wakers: Mutex<Vec<Waker>>,
    task: AtomicWaker,
}

thread_local! {
    static OF_THIS_THREAD: OnceCell<Arc<Relay>> = const { OnceCell::new() };
}

/// Wakes `waker` after the tasks that are ready on this reactor; immediately on any other thread.
pub fn wake_after_ready_tasks(waker: Waker) {
    OF_THIS_THREAD.with(|relay| match relay.get() {
        Some(relay) => relay.wake_all([waker]),
        None => waker.wake(),
    });
}

impl Relay {
    fn lock(&self) -> MutexGuard<'_, Vec<Waker>> {
        self.wakers.lock().expect("nothing panics while it holds this lock")
    }

    /// Lets the reactor perform these wake-ups.
    pub fn wake_all(&self, wakers: impl IntoIterator<Item = Waker>) {
        self.lock().extend(wakers);
        self.task.wake();
    }

    /// The task on the reactor. Never ends.
    pub async fn run(self: Arc<Self>) {
        assert!(OF_THIS_THREAD.with(|relay| relay.set(self.clone())).is_ok(), "a reactor has one relay");
        let mut taken = Vec::new();
        poll_fn(|cx| {
            self.task.register(cx.waker());
            mem::swap(&mut taken, &mut *self.lock());
            taken.drain(..).for_each(Waker::wake);
            Poll::Pending
        })
        .await
    }
}
