//! Queues, signals and shared state between a member's tasks. None depends on an async runtime.
pub mod activity;
#[cfg(test)]
pub mod counting_waker;
pub mod latch;
pub mod latest_state;
pub mod leadership;
pub mod mailbox;
pub mod pending_requests;
pub mod retired_updates;

pub(crate) fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().expect("nothing panics while it holds this lock")
}
