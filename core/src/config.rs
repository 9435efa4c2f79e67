//! The settings of a member, fixed at its start.
use crate::{ClusterId, DiskBudget, Limits, MemberId, MemoryBudget, SeededBugs, Span};
use alloc::{string::String, vec::Vec};

// Not in `Limits` (2 constants): the default of a setting.
/// The default keyspace size from which small values move to disk. A smaller keyspace saves too little memory to
/// justify the risk of waiting for the disk.
pub const COLD_THRESHOLD_BYTES: u64 = 64 << 20;
/// The default of [`Config::segment_bytes`].
pub const SEGMENT_BYTES: u64 = 64_000_000;

/// A cluster member, as recorded in the replicated state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: MemberId,
    /// The member's name; empty until it has published its attributes.
    pub name: String,
    pub peer_urls: Vec<String>,
    /// The member's client URLs; empty until it has published its attributes.
    pub client_urls: Vec<String>,
    pub is_learner: bool,
}

/// The revisions that automatic compaction keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// Keep every revision that was current within this period.
    Period(Span),
    /// Keep the newest `kept` revisions, checking at intervals of `every`.
    Revisions { kept: i64, every: Span },
}

#[derive(Clone, Debug)]
pub struct Config {
    /// This member, with the name and client URLs it will publish through the log.
    pub me: Member,
    pub cluster_id: ClusterId,
    /// The initial members of a new cluster; ignored if a WAL exists. If empty, this member joins an existing cluster
    /// and learns the membership from the leader.
    pub bootstrap: Vec<Member>,
    /// The interval between a leader's heartbeats.
    pub heartbeat_interval: Span,
    /// A follower campaigns after one to two election timeouts without a leader.
    pub election_timeout: Span,
    pub pre_vote: bool,
    /// Elect a leader on evidence that the old one is gone, and continue pending requests with it (ADR 22).
    pub fast_failover: bool,
    /// The first election does not wait for a whole timeout once several peers are connected.
    pub advance_first_election: bool,
    /// The largest encoded request that is proposed, in bytes.
    pub max_request_bytes: usize,
    /// The maximum number of operations in each list of a transaction.
    pub max_txn_ops: usize,
    /// Reject membership changes that would put the quorum at risk.
    pub strict_reconfig_check: bool,
    pub max_learners: usize,
    /// A leader promotes learners automatically once they have caught up.
    pub promote_learners: bool,
    /// Force a new one-member cluster from the existing data. Unsafe unless the other members are lost.
    pub force_new_cluster: bool,
    /// Quota of the keyspace in bytes; 0 is etcd's default of 2 GiB, negative is no limit.
    pub quota_backend_bytes: i64,
    /// Clear a NOSPACE alarm automatically once there is room again.
    pub auto_disarm: bool,
    /// Compact automatically while leading.
    pub auto_compaction: Option<Retention>,
    /// The interval at which the leader replicates the remaining TTL of leases that outlast this interval.
    pub lease_checkpoint_interval: Span,
    /// A checkpoint is due after this many applied entries.
    pub snapshot_count: u64,
    /// The number of entries before a checkpoint that are retained for lagging members. A member that is further behind
    /// needs a snapshot.
    pub snapshot_catchup_entries: u64,
    /// Bytes of log entries to keep in memory. Beyond it, fully replicated entries are evicted.
    pub log_memory_bytes: u64,
    /// The size at which a WAL segment is closed, in bytes.
    pub segment_bytes: u64,
    /// Large requests wait while the next WAL write has this many bytes, so that small requests can overtake them. At
    /// least 1.
    pub max_write_bytes: u64,
    /// The maximum size of the entries in one message to a peer, in bytes.
    pub max_message_bytes: usize,
    /// The maximum number of append messages in flight to one peer.
    pub max_inflight_messages: usize,
    /// A leader rejects proposals while this many bytes of entries are uncommitted, so that losing the quorum cannot
    /// exhaust its memory.
    pub max_uncommitted_bytes: u64,
    /// A soft limit on the bytes of entries applied per turn; at least 1. The next turn starts immediately and applies
    /// the rest.
    pub max_apply_bytes: usize,
    /// The interval of progress notifications for idle watchers that requested them; at least 100 ms.
    pub watch_progress_interval: Span,
    /// A soft limit on the changes scanned for lagging watchers per turn; at least 1.
    pub watch_slice_changes: usize,
    /// The maximum number of unread watch responses queued for a client.
    pub watch_replies_max: usize,
    /// The size at which watch responses are split for watchers that set `fragment`. Defaults to `max_request_bytes`
    /// plus 512 KiB.
    pub watch_fragment_bytes: Option<usize>,
    /// Check for corruption by comparing the state with the peers' before serving clients.
    pub initial_corrupt_check: bool,
    /// While leading, compare the hash of the whole keyspace with the peers this often.
    pub corrupt_check_interval: Option<Span>,
    /// The interval at which the leader compares compaction hashes with its peers. This check is cheap.
    pub compact_hash_check_interval: Option<Span>,
    /// The interval at which the leader checks whether all members have reached a downgrade's target version.
    pub downgrade_check_interval: Option<Span>,
    /// The number of records that a compaction scans, in small steps, before it pauses; at least 1. Client writes add
    /// to this budget.
    pub compaction_batch: usize,
    /// The interval between the starts of two compaction batches.
    pub compaction_pause: Span,
    /// The number of records scanned per turn while values move to a file; at least 1. Client writes add to this
    /// budget.
    pub relocation_batch: usize,
    /// The pause between two steps of compaction or value relocation while clients are writing. It does not delay the
    /// work that is done in proportion to their writes.
    pub upkeep_pause: Span,
    /// The keyspace size, in bytes, from which small values move from the heap to disk as large values do. Values of
    /// past revisions move first; current values move once they alone reach this size. With `None`, small values stay
    /// on the heap.
    pub cold_from_bytes: Option<u64>,
    /// The memory budget; `None` if there is no memory limit.
    pub memory: Option<MemoryBudget>,
    /// The disk budget. With `None`, the member does not monitor disk space.
    pub disk: Option<DiskBudget>,
    /// As a learner, serve reads and watches, and detect an unresponsive leader.
    pub learner_reads: bool,
    /// The duration above which applying an entry is reported as slow.
    pub slow_apply: Span,
    /// Internal limits, which no flag sets.
    pub limits: Limits,
    pub bugs: SeededBugs,
    /// False only in the replay of an older recording, which must repeat its evictions, checkpoints and compaction slices.
    pub decides_as_layout_8: bool,
    /// False only in the replay of a recording before layout 9, whose snapshots for peers were checkpoints.
    pub has_live_backend: bool,
}

