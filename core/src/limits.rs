//! A member's internal limits: sizes of batches, queues and budgets, and timers, that no flag sets.
//!
//! Bugs hide at batch boundaries, and a short run never fills a large batch, so the simulator picks small random
//! limits. A test fails until a version of its plans draws a new limit.
use alloc::{format, string::String};

macro_rules! limits {
    ($($(#[$doc:meta])* $name:ident: $default:expr, at least $least:expr;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub struct Limits {
            $($(#[$doc])* pub $name: usize,)*
        }

        impl Default for Limits {
            fn default() -> Limits {
                Limits { $($name: $default,)* }
            }
        }

        impl Limits {
            pub const ALL: &'static [Limit] = &[$(Limit {
                name: stringify!($name),
                default: $default,
                least: $least,
                of: |limits| &mut limits.$name,
            },)*];
        }
    };
}

limits! {
    /// The maximum number of client inputs queued for the core; more are rejected. Peer messages have a separate quota
    /// of the same size and are dropped beyond it, so it must fit a simultaneous burst from all peers.
    inbox: 1 << 16, at least 4;
    /// The maximum number of inputs per turn of the core.
    inputs_per_turn: 1024, at least 1;
    /// The maximum number of pending requests per member; more are rejected. Requests lost on their way to the leader
    /// count until they time out.
    requests_waiting: 1 << 16, at least 4;
    /// The maximum number of committed but unapplied entries. Beyond it, requests are rejected, as in etcd.
    apply_gap: 5000, at least 1;
    /// The multiple of `apply_gap` beyond which lease revocations are rejected. The gate `PriorityRequest` makes it 2.
    revocation_gaps: 1, at least 1;
    /// The maximum number of pending membership changes. Beyond it, the oldest is evicted.
    member_changes_waiting: 256, at least 1;

    /// The number of expired leases revoked per batch. The next batch waits one millisecond per lease, as in etcd.
    lease_revocations: 500, at least 1;
    /// The maximum number of lease checkpoints per log entry.
    lease_checkpoints: 1000, at least 1;
    /// The lease count from which a new leader spreads out clustered deadlines.
    leases_spread: 1000, at least 1;

    /// The number of compaction hashes to retain, as in etcd.
    compaction_hashes: 10, at least 1;
    /// The number of records that a compaction scans per turn. That takes about as long as a small batch of puts.
    compaction_slice: 32, at least 1;
    /// The maximum number of queued compactions that share one scan of the records.
    compactions_joined: 1 << 16, at least 1;
    /// Units of background work done per unit written, so that writers cannot outrun it. Must exceed 1 for a backlog to
    /// shrink.
    upkeep: 3, at least 2;
    /// A checkpoint below this size is written after `snapshot_count` entries, however little the WAL has grown.
    checkpoint_small_bytes: 4 << 20, at least 1;

    /// The number of watch hubs, the tasks that turn state updates into watch events.
    watch_hubs: 2, at least 1;
    /// The maximum number of requests queued for a watch hub; more are rejected.
    watch_inbox: 1 << 16, at least 4;
    /// The maximum number of messages that a watch hub handles per turn.
    watch_inputs_per_turn: 256, at least 1;
    /// The maximum number of catch-up batches that a watch hub reads per turn.
    watch_slices: 32, at least 1;
    /// The maximum number of revisions in a watcher's catch-up batch, as in etcd. Each batch is one response.
    watch_slice_revisions: 1000, at least 1;
    /// The byte limit of a watcher's catch-up batch. A revision is never split.
    watch_slice_bytes: 1 << 20, at least 1;
    /// A watch stream accepts no more events while it has this many unread bytes.
    watch_unread_bytes: 4 << 20, at least 1;
    /// A client's next watch request waits while this many responses to its earlier requests are unread.
    watch_unread_answers: 16, at least 1;

    /// The number of key-value pairs in the first chunk of a streamed range. Later chunks have more if the pairs are
    /// small.
    range_first_pairs: 10, at least 1;
    /// A read on the worker pool yields to other jobs after this many records.
    range_slice_pairs: 1024, at least 1;
    /// A read on the worker pool yields to other jobs after this many bytes.
    range_slice_bytes: 1 << 20, at least 1;
    /// The number of changes hashed per step. Each change can be as large as the largest request.
    hash_step: 16, at least 1;
    /// The number of rows laid out per step while a snapshot is prepared for a client.
    layout_step: 100, at least 1;
    /// Long-running work yields to other tasks after this many steps, however quick the steps were.
    steps: 100, at least 1;

    /// The backend is written in chunks of at most this many bytes.
    checkpoint_piece_bytes: 128 << 10, at least 4096;
    /// The number of checkpoint chunks between two fsyncs. A WAL fsync waits for unflushed data: 2 MiB of it raise the
    /// p99 latency tenfold, while 256 KiB have hardly any effect.
    checkpoint_pieces_synced: 2, at least 1;
    /// The bytes of rows that are read or encoded at a time. Sixteen times as many make a commit to the backend due.
    checkpoint_read_bytes: 1 << 20, at least 4096;

    /// The maximum number of snapshots sent concurrently; further transfers wait.
    snapshots_sent: 2, at least 1;
    /// The chunk size of a snapshot transfer, in bytes. Each chunk costs a message, and the sender leaves half of the
    /// time to other work.
    snapshot_piece_bytes: 1 << 20, at least 1024;
    /// The number of snapshot chunks buffered between the disk and the network.
    snapshot_pieces_ahead: 2, at least 1;
    /// Bytes of a received snapshot between two fsyncs, so that a WAL fsync never waits for a whole snapshot.
    snapshot_synced_bytes: 8 << 20, at least 1;

    /// The maximum number of records that apply visits per turn. A larger entry is applied over several turns.
    apply_slice_records: 1024, at least 2;
    /// Records that a read may visit on a serving thread. A larger read runs on the worker pool.
    read_inline_records: 1024, at least 2;
    /// Bytes that a read may visit on a serving thread. A larger read runs on the worker pool.
    read_inline_bytes: 1 << 20, at least 1;
    /// The maximum number of mmapped values whose page cache residency a read checks on a serving thread. Each check is
    /// a system call.
    read_residency_checks: 4, at least 1;
    /// The number of records sampled to estimate a request's memory usage.
    read_cost_samples: 256, at least 1;
    /// After a page cache miss, this many further reads do not assume that their values are cached.
    reads_after_cache_miss: 256, at least 1;
    /// The maximum number of concurrent jobs in the worker pool, for long and short jobs separately. Further jobs wait
    /// in a fair queue. Light clients may start as many again.
    pool_jobs: 16, at least 1;
    /// The maximum number of jobs queued for the worker pool; more are rejected.
    pool_jobs_waiting: 1 << 14, at least 64;
    /// The maximum number of changes and watchers that a watch hub visits per turn. A larger state update takes several
    /// turns, and a more expensive response is encoded on a worker thread.
    watch_fan_out_changes: 4096, at least 2;
    /// The maximum number of state updates queued for a watch hub. Beyond it, the hub skips to the newest update and
    /// its watchers catch up from the view.
    watch_updates_waiting: 4096, at least 8;
    /// The number of recent catch-up batches that a watch hub caches for other lagging watchers.
    watch_slices_cached: 32, at least 1;
    /// The maximum number of lease renewals in flight per keep-alive stream.
    lease_renewals_in_flight: 1 << 14, at least 8;
    /// The maximum number of lease renewals that a follower forwards to the leader in one batch.
    lease_renewals_forwarded: 4096, at least 8;
    /// The maximum number of lease renewal batches in flight to the leader. The next batch fills up meanwhile.
    lease_renewal_batches: 4, at least 1;
    /// The maximum number of single lease renewals in flight to a leader that does not support batches.
    lease_renewal_calls: 256, at least 4;

    /// These three have no effect. The plans of released simulator tokens have them.
    spill_files: 64, at least 2;
    burst_wal_segments: 4, at least 1;
    burst_sample_timeouts: 5, at least 1;
    /// How often the backoff after failed checkpoints doubles.
    checkpoint_backoff_doublings: 6, at least 1;
    /// The longest backoff after failed commits to the backend, in commit intervals.
    spill_backoff_timeouts: 5, at least 1;
    /// A ReadIndex request without a response is retried after this time, as in etcd.
    read_index_retry_ms: 500, at least 200;
    /// For this time after a start, a member may campaign early.
    first_election_window_ms: 5000, at least 20;
    /// The backoff after the revocation of an expired lease was rejected.
    lease_revoke_retry_ms: 500, at least 50;
    /// This many mmapped values use up a watch hub's turn, because each may cause a page fault.
    watch_cold_values: 8, at least 1;
    /// Without a memory limit, a response of up to this many slices is buffered whole, which saves a second pass.
    range_buffered_slices: 8, at least 1;
    /// The backoff before a lease request is forwarded to the leader again.
    lease_forward_retry_ms: 50, at least 10;
    /// The interval at which a leader asks for the versions of its peers, as in etcd.
    version_poll_ms: 4000, at least 500;
    /// Election timeouts between two leadership transfers for lack of resources.
    pressure_transfer_timeouts: 30, at least 5;
    /// The timeout for sending or receiving one chunk of a snapshot.
    snapshot_piece_timeout_ms: 30_000, at least 1000;
    /// How long a peer may take to install a complete snapshot.
    snapshot_install_timeout_ms: 300_000, at least 2000;
    /// How long to wait for the checksums of a peer's partial snapshot, before the whole image is sent.
    snapshot_resume_timeout_ms: 2000, at least 5;
    /// How long the partial file of a broken snapshot transfer is kept.
    snapshot_partial_ttl_ms: 600_000, at least 20;

    /// How long a job may run before it yields to other tasks.
    job_slice_us: 500, at least 10;
    /// An inline read slower than this may have hit a major page fault.
    slow_read_us: 100, at least 1;
    /// How many responses of a Snapshot call are generated at a time.
    backup_buffered_blobs: 8, at least 1;
    /// A full copy is abandoned after this many failed requests in a row, because its view pins old revisions.
    full_copy_attempts: 6, at least 2;
    /// The backoff before an abandoned full copy is retried, in upload intervals.
    full_copy_backoff_intervals: 12, at least 1;
    /// A warning is logged if the archive's last timestamp is ahead of the wall clock by more than this.
    archive_clock_tolerance_ms: 60_000, at least 50;
    /// Encoding this many bytes costs one unit of a watch hub's budget, the same as visiting one change.
    watch_unit_bytes: 128, at least 16;

    /// The interval at which the accounting closes a table of flows, and ages the demand of clients.
    load_tick_ms: 500, at least 100;
    /// The number of flows that a table keeps apart, and of running calls in a report.
    load_flows: 256, at least 16;
    /// Writes or heavy reads in flight are an overload from this cost on: about 450 small puts, or 7 large lists.
    overload_us: 10_000, at least 200;
    /// The smallest write window. A light client with no more demand than this never waits for the window.
    write_window_us: 550, at least 50;
}

