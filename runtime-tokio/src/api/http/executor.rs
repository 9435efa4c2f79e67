//! Runs the short calls of an HTTP/2 connection in the connection's own task.
//!
//! With one task per call, a reactor would first read from all its connections, then start all calls, and so on. Each
//! phase would find its data evicted from the CPU cache. Other streams are spawned: thousands of them in one task would
//! exhaust its tokio coop budget, and be polled without making progress.
use super::time_slice::{self, FlagWaker, TimeSlices};
use crate::BoxedFuture;
use detcd_driver::load::Connection;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker},
};

/// A connection with this many calls is served in time slices. Small reads enter no fair queue, but thousands of them
/// would stall the reactor.
const SLICED_CALLS_MIN: usize = 64;

/// The hyper executor for one connection's streams.
#[derive(Clone, Default)]
pub struct StreamExecutor(Arc<Mutex<PendingCalls>>);

#[derive(Default)]
struct PendingCalls {
    is_next_call_short: bool,
    /// Calls that were not polled yet.
    calls: Vec<BoxedFuture<()>>,
}

impl StreamExecutor {
    fn lock(&self) -> MutexGuard<'_, PendingCalls> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }

    /// Sets whether the next stream is a short call. hyper passes a stream to the executor right after calling the
    /// service.
    pub fn set_next_call_short(&self, is_short: bool) {
        self.lock().is_next_call_short = is_short;
    }
}

/// The short calls that run in one connection's task. Dropping this cancels them.
pub struct ShortCalls {
    executor: StreamExecutor,
    client: Option<Arc<Connection>>,
    before_batch: Box<dyn Fn() + Send>,
    calls: FuturesUnordered<BoxedFuture<()>>,
}

impl ShortCalls {
    /// `before_batch` runs before each batch of newly arrived calls is first polled.
    pub fn new(
        executor: StreamExecutor,
        client: Option<Arc<Connection>>,
        before_batch: impl Fn() + Send + 'static,
    ) -> ShortCalls {
        ShortCalls { executor, client, before_batch: Box::new(before_batch), calls: FuturesUnordered::new() }
    }

    /// Runs the calls until the connection ends.
    pub async fn run_with<F: Future>(&mut self, connection: F) -> F::Output {
        // A separate waker distinguishes the connection's wake-ups from its calls' wake-ups.
        let (connection_waker, mut slices, client) =
            (FlagWaker::woken(), TimeSlices::default(), self.client.clone());
        let (waker, mut connection) = (Waker::from(connection_waker.clone()), pin!(connection));
        let is_crowded = AtomicBool::new(false);
        let mut poll = |context: &mut Context<'_>| {
            self.poll_calls(context);
            if connection_waker.is_woken.swap(false, Ordering::AcqRel) {
                if let Poll::Ready(end) = connection.as_mut().poll(&mut Context::from_waker(&waker)) {
                    return Poll::Ready(end);
                }
                (self.before_batch)();
                self.calls.extend(self.executor.lock().calls.drain(..));
                is_crowded
                    .store(self.calls.len() >= SLICED_CALLS_MIN || time_slice::is_over(), Ordering::Relaxed);
                self.poll_calls(context);
            }
            // Yield to other tasks before writing the responses, so that a busy client cannot monopolize the reactor.
            connection_waker.task.register(context.waker());
            if connection_waker.is_woken.load(Ordering::Acquire) {
                context.waker().wake_by_ref();
            }
            Poll::Pending
        };
        let should_yield = || {
            is_crowded.load(Ordering::Relaxed) || client.as_ref().is_some_and(|client| client.should_yield())
        };
        poll_fn(|context| slices.poll(should_yield(), context, &mut poll)).await
    }

    fn poll_calls(&mut self, context: &mut Context<'_>) {
        while self.calls.poll_next_unpin(context) == Poll::Ready(Some(())) {
            if time_slice::is_over() {
                return context.waker().wake_by_ref();
            }
        }
    }
}

/// Breaks the reference cycle between the executor and calls that were never polled.
impl Drop for ShortCalls {
    fn drop(&mut self) {
        let calls = std::mem::take(&mut self.executor.lock().calls);
        drop(calls);
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for StreamExecutor {
    fn execute(&self, stream: F) {
        let mut pending_calls = self.lock();
        if std::mem::take(&mut pending_calls.is_next_call_short) {
            pending_calls.calls.push(Box::pin(stream));
        } else {
            tokio::spawn(stream);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use hyper::rt::Executor as _;
    use std::{future::pending, sync::atomic::AtomicUsize};
    use tokio::{sync::oneshot, task};

    /// Serves one stream, and returns whether it ran in the task of the connection.
    async fn runs_in_connection(is_short: bool) -> bool {
        let executor = StreamExecutor::default();
        let mut calls = ShortCalls::new(executor.clone(), None, || ());
        let connection = async {
            let (sender, receiver) = oneshot::channel();
            executor.set_next_call_short(is_short);
            executor.execute(async {
                task::yield_now().await;
                sender.send(task::id()).unwrap();
            });
            receiver.await.unwrap() == task::id()
        };
        calls.run_with(connection).await
    }

    #[tokio::test]
    async fn only_short_calls_run_in_the_task_of_their_connection() {
        for is_short in [true, false] {
            assert_eq!(tokio::spawn(runs_in_connection(is_short)).await.unwrap(), is_short);
        }
    }

    #[tokio::test]
    async fn a_busy_connection_lets_other_tasks_run_and_its_calls_end_with_it() {
        let (executor, calls_started) = (StreamExecutor::default(), Arc::new(AtomicUsize::new(0)));
        let mut calls = ShortCalls::new(executor.clone(), None, || ());
        let connection = poll_fn(|context| {
            let captured = (executor.clone(), calls_started.clone());
            executor.set_next_call_short(true);
            executor.execute(async move {
                captured.1.fetch_add(1, Ordering::Relaxed);
                pending::<()>().await;
                drop(captured);
            });
            context.waker().wake_by_ref();
            Poll::<()>::Pending
        });
        assert_eq!(calls.run_with(connection).now_or_never(), None);
        assert_eq!((calls_started.load(Ordering::Relaxed), Arc::strong_count(&calls_started)), (1, 2));
        let never_polled = (executor.clone(), calls_started.clone());
        executor.set_next_call_short(true);
        executor.execute(async move { drop(never_polled) });
        drop(calls);
        assert_eq!(Arc::strong_count(&calls_started), 1);
    }
}
