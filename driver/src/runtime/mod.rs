//! The traits that a runtime implements: clock, tasks, disk and network. A runtime makes no decisions. The
//! `conformance` feature has a test suite for these traits.
pub mod archiving;
pub mod pipe;

use crate::{
    ArchiveTarget,
    recorder::RecordingOptions,
    runtime::pipe::{Ack, PipeReader},
};
use bytes::Bytes;
use detcd_core::{
    Effects, Input, Line, Member, MemberId, Moment, Replica, Span,
    checkpoint::{Checksums, ImagePrefix},
};
use detcd_proto::{etcdserverpb as pb, leasepb, raftpb};
use std::{
    future::{Future, poll_fn},
    io,
    pin::pin,
    task::{Poll, Waker},
};

pub trait Runtime: Clone + Send + Sync + 'static {
    type Disk: Disk;
    type Net: Net;

    /// The current monotonic time. Its origin is arbitrary.
    fn now(&self) -> Moment;
    /// Wall-clock time in Unix nanoseconds, for logs and tokens. Never use it to order events.
    fn wall_nanos(&self) -> u64;
    /// A seed for a random generator. Called only while a member starts.
    fn entropy(&self) -> u64;
    /// Cryptographically random bytes, for tokens.
    fn random_secret(&self) -> [u8; 32];
    /// The bcrypt hash, in text form (`$2a$…`), of a password of at most 72 bytes. Slow by design, and must not block
    /// other tasks. `cost`: 4 to 31.
    fn hash_password(&self, password: String, cost: u32) -> impl Future<Output = String> + Send;
    /// Verifies a password against a bcrypt hash; false if the hash is malformed. As slow as `hash_password`.
    fn check_password(&self, password: String, hash: Bytes) -> impl Future<Output = bool> + Send;
    /// Sleeps until `at` and never wakes early. Returns immediately if `at` has passed.
    fn sleep_until(&self, at: Moment) -> impl Future<Output = ()> + Send;
    /// Lets other tasks on this thread run, in the middle of long work.
    fn yield_now(&self) -> impl Future<Output = ()> + Send {
        let mut has_yielded = false;
        poll_fn(move |cx| {
            if std::mem::replace(&mut has_yielded, true) {
                return Poll::Ready(());
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        })
    }
    /// Wakes `waker` once the other tasks that are ready on this serving thread have run, so that their requests reach the
    /// core as one batch.
    fn wake_after_batch(waker: Waker) {
        waker.wake();
    }
    /// Wakes tasks of the serving threads with as few system calls as possible, and empties `wakers`.
    fn wake_batch(&self, wakers: &mut Vec<Waker>) {
        wakers.drain(..).for_each(Waker::wake);
    }
    /// Runs a task on a serving thread, beside client connections. The task must yield after bounded work.
    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static);
    /// Like `spawn`, on the consensus thread, which runs only the core and the peer links.
    fn spawn_consensus(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        // Not simulated: this default; the simulator's runtime overrides it.
        self.spawn(name, task);
    }
    /// Spawns the task that runs the core's turns. The WAL writer's thread may poll it too, but never makes it wait for
    /// the disk.
    fn spawn_turns(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_consensus("turns", task);
    }
    /// Runs the task that writes the WAL. Called before `spawn_turns`.
    fn spawn_wal_writer(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_pinned("log-writer", task);
    }
    /// Like `spawn`, on a fixed pool of low-priority worker threads. The task may block on page faults. It shares its
    /// thread with other jobs, so it must yield regularly.
    fn spawn_worker(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn(name, task);
    }
    /// Like `spawn`, but on a dedicated thread if the runtime has threads, so the task may block on the disk.
    fn spawn_pinned(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static);

    /// The number of CPUs that the member may use.
    fn cpus(&self) -> usize {
        1
    }
    fn disk(&self) -> &Self::Disk;
    fn net(&self) -> &Self::Net;
    fn log(&self, level: Level, line: Line);
    /// Logs a line that etcd also prints and that scripts wait for. Simulated runs do not record it.
    fn announce(&self, _line: Line) {
        // Not simulated: this default; the simulator's runtime overrides it.
    }
    /// Records when each phase of the current request ended. Called on the task that serves the request, for logs and
    /// traces only.
    fn note_steps(&self, _ended: &[(RequestStep, Moment)]) {
        // Not simulated: this default; the simulator's runtime overrides it.
    }
    /// Records how many keyspace records the current request has visited, for logs and traces only. Also called when
    /// the request is dropped.
    fn note_records_visited(&self, _records: usize) {
        // Not simulated: this default; the simulator's runtime overrides it.
    }
    /// Whether these bytes of an mmapped file are known to be in the page cache. Never waits for the disk.
    fn is_resident(_mapped: &[u8]) -> bool {
        false
    }
    /// Whether this thread may have had a major page fault since its last call of this method.
    fn had_page_fault(&self) -> bool {
        true
    }
    /// The bytes of this process's memory that the kernel cannot reclaim, if known.
    fn memory_used(&self) -> Option<u64> {
        // Not simulated: this default; the simulator's runtime overrides it.
        None
    }
    /// Simulator only: what checks the core's turns. With a checker, watch hubs check their own turns too.
    fn checker(&self) -> Option<Box<dyn TurnChecker>> {
        None
    }
    /// Where to record the core's turns; `None` disables recording. Called once, at startup.
    fn recording(&self) -> Option<RecordingOptions> {
        // Not simulated: this default; the simulator's runtime overrides it.
        None
    }
    /// Where to archive this member's entries; `None` disables archiving. Called once, at startup.
    fn archiving(&self) -> Option<ArchiveTarget> {
        // Not simulated: this default; the simulator's runtime overrides it.
        None
    }
    /// Terminates the process because the member cannot continue safely, for example after a failed fsync. Never
    /// returns.
    fn halt(&self, reason: Fault) -> impl Future<Output = ()> + Send;
}

