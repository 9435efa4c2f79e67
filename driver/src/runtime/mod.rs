//! The ports: what a runtime supplies. A runtime makes no decisions. The `conformance` feature has a test suite for
//! them.
pub mod archiving;
pub mod milestones;
pub mod pipe;

use crate::{
    Archiving, Milestone,
    recorder::Recording,
    runtime::pipe::{Ack, PipeOut},
};
use bytes::Bytes;
use detcd_core::{
    Line, Member, MemberId, Moment, Replica, Span,
    checkpoint::{Beginning, Sums},
    raft,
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

    /// Monotonic; the origin is arbitrary.
    fn now(&self) -> Moment;
    /// Nanoseconds since 1970 by this machine's wall clock, for logs and tokens; never for order.
    fn wall_nanos(&self) -> u64;
    /// A seed for a random generator. Called only while a member starts.
    fn entropy(&self) -> u64;
    /// Cryptographically random bytes, for tokens.
    fn secret(&self) -> [u8; 32];
    /// The bcrypt hash, in text form (`$2a$…`), of a password of at most 72 bytes. Slow by design, and must not block
    /// other tasks. `cost`: 4 to 31.
    fn hash_password(&self, password: String, cost: u32) -> impl Future<Output = String> + Send;
    /// False for a hash that is not bcrypt's. As slow as `hash_password`.
    fn check_password(&self, password: String, hash: Bytes) -> impl Future<Output = bool> + Send;
    /// Never wakes early; returns at once for a moment that has passed.
    fn sleep_until(&self, at: Moment) -> impl Future<Output = ()> + Send;
    /// Lets other tasks on this thread run, in the middle of long work.
    fn yield_now(&self) -> impl Future<Output = ()> + Send {
        let mut waited = false;
        poll_fn(move |cx| {
            if std::mem::replace(&mut waited, true) {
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
    fn wake_together(&self, wakers: &mut Vec<Waker>) {
        wakers.drain(..).for_each(Waker::wake);
    }
    /// Runs a task on a serving thread, beside client connections. The task must yield after bounded work.
    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static);
    /// Like `spawn`, on the consensus thread, which runs only the core and the peer links.
    fn spawn_consensus(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn(name, task);
    }
    /// Runs the task that takes the core's turns. The thread of the WAL writer may poll it too, but never makes it wait
    /// for the disk.
    fn spawn_turns(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_consensus("turns", task);
    }
    /// Runs the task that writes the WAL. Called before `spawn_turns`.
    fn spawn_wal_writer(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_pinned("log-writer", task);
    }
    /// Like `spawn`, on one of a fixed number of low-priority worker threads. The task may wait for page faults. It
    /// shares its thread with other jobs, so it yields between slices.
    fn spawn_worker(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn(name, task);
    }
    /// Like `spawn`, but on a dedicated thread where there are threads: the task may block on the disk.
    fn spawn_pinned(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static);
    /// Like `spawn_pinned`, for long work that lets other threads go first when the cores are busy.
    fn spawn_background(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_pinned(name, task);
    }
    fn disk(&self) -> &Self::Disk;
    fn net(&self) -> &Self::Net;
    fn log(&self, level: Level, line: Line);
    /// A log line that etcd prints and scripts wait for. Simulated runs do not record it.
    fn announce(&self, _line: Line) {}
    /// Notes when steps of the current call ended. Called on the task that serves the call, for logs and traces only.
    fn note_steps(&self, _ended: &[(Step, Moment)]) {}
    /// Notes the records that the current call has visited, like `note_steps`. Also called while the call is dropped.
    fn note_visited(&self, _records: usize) {}
    /// Whether these bytes of a mapped file are known to be in the page cache. Never waits for the disk.
    fn is_resident(_mapped: &[u8]) -> bool {
        false
    }
    /// Whether this thread may have had a major page fault since it last asked.
    fn had_page_fault(&self) -> bool {
        true
    }
    /// The memory of this process that the system cannot take back, in bytes, if that is known.
    fn memory_used(&self) -> Option<u64> {
        None
    }
    /// Whether a checker wants every step of Raft. Asked once, at the start.
    fn traces_raft(&self) -> bool {
        false
    }
    /// Whether turns that ask for no other at once are repeated without inputs. That must change nothing: what they still
    /// do would have waited for the next input. Asked only at the start; for simulation.
    fn repeats_turns(&self) -> bool {
        false
    }
    /// Where to record the turns of this member's core, if that is wanted. Asked once, at the start.
    fn recording(&self) -> Option<Recording> {
        None
    }
    /// Where this member archives its entries, if that is wanted. Asked once, at the start.
    fn archiving(&self) -> Option<Archiving> {
        None
    }
    /// The steps of a turn, before its effects.
    fn raft_stepped(&self, _steps: &[raft::trace::Step]) {}
    /// A turn concerns a read or the membership; for checkers.
    fn reached(&self, _milestone: Milestone<'_>, _replica: &Replica) {}
    /// Ends the process, because the member cannot go on safely, for example after a failed sync. Never returns.
    fn halt(&self, why: Fault) -> impl Future<Output = ()> + Send;
}

/// The steps of a call, in their order. A write has no `Confirm` and `Read`, a read no `Replicate` and `Apply`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The complete request arrives.
    Receive,
    /// The request waits for the next turn of the core.
    Queue,
    /// A quorum confirms the leader.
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

/// The files of one member. Names are relative to its data directory, with `/` between folders.
///
/// Operations may block the thread: call them from pinned tasks and during start only.
pub trait Disk: Send + Sync + 'static {
    type File: File;
    /// Opens for reading and appending. Creates the file and its folders if they are missing.
    ///
    /// A log segment (`*.wal`) has one handle at a time. When it is opened again, zeros may follow what was appended.
    fn open(&self, name: &str) -> impl Future<Output = io::Result<Self::File>> + Send;
    /// The names of the files in a folder, ascending and without the folder. A missing folder is empty.
    fn list(&self, folder: &str) -> impl Future<Output = io::Result<Vec<String>>> + Send;
    /// Replaces `to` if it exists; its folder must exist. The new name is durable only after `sync_dir`.
    fn rename(&self, from: &str, to: &str) -> impl Future<Output = io::Result<()>> + Send;
    /// A missing file is `NotFound`.
    fn remove(&self, name: &str) -> impl Future<Output = io::Result<()>> + Send;
    /// After Ok, the names in this folder are durable. A missing folder is `NotFound`.
    fn sync_dir(&self, folder: &str) -> impl Future<Output = io::Result<()>> + Send;
    /// The space in and around a directory. A missing directory is empty.
    fn usage(&self, _folder: &str) -> io::Result<Usage> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// Sizes are in bytes.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    /// The file system, its size, and what this process may still write to it.
    pub device: u64,
    pub total: u64,
    pub free: u64,
    /// A tmpfs, whose files count for the memory limit.
    pub is_in_memory: bool,
    pub files: Vec<(String, u64)>,
    /// Files that were removed from the directory and are still open or mapped.
    pub unlinked: u64,
}

#[expect(clippy::len_without_is_empty, reason = "no caller needs it")]
pub trait File: Send + 'static {
    fn len(&mut self) -> impl Future<Output = io::Result<u64>> + Send;
    /// Fewer than `len` bytes only at the end of the file.
    fn read_at(&mut self, offset: u64, len: usize) -> impl Future<Output = io::Result<Bytes>> + Send;
    fn append(&mut self, bytes: Bytes) -> impl Future<Output = io::Result<()>> + Send;
    /// Never makes the file longer.
    fn truncate(&mut self, len: u64) -> impl Future<Output = io::Result<()>> + Send;
    /// After Ok, all appends and truncations before the call are durable. A WAL segment that is no longer at its path is
    /// `NotFound`.
    fn sync(&mut self) -> impl Future<Output = io::Result<()>> + Send;
    /// The whole file. The bytes that are read through it must not change any more. The system can drop its pages from memory and read them again.
    /// The bytes outlive the handle and the file's name. If a page cannot be read later, the process ends as by
    /// [`Runtime::halt`], before anything is made from it.
    ///
    /// Errors: `Unsupported` where the system has no such memory or the file is better copied.
    fn map(&mut self) -> impl Future<Output = io::Result<Bytes>> + Send {
        async { Err(io::ErrorKind::Unsupported.into()) }
    }
    /// Like [`File::map`], but the system reads only the pages that are used, and none around them.
    fn map_for_random_reads(&mut self) -> impl Future<Output = io::Result<Bytes>> + Send {
        async { Err(io::ErrorKind::Unsupported.into()) }
    }
}

/// Links to peers. They may lose, repeat or reorder messages, but never alter them. A forwarded proposal (`MsgProp`)
/// is never repeated: it would be proposed twice.
pub trait Net: Send + Sync + 'static {
    /// Replaces the set of peers: opens links to new ones and closes the others. Members in `removed` are refused, and
    /// told that they were removed. An unknown member that connects is accepted until it is removed: a member that
    /// replays an old log may not know the leader yet.
    fn set_peers(&self, peers: &[Member], removed: &[MemberId]);
    /// Sends without waiting. Messages that cannot be sent, and messages to a member that is no peer, are dropped.
    fn send(&self, message: Box<raftpb::Message>);
    fn recv(&self) -> impl Future<Output = Arrival> + Send;
    /// A request to a peer outside Raft: etcd's other paths on the peer port.
    fn call(
        &self,
        to: MemberId,
        call: PeerCall,
    ) -> impl Future<Output = Result<PeerAnswer, CallFailed>> + Send;
    /// Streams `body` to the receiver of `message`. `skipped` tells the peer which part of the image is left out
    /// because it has it. Returns the peer's acknowledgement, which may take long after the end of `body`. The stream
    /// breaks if the future is dropped or `body` breaks. A stream is never altered, and never cut short without a
    /// break.
    fn stream_to(
        &self,
        message: raftpb::Message,
        skipped: Beginning,
        body: PipeOut,
    ) -> impl Future<Output = Result<(), StreamFailed>> + Send;
    /// The next stream that a peer has opened.
    fn next_stream(&self) -> impl Future<Output = Inbound> + Send;
}

pub struct Inbound {
    pub message: raftpb::Message,
    /// The part of the image that the sender left out, because this member has it.
    pub skipped: Beginning,
    pub body: PipeOut,
    /// The peer waits until this is sent.
    pub ack: Ack,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamFailed {
    /// The peer rejected the stream, with this reason.
    Refused(String),
    /// The peer may have received it or not.
    Broken,
}

#[derive(Debug)]
pub enum Arrival {
    Message(Box<raftpb::Message>),
    Linked(MemberId),
    Lost(MemberId),
    /// The peer refuses this member, because it was removed from the cluster.
    Expelled(MemberId),
}

/// A request that [`Node::peer`](crate::Node::peer) answers.
#[derive(Clone, Debug, PartialEq)]
pub enum PeerCall {
    /// `POST /leases`
    KeepAlive(pb::LeaseKeepAliveRequest),
    /// `POST /leases/batch`: renews these leases. etcd has no such path and answers 404.
    Renew(Vec<i64>),
    /// `POST /leases/internal`
    TimeToLive(leasepb::LeaseInternalRequest),
    /// `GET /version`
    Version,
    /// `POST /members/promote/<id>`, with the token of the client that asked.
    Promote { id: MemberId, token: Option<String> },
    /// `GET /members/hashkv`, of all revisions up to this one; 0 is the newest.
    HashKv { revision: i64 },
    /// `GET /members`
    Members,
    /// `GET /downgrade/enabled`
    DowngradeEnabled,
    /// `GET /raft/snapshot/draft/<term>-<index>`: the checksums of the part of this snapshot that a broken stream
    /// left. etcd has no such path and answers 404.
    Draft { term: u64, index: u64 },
}

#[derive(Clone, Debug, PartialEq)]
pub enum PeerAnswer {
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
    Draft(Sums),
}

/// The answer to `GET /version`.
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
    /// The member to promote is no learner, or has not caught up (412).
    NotLearner,
    NotReady,
    /// The revision is compacted, or not applied yet (400).
    Compacted,
    FutureRevision,
    /// The revision is missing although the peer has applied every committed entry (400).
    RevisionLost,
    /// The peer did not catch up in time (408).
    TimedOut,
    /// The peer does not lead, or its answer makes no sense.
    Refused,
    /// No answer. The peer may have carried out the call or not.
    Unreachable,
}

/// The output of `work`, or None after `timeout`.
pub(crate) async fn within<R: Runtime, T>(rt: &R, timeout: Span, work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    let mut sleep = pin!(rt.sleep_until(rt.now() + timeout));
    poll_fn(|cx| match work.as_mut().poll(cx) {
        Poll::Ready(done) => Poll::Ready(Some(done)),
        Poll::Pending => sleep.as_mut().poll(cx).map(|()| None),
    })
    .await
}
