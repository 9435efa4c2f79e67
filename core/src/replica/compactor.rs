//! Automatic compaction (`--auto-compaction-mode`, `--auto-compaction-retention`).
//!
//! Every member samples the current revision by its own clock, but only the leader proposes compactions. A new leader
//! therefore knows what it may compact, a restarted member waits until its samples are old enough, and no timestamp is
//! ever sent or stored.
use super::{Replica, proposals::Waiter};
use crate::{ClientError, Moment, Note, Outcome, Retention, Span, seeded};
use alloc::{boxed::Box, collections::VecDeque};
use detcd_proto::etcdserverpb::{CompactionRequest, InternalRaftRequest};

// Not in `Limits` (2 constants): etcd's value, which clients or peers observe.
/// The longest time between two compactions.
const INTERVAL_MAX: Span = Span::secs(3600);
/// How often the revision is sampled per compaction interval. A failed compaction is retried at the next sample.
const CHECKS_PER_INTERVAL: u64 = 10;
// Not in `Limits`: a simulated run outlasts it.
/// The minimum interval between two auto-compaction checks.
const CHECK_INTERVAL_MIN: Span = Span::millis(10);

#[derive(Clone, Debug)]
pub struct Compactor {
    retention: Option<Retention>,
    /// When the next auto-compaction check is due.
    next_check_at: Moment,
    /// Periodic mode only: samples of (time, revision), oldest first. At most the first is older than the retention
    /// period.
    revision_samples: VecDeque<(Moment, i64)>,
    /// The time of the last successful compaction, or of this member's startup.
    last_compacted_at: Moment,
    in_flight: Option<CompactionAttempt>,
}

#[derive(Clone, Copy, Debug)]
struct CompactionAttempt {
    revision: i64,
    started_at: Moment,
}

impl Compactor {
    pub fn new(retention: Option<Retention>, now: Moment, revision: i64) -> Compactor {
        let mut compactor = Compactor {
            retention,
            next_check_at: now,
            revision_samples: VecDeque::new(),
            last_compacted_at: now,
            in_flight: None,
        };
        compactor.sample_revision(now, revision);
        compactor.next_check_at = now + compactor.check_interval();
        compactor
    }

    pub fn next_check_at(&self) -> Option<Moment> {
        self.retention.map(|_| self.next_check_at)
    }

    /// The interval between two auto-compaction checks.
    fn check_interval(&self) -> Span {
        match self.retention {
            Some(Retention::Period(period)) => {
                Span(interval(period).0 / CHECKS_PER_INTERVAL).max(CHECK_INTERVAL_MIN)
            }
            Some(Retention::Revisions { every, .. }) => every.max(CHECK_INTERVAL_MIN),
            None => Span(u64::MAX),
        }
    }

    fn sample_revision(&mut self, now: Moment, revision: i64) {
        let Some(Retention::Period(period)) = self.retention else { return };
        if self.revision_samples.back().is_none_or(|(_, last)| *last != revision) {
            self.revision_samples.push_back((now, revision));
        }
        while self.revision_samples.get(1).is_some_and(|(since, _)| *since + period <= now) {
            self.revision_samples.pop_front();
        }
    }

    /// The revision to compact to, given the current `revision`. `None` if no compaction is due.
    fn target_revision(&self, now: Moment, revision: i64) -> Option<i64> {
        // Not simulated: no retention or no sample; the caller has checked the retention and taken a sample.
        match self.retention? {
            Retention::Period(period) => {
                let (since, seen) = *self.revision_samples.front()?;
                (since + period <= now && self.last_compacted_at + interval(period) <= now).then_some(seen)
            }
            Retention::Revisions { kept, .. } => {
                Some(revision.saturating_sub(kept)).filter(|target_revision| *target_revision > 0)
            }
        }
    }
}

fn interval(period: Span) -> Span {
    period.min(INTERVAL_MAX)
}

impl Replica {
    /// Samples the revision periodically, and proposes a compaction if one is due.
    pub(super) fn compact_automatically(&mut self, now: Moment) {
        if self.compactor.next_check_at().is_none_or(|due| now < due) {
            return;
        }
        self.compactor.next_check_at = now + self.compactor.check_interval();
        let keyspace = self.state.store.keyspace();
        let (revision, compacted) = (keyspace.revision(), keyspace.compact_revision());
        self.compactor.sample_revision(now, revision);
        if !self.raft.is_leader() || self.compactor.in_flight.is_some() {
            return;
        }
        // Not simulated: no retention; `next_check_at` is then `None`, which returns above.
        let Some(retention) = self.compactor.retention else { return };
        let Some(target_revision) = self.compactor.target_revision(now, revision) else { return };
        let target_revision = seeded!(target_revision, self.config.bugs, CompactsTooMuch = revision);
        if target_revision <= compacted {
            // A client has already compacted at least up to the target revision.
            self.compactor.last_compacted_at = now;
            return;
        }
        self.notes.push(Note::CompactionStarted { revision: target_revision, retention });
        self.compactor.in_flight = Some(CompactionAttempt { revision: target_revision, started_at: now });
        let compaction = Some(CompactionRequest { revision: target_revision, physical: false });
        let header = self.internal_request_header();
        let request = Box::new(InternalRaftRequest { header, compaction, ..Default::default() });
        if let Err(error) = self.propose(now, Waiter::Compaction, request) {
            self.auto_compaction_ended(now, Err(error));
        }
    }

    /// Records the outcome of an automatic compaction. A failure is retried at the next check.
    pub(super) fn auto_compaction_ended(&mut self, now: Moment, outcome: Outcome) {
        // Not simulated: no attempt in flight, or no retention; only a proposed compaction ends, and it has both.
        let Some(CompactionAttempt { revision, started_at }) = self.compactor.in_flight.take() else {
            return;
        };
        let Some(retention) = self.compactor.retention else { return };
        self.notes.push(match outcome {
            Ok(_) | Err(ClientError::Compacted) => {
                self.compactor.last_compacted_at = now;
                Note::CompactionCompleted { revision, retention, took: now - started_at }
            }
            Err(error) => Note::CompactionFailed { revision, retention, error },
        });
    }
}

crate::saved::saved!(struct Compactor { retention, next_check_at, revision_samples, last_compacted_at, in_flight });
crate::saved::saved!(struct CompactionAttempt { revision, started_at });
