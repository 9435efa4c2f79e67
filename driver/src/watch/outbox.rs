//! The replies of one watch stream that its client has not read yet. The hub never waits for a client.
//!
//! A full outbox rejects event replies; the hub then serves the stream from a view once the outbox has room. Replies
//! to requests are never rejected; instead, the client cannot send more requests while too many of them are unread.
use crate::{
    budget::{Charge, StreamAccount},
    load::Call,
    observe::meters::Meters,
    sync::lock,
};
use detcd_core::{
    ClientError, Limits,
    watch::{SharedReply, StreamCloseReason},
};
use detcd_proto::etcdserverpb::WatchResponse;
use std::{
    collections::VecDeque,
    future::poll_fn,
    sync::{Arc, Mutex, MutexGuard},
    task::{Context, Poll, Waker},
};

// Not in `Limits`: part of a format, or a unit.
/// Bytes that each watch ID in a reply adds to the unread total.
const WATCH_ID_BYTES: usize = 8;
// Not in `Limits`: no decision depends on spare capacity.
/// An empty queue frees its buffer if the capacity exceeds this many replies.
const IDLE_CAPACITY_MAX: usize = 16;

#[derive(Clone)]
pub struct Outbox(Arc<Mutex<Inner>>);

struct Inner {
    /// The stream's account in the budget for unread responses; `None` without a memory limit.
    account: Option<Arc<StreamAccount>>,
    call: Option<Call>,
    /// The unread bytes that `call` knows of.
    reported_bytes: usize,
    /// The size of the reply that the reader took last. It is unread until the reader polls again.
    taken_bytes: usize,
    meters: Arc<Meters>,
    queue: VecDeque<Reply>,
    /// Maximum number of unread event replies.
    events_max: usize,
    /// Maximum number of unread replies to requests.
    control_replies_max: usize,
    /// The outbox rejects further events once this many bytes of events are unread.
    bytes_max: usize,
    /// The number of queued replies to requests.
    control_replies: usize,
    /// The bytes of unread events.
    bytes: usize,
    /// Whether an event reply was rejected, so the hub must be notified when there is room.
    is_hub_waiting: bool,
    end: Option<StreamCloseReason>,
    reader: Option<Waker>,
    /// Wakers of the client requests that are blocked in `wait_for_room`.
    writers: Vec<Waker>,
}

pub enum Reply {
    /// Watch events, or a progress notification if there are none. Streams that get the same events share one memory
    /// charge.
    Events(SharedReply, Option<Arc<Charge>>),
    /// The response to a watch request, such as create or cancel.
    Control(WatchResponse),
}

impl Reply {
    /// The number of events, each counted once for each watcher.
    fn event_count(&self) -> u64 {
        match self {
            Reply::Events(reply, _) => (reply.events.len() * reply.watch_ids.len()) as u64,
            Reply::Control(_) => 0,
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Reply::Events(reply, _) => reply.events.size_bytes() + reply.watch_ids.len() * WATCH_ID_BYTES,
            Reply::Control(_) => 0,
        }
    }
}

pub enum OutboxItem {
    Reply {
        reply: Reply,
        /// Whether to notify the hub: the outbox rejected events earlier, and now has room.
        has_room_again: bool,
    },
    End(ClientError),
}

impl Outbox {
    pub fn new(
        events_max: usize,
        limits: &Limits,
        meters: Arc<Meters>,
        account: Option<Arc<StreamAccount>>,
        call: Option<Call>,
    ) -> Outbox {
        let outbox = Outbox(Arc::new(Mutex::new(Inner {
            meters,
            account: account.clone(),
            call,
            reported_bytes: 0,
            taken_bytes: 0,
            queue: VecDeque::new(),
            events_max,
            control_replies_max: limits.watch.unread_answers,
            bytes_max: limits.watch.unread_bytes,
            control_replies: 0,
            bytes: 0,
            is_hub_waiting: false,
            end: None,
            reader: None,
            writers: Vec::new(),
        })));
        if let Some(account) = account {
            let weak = Arc::downgrade(&outbox.0);
            account.on_cancel(move || weak.upgrade().into_iter().for_each(|inner| Outbox(inner).cancel()));
        }
        outbox
    }

    /// Drops the unread replies and ends the stream. Its client resumes after the last revision that it has read.
    fn cancel(&self) {
        let mut inner = lock(&self.0);
        let dropped = std::mem::take(&mut inner.queue);
        inner.meters.events_pending.sub(dropped.iter().map(Reply::event_count).sum());
        // Close the stream under the same lock, so that no later reply can follow the dropped replies.
        (inner.bytes, inner.control_replies, inner.end) =
            (0, 0, Some(StreamCloseReason(ClientError::Unread)));
        inner.report_unread();
        drop(inner);
        self.end(StreamCloseReason(ClientError::Unread));
    }

    /// Returns true if the stream has unread replies or is closed. The hub is then notified once the client has made
    /// room.
    pub fn refuse_unless_idle(&self) -> bool {
        let mut inner = lock(&self.0);
        let is_busy = !inner.queue.is_empty() || inner.end.is_some();
        inner.is_hub_waiting |= is_busy;
        is_busy
    }

    /// The number of unread replies.
    #[allow(clippy::len_without_is_empty, reason = "the length is a gauge")]
    pub fn len(&self) -> usize {
        lock(&self.0).queue.len()
    }

    /// Queues events, and returns the reader for the caller to wake. Returns the events if the outbox is full.
    pub fn push_events(
        &self,
        reply: SharedReply,
        charge: Option<Arc<Charge>>,
    ) -> Result<Option<Waker>, SharedReply> {
        let mut inner = lock(&self.0);
        if inner.is_full() || inner.end.is_some() {
            return Err(reply);
        }
        inner.push(Reply::Events(reply, charge));
        Ok(inner.reader.take())
    }

