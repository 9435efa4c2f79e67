//! Aborts a response that is still stalled by flow control at its deadline, which releases the view that it holds.
//!
//! hyper does not poll a body while the client does not read, so the body cannot time itself out. Instead, it registers
//! its deadline with the task that sends it. Dropping that task resets the HTTP/2 stream, or closes the HTTP/1
//! connection.
use hyper::rt::Executor;
use pin_project_lite::pin_project;
use std::{
    cell::Cell,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll},
    time::Duration,
};
use tokio::time::{Instant, Sleep, sleep_until};

/// Extra time after the deadline, so that a response that is not stalled can still send its status.
const DEADLINE_GRACE: Duration = Duration::from_millis(100);

struct Expiry {
    timer: Pin<Box<Sleep>>,
    body: Weak<()>,
}

thread_local! {
    /// Passes a deadline from a handler to the [`DeadlineTask`] that polls the handler. hyper offers no other path
    /// between them.
    static PENDING_EXPIRY: Cell<Option<Box<Expiry>>> = const { Cell::new(None) };
}

/// Aborts the current task shortly after `deadline`, unless the returned guard has been dropped by then.
pub fn expire_at(deadline: Instant) -> Arc<()> {
    let body = Arc::new(());
    let timer = Box::pin(sleep_until(deadline.checked_add(DEADLINE_GRACE).unwrap_or(deadline)));
    PENDING_EXPIRY.set(Some(Box::new(Expiry { timer, body: Arc::downgrade(&body) })));
    body
}

pin_project! {
    /// Wraps the task of an HTTP/2 stream or of a connection, and aborts it at the deadline from [`expire_at`].
    pub struct DeadlineTask<F> {
        #[pin]
        task: F,
        expiry: Option<Box<Expiry>>,
    }
}

impl<F> DeadlineTask<F> {
    pub fn new(task: F) -> DeadlineTask<F> {
        DeadlineTask { task, expiry: None }
    }
}

impl<F: Future<Output = ()>> Future for DeadlineTask<F> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let this = self.project();
        // Discard any stale deadline that an unwrapped task left on this thread.
        PENDING_EXPIRY.take();
        let polled = this.task.poll(context);
        if let Some(expiry) = PENDING_EXPIRY.take() {
            *this.expiry = Some(expiry);
        }
        if polled.is_ready() {
            return polled;
        }
        match this.expiry.take_if(|expiry| expiry.timer.as_mut().poll(context).is_ready()) {
            Some(expiry) if expiry.body.strong_count() > 0 => Poll::Ready(()),
            _ => Poll::Pending,
        }
    }
}

/// An executor that runs each HTTP/2 stream as a [`DeadlineTask`].
#[derive(Clone)]
pub struct DeadlineExecutor<E>(pub E);

impl<F, E: Executor<DeadlineTask<F>>> Executor<F> for DeadlineExecutor<E> {
    fn execute(&self, stream: F) {
        self.0.execute(DeadlineTask::new(stream));
    }
}
