//! A member's counters, gauges and histograms, for `/metrics`. The budgets and health checks also read a few of them,
//! such as `wal_full`.
use crate::sync::lock;
use detcd_core::{
    ClientError, MemberId, Span,
    state::{ApplyCounters, counters::OPERATIONS},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    ops::Deref,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

// Not in `Limits`: a scenario exceeds the real value.
/// Caps the cardinality of the snapshot metrics: the maximum number of (direction, peer) pairs.
const SNAPSHOT_PEERS_MAX: usize = 1024;

/// An atomic metric value: a counter, or a gauge where a field says so.
#[derive(Debug, Default)]
pub struct Count(AtomicU64);

impl Count {
    pub fn add(&self, number: u64) {
        self.0.fetch_add(number, Ordering::Relaxed);
    }

    /// Decrements a gauge. It must not go below zero.
    pub fn sub(&self, number: u64) {
        self.0.fetch_sub(number, Ordering::Relaxed);
    }

    pub fn set(&self, number: u64) {
        self.0.store(number, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The counters of the link to one peer.
#[derive(Debug, Default)]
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
    /// How often the last open stream to the peer was lost.
    pub disconnects: Count,
    pub round_trip: Durations<100, 16>,
}

/// All label values seen since startup. A time series stays once it has appeared, so that no scrape misses it.
#[derive(Debug)]
pub struct SeenValues<T>(Mutex<BTreeSet<T>>);

impl<T> Default for SeenValues<T> {
    fn default() -> SeenValues<T> {
        SeenValues(Mutex::default())
    }
}

impl<T: Ord + Clone> SeenValues<T> {
    pub fn record(&self, value: T) {
        lock(&self.0).insert(value);
    }

    /// All values ever seen, sorted, each with whether it is in `current`.
    pub fn merge_current(&self, current: impl IntoIterator<Item = T>) -> Vec<(T, bool)> {
        let current: BTreeSet<T> = current.into_iter().collect();
        let mut all_values = lock(&self.0);
        all_values.extend(current.iter().cloned());
        all_values.iter().map(|one| (one.clone(), current.contains(one))).collect()
    }
}

/// A histogram of durations. Each upper bound is twice the one before.
#[derive(Debug)]
pub struct Histogram {
    first_bound: Span,
    bound_count: usize,
    /// One counter per bound, plus the overflow bucket. Allocated lazily, because most histograms stay empty.
    buckets: OnceLock<Vec<AtomicU64>>,
    sum_nanos: AtomicU64,
}

impl Histogram {
    pub fn new(first_bound: Span, bound_count: usize) -> Histogram {
        Histogram { first_bound, bound_count, buckets: OnceLock::new(), sum_nanos: AtomicU64::default() }
    }

    pub fn observe(&self, time: Span) {
        self.observe_many(time, 1);
    }

    /// Counts the same duration several times.
    pub fn observe_many(&self, time: Span, times: u64) {
        let at = (0..self.bound_count).position(|at| time.0 <= self.bound(at).0).unwrap_or(self.bound_count);
        let new = || iter::repeat_with(AtomicU64::default).take(self.bound_count + 1).collect();
        // Not simulated: a missing bucket; `at` is at most `bound_count`, the last bucket's index.
        if let Some(bucket) = self.buckets.get_or_init(new).get(at) {
            bucket.fetch_add(times, Ordering::Relaxed);
        }
        self.sum_nanos.fetch_add(time.0.saturating_mul(times), Ordering::Relaxed);
    }

    fn bound(&self, at: usize) -> Span {
        Span(self.first_bound.0.saturating_mul(1 << at.min(63)))
    }

    /// The upper bound in seconds and the count of each bucket. The last bound is infinite.
    pub fn buckets(&self) -> Vec<(f64, u64)> {
        let counts = self.buckets.get();
        let bucket = |at| {
            let bound = if at == self.bound_count { f64::INFINITY } else { seconds(self.bound(at).0) };
            let count =
                counts.and_then(|counts| counts.get(at)).map_or(0, |count| count.load(Ordering::Relaxed));
            (bound, count)
        };
        (0..=self.bound_count).map(bucket).collect()
    }

    pub fn sum_seconds(&self) -> f64 {
        seconds(self.sum_nanos.load(Ordering::Relaxed))
    }
}

fn seconds(nanos: u64) -> f64 {
    nanos as f64 / 1e9
}

// Not in `Limits`: part of a format, or a unit.
/// A [`Histogram`] with `BOUNDS` bounds from `FIRST_MICROS` on. The defaults are those of etcd's disk and request metrics.
#[derive(Debug)]
pub struct Durations<const FIRST_MICROS: u64 = 1000, const BOUNDS: usize = 14>(Histogram);

impl<const FIRST_MICROS: u64, const BOUNDS: usize> Default for Durations<FIRST_MICROS, BOUNDS> {
    fn default() -> Self {
        Durations(Histogram::new(Span::micros(FIRST_MICROS), BOUNDS))
    }
}

impl<const FIRST_MICROS: u64, const BOUNDS: usize> Deref for Durations<FIRST_MICROS, BOUNDS> {
    type Target = Histogram;

    fn deref(&self) -> &Histogram {
        &self.0
    }
}

#[derive(Debug, Default)]
pub struct OutcomeHistograms<B = Durations> {
    pub failed: B,
    pub succeeded: B,
}

impl<B> OutcomeHistograms<B> {
    pub fn for_outcome(&self, is_ok: bool) -> &B {
        if is_ok { &self.succeeded } else { &self.failed }
    }
}

/// The direction of a snapshot, as seen by this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    Outgoing,
    Incoming,
}

/// Snapshots between this member and one peer, in one direction.
#[derive(Debug, Default)]
pub struct SnapshotMeters {
    pub succeeded: Count,
    pub failed: Count,
    /// Transfers under way. A gauge.
    pub inflight: Count,
    /// The durations of successful transfers.
    pub durations: Durations<100_000, 10>,
}

/// The driver's metrics. The core's counters are in [`Tally`].
#[derive(Debug, Default)]
pub struct Meters {
    pub wal_fsync: Durations,
    pub wal_write: Durations,
    pub wal_bytes: Count,
    /// The monotonic start time of the WAL write in flight, or 0 if there is none.
    pub wal_write_started_ns: Count,
    /// 1 while a WAL write waits for disk space. A gauge.
    pub wal_full: Count,
    /// The time to save a checkpoint's bbolt file, from its first byte to its rename.
    pub snap_db_save: Durations<100_000, 10>,
    pub snap_db_fsync: Durations,
    /// The time to save the `.snap` file, from its first byte to its durable rename.
    pub snap_save: Durations,
    pub snap_marshalling: Durations,
    pub snap_fsync: Durations,
    /// Snapshots that are being installed. A gauge.
    pub snapshots_applying: Count,
    snapshots: Mutex<BTreeMap<(Direction, MemberId), Arc<SnapshotMeters>>>,
    /// 1 while the core's inputs are recorded. A gauge.
    pub recording: Count,
    /// Recordings that failed while the member kept running.
    pub recordings_failed: Count,
    /// Bytes that moved from the heap to the backend.
    pub spilled_bytes: Count,
    /// Requests that did not fit into the memory limit.
    pub memory_refusals: Count,
    /// Applied entries that a request of this member proposed, and all other applied entries.
    pub local_entries: Count,
    pub remote_entries: Count,
    pub streams_cancelled: Count,
    /// Gauges in bytes. `memory_needed` is the state's worst-case demand; `memory_accounted` is the tracked size of the
    /// state, the log and held messages.
    pub memory_needed: Count,
    pub memory_accounted: Count,
    /// Gauges in bytes. `disk_used` is the size of the member's files, `disk_capacity` adds the free space, and
    /// `disk_needed` is the capacity that the state requires.
    pub disk_used: Count,
    pub disk_capacity: Count,
    pub disk_needed: Count,
    pub wal_durable_bytes: Count,
    pub leader_changes: Count,
    /// When this member heard of the leader, in nanoseconds since 1970. A gauge.
    pub leader_since_ns: Count,
    /// Heartbeats that this leader sent too late.
    pub late_heartbeats: Count,
    /// The alarms seen, by member and number of the alarm type.
    pub alarms: SeenValues<(MemberId, i32)>,
    pub cluster_versions: SeenValues<String>,
    /// Proposals that are waiting for their result. A gauge.
    pub proposals_pending: Count,
    pub proposals_failed: Count,
    pub reads_failed: Count,
    pub reads_slow: Count,
    /// Ranges served from a view. [`Tally`] counts the ranges that the core applies.
    pub ranges: Count,
    /// Read-only transactions with more than one range.
    pub txns: Count,
    /// The time to evaluate a range, excluding the wait for ReadIndex.
    pub range_duration: OutcomeHistograms<Durations<100, 20>>,
    /// The total latency of a Range request.
    pub range_requests: OutcomeHistograms,
    pub read_only_txns: OutcomeHistograms,
    /// Apply time per entry, indexed like [`OPERATIONS`]: a turn's duration divided by the entries that it applied.
    pub apply_durations: [OutcomeHistograms<Durations<100, 20>>; OPERATIONS.len()],
    pub applies_slow: Count,
    /// Latency from proposal to response, indexed like [`OPERATIONS`].
    pub request_durations: [OutcomeHistograms; OPERATIONS.len()],
    pub leases_renewed: Count,
    /// The end of the last compaction, in nanoseconds since 1970; 0 if there was none since the start.
    pub compacted_at_ns: Count,
    /// Learners that this member has promoted.
    pub promotions: Count,
    promotions_refused: Mutex<BTreeMap<String, u64>>,
    pub hash_kv_duration: Durations<10_000, 15>,
    pub hash_duration: Durations<10_000, 15>,
    /// The time to stream a snapshot to a client.
    pub client_snapshot_duration: Durations<10_000, 17>,
    pub health_successes: Count,
    pub health_failures: Count,
    /// Open watch streams. A gauge, like `watchers` and `watchers_slow`.
    pub watch_streams: Count,
    pub watchers: Count,
    pub watchers_slow: Count,
    /// Watch events queued for clients. A gauge.
    pub events_pending: Count,
    pub events_sent: Count,
}

impl Meters {
    /// Records the entries applied between `before` and `after`, in a turn of duration `took`. Returns the time per
    /// entry if it exceeds `slow_after`.
    pub fn record_applied(
        &self,
        before: &ApplyCounters,
        after: &ApplyCounters,
        took: Span,
        slow_after: Span,
    ) -> Option<Span> {
        let counts = |tally: &ApplyCounters| tally.applied.iter().flatten().sum::<u64>();
        let entries = counts(after).saturating_sub(counts(before));
        // Not simulated: zero entries; the caller has checked that the counters changed.
        let time_per_entry = took.0.checked_div(entries).map(Span)?;
        for ((meter, before), after) in self.apply_durations.iter().zip(&before.applied).zip(&after.applied) {
            // Skip unchanged operations: a batch has only a few kinds of requests.
            if before == after {
                continue;
            }
            for ((is_ok, before), after) in [false, true].iter().zip(before).zip(after) {
                let times = after.saturating_sub(*before);
                if times > 0 {
                    meter.for_outcome(*is_ok).observe_many(time_per_entry, times);
                }
            }
        }
        let is_slow = time_per_entry > slow_after;
        if is_slow {
            self.applies_slow.add(entries);
        }
        is_slow.then_some(time_per_entry)
    }

    /// The meters of the snapshots to or from a peer, created on first use.
    pub fn snapshots(&self, direction: Direction, peer: MemberId) -> Arc<SnapshotMeters> {
        let mut all = lock(&self.snapshots);
        // Bound the map: any host can announce snapshots under made-up member IDs. The overflow is counted as member 0.
        let is_counted = all.len() < SNAPSHOT_PEERS_MAX || all.contains_key(&(direction, peer));
        let peer = if is_counted { peer } else { MemberId(0) };
        all.entry((direction, peer)).or_default().clone()
    }

    /// The meters of snapshots in this direction, sorted by member.
    pub fn all_snapshots(&self, direction: Direction) -> Vec<(MemberId, Arc<SnapshotMeters>)> {
        let all = lock(&self.snapshots);
        let wanted = all.iter().filter(|((of, _), _)| *of == direction);
        wanted.map(|((_, peer), meters)| (*peer, meters.clone())).collect()
    }

    /// Counts a promotion that this member decided, as the leader.
    pub fn record_promotion(&self, outcome: Result<(), &ClientError>) {
        match outcome {
            Ok(()) => self.promotions.add(1),
            Err(ClientError::NotLeader) => {}
            Err(reason) => {
                let mut refused = lock(&self.promotions_refused);
                *refused.entry(promotion_failure_label(reason)).or_default() += 1;
            }
        }
    }

    /// Failed promotions by reason.
    pub fn promotions_refused(&self) -> BTreeMap<String, u64> {
        lock(&self.promotions_refused).clone()
    }

    /// Counts a proposal as pending until the returned guard is dropped, because its caller may go away.
    pub fn track_pending_proposal(&self) -> PendingProposalGuard<'_> {
        self.proposals_pending.add(1);
        PendingProposalGuard { meters: self, has_outcome: false }
    }

    /// Records the outcome of a proposal. `operation` indexes [`OPERATIONS`]. An applied proposal does not count as
    /// failed, even if the client gets an error.
    pub fn record_proposal_outcome(
        &self,
        operation: Option<usize>,
        outcome: Result<(), &ClientError>,
        took: Span,
    ) {
        let has_failed = outcome.is_err_and(|error| {
            is_timeout(error)
                || matches!(
                    error,
                    ClientError::ProposalDropped | ClientError::DeadlineExceeded | ClientError::Stopped
                )
        });
        // Not simulated: a proposal whose operation has no duration histogram.
        if let Some(meter) = operation.and_then(|operation| self.request_durations.get(operation)) {
            meter.for_outcome(!has_failed).observe(took);
        }
        if has_failed {
            self.proposals_failed.add(1);
        }
    }

    /// Counts a read that got no read index.
    pub fn record_failed_read(&self, error: &ClientError) {
        if is_timeout(error) {
            self.reads_slow.add(1);
        }
        self.reads_failed.add(1);
    }
}

/// The reason label of a failed promotion, as in etcd's metric.
fn promotion_failure_label(error: &ClientError) -> String {
    match error {
        ClientError::MemberNotFound => "membership: ID not found".to_string(),
        ClientError::MemberNotLearner => "membership: can only promote a learner member".to_string(),
        other => other.to_string(),
    }
}

/// As in etcd, a proposal has failed if its caller leaves first. Most clients' deadlines are shorter than the server's.
pub struct PendingProposalGuard<'a> {
    meters: &'a Meters,
    has_outcome: bool,
}

