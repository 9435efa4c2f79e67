//! Automatic compaction (`--auto-compaction-mode`, `--auto-compaction-retention`).
//!
//! Every member samples the current revision by its own clock, but only the leader proposes compactions. A new leader
//! therefore knows what it may compact, a restarted member waits until its samples are old enough, and no timestamp is
//! ever sent or stored.
use super::{Replica, proposals::Waiter};
use crate::{ClientError, Moment, Note, Outcome, Retention, SeededBug, Span};
use alloc::{boxed::Box, collections::VecDeque};
use detcd_proto::etcdserverpb::{CompactionRequest, InternalRaftRequest};

/// The longest time between two compactions.
const INTERVAL_MAX: Span = Span::secs(3600);
/// How often the revision is sampled per compaction interval. A failed compaction is retried at the next sample.
const CHECKS_PER_INTERVAL: u64 = 10;
/// The minimum interval between two auto-compaction checks.
const CHECK_INTERVAL_MIN: Span = Span::millis(10);

#[derive(Clone, Debug)]
pub struct Compactor {
    retention: Option<Retention>,
    /// When the next auto-compaction check is due.
    due: Moment,
    /// Periodic mode only: samples of (time, revision), oldest first. At most the first is older than the retention
    /// period.
    seen: VecDeque<(Moment, i64)>,
    /// The time of the last successful compaction, or of this member's startup.
    last: Moment,
    under_way: Option<Attempt>,
}

#[derive(Clone, Copy, Debug)]
struct Attempt {
    revision: i64,
    since: Moment,
}

impl Compactor {
    pub fn new(retention: Option<Retention>, now: Moment, revision: i64) -> Compactor {
        let mut compactor =
            Compactor { retention, due: now, seen: VecDeque::new(), last: now, under_way: None };
        compactor.note(now, revision);
        compactor.due = now + compactor.pause();
        compactor
    }

    pub fn due(&self) -> Option<Moment> {
        self.retention.map(|_| self.due)
    }

    /// The interval between two auto-compaction checks.
    fn pause(&self) -> Span {
        match self.retention {
            Some(Retention::Period(period)) => {
                Span(interval(period).0 / CHECKS_PER_INTERVAL).max(CHECK_INTERVAL_MIN)
            }
            Some(Retention::Revisions { every, .. }) => every.max(CHECK_INTERVAL_MIN),
            None => Span(u64::MAX),
        }
    }

    fn note(&mut self, now: Moment, revision: i64) {
        let Some(Retention::Period(period)) = self.retention else { return };
        if self.seen.back().is_none_or(|(_, last)| *last != revision) {
            self.seen.push_back((now, revision));
        }
        while self.seen.get(1).is_some_and(|(since, _)| *since + period <= now) {
            self.seen.pop_front();
        }
    }

    /// The revision to compact to, given the current `revision`. `None` if no compaction is due.
    fn wanted(&self, now: Moment, revision: i64) -> Option<i64> {
        match self.retention? {
            Retention::Period(period) => {
                let (since, seen) = *self.seen.front()?;
                (since + period <= now && self.last + interval(period) <= now).then_some(seen)
            }
            Retention::Revisions { kept, .. } => {
                Some(revision.saturating_sub(kept)).filter(|wanted| *wanted > 0)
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
        if self.compactor.due().is_none_or(|due| now < due) {
            return;
        }
        self.compactor.due = now + self.compactor.pause();
        let keyspace = self.state.store.keyspace();
        let (revision, compacted) = (keyspace.revision(), keyspace.compact_revision());
        self.compactor.note(now, revision);
        if !self.raft.is_leader() || self.compactor.under_way.is_some() {
            return;
        }
        let Some(retention) = self.compactor.retention else { return };
        let Some(wanted) = self.compactor.wanted(now, revision) else { return };
        let wanted = if self.config.bugs.has(SeededBug::CompactsTooMuch) { revision } else { wanted };
        if wanted <= compacted {
            // A client has already compacted at least up to the target revision.
            self.compactor.last = now;
            return;
        }
        self.notes.push(Note::CompactionStarted { revision: wanted, retention });
        self.compactor.under_way = Some(Attempt { revision: wanted, since: now });
        let compaction = Some(CompactionRequest { revision: wanted, physical: false });
        let header = self.own_header();
        let request = Box::new(InternalRaftRequest { header, compaction, ..Default::default() });
        if let Err(error) = self.propose(now, Waiter::Compaction, request) {
            self.auto_compaction_ended(now, Err(error));
        }
    }

    /// Records the outcome of an automatic compaction. A failure is retried at the next check.
    pub(super) fn auto_compaction_ended(&mut self, now: Moment, outcome: Outcome) {
        let Some(Attempt { revision, since }) = self.compactor.under_way.take() else { return };
        let Some(retention) = self.compactor.retention else { return };
        self.notes.push(match outcome {
            Ok(_) | Err(ClientError::Compacted) => {
                self.compactor.last = now;
                Note::CompactionCompleted { revision, retention, took: now - since }
            }
            Err(error) => Note::CompactionFailed { revision, retention, error },
        });
    }
}

crate::saved::saved!(struct Compactor { retention, due, seen, last, under_way });
crate::saved::saved!(struct Attempt { revision, since });
