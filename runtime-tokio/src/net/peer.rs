//! One peer: its outgoing queues, its tasks and its link state.
//!
//! Sending never blocks. A message that finds its queue full is dropped and reported as `Lost`, so that the core retries
//! instead of waiting for a response.
use super::{client::IdleConnections, frame::Stream, local::Local};
use detcd_core::{MemberId, Span};
use detcd_driver::{
    Arrival,
    meters::{Count, Histogram},
};
use detcd_proto::raftpb::{Message, MessageType};
use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::{
    sync::{Notify, mpsc, mpsc::error::TrySendError},
    task::AbortHandle,
};

/// Messages queued for a stream, as in etcd.
const STREAM_QUEUE: usize = 4096;
/// Messages queued for `POST /raft`, as in etcd.
const POST_QUEUE: usize = 64;
/// Minimum time between two reports of dropped messages.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

pub struct Peer {
    pub id: MemberId,
    pub meters: Arc<LinkMeters>,
    pub idle: IdleConnections,
    /// Peer URLs; the next one to dial is first.
    urls: Mutex<Vec<String>>,
    append: Outgoing,
    message: Outgoing,
    post: mpsc::Sender<Message>,
    /// Number of open streams that this member dialled.
    open_streams: AtomicUsize,
    drops_reported: Mutex<Option<Instant>>,
    tasks: Mutex<Vec<AbortHandle>>,
}

/// The counters of one peer.
#[derive(Debug)]
pub struct LinkMeters {
    pub sent_bytes: Count,
    pub received_bytes: Count,
    /// The number of MsgApp messages, sent and received.
    pub sent_appends: Count,
    pub received_appends: Count,
    /// Messages dropped or rejected.
    pub sent_failures: Count,
    /// Streams from the peer that broke.
    pub received_failures: Count,
    /// How often the last open stream was lost.
    pub disconnected: Count,
    pub round_trip: Histogram,
}

impl Default for LinkMeters {
    fn default() -> LinkMeters {
        LinkMeters {
            sent_bytes: Count::default(),
            received_bytes: Count::default(),
            sent_appends: Count::default(),
            received_appends: Count::default(),
            sent_failures: Count::default(),
            received_failures: Count::default(),
            disconnected: Count::default(),
            round_trip: Histogram::new(Span(100_000), 16),
        }
    }
}

/// The stream that the peer dialled, which carries this member's messages.
#[derive(Default)]
struct Outgoing(Mutex<Option<Attached>>);

struct Attached {
    queue: mpsc::Sender<Message>,
    cut: Arc<Notify>,
    full_since: Option<Instant>,
}

enum Sent {
    Queued,
    /// The stream is open but its queue is full.
    Full,
    NoStream(Box<Message>),
}

impl Outgoing {
    fn send(&self, message: Message, full_max: Duration) -> Sent {
        let mut slot = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(attached) = slot.as_mut() else { return Sent::NoStream(Box::new(message)) };
        match attached.queue.try_send(message) {
            Ok(()) => {
                attached.full_since = None;
                Sent::Queued
            }
            Err(TrySendError::Full(_)) => {
                if attached.full_since.get_or_insert_with(Instant::now).elapsed() > full_max {
                    attached.cut.notify_one();
                    *slot = None;
                }
                Sent::Full
            }
            Err(TrySendError::Closed(message)) => {
                *slot = None;
                Sent::NoStream(Box::new(message))
            }
        }
    }
}

impl Peer {
    /// A peer whose tasks are not started yet. The receiver yields the messages for `POST /raft`.
    pub fn new(id: MemberId, urls: Vec<String>) -> (Arc<Peer>, mpsc::Receiver<Message>) {
        let (post, posts) = mpsc::channel(POST_QUEUE);
        let peer = Peer {
            id,
            meters: Arc::default(),
            idle: IdleConnections::default(),
            urls: Mutex::new(urls),
            append: Outgoing::default(),
            message: Outgoing::default(),
            post,
            open_streams: AtomicUsize::new(0),
            drops_reported: Mutex::default(),
            tasks: Mutex::default(),
        };
        (Arc::new(peer), posts)
    }