impl PendingProposalGuard<'_> {
    pub fn finish(mut self) {
        self.has_outcome = true;
    }
}

impl Drop for PendingProposalGuard<'_> {
    fn drop(&mut self) {
        self.meters.proposals_pending.sub(1);
        if !self.has_outcome {
            self.meters.proposals_failed.add(1);
        }
    }
}

fn is_timeout(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Timeout | ClientError::TimeoutDueToLeaderFail | ClientError::TimeoutDueToConnectionLost
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_counted_in_the_first_bucket_that_fits() {
        let histogram = Histogram::new(Span::millis(1), 3);
        for millis in [0, 1, 2, 5] {
            histogram.observe(Span::millis(millis));
        }
        let counts = histogram.buckets();
        assert_eq!(counts, [(0.001, 2), (0.002, 1), (0.004, 0), (f64::INFINITY, 1)]);
        assert!((histogram.sum_seconds() - 0.008).abs() < 1e-9);
    }

    #[test]
    fn a_seen_value_stays_and_is_no_longer_current() {
        let seen = SeenValues::default();
        seen.record(2);
        assert_eq!(seen.merge_current([1]), [(1, true), (2, false)]);
        assert_eq!(seen.merge_current([2]), [(1, false), (2, true)]);
    }

    #[test]
    fn a_proposal_fails_only_if_it_is_never_applied() {
        let meters = Meters::default();
        for outcome in [Ok(()), Err(&ClientError::NoSpace), Err(&ClientError::Timeout)] {
            meters.record_proposal_outcome(Some(0), outcome, Span::millis(1));
        }
        let count = |histogram: &Histogram| histogram.buckets().iter().map(|(_, count)| count).sum::<u64>();
        assert_eq!(
            (count(&meters.request_durations[0].succeeded), count(&meters.request_durations[0].failed)),
            (2, 1)
        );
        assert_eq!(meters.proposals_failed.get(), 1);
    }

    #[test]
    fn a_member_counts_only_the_promotions_that_it_decides() {
        let meters = Meters::default();
        for outcome in [Ok(()), Err(&ClientError::NotLeader), Err(&ClientError::MemberNotFound)] {
            meters.record_promotion(outcome);
        }
        assert_eq!(meters.promotions.get(), 1);
        assert_eq!(meters.promotions_refused(), [("membership: ID not found".to_string(), 1)].into());
    }

    #[test]
    fn the_time_of_a_turn_is_divided_among_its_entries() {
        let meters = Meters::default();
        let before = ApplyCounters::default();
        let mut after = before;
        after.applied[0] = [1, 3];
        let limit = Span::millis(2);
        assert_eq!(meters.record_applied(&before, &after, Span::millis(8), limit), None);
        assert!((meters.apply_durations[0].succeeded.sum_seconds() - 0.006).abs() < 1e-9);
        assert!((meters.apply_durations[0].failed.sum_seconds() - 0.002).abs() < 1e-9);
        assert_eq!(meters.record_applied(&after, &after, Span::millis(8), limit), None);
        assert_eq!(
            meters.apply_durations[1].succeeded.buckets().iter().map(|(_, count)| count).sum::<u64>(),
            0
        );
        assert_eq!(meters.applies_slow.get(), 0);
        assert_eq!(meters.record_applied(&before, &after, Span::millis(12), limit), Some(Span::millis(3)));
        assert_eq!(meters.applies_slow.get(), 4);
    }
}
