//! Encodes large batches of watch events on a worker thread, once for all streams that wait for them.
//!
//! A job starts whether or not its clients read, because unencoded events pin records and mmapped files. The outboxes
//! bound the number of jobs: a job stops when no reply refers to it.
use crate::{Runtime, sync::lock};
use bytes::Bytes;
use detcd_core::{
    Limits,
    watch::{DeferredEncoding, UnencodedEvents},
};
use std::{
    mem,
    sync::{Arc, Mutex, Weak},
    task::{Context, Poll, Waker},
};

#[derive(Debug)]
struct SharedEncoding(Mutex<State>);

#[derive(Debug)]
enum State {
    /// The job is still encoding. Holds the wakers of the waiting streams.
    Running(Vec<Waker>),
    /// The encoded events, or `None` if the job was dropped.
    Finished(Option<Bytes>),
}

impl DeferredEncoding for SharedEncoding {
    fn poll_encoded(&self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        match &mut *lock(&self.0) {
            State::Finished(bytes) => Poll::Ready(bytes.clone()),
            State::Running(wakers) => {
                // Not simulated: a stream that polls a running encoding twice in a row.
                // Check only the last waker: searching all would be quadratic in the number of streams, while a
                // duplicate costs one poll.
                if wakers.last().is_none_or(|last| !last.will_wake(cx.waker())) {
                    wakers.push(cx.waker().clone());
                }
                Poll::Pending
            }
        }
    }
}

/// An encoding job. Publishes its result on drop, so that no stream hangs if a stopping runtime drops the job.
struct EncodeJob {
    encoding: Weak<SharedEncoding>,
    result: Option<Bytes>,
}

impl Drop for EncodeJob {
    fn drop(&mut self) {
        let Some(encoding) = self.encoding.upgrade() else { return };
        let previous = mem::replace(&mut *lock(&encoding.0), State::Finished(self.result.take()));
        // Not simulated: an encoding that has already finished; only this drop finishes it.
        if let State::Running(wakers) = previous {
            wakers.into_iter().for_each(Waker::wake);
        }
    }
}

impl EncodeJob {
    async fn run<R: Runtime>(mut self, rt: R, mut draft: UnencodedEvents, limits: Limits) {
        while self.encoding.strong_count() > 0 {
            self.result = draft.encode_slice(&limits);
            if self.result.is_some() {
                return;
            }
            rt.yield_now().await;
        }
    }
}

/// Watch events that are not encoded up front: `front::watch_parts` encodes them incrementally.
#[derive(Debug)]
struct StreamedEvents(UnencodedEvents);

impl DeferredEncoding for StreamedEvents {
    fn poll_encoded(&self, _: &mut Context<'_>) -> Poll<Option<Bytes>> {
        // Not simulated: any call; streams check `events_to_stream` first.
        unreachable!("streamed events have no whole encoding")
    }

    fn events_to_stream(&self) -> Option<&UnencodedEvents> {
        Some(&self.0)
    }
}

/// Starts encoding the events on a worker, or leaves a very large batch to be streamed. `unread_max` is the budget for
/// unread responses, if there is a memory limit.
pub fn start<R: Runtime>(
    rt: &R,
    draft: UnencodedEvents,
    limits: Limits,
    unread_max: Option<u64>,
) -> Arc<dyn DeferredEncoding> {
    // Beyond `watch_fan_out_changes` events, `size` is only an estimate, so such a batch is streamed too.
    let (len, size) = draft.count_and_estimated_bytes();
    if unread_max.is_some_and(|max| len > 1 && size as u64 > max / 4 || len > limits.watch.fan_out_changes) {
        return Arc::new(StreamedEvents(draft));
    }
    let encoding = Arc::new(SharedEncoding(Mutex::new(State::Running(Vec::new()))));
    let job = EncodeJob { encoding: Arc::downgrade(&encoding), result: None };
    rt.spawn_worker("watch-encoder", job.run(rt.clone(), draft, limits));
    encoding
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sync::counting_waker::CountingWaker;
    use std::sync::atomic::Ordering;

    #[test]
    fn every_waiting_stream_learns_how_a_job_ended() {
        for result in [Some(Bytes::from_static(b"events")), None] {
            let encoding = Arc::new(SharedEncoding(Mutex::new(State::Running(Vec::new()))));
            let woken = [Arc::<CountingWaker>::default(), Arc::default()];
            let poll = |woken: &Arc<CountingWaker>| {
                encoding.poll_encoded(&mut Context::from_waker(&woken.clone().into()))
            };
            assert!(woken.iter().all(|woken| poll(woken).is_pending()));
            drop(EncodeJob { encoding: Arc::downgrade(&encoding), result: result.clone() });
            for woken in &woken {
                assert_eq!(woken.0.load(Ordering::Relaxed), 1);
                assert_eq!(poll(woken), Poll::Ready(result.clone()));
            }
        }
    }
}
