//! Implements the driver's [`Net`](detcd_driver::Net) over HTTP: Raft messages go through its [`Transport`], while
//! calls and snapshots use separate connections.
use super::{
    call,
    client::{AbortOnDrop, Connection, ConnectionError, Dialer},
    headers::Identity,
    placement::Threads,
    snapshot_send,
    wire::HttpWire,
};
use detcd_core::{Member, MemberId, Span, checkpoint::ImagePrefix};
use detcd_driver::{
    CallFailed, InboundSnapshot, PeerCall, PeerEvent, PeerResponse, StreamFailed,
    observe::meters::LinkMeters,
    runtime::pipe::PipeReader,
    transport::{Settings, Transport},
};
use detcd_proto::raftpb;
use std::{
    future::poll_fn,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::sync::{Notify, mpsc};

/// Maximum number of incoming snapshots queued for the driver.
const QUEUED_SNAPSHOTS_MAX: usize = 8;

/// The links to all peers. Cheap to clone; `shutdown` closes them.
#[derive(Clone)]
pub struct Net(pub(super) Arc<Shared>);

pub(super) struct Shared {
    identity: Identity,
    dialer: Dialer,
    pub threads: Threads,
    transport: Mutex<Transport<HttpWire>>,
    /// Notified when the driver's inbound queue is no longer full.
    pub capacity_available: Notify,
    snapshot_sender: mpsc::Sender<InboundSnapshot>,
    snapshot_receiver: tokio::sync::Mutex<mpsc::Receiver<InboundSnapshot>>,
}

impl Net {
    pub fn new(identity: Identity, dialer: impl Into<Dialer>, threads: Threads) -> Net {
        let dialer = dialer.into();
        let span = |timeout: Duration| Span(u64::try_from(timeout.as_nanos()).unwrap_or(u64::MAX));
        let settings = Settings {
            read_timeout: span(dialer.read_timeout),
            write_timeout: span(dialer.write_timeout),
            ..Settings::default()
        };
        let (snapshot_sender, snapshot_receiver) = mpsc::channel(QUEUED_SNAPSHOTS_MAX);
        Net(Arc::new_cyclic(|shared| Shared {
            transport: Mutex::new(Transport::new(identity.member, settings, HttpWire::new(shared.clone()))),
            identity,
            dialer,
            threads,
            capacity_available: Notify::new(),
            snapshot_sender,
            snapshot_receiver: snapshot_receiver.into(),
        }))
    }

    /// Each peer's ID, its link metrics, and whether a stream from it is open; sorted by ID.
    pub fn links(&self) -> Vec<(MemberId, Arc<LinkMeters>, bool)> {
        self.transport().links().collect()
    }

    pub fn identity(&self) -> &Identity {
        &self.0.identity
    }

    pub fn member(&self) -> MemberId {
        self.0.identity.member
    }

    pub fn shutdown(&self) {
        self.transport().shutdown();
    }

    pub(super) fn transport(&self) -> MutexGuard<'_, Transport<HttpWire>> {
        self.0.transport.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn dialer(&self) -> &Dialer {
        &self.0.dialer
    }

    /// Opens a connection for a Raft stream, a `POST /raft` or a probe.
    pub(super) async fn connect(&self, url: &str) -> Result<Connection, ConnectionError> {
        Connection::open_unpooled(url, self.dialer()).await
    }

    /// A request without a response for this long fails.
    pub(super) fn read_timeout(&self) -> Duration {
        self.0.dialer.read_timeout
    }

    pub(super) fn url(&self, peer: MemberId) -> Option<String> {
        self.transport().url(peer).map(str::to_owned)
    }

    pub(super) fn meters(&self, peer: MemberId) -> Option<Arc<LinkMeters>> {
        self.transport().links().find_map(|(id, meters, _)| (id == peer).then_some(meters))
    }

    /// Waits while the driver's inbound queue is full. This backpressure fills the sending peer's queue, which then
    /// drops messages.
    pub(super) async fn wait_for_capacity(&self) {
        while self.transport().wire().is_full() {
            // Create the future before checking again, so that no notification is missed.
            let capacity_available = self.0.capacity_available.notified();
            if self.transport().wire().is_full() {
                capacity_available.await;
            }
        }
    }

    /// Passes a snapshot stream to the driver; false if too many are waiting.
    pub(super) fn deliver_snapshot(&self, snapshot: InboundSnapshot) -> bool {
        self.0.snapshot_sender.try_send(snapshot).is_ok()
    }

    /// Runs a request on a serving thread, since the caller's thread may have no I/O driver. Cancelling the caller
    /// aborts the request and closes its connection.
    async fn on_serving_thread<T: Send + 'static>(
        &self,
        request: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let task = self.0.threads.serving.spawn(request);
        let _abort = AbortOnDrop(task.abort_handle());
        task.await.ok()
    }
}

impl detcd_driver::Net for Net {
    fn set_peers(&self, members: &[Member], removed: &[MemberId]) {
        self.transport().set_peers(members, removed);
    }

    fn send(&self, message: Box<raftpb::Message>) {
        self.transport().send(message);
    }

    async fn recv(&self) -> PeerEvent {
        poll_fn(|context| self.transport().wire().poll_arrival(context, &self.0.capacity_available)).await
    }

    async fn call(&self, to: MemberId, call: PeerCall) -> Result<PeerResponse, CallFailed> {
        let net = self.clone();
        let response = self.on_serving_thread(async move { call::call(&net, to, call).await });
        response.await.unwrap_or(Err(CallFailed::Unreachable))
    }

    async fn stream_to(
        &self,
        message: raftpb::Message,
        skipped: ImagePrefix,
        body: PipeReader,
    ) -> Result<(), StreamFailed> {
        let sent = self.on_serving_thread(snapshot_send::send(self.clone(), message, skipped, body));
        sent.await.unwrap_or(Err(StreamFailed::Broken))
    }

    async fn next_stream(&self) -> InboundSnapshot {
        match self.0.snapshot_receiver.lock().await.recv().await {
            Some(snapshot) => snapshot,
            // Cannot happen: `self` owns the channel's sender.
            None => std::future::pending().await,
        }
    }
}
