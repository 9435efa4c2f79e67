//! The settings of a member, fixed at its start.
use crate::{ClusterId, DiskBudget, Limits, MemberId, MemoryBudget, SeededBugs, Span};
use alloc::{string::String, vec::Vec};

/// A smaller keyspace saves too little memory for the risk of waiting for the disk.
pub const COLD_FROM_BYTES: u64 = 64 << 20;

/// One member of the cluster as the replicated state knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: MemberId,
    /// Empty until the member has published itself.
    pub name: String,
    pub peer_urls: Vec<String>,
    /// Empty until the member has published itself.
    pub client_urls: Vec<String>,
    pub is_learner: bool,
}

/// The revisions that automatic compaction keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// All revisions that were current within this time.
    Period(Span),
    /// This many of the newest revisions, checked this often.
    Revisions { kept: i64, every: Span },
}

#[derive(Clone, Debug)]
pub struct Config {
    /// This member, with the name and client URLs it will publish through the log.
    pub me: Member,
    pub cluster_id: ClusterId,
    /// The members of a new cluster; ignored if there is a log. Empty: this member joins an existing cluster and
    /// learns its members from the leader.
    pub bootstrap: Vec<Member>,
    /// A leader sends heartbeats this often.
    pub heartbeat_interval: Span,
    /// A follower campaigns after one to two of these without a leader.
    pub election_timeout: Span,
    pub pre_vote: bool,
    /// The first election does not wait for a whole timeout once several peers are connected.
    pub advance_first_election: bool,
    /// The largest encoded request that is proposed, in bytes.
    pub max_request_bytes: usize,
    /// The most operations in each list of a transaction.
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
    /// A leader notes the remaining time of leases that have longer than this through the log, this often.
    pub lease_checkpoint_interval: Span,
    /// A checkpoint is due after this many applied entries.
    pub snapshot_count: u64,
    /// Entries kept before a checkpoint for members that lag; earlier ones need the checkpoint.
    pub snapshot_catchup_entries: u64,
    /// Entries that no member lacks leave the memory while the others take more than this, in bytes.
    pub log_memory_bytes: u64,
    /// A segment of the log is closed at this size, in bytes.
    pub segment_bytes: u64,
    /// Large requests wait while the next write to the log has this many bytes, so that small ones pass them. At least 1.
    pub max_write_bytes: u64,
    /// The most bytes of entries in one message to a peer.
    pub max_message_bytes: usize,
    /// The most append messages under way to one peer.
    pub max_inflight_messages: usize,
    /// A leader takes no more proposals while this many bytes of entries wait for a quorum: a cluster without a
    /// quorum must not fill its memory.
    pub max_uncommitted_bytes: u64,
    /// Bytes of entries applied in one turn, about; at least 1. The next turn follows at once with the rest.
    pub max_apply_bytes: usize,
    /// How often an idle watcher that asked for progress gets it; at least 100 ms.
    pub watch_progress_interval: Span,
    /// Changes examined for slow watchers in one turn, about; at least 1.
    pub watch_slice_changes: usize,
    /// The most event replies queued for a client that does not read them.
    pub watch_replies_max: usize,
    /// Watch replies are split at this size for watchers that asked for fragments; by default the largest request and
    /// half a mebibyte.
    pub watch_fragment_bytes: Option<usize>,
    /// Compare the state with that of the peers before serving.
    pub initial_corrupt_check: bool,
    /// While leading, compare the hash of the whole keyspace with the peers this often.
    pub corrupt_check_interval: Option<Span>,
    /// While leading, compare the hashes of compactions with the peers this often. That costs little.
    pub compact_hash_check_interval: Option<Span>,
    /// While leading, check this often whether all members have reached the version of a downgrade.
    pub downgrade_check_interval: Option<Span>,
    /// Records that a compaction visits before it pauses, in small slices; at least 1. Writes earn further ones.
    pub compaction_batch: usize,
    /// Time between the beginnings of two such batches.
    pub compaction_pause: Span,
    /// Records that are visited in one turn while values move to a file; at least 1. Writes earn further ones.
    pub relocation_batch: usize,
    /// Time between two slices of a compaction or relocation while clients write, beside the work that writes earn.
    pub upkeep_pause: Span,
    /// From this size of the keyspace on, in bytes, small values leave the heap as large ones do: those of past revisions,
    /// and current ones once they alone have this size. `None`: they all stay.
    pub cold_from_bytes: Option<u64>,
    /// `None` without a memory limit.
    pub memory: Option<MemoryBudget>,
    /// `None`: the member does not look at its disk, and keeps two checkpoints until a write fails.
    pub disk: Option<DiskBudget>,
    /// As a learner, serve reads and watches, and notice a silent leader.
    pub learner_reads: bool,
    /// Applying an entry is reported as slow if it takes longer.
    pub slow_apply: Span,
    /// Internal limits, which no flag sets.
    pub limits: Limits,
    pub bugs: SeededBugs,
}

impl Config {
    /// etcd's defaults, but for `advance_first_election`.
    pub fn new(me: Member, cluster_id: ClusterId, bootstrap: Vec<Member>) -> Config {
        Config {
            me,
            cluster_id,
            bootstrap,
            heartbeat_interval: Span::millis(100),
            election_timeout: Span::millis(1000),
            pre_vote: true,
            // Seeds of simulated applications must keep their elections.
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
            segment_bytes: 64_000_000,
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
            relocation_batch: 128,
            upkeep_pause: Span::millis(1),
            cold_from_bytes: Some(COLD_FROM_BYTES),
            memory: None,
            disk: None,
            learner_reads: false,
            slow_apply: Span::millis(100),
            limits: Limits::default(),
            bugs: SeededBugs::NONE,
        }
    }

    /// Whether a keyspace or image of this size has its small values in files.
    pub fn has_small_values_cold(&self, bytes: u64) -> bool {
        self.cold_from_bytes.is_some_and(|from| bytes >= from)
    }

    /// The time after which a request that was not answered fails, as in etcd.
    pub fn request_timeout(&self) -> Span {
        Span::secs(5) + self.election_timeout.times(2)
    }

    /// The shortest lease, in seconds: one and a half election timeouts, rounded up, as in etcd.
    pub fn lease_ttl_secs_min(&self) -> i64 {
        let nanos = self.election_timeout.as_nanos().saturating_mul(3) / 2;
        i64::try_from(nanos.div_ceil(1_000_000_000)).unwrap_or(i64::MAX)
    }
}
