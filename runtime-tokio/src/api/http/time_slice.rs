//! Bounds the time for which one connection occupies its reactor.
//!
//! A task that wakes itself runs again before tokio looks at the sockets, up to 61 times. So a connection that has used up
//! its slice stops, and goes on only after the reactor has polled for I/O.
use futures_util::task::AtomicWaker;
use std::{
    cell::Cell,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    time::{Duration, Instant},
};

const SLICE: Duration = Duration::from_micros(200);

thread_local! {
    /// The end of the running slice. hyper offers no other path from a connection's task to its socket.
    static SLICE_END: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Whether the connection that this thread is polling should wake itself and return.
pub fn is_over() -> bool {
    SLICE_END.get().is_some_and(|end| Instant::now() >= end)
}

/// A waker that remembers that it was woken, and passes the wake-up on to a task.
pub struct FlagWaker {
    pub is_woken: AtomicBool,
    pub task: AtomicWaker,
}

impl FlagWaker {
    pub fn woken() -> Arc<FlagWaker> {
        Arc::new(FlagWaker { is_woken: AtomicBool::new(true), task: AtomicWaker::new() })
    }
}

impl Wake for FlagWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake();
    }
}

pub struct TimeSlices {
    /// The time of the polls since the last rest.
    used: Duration,
    rested: Arc<FlagWaker>,
}

impl Default for TimeSlices {
    fn default() -> TimeSlices {
        TimeSlices { used: Duration::ZERO, rested: FlagWaker::woken() }
    }
}

impl TimeSlices {
    /// Without `is_enabled`, only calls `poll`: large batches are more efficient.
    pub fn poll<T>(
        &mut self,
        is_enabled: bool,
        context: &mut Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        if !is_enabled {
            return poll(context);
        }
        if !self.rested.is_woken.load(Ordering::Acquire) {
            return Poll::Pending;
        }
        let started_at = Instant::now();
        SLICE_END.set(Some(started_at + SLICE));
        let polled = poll(context);
        SLICE_END.set(None);
        self.used += started_at.elapsed();
        if self.used >= SLICE {
            self.used = Duration::ZERO;
            self.rested.is_woken.store(false, Ordering::Release);
            self.rested.task.register(context.waker());
            // tokio wakes the waker of a yield after it has polled for I/O.
            let rested = Waker::from(self.rested.clone());
            if pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(&rested)).is_ready() {
                rested.wake();
            }
        }
        polled
    }
}
