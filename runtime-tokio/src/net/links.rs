//! All links of this member, and the driver's view of them.
use super::{
    client::{AbortOnDrop, Dialer},
    dial,
    frame::Stream,
    headers::Identity,
    local::Local,
    peer::{LinkMeters, Peer},
    placement::Threads,
    post, probe, upload,
};
use detcd_core::{Member, MemberId, checkpoint::Beginning};
use detcd_driver::{Arrival, CallFailed, Inbound, PeerAnswer, PeerCall, StreamFailed, pipe::PipeOut};
use detcd_proto::raftpb;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
    time::Duration,
};
use tokio::sync::{Mutex, mpsc};

/// Messages queued for the driver.
const MESSAGES_MAX: usize = 4096;
/// Snapshot streams queued for the driver.
const SNAPSHOTS_MAX: usize = 8;
/// Maximum number of peers learned from incoming connections.
const LEARNED_MAX: usize = 64;

/// The links to all peers. Cheap to clone; `shutdown` closes them.
#[derive(Clone)]
pub struct Net(Arc<Shared>);

struct Shared {
    local: Arc<Local>,
    peers: RwLock<Peers>,
    arrivals: Mutex<(mpsc::Receiver<Arrival>, mpsc::UnboundedReceiver<Arrival>)>,
    snapshots: mpsc::Sender<Inbound>,
    arrived_snapshots: Mutex<mpsc::Receiver<Inbound>>,
}

#[derive(Default)]
struct Peers {
    open: BTreeMap<MemberId, Arc<Peer>>,
    /// The members named by the last `set_peers`. The other open peers were learned from incoming connections.
    named: BTreeSet<MemberId>,
    /// The members named by an earlier `set_peers`, but not by the last.
    dropped: BTreeSet<MemberId>,
    removed: BTreeSet<MemberId>,
}

impl Peers {
    fn can_learn(&self, id: MemberId) -> bool {
        let learned = self.open.len().saturating_sub(self.named.len());
        learned < LEARNED_MAX
            && !self.open.contains_key(&id)
            && !self.dropped.contains(&id)
            && !self.removed.contains(&id)
    }
}

/// Starts the tasks of a peer; [`Peer::close`] ends them.
fn open(local: &Arc<Local>, id: MemberId, urls: Vec<String>) -> Arc<Peer> {
    let (peer, posts) = Peer::new(id, urls);
    let mut tasks = Vec::new();
    for stream in [Stream::Append, Stream::Message] {
        tasks.push(local.spawn(dial::keep_stream(local.clone(), peer.clone(), stream)));
    }
    tasks.push(local.spawn(probe::probe(local.clone(), peer.clone())));
    tasks.extend(post::workers(local, &peer, posts));
    peer.set_tasks(tasks);
    peer
}

impl Net {
    pub fn new(identity: Identity, dialer: impl Into<Dialer>, threads: Threads) -> Net {
        let dialer = dialer.into();
        let (messages, arrived_messages) = mpsc::channel(MESSAGES_MAX);
        let (events, arrived_events) = mpsc::unbounded_channel();
        let (snapshots, arrived_snapshots) = mpsc::channel(SNAPSHOTS_MAX);
        Net(Arc::new(Shared {
            local: Arc::new(Local { identity, dialer, threads, messages, events }),
            peers: RwLock::default(),
            arrivals: Mutex::new((arrived_messages, arrived_events)),
            snapshots,
            arrived_snapshots: Mutex::new(arrived_snapshots),
        }))
    }

    /// The counters of each peer, ascending by ID, and whether a stream to it is open.
    pub fn links(&self) -> Vec<(MemberId, Arc<LinkMeters>, bool)> {
        let peers = self.read();
        peers.open.iter().map(|(id, peer)| (*id, peer.meters.clone(), peer.is_linked())).collect()
    }

    pub fn identity(&self) -> &Identity {
        &self.0.local.identity
    }

    pub fn member(&self) -> MemberId {
        self.0.local.identity.member
    }

    pub fn shutdown(&self) {
        let peers = std::mem::take(&mut self.write().open);
        for peer in peers.into_values() {
            peer.close(&self.0.local);
        }
    }

    /// A connection without data for this long is closed.
    pub(super) fn read_timeout(&self) -> Duration {
        self.0.local.dialer.read_timeout
    }