/// Sees what cannot be observed on the network or the disk.
pub trait TurnChecker: Send {
    /// Called once, when the WAL has been replayed.
    fn booted(&mut self, replica: &mut Replica);
    fn before_turn(&mut self, now: Moment, replica: &Replica, inputs: &[Input]);
    /// Called before the effects are executed. `wake` is the deadline that the turn has returned.
    fn after_turn(&mut self, now: Moment, replica: &mut Replica, effects: &Effects, wake: Option<Moment>);
}

/// The phases of a client request, in order. A write skips `Confirm` and `Read`; a read skips `Replicate` and `Apply`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestStep {
    /// The complete request arrives.
    Receive,
    /// The request waits for the next turn of the core.
    Queue,
    /// A quorum confirms the leader (ReadIndex).
    Confirm,
    /// The request is written to the log and committed.
    Replicate,
    /// This member applies the batch with the request.
    Apply,
    Read,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    Debug,
    Info,
    Warn,
    Error,
}

/// A disk or network failure, as one line for the operator.
#[derive(Debug)]
pub struct Fault(pub String);

/// The files of one member. Paths are relative to its data directory and use `/` as the separator.
///
/// Operations may block the thread: call them only from pinned tasks and during startup.
pub trait Disk: Send + Sync + 'static {
    type File: File;
    /// Opens a file for reading and appending. Creates it and its parent directories if they are missing.
    ///
    /// A WAL segment (`*.wal`) has one such handle at a time. When it is reopened, zeros may follow the appended data.
    fn open(&self, name: &str) -> impl Future<Output = io::Result<Self::File>> + Send;
    /// Opens an existing file, also a WAL segment that is being written. Fails with `NotFound` if it is missing.
    fn open_read_only(&self, name: &str) -> impl Future<Output = io::Result<Self::File>> + Send;
    /// Opens a file for reading and [`File::write_at`], and creates it like `open`. While it is open, it is locked as etcd
    /// locks its backend.
    fn open_for_update(&self, name: &str) -> impl Future<Output = io::Result<Self::File>> + Send;

    /// Whether `name` is a name of `file`.
    fn is_at(&self, file: &Self::File, name: &str) -> io::Result<bool>;

    /// The sorted base names of the files in a directory. A missing directory counts as empty.
    fn list(&self, dir: &str) -> impl Future<Output = io::Result<Vec<String>>> + Send;
    /// Renames a file, replacing `to` if it exists. The target directory must exist. Durable only after `sync_dir`.
    fn rename(&self, from: &str, to: &str) -> impl Future<Output = io::Result<()>> + Send;
    /// Removes a file. Fails with `NotFound` if it is missing.
    fn remove(&self, name: &str) -> impl Future<Output = io::Result<()>> + Send;
    /// Fsyncs a directory, which makes its entries durable. Fails with `NotFound` if it is missing.
    fn sync_dir(&self, dir: &str) -> impl Future<Output = io::Result<()>> + Send;
    /// The disk usage of a directory and of its file system. A missing directory counts as empty.
    fn usage(&self, _dir: &str) -> io::Result<DirUsage> {
        // Not simulated: this default; the simulator's disk overrides it.
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// The disk usage of a directory and of its file system, in bytes.
#[derive(Clone, Debug, Default)]
pub struct DirUsage {
    /// The file system's device ID, and the space available to this process.
    pub device: u64,
    pub free: u64,
    /// Whether the file system is a tmpfs, whose files count toward the memory limit.
    pub is_in_memory: bool,
    pub files: Vec<(String, u64)>,
    /// Total size of the files that were unlinked from the directory but are still open or mmapped.
    pub unlinked_bytes: u64,
}

#[expect(clippy::len_without_is_empty, reason = "no caller needs it")]
pub trait File: Send + 'static {
    fn len(&mut self) -> impl Future<Output = io::Result<u64>> + Send;
    /// Reads `len` bytes at `offset`. A short read happens only at the end of the file.
    fn read_at(&mut self, offset: u64, len: usize) -> impl Future<Output = io::Result<Bytes>> + Send;
    fn append(&mut self, bytes: Bytes) -> impl Future<Output = io::Result<()>> + Send;
    /// Overwrites or extends a file of [`Disk::open_for_update`]. A gap reads as zeros.
    fn write_at(&mut self, offset: u64, bytes: Bytes) -> impl Future<Output = io::Result<()>> + Send;

    /// Truncates the file to `len` bytes. Never extends it.
    fn truncate(&mut self, len: u64) -> impl Future<Output = io::Result<()>> + Send;
    /// Fsyncs the file: on success, all earlier writes and truncations are durable. Fails with `NotFound` for a WAL
    /// segment that is no longer at its path.
    fn sync(&mut self) -> impl Future<Output = io::Result<()>> + Send;
    /// A hint to send earlier writes to the disk now. It makes nothing durable.
    fn start_writeback(&mut self) {}
    /// Mmaps the whole file. Bytes that are read through the mapping must not change afterwards: the kernel can evict
    /// pages and read them again. The mapping stays valid after the file is closed or unlinked. If a page later cannot
    /// be read, the process exits as with [`Runtime::halt`], before the page is used.
    ///
    /// For a read-only handle, mapping the file again after a change is cheap.
    ///
    /// Errors: `Unsupported` if mmap is unavailable or the file is better copied.
    fn mmap(&mut self) -> impl Future<Output = io::Result<Bytes>> + Send {
        // Not simulated: this default; the simulator's files override it.
        async { Err(io::ErrorKind::Unsupported.into()) }
    }
    /// Like [`File::mmap`], but without the kernel's readahead.
    fn mmap_for_random_reads(&mut self) -> impl Future<Output = io::Result<Bytes>> + Send {
        // Not simulated: this default; the simulator's files override it.
        async { Err(io::ErrorKind::Unsupported.into()) }
    }
}

