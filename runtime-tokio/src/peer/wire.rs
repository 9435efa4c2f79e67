//! The transport's [`Wire`]: a task for each request that this member makes, and a response body for each stream that it
//! serves.
use super::{
    client::AbortOnDrop,
    dial,
    links::{Net, Shared},
    post::{self, IdleConnections},
    probe,
};
use crate::{process::clock::Clock, warn_throttled};
use bytes::Bytes;
use detcd_core::{MemberId, Moment};
use detcd_driver::{
    PeerEvent,
    transport::{ConnectionId, Failure, Note, Refusal, Sender, Stream, Wire},
};
use hyper::body::{Body, Frame};
use std::{
    collections::{BTreeMap, VecDeque},
    convert::Infallible,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll, Waker},
};
use tokio::sync::Notify;

/// Capacity of the driver's inbound queue. While it is full, peer connections are not read.
const ARRIVALS_MAX: usize = 4096;
/// Maximum size of one chunk of a stream.
pub const CHUNK_BYTES: usize = 64 * 1024;

pub struct HttpWire {
    net: Weak<Shared>,
    clock: Clock,
    timer: Option<AbortOnDrop>,
    requests: BTreeMap<ConnectionId, AbortOnDrop>,
    outgoing: BTreeMap<ConnectionId, OutgoingStream>,
    peers: BTreeMap<MemberId, PeerConnections>,
    arrivals: VecDeque<PeerEvent>,
    driver_waker: Option<Waker>,
}

/// The state of an outgoing Raft stream, kept until its [`MessageStream`] is dropped.
struct OutgoingStream {
    body_waker: Option<Waker>,
    /// Notified to close the connection, even while it is blocked in a write.
    close_signal: Arc<Notify>,
    /// The final bytes to send before the stream closes. Set by `finish`.
    last_bytes: Option<Bytes>,
}

struct PeerConnections {
    _probe: Option<AbortOnDrop>,
    post_connections: Arc<IdleConnections>,
}

impl HttpWire {
    pub fn new(net: Weak<Shared>) -> HttpWire {
        HttpWire {
            net,
            clock: Clock::start(),
            timer: None,
            requests: BTreeMap::new(),
            outgoing: BTreeMap::new(),
            peers: BTreeMap::new(),
            arrivals: VecDeque::new(),
            driver_waker: None,
        }
    }

    pub fn is_full(&self) -> bool {
        self.arrivals.len() >= ARRIVALS_MAX
    }

    pub fn poll_arrival(&mut self, context: &Context<'_>, capacity_available: &Notify) -> Poll<PeerEvent> {
        if self.arrivals.len() == ARRIVALS_MAX {
            capacity_available.notify_waiters();
        }
        let Some(arrival) = self.arrivals.pop_front() else {
            self.driver_waker = Some(context.waker().clone());
            return Poll::Pending;
        };
        Poll::Ready(arrival)
    }

    /// Spawns a task on the consensus thread. The caller holds the transport's lock, so dropping the task must not take
    /// that lock.
    fn spawn<F: Future<Output = ()> + Send + 'static>(
        &self,
        task: impl FnOnce(Net) -> F,
    ) -> Option<AbortOnDrop> {
        let shared = self.net.upgrade()?;
        Some(AbortOnDrop(shared.threads.consensus.spawn(task(Net(shared.clone()))).abort_handle()))
    }
}

impl Wire for HttpWire {
    fn now(&self) -> Moment {
        self.clock.now()
    }

    fn wake_at(&mut self, at: Moment) {
        let at = self.clock.instant(at);
        self.timer = self.spawn(|net| async move {
            tokio::time::sleep_until(at.into()).await;
            net.transport().tick();
        });
    }

    fn dial(&mut self, id: ConnectionId, url: &str, stream: Stream) {
        let task = self.spawn(|net| dial::read_stream(net, id, url.to_owned(), stream));
        self.requests.extend(task.map(|task| (id, task)));
    }

    fn post(&mut self, id: ConnectionId, url: &str, body: Bytes) {
        let idle = self.peers.get(&id.peer).map(|peer| peer.post_connections.clone()).unwrap_or_default();
        let task = self.spawn(|net| post::post(net, id, url.to_owned(), body, idle));
        self.requests.extend(task.map(|task| (id, task)));
    }

