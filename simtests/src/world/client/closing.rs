//! Cancels a member's tasks for a stream or request when the client abandons it, as closing a connection does.
use detcd_testkit::shared::Shared;
use std::{
    future::{Future, poll_fn},
    pin::pin,
    task::{Poll, Waker},
};

#[derive(Default)]
struct State {
    is_closed: bool,
    /// The waker of each task.
    wakers: Vec<Option<Waker>>,
}

/// The client's end. Dropping it closes the stream, if it is enabled.
pub struct Closer(Option<Shared<State>>);

/// The serving task's side, with its index in `wakers`.
pub struct Closed(Option<(Shared<State>, usize)>);

impl Closer {
    pub fn new(is_enabled: bool) -> Closer {
        Closer(is_enabled.then(Shared::default))
    }

    pub fn closed(&self) -> Closed {
        Closed(self.0.clone().map(|state| {
            let place = state.with(|state| {
                state.wakers.push(None);
                state.wakers.len() - 1
            });
            (state, place)
        }))
    }
}

impl Drop for Closer {
    fn drop(&mut self) {
        let Some(state) = &self.0 else { return };
        let wakers = state.with(|state| {
            state.is_closed = true;
            std::mem::take(&mut state.wakers)
        });
        wakers.into_iter().flatten().for_each(Waker::wake);
    }
}

impl Closed {
    /// Runs a task until it ends or the stream is closed.
    pub async fn run(self, task: impl Future<Output = ()>) {
        let mut task = pin!(task);
        poll_fn(|cx| {
            if let Some((state, place)) = &self.0 {
                let mut state = state.lock();
                if state.is_closed {
                    return Poll::Ready(());
                }
                state.wakers[*place] = Some(cx.waker().clone());
            }
            task.as_mut().poll(cx)
        })
        .await;
    }
}