/// Links to peers. They may lose, repeat or reorder messages, but never alter them. A forwarded proposal (`MsgProp`)
/// is never repeated: it would be proposed twice.
pub trait Net: Send + Sync + 'static {
    /// Replaces the set of peers: opens links to new peers and closes links to former peers. Members in `removed` are
    /// refused, and told that they were removed. An unknown member that connects is accepted until it is removed: a
    /// member that replays an old log may not know the leader yet.
    fn set_peers(&self, peers: &[Member], removed: &[MemberId]);
    /// Sends without waiting. Messages that cannot be sent, and messages to a member that is no peer, are dropped.
    fn send(&self, message: Box<raftpb::Message>);
    fn recv(&self) -> impl Future<Output = PeerEvent> + Send;
    /// Sends a non-Raft request to a peer, on one of etcd's other HTTP paths of the peer port.
    fn call(
        &self,
        to: MemberId,
        call: PeerCall,
    ) -> impl Future<Output = Result<PeerResponse, CallFailed>> + Send;
    /// Streams the snapshot `body` to the recipient of `message`. `skipped` is the image's prefix that the peer already
    /// has. Returns the peer's ack, which may arrive long after the end of `body`. The stream breaks if the future is
    /// dropped or `body` breaks. A stream is never altered or silently truncated.
    fn stream_to(
        &self,
        message: raftpb::Message,
        skipped: ImagePrefix,
        body: PipeReader,
    ) -> impl Future<Output = Result<(), StreamFailed>> + Send;
    /// Waits for the next snapshot stream that a peer opens.
    fn next_stream(&self) -> impl Future<Output = InboundSnapshot> + Send;
}