    fn flush(&mut self, id: ConnectionId) {
        if let Some(body) = self.outgoing.get_mut(&id).and_then(|outgoing| outgoing.body_waker.take()) {
            body.wake();
        }
    }

    fn finish(&mut self, id: ConnectionId, last_bytes: Bytes) {
        if let Some(outgoing) = self.outgoing.get_mut(&id) {
            outgoing.last_bytes = Some(last_bytes);
            self.flush(id);
        }
    }

    fn close(&mut self, id: ConnectionId) {
        self.requests.remove(&id);
        if let Some(outgoing) = self.outgoing.remove(&id) {
            outgoing.close_signal.notify_one();
        }
    }

    fn deliver(&mut self, arrival: PeerEvent) {
        self.arrivals.push_back(arrival);
        if let Some(driver_waker) = self.driver_waker.take() {
            driver_waker.wake();
        }
    }

    fn note(&mut self, peer: MemberId, note: Note<'_>) {
        match note {
            Note::Added { urls, is_learned, meters } => {
                if is_learned {
                    tracing::info!("remote-peer-id" = %peer, "remote-peer-urls" = ?urls, "added remote peer");
                }
                let _probe = self.spawn(|net| probe::probe(net, peer, meters.clone()));
                self.peers.insert(peer, PeerConnections { _probe, post_connections: Arc::default() });
            }
            Note::Removed => drop(self.peers.remove(&peer)),
            Note::StreamOpened { stream, url } => tracing::info!(
                "stream-reader-type" = dial::path(stream),
                "local-member-id" = %self.net.upgrade().map_or(MemberId(0), |shared| Net(shared).member()),
                "remote-peer-id" = %peer,
                url,
                "established TCP streaming connection with remote peer"
            ),
            Note::StreamFailed { stream, url, why: reason } => warn_throttled!(
                "stream-reader-type" = dial::path(stream),
                "remote-peer-id" = %peer,
                url,
                error = reason,
                "lost TCP streaming connection with remote peer"
            ),
            Note::Active => tracing::info!("peer-id" = %peer, "peer became active"),
            Note::Inactive => {
                tracing::warn!("peer-id" = %peer, "peer became inactive (message send to peer failed)");
            }
            // These need no log line: the `StreamFailed` warning reports the cause.
            Note::ReadTimeout | Note::QueueFull { has_stream: false } => {}
            Note::QueueFull { has_stream: true } => warn_throttled!(
                "remote-peer-id" = %peer,
                "dropped internal Raft message since sending buffer is full"
            ),
            Note::WriteTimeout { stream } => warn_throttled!(
                "stream-writer-type" = dial::path(stream),
                "remote-peer-id" = %peer,
                error = "i/o timeout",
                "lost TCP streaming connection with remote peer"
            ),
        }
    }
}

/// A response body that carries this member's messages to a peer.
pub struct MessageStream {
    net: Net,
    id: ConnectionId,
}

impl MessageStream {
    pub fn accept(
        net: &Net,
        sender: &Sender,
        receiver: MemberId,
        stream: Stream,
        close_signal: Arc<Notify>,
    ) -> Result<MessageStream, Refusal> {
        let mut transport = net.transport();
        let id = transport.accept(sender, receiver, stream)?;
        transport
            .wire()
            .outgoing
            .insert(id, OutgoingStream { body_waker: None, close_signal, last_bytes: None });
        Ok(MessageStream { net: net.clone(), id })
    }
}

impl Body for MessageStream {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let mut transport = self.net.transport();
        if let Some(chunk) = transport.next_chunk(self.id, CHUNK_BYTES) {
            return Poll::Ready(Some(Ok(Frame::data(chunk))));
        }
        let Some(outgoing) = transport.wire().outgoing.get_mut(&self.id) else { return Poll::Ready(None) };
        match outgoing.last_bytes.as_mut().map(std::mem::take) {
            Some(bytes) => Poll::Ready((!bytes.is_empty()).then(|| Ok(Frame::data(bytes)))),
            None => {
                outgoing.body_waker = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Drop for MessageStream {
    fn drop(&mut self) {
        let mut transport = self.net.transport();
        transport.wire().outgoing.remove(&self.id);
        transport.on_failed(self.id, &Failure::Other("closed by the peer".into()));
    }
}