    /// Queues the reply to a request.
    pub fn push_control(&self, response: WatchResponse) {
        let mut inner = lock(&self.0);
        if inner.end.is_some() {
            return;
        }
        inner.control_replies += 1;
        inner.push(Reply::Control(response));
        wake(inner);
    }

    /// Closes the stream. The reader gets the queued replies first, then the error in `end`.
    pub fn end(&self, end: StreamCloseReason) {
        let mut inner = lock(&self.0);
        inner.end = Some(end);
        let writers = std::mem::take(&mut inner.writers);
        wake(inner);
        writers.into_iter().for_each(Waker::wake);
    }

    /// Waits until the client may send another request.
    pub async fn wait_for_room(&self) {
        poll_fn(|cx| {
            let mut inner = lock(&self.0);
            if inner.control_replies < inner.control_replies_max || inner.end.is_some() {
                return Poll::Ready(());
            }
            if !inner.writers.iter().any(|writer| writer.will_wake(cx.waker())) {
                inner.writers.push(cx.waker().clone());
            }
            Poll::Pending
        })
        .await
    }

    pub fn poll_next(&self, cx: &mut Context<'_>) -> Poll<OutboxItem> {
        let mut inner = lock(&self.0);
        inner.taken_bytes = 0;
        inner.report_unread();
        if let Some(account) = &inner.account {
            // The reply about to be returned stays counted as unread until the next poll.
            account.set_queued_bytes(inner.bytes as u64);
            account.note_progress();
        }
        let Some(reply) = inner.queue.pop_front() else {
            if let Some(StreamCloseReason(reason)) = inner.end.clone() {
                return Poll::Ready(OutboxItem::End(reason));
            }
            if inner.queue.capacity() > IDLE_CAPACITY_MAX {
                inner.queue = VecDeque::new();
            }
            match &mut inner.reader {
                Some(waker) => waker.clone_from(cx.waker()),
                none => *none = Some(cx.waker().clone()),
            }
            return Poll::Pending;
        };
        let events = reply.event_count();
        inner.meters.events_pending.sub(events);
        inner.meters.events_sent.add(events);
        inner.taken_bytes = reply.bytes();
        inner.bytes -= inner.taken_bytes;
        let is_control = matches!(reply, Reply::Control(_));
        inner.control_replies -= usize::from(is_control);
        let is_half_read = inner.queue.len() <= inner.events_max / 2 && inner.bytes <= inner.bytes_max / 2;
        let has_room_again = inner.is_hub_waiting && is_half_read;
        inner.is_hub_waiting &= !has_room_again;
        let writers = if is_control { std::mem::take(&mut inner.writers) } else { Vec::new() };
        drop(inner);
        writers.into_iter().for_each(Waker::wake);
        Poll::Ready(OutboxItem::Reply { reply, has_room_again })
    }
}

impl Inner {
    /// Whether the outbox accepts no more events. If so, also records that the hub is waiting for room.
    fn is_full(&mut self) -> bool {
        let is_full =
            self.queue.len() >= self.events_max + self.control_replies || self.bytes >= self.bytes_max;
        self.is_hub_waiting |= is_full;
        is_full
    }

    fn push(&mut self, reply: Reply) {
        self.meters.events_pending.add(reply.event_count());
        self.bytes += reply.bytes();
        if let Some(account) = &self.account {
            account.set_queued_bytes(self.bytes as u64);
        }
        self.queue.push_back(reply);
        self.report_unread();
    }

    /// Skips changes within the same KiB, so that a fan-out of small events does not touch the call of every stream.
    fn report_unread(&mut self) {
        let bytes = self.bytes + self.taken_bytes;
        if bytes / 1024 != self.reported_bytes / 1024
            && let Some(call) = &self.call
        {
            self.reported_bytes = bytes / 1024 * 1024;
            call.set_outbox_bytes(self.reported_bytes as u64);
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        (self.bytes, self.taken_bytes) = (0, 0);
        self.report_unread();
        self.meters.events_pending.sub(self.queue.iter().map(Reply::event_count).sum());
    }
}

fn wake(mut inner: MutexGuard<'_, Inner>) {
    let reader = inner.reader.take();
    drop(inner);
    if let Some(reader) = reader {
        reader.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sync::counting_waker::CountingWaker;
    use std::{pin::pin, sync::atomic::Ordering};

    #[test]
    fn all_requests_that_wait_for_room_are_woken() {
        let limits = Limits::default().with(|it| it.watch.unread_answers = 1);
        let outbox = Outbox::new(1, &limits, Arc::default(), None, None);
        outbox.push_control(WatchResponse::default());
        let woken = [Arc::<CountingWaker>::default(), Arc::default()];
        let (mut one, mut two) = (pin!(outbox.wait_for_room()), pin!(outbox.wait_for_room()));
        for (waiting, woken) in [one.as_mut(), two.as_mut()].into_iter().zip(&woken) {
            let waker = Waker::from(woken.clone());
            assert!(waiting.poll(&mut Context::from_waker(&waker)).is_pending());
        }
        assert!(outbox.poll_next(&mut Context::from_waker(Waker::noop())).is_ready());
        assert_eq!(woken.map(|woken| woken.0.load(Ordering::Relaxed)), [1, 1]);
        assert!(one.poll(&mut Context::from_waker(Waker::noop())).is_ready());
        assert!(two.poll(&mut Context::from_waker(Waker::noop())).is_ready());
    }
}