/// Describes one field of [`Limits`], for code that iterates over all limits.
#[derive(Clone, Copy, Debug)]
pub struct Limit {
    pub name: &'static str,
    pub default: usize,
    /// The smallest value of the limit at which a member can still serve requests.
    pub least: usize,
    pub of: fn(&mut Limits) -> &mut usize,
}

impl Limits {
    /// The limits that differ from their defaults, with their values.
    pub fn non_default(mut self) -> impl Iterator<Item = (&'static Limit, usize)> {
        Limits::ALL
            .iter()
            .map(move |limit| (limit, *(limit.of)(&mut self)))
            .filter(|(limit, value)| *value != limit.default)
    }

    /// Returns an error that names the first limit below its minimum.
    pub fn check(self) -> Result<(), String> {
        match self.non_default().find(|(limit, value)| *value < limit.least) {
            Some((limit, value)) => {
                Err(format!("the limit {} is {value}, and must be at least {}", limit.name, limit.least))
            }
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    #[test]
    fn a_limit_below_its_minimum_is_reported() {
        assert_eq!(Limits::default().check(), Ok(()));
        let mut limits = Limits { apply_gap: 1, inbox: 3, ..Limits::default() };
        let non_default: Vec<_> = limits.non_default().map(|(limit, value)| (limit.name, value)).collect();
        assert_eq!(non_default, [("inbox", 3), ("apply_gap", 1)]);
        assert_eq!(limits.check(), Err("the limit inbox is 3, and must be at least 4".into()));
        limits.inbox = 4;
        assert_eq!(limits.check(), Ok(()));
        assert!(Limits::ALL.iter().all(|limit| (1..=limit.default).contains(&limit.least)));
    }
}