    /// Sets the tasks that `close` aborts.
    pub fn set_tasks(&self, tasks: Vec<AbortHandle>) {
        *self.tasks.lock().unwrap_or_else(PoisonError::into_inner) = tasks;
    }

    pub fn close(&self, local: &Local) {
        for task in self.tasks.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
            task.abort();
        }
        for outgoing in [&self.append, &self.message] {
            *outgoing.0.lock().unwrap_or_else(PoisonError::into_inner) = None;
        }
        if self.open_streams.swap(0, Ordering::AcqRel) > 0 {
            local.report(Arrival::Lost(self.id));
        }
    }

    pub fn set_urls(&self, urls: &[String]) {
        let mut ours = self.urls.lock().unwrap_or_else(PoisonError::into_inner);
        // An unchanged set of URLs keeps its order, in which a working URL is first.
        if ours.len() != urls.len() || !urls.iter().all(|url| ours.contains(url)) {
            *ours = urls.to_vec();
        }
    }

    pub fn url(&self) -> Option<String> {
        self.urls.lock().unwrap_or_else(PoisonError::into_inner).first().cloned()
    }

    /// Moves a failed URL to the end.
    pub fn try_another_url(&self, failed: &str) {
        let mut urls = self.urls.lock().unwrap_or_else(PoisonError::into_inner);
        if urls.first().is_some_and(|first| first == failed) {
            urls.rotate_left(1);
        }
    }

    pub fn send(&self, local: &Local, message: Message) {
        let full_max = local.dialer.write_timeout;
        self.meters.sent_appends.add(u64::from(message.r#type() == MessageType::MsgApp));
        let rest = match message.r#type() {
            MessageType::MsgApp => match self.append.send(message, full_max) {
                Sent::NoStream(message) => self.message.send(*message, full_max),
                done => done,
            },
            _ => self.message.send(message, full_max),
        };
        let dropped = match rest {
            Sent::Queued => false,
            Sent::Full => true,
            Sent::NoStream(message) => self.post.try_send(*message).is_err(),
        };
        if dropped {
            self.dropped(local);
        }
    }

    /// Counts and reports a lost message.
    pub fn dropped(&self, local: &Local) {
        self.meters.sent_failures.add(1);
        let mut reported = self.drops_reported.lock().unwrap_or_else(PoisonError::into_inner);
        if reported.is_some_and(|at| at.elapsed() < REPORT_INTERVAL) {
            return;
        }
        *reported = Some(Instant::now());
        local.report(Arrival::Lost(self.id));
        if self.is_linked() {
            local.report(Arrival::Linked(self.id));
        }
    }

    pub fn is_linked(&self) -> bool {
        self.open_streams.load(Ordering::Acquire) > 0
    }

    pub fn stream_opened(&self, local: &Local) {
        if self.open_streams.fetch_add(1, Ordering::AcqRel) == 0 {
            tracing::info!("peer-id" = %self.id, "peer became active");
            local.report(Arrival::Linked(self.id));
        }
    }

    pub fn stream_closed(&self, local: &Local) {
        let before =
            self.open_streams.fetch_update(Ordering::AcqRel, Ordering::Acquire, |n| n.checked_sub(1));
        if before == Ok(1) {
            self.meters.disconnected.add(1);
            tracing::warn!("peer-id" = %self.id, "peer became inactive (message send to peer failed)");
            local.report(Arrival::Lost(self.id));
        }
    }

    /// Registers a stream that the peer dialled, and closes the previous one. The receiver yields the messages to send until
    /// `cut` is notified.
    pub fn attach(&self, stream: Stream, cut: Arc<Notify>) -> mpsc::Receiver<Message> {
        let (queue, messages) = mpsc::channel(STREAM_QUEUE);
        let outgoing = match stream {
            Stream::Append => &self.append,
            Stream::Message => &self.message,
        };
        let attached = Attached { queue, cut, full_since: None };
        let old = outgoing.0.lock().unwrap_or_else(PoisonError::into_inner).replace(attached);
        if let Some(old) = old {
            old.cut.notify_one();
        }
        messages
    }
}