pub struct InboundSnapshot {
    pub message: raftpb::Message,
    /// The image's prefix that the sender omitted, because this member already has it.
    pub skipped: ImagePrefix,
    pub body: PipeReader,
    /// The ack that the snapshot's sender waits for.
    pub ack: Ack,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamFailed {
    /// The peer rejected the stream, with this reason.
    Refused(String),
    /// The connection broke. The peer may or may not have received the snapshot.
    Broken,
}

#[derive(Debug)]
pub enum PeerEvent {
    Message(Box<raftpb::Message>),
    Linked(MemberId),
    Lost(MemberId),
    /// All streams in both directions have closed, and a dial has failed. Comes once after each `Linked`, at most.
    Gone(MemberId),
    /// The peer refuses this member, because this member was removed from the cluster.
    Expelled(MemberId),
}

/// A non-Raft request between members, served by [`Node::serve_peer_call`](crate::Node::peer).
#[derive(Clone, Debug, PartialEq)]
pub enum PeerCall {
    /// `POST /leases`
    KeepAlive(pb::LeaseKeepAliveRequest),
    /// `POST /leases/batch`: renews these leases. etcd has no such path and responds with 404.
    Renew(Vec<i64>),
    /// `POST /leases/internal`
    TimeToLive(leasepb::LeaseInternalRequest),
    /// `GET /version`
    Version,
    /// `POST /members/promote/<id>`, with the auth token of the requesting client.
    Promote { id: MemberId, token: Option<String> },
    /// `GET /members/hashkv`: hashes the keyspace up to `revision`; 0 means the latest.
    HashKv { revision: i64 },
    /// `GET /members`
    Members,
    /// `GET /downgrade/enabled`
    DowngradeEnabled,
    /// `GET /raft/snapshot/draft/<term>-<index>`: the checksums of the partial snapshot that a broken stream left. etcd
    /// has no such path and responds with 404.
    Draft { term: u64, index: u64 },
}

#[derive(Clone, Debug, PartialEq)]
pub enum PeerResponse {
    /// The members after the promotion, ascending by id.
    Promoted(Vec<Member>),
    KeepAlive(pb::LeaseKeepAliveResponse),
    /// The TTL of each lease, in request order: 0 for an unknown lease, `None` if the leader has no result yet.
    Renewed(Vec<Option<i64>>),
    TimeToLive(leasepb::LeaseInternalResponse),
    Version(Versions),
    HashKv(pb::HashKvResponse),
    Members(Vec<Member>),
    DowngradeEnabled(bool),
    Draft(Checksums),
}

/// The response to `GET /version`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versions {
    pub server: String,
    pub cluster: String,
    pub storage: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallFailed {
    /// The lease, the member or the partial snapshot is unknown (404).
    NotFound,
    /// The member to promote is not a learner; for `NotReady`, it has not caught up (412).
    NotLearner,
    NotReady,
    /// The revision is compacted; for `FutureRevision`, it is not applied yet (400).
    Compacted,
    FutureRevision,
    /// The revision is missing although the peer has applied every committed entry (400).
    RevisionLost,
    /// The peer did not catch up in time (408).
    TimedOut,
    /// The peer is not the leader, or its response is malformed.
    Refused,
    /// No response arrived. The peer may or may not have executed the call.
    Unreachable,
}

/// The output of `work`, or None after `timeout`.
pub(crate) async fn with_timeout<R: Runtime, T>(
    rt: &R,
    timeout: Span,
    work: impl Future<Output = T>,
) -> Option<T> {
    let mut work = pin!(work);
    let mut sleep = pin!(rt.sleep_until(rt.now() + timeout));
    poll_fn(|cx| match work.as_mut().poll(cx) {
        Poll::Ready(done) => Poll::Ready(Some(done)),
        Poll::Pending => sleep.as_mut().poll(cx).map(|()| None),
    })
    .await
}
