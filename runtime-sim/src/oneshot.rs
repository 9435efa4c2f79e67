//! A oneshot channel whose receiver has a deadline in world time.
use crate::world::WorldHandle;
use std::{
    future::Future,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Poll, Waker},
};

pub fn oneshot<T>() -> (Sender<T>, Receiver<T>) {
    let cell = Arc::new(Mutex::new(Cell { value: None, waker: None }));
    (Sender(cell.clone()), Receiver(cell))
}

struct Cell<T> {
    value: Option<T>,
    waker: Option<Waker>,
}

pub struct Sender<T>(Arc<Mutex<Cell<T>>>);

pub struct Receiver<T>(Arc<Mutex<Cell<T>>>);

fn lock<T>(cell: &Mutex<Cell<T>>) -> MutexGuard<'_, Cell<T>> {
    cell.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<T> Sender<T> {
    pub fn send(self, value: T) {
        let waker = {
            let mut cell = lock(&self.0);
            cell.value = Some(value);
            cell.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl<T> Receiver<T> {
    /// None if nothing was sent by `deadline`, in nanoseconds since the run began.
    pub async fn until(&mut self, handle: &WorldHandle, deadline: u64) -> Option<T> {
        let mut timeout = handle.sleep_until(deadline);
        std::future::poll_fn(|cx| {
            {
                let mut cell = lock(&self.0);
                if let Some(value) = cell.value.take() {
                    return Poll::Ready(Some(value));
                }
                cell.waker = Some(cx.waker().clone());
            }
            Pin::new(&mut timeout).poll(cx).map(|()| None)
        })
        .await
    }
}