    pub(super) fn peer(&self, id: MemberId) -> Option<Arc<Peer>> {
        self.read().open.get(&id).cloned()
    }

    pub(super) fn is_removed(&self, id: MemberId) -> bool {
        self.read().removed.contains(&id)
    }

    /// Adds an unknown member that sent a request. A new member can get messages from a leader that its own log does not
    /// contain yet, and has to answer them.
    pub(super) fn learn(&self, id: MemberId, urls: &[String]) {
        if urls.is_empty() || id == self.member() || self.peer(id).is_some() {
            return;
        }
        let mut peers = self.write();
        if peers.can_learn(id) {
            tracing::info!("remote-peer-id" = %id, "remote-peer-urls" = ?urls, "added remote peer");
            peers.open.insert(id, open(&self.0.local, id, urls.to_vec()));
        }
    }

    /// Waits while the driver's queue is full.
    pub(super) async fn deliver(&self, message: raftpb::Message) {
        self.0.local.deliver(Arrival::Message(Box::new(message))).await;
    }

    /// Passes a snapshot stream to the driver; false if too many are waiting.
    pub(super) fn deliver_snapshot(&self, snapshot: Inbound) -> bool {
        self.0.snapshots.try_send(snapshot).is_ok()
    }

    fn read(&self) -> RwLockReadGuard<'_, Peers> {
        self.0.peers.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Peers> {
        self.0.peers.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl detcd_driver::Net for Net {
    fn set_peers(&self, members: &[Member], removed: &[MemberId]) {
        let mut closed = Vec::new();
        {
            let mut peers = self.write();
            let others = || members.iter().filter(|member| member.id != self.member());
            let before = std::mem::replace(&mut peers.named, others().map(|member| member.id).collect());
            let Peers { open: links, named, dropped, removed: all_removed } = &mut *peers;
            all_removed.extend(removed);
            dropped.extend(before);
            dropped.retain(|id| !named.contains(id));
            links.retain(|id, peer| {
                let stays = !dropped.contains(id) && !all_removed.contains(id);
                if !stays {
                    closed.push(peer.clone());
                }
                stays
            });
            for member in others() {
                match links.get(&member.id) {
                    Some(peer) => peer.set_urls(&member.peer_urls),
                    None => {
                        links.insert(member.id, open(&self.0.local, member.id, member.peer_urls.clone()));
                    }
                }
            }
        }
        for peer in closed {
            peer.close(&self.0.local);
        }
    }

    fn send(&self, message: Box<raftpb::Message>) {
        if let Some(peer) = self.peer(MemberId(message.to)) {
            peer.send(&self.0.local, *message);
        }
    }

    async fn recv(&self) -> Arrival {
        let mut arrivals = self.0.arrivals.lock().await;
        let (messages, events) = &mut *arrivals;
        tokio::select! {
            biased;
            Some(event) = events.recv() => event,
            Some(message) = messages.recv() => message,
            // Both senders live as long as `self`.
            else => std::future::pending().await,
        }
    }

    async fn call(&self, to: MemberId, call: PeerCall) -> Result<PeerAnswer, CallFailed> {
        let peer = self.peer(to).ok_or(CallFailed::Unreachable)?;
        let local = self.0.local.clone();
        // The caller's thread may have no I/O driver.
        let answer = self.0.local.threads.serving.spawn(async move { post::call(&local, &peer, call).await });
        // Closes the connection if the caller is cancelled.
        let _abort = AbortOnDrop(answer.abort_handle());
        answer.await.unwrap_or(Err(CallFailed::Unreachable))
    }

    async fn stream_to(
        &self,
        message: raftpb::Message,
        skipped: Beginning,
        body: PipeOut,
    ) -> Result<(), StreamFailed> {
        let peer = self.peer(MemberId(message.to)).ok_or(StreamFailed::Broken)?;
        let local = self.0.local.clone();
        let mut sending =
            self.0.local.threads.serving.spawn(upload::send(local, peer, message, skipped, body));
        // Ends the transfer if the caller is cancelled.
        let _abort = AbortOnDrop(sending.abort_handle());
        (&mut sending).await.unwrap_or(Err(StreamFailed::Broken))
    }

    async fn next_stream(&self) -> Inbound {
        match self.0.arrived_snapshots.lock().await.recv().await {
            Some(snapshot) => snapshot,
            // The sender lives as long as `self`.
            None => std::future::pending().await,
        }
    }
}