impl Config {
    /// Uses etcd's defaults, except for `advance_first_election`. `fast_failover` is off, so that simulated applications
    /// meet etcd's errors.
    pub fn new(me: Member, cluster_id: ClusterId, bootstrap: Vec<Member>) -> Config {
        Config {
            me,
            cluster_id,
            bootstrap,
            heartbeat_interval: Span::millis(100),
            election_timeout: Span::millis(1000),
            pre_vote: true,
            fast_failover: false,
            // Disabled so that the seeds of simulated applications keep producing the same elections.
            advance_first_election: false,
            max_request_bytes: 1_572_864,
            max_txn_ops: 128,
            strict_reconfig_check: true,
            max_learners: 1,
            promote_learners: false,
            force_new_cluster: false,
            quota_backend_bytes: 0,
            auto_disarm: true,
            auto_compaction: None,
            lease_checkpoint_interval: Span::secs(300),
            snapshot_count: 10_000,
            snapshot_catchup_entries: 5_000,
            log_memory_bytes: 2 << 20,
            decides_as_layout_8: true,
            has_live_backend: true,
            segment_bytes: SEGMENT_BYTES,
            max_write_bytes: 1 << 20,
            max_message_bytes: 512 * 1024,
            max_inflight_messages: 512,
            max_uncommitted_bytes: 1 << 30,
            max_apply_bytes: 16 << 20,
            watch_progress_interval: Span::secs(600),
            watch_slice_changes: 10_000,
            watch_replies_max: 128,
            watch_fragment_bytes: None,
            initial_corrupt_check: false,
            corrupt_check_interval: None,
            compact_hash_check_interval: None,
            downgrade_check_interval: Some(Span::secs(4)),
            compaction_batch: 1000,
            compaction_pause: Span::ZERO,
            relocation_batch: 32,
            upkeep_pause: Span::millis(1),
            cold_from_bytes: Some(COLD_THRESHOLD_BYTES),
            memory: None,
            disk: None,
            learner_reads: false,
            slow_apply: Span::millis(100),
            limits: Limits::default(),
            bugs: SeededBugs::NONE,
        }
    }

    /// Whether a keyspace or checkpoint of this size keeps its small values on disk.
    pub fn keeps_small_values_on_disk(&self, bytes: u64) -> bool {
        self.cold_from_bytes.is_some_and(|from| bytes >= from)
    }

    /// Clients count as writing for this long after a write. It exceeds a scheduler tick: otherwise background work that
    /// has kept the next write off the CPU would take the member for idle.
    pub fn busy_time(&self) -> Span {
        self.upkeep_pause.times(5)
    }

    /// The backend is at most about this old.
    pub fn commit_interval(&self) -> Span {
        self.election_timeout.min(Span::secs(1))
    }

    /// New records of this size are committed to the backend without waiting for the interval.
    pub fn commit_bytes(&self) -> u64 {
        (self.limits.backend.read_bytes as u64 * 16)
            .min(self.memory.map_or(u64::MAX, |budget| budget.hot / 2))
            .max(1)
    }

    /// A commit encodes this much at a time. Its scratch memory is a multiple of that.
    pub fn commit_chunk_bytes(&self) -> usize {
        let usual = self.limits.backend.read_bytes;
        (self.commit_bytes() as usize / 8).clamp(usual / 8, usual).max(crate::checkpoint::page::PAGE_BYTES)
    }

    /// The time after which a pending request times out, computed as in etcd.
    pub fn request_timeout(&self) -> Span {
        Span::secs(5) + self.election_timeout.times(2)
    }

    /// The shortest lease, in seconds: one and a half election timeouts, rounded up, as in etcd.
    pub fn lease_ttl_secs_min(&self) -> i64 {
        let nanos = self.election_timeout.as_nanos().saturating_mul(3) / 2;
        i64::try_from(nanos.div_ceil(1_000_000_000)).unwrap_or(i64::MAX)
    }
}
