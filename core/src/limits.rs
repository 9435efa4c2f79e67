//! A member's internal limits: sizes of batches, queues and budgets, and timers, that no flag sets.
//!
//! Bugs hide at batch boundaries, and a short run never fills a large batch, so the simulator picks small random
//! limits. A test fails until a version of its plans draws a new limit.
use crate::Span;
use alloc::{format, string::String};

/// A unit's type, its value for a number, and the number of a value.
macro_rules! unit {
    (count) => {
        usize
    };
    (count of $number:expr) => {
        $number
    };
    (count in $value:expr) => {
        $value
    };
    ($time:ident) => {
        Span
    };
    ($time:ident of $number:expr) => {
        Span::$time($number as u64)
    };
    ($time:ident in $value:expr) => {
        ($value.0 / Span::$time(1).0) as usize
    };
}

/// The second name of a limit is the one in recordings and in the simulator's plans.
macro_rules! limits {
    ($($(#[$about:meta])* $owner:ident: $group:ident {
        $($(#[$doc:meta])* $field:ident = $name:ident: $unit:ident($default:expr), at least $least:expr;)*
    })*) => {
        $($(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub struct $group {
            $($(#[$doc])* pub $field: unit!($unit),)*
        })*

        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub struct Limits {
            $(pub $owner: $group,)*
        }

        impl Default for Limits {
            fn default() -> Limits {
                Limits { $($owner: $group { $($field: unit!($unit of $default),)* },)* }
            }
        }

        impl Limits {
            pub const ALL: &'static [Limit] = &[$($(Limit {
                name: stringify!($name),
                default: $default,
                least: $least,
                get: |limits| unit!($unit in limits.$owner.$field),
                set: |limits, number| limits.$owner.$field = unit!($unit of number),
            },)*)*];
        }
    };
}

limits! {
    /// The queues in front of the core, and its pending requests.
    requests: RequestLimits {
        /// The maximum number of client inputs queued for the core; more are rejected. Peer messages have a separate quota
        /// of the same size and are dropped beyond it, so it must fit a simultaneous burst from all peers.
        inbox = inbox: count(1 << 16), at least 4;
        /// The maximum number of inputs per turn of the core.
        inputs_per_turn = inputs_per_turn: count(1024), at least 1;
        /// The maximum number of pending requests per member; more are rejected. Requests lost on their way to the leader
        /// count until they time out.
        pending = requests_waiting: count(1 << 16), at least 4;
        /// The maximum number of committed but unapplied entries. Beyond it, requests are rejected, as in etcd.
        apply_gap = apply_gap: count(5000), at least 1;
        /// The multiple of `apply_gap` beyond which lease revocations are rejected. The gate `PriorityRequest` makes it 2.
        revocation_gaps = revocation_gaps: count(1), at least 1;
        /// The maximum number of pending membership changes. Beyond it, the oldest is evicted.
        member_changes_waiting = member_changes_waiting: count(256), at least 1;
        /// A ReadIndex request without a response is retried after this time, as in etcd.
        read_index_retry = read_index_retry_ms: millis(500), at least 200;
    }

    /// A member's dealings with its peers.
    cluster: ClusterLimits {
        /// For this time after a start, a member may campaign early.
        first_election_window = first_election_window_ms: millis(5000), at least 20;
        /// The interval at which a leader asks for the versions of its peers, as in etcd.
        version_poll = version_poll_ms: millis(4000), at least 500;
        /// Election timeouts between two leadership transfers for lack of resources.
        pressure_transfer_timeouts = pressure_transfer_timeouts: count(30), at least 5;
    }

    /// The expiry of leases, and the forwarding of renewals.
    leases: LeaseLimits {
        /// The number of expired leases revoked per batch. The next batch waits one millisecond per lease, as in etcd.
        revocations = lease_revocations: count(500), at least 1;
        /// The maximum number of lease checkpoints per log entry.
        checkpoints = lease_checkpoints: count(1000), at least 1;
        /// The lease count from which a new leader spreads out clustered deadlines.
        spread = leases_spread: count(1000), at least 1;
        /// The backoff after the revocation of an expired lease was rejected.
        revoke_retry = lease_revoke_retry_ms: millis(500), at least 50;
        /// The maximum number of lease renewals in flight per keep-alive stream.
        renewals_in_flight = lease_renewals_in_flight: count(1 << 14), at least 8;
        /// The maximum number of lease renewals that a follower forwards to the leader in one batch.
        renewals_forwarded = lease_renewals_forwarded: count(4096), at least 8;
        /// The maximum number of lease renewal batches in flight to the leader. The next batch fills up meanwhile.
        renewal_batches = lease_renewal_batches: count(4), at least 1;
        /// The maximum number of single lease renewals in flight to a leader that does not support batches.
        renewal_calls = lease_renewal_calls: count(256), at least 4;
        /// The backoff before a lease request is forwarded to the leader again.
        forward_retry = lease_forward_retry_ms: millis(50), at least 10;
    }

    /// Apply, compaction, and their pace.
    store: StoreLimits {
        /// The maximum number of records that apply visits per turn. A larger entry is applied over several turns.
        apply_slice_records = apply_slice_records: count(1024), at least 2;
        /// The number of compaction hashes to retain, as in etcd.
        compaction_hashes = compaction_hashes: count(10), at least 1;
        /// The number of records that a compaction scans per turn. That takes about as long as a small batch of puts.
        compaction_slice = compaction_slice: count(32), at least 1;
        /// The maximum number of queued compactions that share one scan of the records.
        compactions_joined = compactions_joined: count(1 << 16), at least 1;
        /// Units of background work done per unit written, so that writers cannot outrun it. Must exceed 1 for a backlog to
        /// shrink.
        upkeep = upkeep: count(3), at least 2;
    }

    /// Watch hubs and their streams.
    watch: WatchLimits {
        /// The number of watch hubs, the tasks that turn state updates into watch events.
        hubs = watch_hubs: count(2), at least 1;
        /// The maximum number of requests queued for a watch hub; more are rejected.
        inbox = watch_inbox: count(1 << 16), at least 4;
        /// The maximum number of messages that a watch hub handles per turn.
        inputs_per_turn = watch_inputs_per_turn: count(256), at least 1;
        /// The maximum number of catch-up batches that a watch hub reads per turn.
        slices = watch_slices: count(32), at least 1;
        /// The maximum number of revisions in a watcher's catch-up batch, as in etcd. Each batch is one response.
        slice_revisions = watch_slice_revisions: count(1000), at least 1;
        /// The byte limit of a watcher's catch-up batch. A revision is never split.
        slice_bytes = watch_slice_bytes: count(1 << 20), at least 1;
        /// A watch stream accepts no more events while it has this many unread bytes.
        unread_bytes = watch_unread_bytes: count(4 << 20), at least 1;
        /// A client's next watch request waits while this many responses to its earlier requests are unread.
        unread_answers = watch_unread_answers: count(16), at least 1;
        /// The maximum number of changes and watchers that a watch hub visits per turn. A larger state update takes several
        /// turns, and a more expensive response is encoded on a worker thread.
        fan_out_changes = watch_fan_out_changes: count(4096), at least 2;
        /// The maximum number of state updates queued for a watch hub. Beyond it, the hub skips to the newest update and
        /// its watchers catch up from the view.
        updates_waiting = watch_updates_waiting: count(4096), at least 8;
        /// The number of recent catch-up batches that a watch hub caches for other lagging watchers.
        slices_cached = watch_slices_cached: count(32), at least 1;
        /// This many mmapped values use up a watch hub's turn, because each may cause a page fault.
        cold_values = watch_cold_values: count(8), at least 1;
        /// Encoding this many bytes costs one unit of a watch hub's budget, the same as visiting one change.
        unit_bytes = watch_unit_bytes: count(128), at least 16;
    }

    /// Ranges, and where they run.
    reads: ReadLimits {
        /// The number of key-value pairs in the first chunk of a streamed range. Later chunks have more if the pairs are
        /// small.
        first_pairs = range_first_pairs: count(10), at least 1;
        /// A read on the worker pool yields to other jobs after this many records.
        slice_pairs = range_slice_pairs: count(1024), at least 1;
        /// A read on the worker pool yields to other jobs after this many bytes.
        slice_bytes = range_slice_bytes: count(1 << 20), at least 1;
        /// Without a memory limit, a response of up to this many slices is buffered whole, which saves a second pass.
        buffered_slices = range_buffered_slices: count(8), at least 1;
        /// Records that a read may visit on a serving thread. A larger read runs on the worker pool.
        inline_records = read_inline_records: count(1024), at least 2;
        /// Bytes that a read may visit on a serving thread. A larger read runs on the worker pool.
        inline_bytes = read_inline_bytes: count(1 << 20), at least 1;
        /// The maximum number of mmapped values whose page cache residency a read checks on a serving thread. Each check is
        /// a system call.
        residency_checks = read_residency_checks: count(4), at least 1;
        /// The number of records sampled to estimate a request's memory usage.
        cost_samples = read_cost_samples: count(256), at least 1;
        /// After a page cache miss, this many further reads do not assume that their values are cached.
        after_cache_miss = reads_after_cache_miss: count(256), at least 1;
        /// An inline read slower than this may have hit a major page fault.
        slow = slow_read_us: micros(100), at least 1;
    }

    /// The worker pool and its jobs.
    pool: PoolLimits {
        /// The maximum number of concurrent jobs in the worker pool, for long and short jobs separately. Further jobs wait
        /// in a fair queue. Light clients may start as many again.
        jobs = pool_jobs: count(16), at least 1;
        /// The maximum number of jobs queued for the worker pool; more are rejected.
        jobs_waiting = pool_jobs_waiting: count(1 << 14), at least 64;
        /// How long a job may run before it yields to other tasks.
        time_slice = job_slice_us: micros(500), at least 10;
        /// Long-running work yields to other tasks after this many steps, however quick the steps were.
        steps = steps: count(100), at least 1;
        /// The number of changes hashed per step. Each change can be as large as the largest request.
        hash_step = hash_step: count(16), at least 1;
        /// The number of rows laid out per step while a snapshot is prepared for a client.
        layout_step = layout_step: count(100), at least 1;
    }

    /// Commits and checkpoints.
    backend: BackendLimits {
        /// A checkpoint below this size is written after `snapshot_count` entries, however little the WAL has grown.
        small_bytes = checkpoint_small_bytes: count(4 << 20), at least 1;
        /// The backend is written in chunks of at most this many bytes.
        piece_bytes = checkpoint_piece_bytes: count(128 << 10), at least 4096;
        /// The number of checkpoint chunks between two fsyncs. A WAL fsync waits for unflushed data: 2 MiB of it raise the
        /// p99 latency tenfold, while 256 KiB have hardly any effect.
        pieces_synced = checkpoint_pieces_synced: count(2), at least 1;
        /// The bytes of rows that are read or encoded at a time. Sixteen times as many make a commit to the backend due.
        read_bytes = checkpoint_read_bytes: count(1 << 20), at least 4096;
        /// How often the backoff after failed checkpoints doubles.
        backoff_doublings = checkpoint_backoff_doublings: count(6), at least 1;
        /// The longest backoff after failed commits to the backend, in commit intervals.
        backoff_intervals = spill_backoff_timeouts: count(5), at least 1;
    }

    /// Snapshots between members.
    snapshots: SnapshotLimits {
        /// The maximum number of snapshots sent concurrently; further transfers wait.
        sent = snapshots_sent: count(2), at least 1;
        /// The chunk size of a snapshot transfer, in bytes. Each chunk costs a message, and the sender leaves half of the
        /// time to other work.
        piece_bytes = snapshot_piece_bytes: count(1 << 20), at least 1024;
        /// Bytes of a received snapshot between two fsyncs, so that a WAL fsync never waits for a whole snapshot.
        synced_bytes = snapshot_synced_bytes: count(8 << 20), at least 1;
        /// The timeout for sending or receiving one chunk of a snapshot.
        piece_timeout = snapshot_piece_timeout_ms: millis(30_000), at least 1000;
        /// How long a peer may take to install a complete snapshot.
        install_timeout = snapshot_install_timeout_ms: millis(300_000), at least 2000;
        /// How long to wait for the checksums of a peer's partial snapshot, before the whole image is sent.
        resume_timeout = snapshot_resume_timeout_ms: millis(2000), at least 5;
        /// How long the partial file of a broken snapshot transfer is kept.
        partial_ttl = snapshot_partial_ttl_ms: millis(600_000), at least 20;
    }

    /// The archive's uploader.
    archive: ArchiveLimits {
        /// A full copy is abandoned after this many failed requests in a row, because its view pins old revisions.
        full_copy_attempts = full_copy_attempts: count(6), at least 2;
        /// The backoff before an abandoned full copy is retried, in upload intervals.
        full_copy_backoff_intervals = full_copy_backoff_intervals: count(12), at least 1;
        /// A warning is logged if the archive's last timestamp is ahead of the wall clock by more than this.
        clock_tolerance = archive_clock_tolerance_ms: millis(60_000), at least 50;
    }

    /// The accounting of clients' load. Costs are estimated microseconds of work.
    load: LoadLimits {
        /// The interval at which the accounting closes a table of flows, and ages the demand of clients.
        tick = load_tick_ms: millis(500), at least 100;
        /// The number of flows that a table keeps apart, and of running calls in a report.
        flows = load_flows: count(256), at least 16;
        /// Writes or heavy reads in flight are an overload from this cost on: about 430 small puts, or 7 large lists.
        overload_cost = overload_us: count(10_000), at least 200;
        /// The smallest write window. A light client with no more demand than this never waits for the window.
        write_window_cost = write_window_us: count(550), at least 50;
    }
}

/// Describes one field of [`Limits`], for code that iterates over all limits.
#[derive(Clone, Copy, Debug)]
pub struct Limit {
    pub name: &'static str,
    pub default: usize,
    /// The smallest value of the limit at which a member can still serve requests.
    pub least: usize,
    pub get: fn(&Limits) -> usize,
    pub set: fn(&mut Limits, usize),
}

impl Limits {
    #[must_use]
    pub fn with(mut self, edit: impl FnOnce(&mut Limits)) -> Limits {
        edit(&mut self);
        self
    }

    /// The limits that differ from their defaults, with their values.
    pub fn non_default(self) -> impl Iterator<Item = (&'static Limit, usize)> {
        Limits::ALL
            .iter()
            .map(move |limit| (limit, (limit.get)(&self)))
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
        let mut limits =
            Limits::default().with(|limits| (limits.requests.apply_gap, limits.requests.inbox) = (1, 3));
        let non_default: Vec<_> = limits.non_default().map(|(limit, value)| (limit.name, value)).collect();
        assert_eq!(non_default, [("inbox", 3), ("apply_gap", 1)]);
        assert_eq!(limits.check(), Err("the limit inbox is 3, and must be at least 4".into()));
        limits.requests.inbox = 4;
        assert_eq!(limits.check(), Ok(()));
        assert!(Limits::ALL.iter().all(|limit| (1..=limit.default).contains(&limit.least)));
    }
}
