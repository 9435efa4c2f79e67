//! Runs the short calls of an HTTP/2 connection in the connection's own task.
//!
//! With a task for each, a reactor would first read from all its connections, then begin all calls, and so on. Each step
//! would find its data gone from the processor's cache. Other streams get tasks: thousands of them in one task would use
//! up its budget of channel operations, and be polled in vain.
use crate::Running;
use futures_util::{StreamExt as _, stream::FuturesUnordered, task::AtomicWaker};
use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

/// The executor of one connection.
#[derive(Clone, Default)]
pub struct Streams(Arc<Mutex<Arrivals>>);

#[derive(Default)]
struct Arrivals {
    is_next_short: bool,
    /// Calls that were not polled yet.
    calls: Vec<Running<()>>,
}

/// Tells the wakes of the connection from those of its calls.
struct Wanted {
    is_wanted: AtomicBool,
    task: AtomicWaker,
}

impl Wake for Wanted {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_wanted.store(true, Ordering::Release);
        self.task.wake();
    }
}

impl Streams {
    fn lock(&self) -> MutexGuard<'_, Arrivals> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }

    /// Says whether the next stream is a short call. The HTTP library executes it right after it has called the service.
    pub fn announce(&self, is_short: bool) {
        self.lock().is_next_short = is_short;
    }
}

/// The short calls of one connection. They end with this.
pub struct ShortCalls {
    streams: Streams,
    prepare: Box<dyn Fn() + Send>,
    calls: FuturesUnordered<Running<()>>,
}

impl ShortCalls {
    /// `prepare` is called each time before the calls begin that have arrived together.
    pub fn of(streams: Streams, prepare: impl Fn() + Send + 'static) -> ShortCalls {
        ShortCalls { streams, prepare: Box::new(prepare), calls: FuturesUnordered::new() }
    }

    /// Runs the calls until the connection ends.
    pub async fn run_with<F: Future>(&mut self, connection: F) -> F::Output {
        let wanted = Arc::new(Wanted { is_wanted: AtomicBool::new(true), task: AtomicWaker::new() });
        let (waker, mut connection) = (Waker::from(wanted.clone()), pin!(connection));
        poll_fn(|context| {
            self.poll_calls(context);
            if wanted.is_wanted.swap(false, Ordering::AcqRel) {
                if let Poll::Ready(end) = connection.as_mut().poll(&mut Context::from_waker(&waker)) {
                    return Poll::Ready(end);
                }
                (self.prepare)();
                self.calls.extend(self.streams.lock().calls.drain(..));
                self.poll_calls(context);
            }
            // Their answers leave after the other tasks have had a turn: a busy client does not hold up the reactor.
            wanted.task.register(context.waker());
            if wanted.is_wanted.load(Ordering::Acquire) {
                context.waker().wake_by_ref();
            }
            Poll::Pending
        })
        .await
    }

    fn poll_calls(&mut self, context: &mut Context<'_>) {
        while self.calls.poll_next_unpin(context) == Poll::Ready(Some(())) {}
    }
}

/// Calls that were never polled hold the executor that holds them.
impl Drop for ShortCalls {
    fn drop(&mut self) {
        let calls = std::mem::take(&mut self.streams.lock().calls);
        drop(calls);
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Streams {
    fn execute(&self, stream: F) {
        let mut arrivals = self.lock();
        if std::mem::take(&mut arrivals.is_next_short) {
            arrivals.calls.push(Box::pin(stream));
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
        let streams = Streams::default();
        let mut calls = ShortCalls::of(streams.clone(), || ());
        let connection = async {
            let (answer, answered) = oneshot::channel();
            streams.announce(is_short);
            streams.execute(async {
                task::yield_now().await;
                answer.send(task::id()).unwrap();
            });
            answered.await.unwrap() == task::id()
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
        let (streams, begun) = (Streams::default(), Arc::new(AtomicUsize::new(0)));
        let mut calls = ShortCalls::of(streams.clone(), || ());
        let connection = poll_fn(|context| {
            let held = (streams.clone(), begun.clone());
            streams.announce(true);
            streams.execute(async move {
                held.1.fetch_add(1, Ordering::Relaxed);
                pending::<()>().await;
                drop(held);
            });
            context.waker().wake_by_ref();
            Poll::<()>::Pending
        });
        assert_eq!(calls.run_with(connection).now_or_never(), None);
        assert_eq!((begun.load(Ordering::Relaxed), Arc::strong_count(&begun)), (1, 2));
        let never_polled = (streams.clone(), begun.clone());
        streams.announce(true);
        streams.execute(async move { drop(never_polled) });
        drop(calls);
        assert_eq!(Arc::strong_count(&begun), 1);
    }
}
