//! Aborts a response that is still stalled by flow control at its deadline, or after an admin has ended its call. That
//! releases the view and the memory that it holds.
//!
//! hyper does not poll a body while the client does not read, so the body cannot time itself out. Instead, it registers
//! its deadline with the task that sends it. Dropping that task resets the HTTP/2 stream, or closes the HTTP/1
//! connection.
use detcd_core::ClientError;
use hyper::rt::Executor;
use pin_project_lite::pin_project;
use std::{
    cell::Cell,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll},
    time::Duration,
};
use tokio::time::{Instant, Sleep, sleep, sleep_until};

/// Extra time after the deadline, so that a response that is not stalled can still send its status.
const DEADLINE_GRACE: Duration = Duration::from_millis(100);

struct Expiry {
    timer: Pin<Box<Sleep>>,
    body: Weak<()>,
}

/// A call that an admin can end.
pub trait Terminable: Send + Sync {
    /// Ready from the admin's request until the call has ended.
    fn poll_terminated(&self, context: &mut Context<'_>) -> Poll<ClientError>;
}

struct WatchedCall {
    call: Weak<dyn Terminable>,
    grace_timer: Option<Pin<Box<Sleep>>>,
}

impl WatchedCall {
    fn is_overdue(&mut self, context: &mut Context<'_>) -> bool {
        if self.call.upgrade().is_none_or(|call| call.poll_terminated(context).is_pending()) {
            return false;
        }
        let timer = self.grace_timer.get_or_insert_with(|| Box::pin(sleep(DEADLINE_GRACE)));
        timer.as_mut().poll(context).is_ready()
    }
}

thread_local! {
    /// Passes a deadline from a handler to the [`DeadlineTask`] that polls the handler. hyper offers no other path
    /// between them.
    static PENDING_EXPIRY: Cell<Option<Box<Expiry>>> = const { Cell::new(None) };
    static PENDING_CALL: Cell<Option<Weak<dyn Terminable>>> = const { Cell::new(None) };
}

/// Wakes the current task when an admin ends `call`, and aborts the task shortly afterwards if the call still runs.
pub fn expire_on_termination<T: Terminable + 'static>(call: &Arc<T>) {
    PENDING_CALL.set(Some(Arc::<T>::downgrade(call)));
}

/// Aborts the current task shortly after `deadline`, unless the returned guard has been dropped by then.
pub fn expire_at(deadline: Instant) -> Arc<()> {
    let body = Arc::new(());
    let timer = Box::pin(sleep_until(deadline.checked_add(DEADLINE_GRACE).unwrap_or(deadline)));
    PENDING_EXPIRY.set(Some(Box::new(Expiry { timer, body: Arc::downgrade(&body) })));
    body
}

pin_project! {
    /// Wraps the task of an HTTP/2 stream or of a connection, and aborts it for [`expire_at`] and
    /// [`expire_on_termination`].
    pub struct DeadlineTask<F> {
        #[pin]
        task: F,
        expiry: Option<Box<Expiry>>,
        watched: Option<WatchedCall>,
    }
}

impl<F> DeadlineTask<F> {
    pub fn new(task: F) -> DeadlineTask<F> {
        DeadlineTask { task, expiry: None, watched: None }
    }
}

impl<F: Future<Output = ()>> Future for DeadlineTask<F> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let this = self.project();
        // Discard any stale deadline that an unwrapped task left on this thread.
        PENDING_EXPIRY.take();
        PENDING_CALL.take();
        let polled = this.task.poll(context);
        if let Some(expiry) = PENDING_EXPIRY.take() {
            *this.expiry = Some(expiry);
        }
        if let Some(call) = PENDING_CALL.take() {
            *this.watched = Some(WatchedCall { call, grace_timer: None });
        }
        if polled.is_ready() || this.watched.as_mut().is_some_and(|watched| watched.is_overdue(context)) {
            return Poll::Ready(());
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
