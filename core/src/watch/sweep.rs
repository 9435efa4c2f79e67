//! Resumable jobs that visit many watchers: after the state skips revisions, for progress notifications, and when a
//! stream closes.
use super::{
    budget::Budget,
    events::Events,
    hub::Hub,
    interface::{Sink, StreamId, WatcherId},
    reply::SharedReply,
    stream::Stream,
    watcher::{State, Watcher},
};
use crate::{Moment, SeededBug};
use alloc::vec::Vec;

#[derive(Debug)]
pub enum Sweep {
    /// The state advanced from `previous_revision` without a list of changes, as after an installed snapshot. Synced
    /// watchers must catch up from the view, unless their start revision is still in the future.
    Jump { before: i64, next: WatcherId },
    /// Sends progress notifications to idle watchers.
    Progress { next: WatcherId },
    /// Unregisters the watchers of a closed stream.
    Close { id: StreamId, stream: Stream },
}

const FIRST: WatcherId = (StreamId(0), i64::MIN);

impl Sweep {
    pub fn jump(before: i64) -> Sweep {
        Sweep::Jump { before, next: FIRST }
    }

    pub fn progress() -> Sweep {
        Sweep::Progress { next: FIRST }
    }
}

impl Hub {
    /// Continues a sweep over the watchers until the budget is spent. Returns true when the sweep is done.
    pub(super) fn sweep(
        &mut self,
        sweep: &mut Sweep,
        now: Moment,
        budget: &mut Budget,
        sink: &mut impl Sink,
    ) -> bool {
        while !budget.is_spent() {
            let is_done = match sweep {
                Sweep::Jump { before, next } => self.jump_some(*before, next, budget).is_none(),
                Sweep::Progress { next } => self.notify_some(next, budget, sink).is_none(),
                Sweep::Close { id, stream } => self.forget_one(*id, stream, budget).is_none(),
            };
            if is_done {
                if let Sweep::Progress { .. } = sweep {
                    // The interval starts when the sweep finishes, so that slow sweeps cannot run back to back.
                    self.progress_at = now + self.config.progress_interval;
                    // Clear the catch-up cache periodically, or an idle hub would keep it until the next compaction.
                    self.catch_up.forget_slices();
                }
                return true;
            }
        }
        false
    }

    /// Visits watchers of one stream from `next` on, and advances `next`. `None` after the last stream.
    fn visit(
        &mut self,
        next: &mut WatcherId,
        budget: &mut Budget,
        mut visit: impl FnMut(i64, &mut Watcher),
    ) -> Option<StreamId> {
        let (&stream_id, stream) = self.streams.range_mut(next.0..).next()?;
        let first = next.1;
        *next = (StreamId(stream_id.0 + 1), i64::MIN);
        for (id, watcher) in stream.watchers.range_mut(first..) {
            if budget.is_spent() {
                *next = (stream_id, *id);
                break;
            }
            budget.spend(1);
            visit(*id, watcher);
        }
        budget.spend(1);
        Some(stream_id)
    }

    fn jump_some(&mut self, before: i64, next: &mut WatcherId, budget: &mut Budget) -> Option<()> {
        let revision = self.latest.view.keyspace.revision();
        let seen = if self.config.bugs.has(SeededBug::RestoreWatchMinRev) { 0 } else { before };
        let mut behind = Vec::new();
        let stream = self.visit(next, budget, |id, watcher| {
            if let State::Synced { from } = watcher.state {
                behind.extend(Some((id, from.max(seen + 1))).filter(|(_, next)| *next <= revision));
            }
        })?;
        for (id, next) in behind {
            self.fall_behind((stream, id), next);
        }
        Some(())
    }

    fn notify_some(&mut self, next: &mut WatcherId, budget: &mut Budget, sink: &mut impl Sink) -> Option<()> {
        let revision = self.latest.view.keyspace.revision();
        let overtakes = self.config.bugs.has(SeededBug::ProgressOvertakesEvents);
        let mut watch_ids = Vec::new();
        let stream_id = self.visit(next, budget, |id, watcher| {
            let idle = !core::mem::take(&mut watcher.busy);
            if watcher.progress_notify && idle && (watcher.is_current(revision) || overtakes) {
                watch_ids.push(id);
            }
        })?;
        let stream = self.streams.get_mut(&stream_id)?;
        // Skip a full stream: its client has events to read first, and the next sweep tries again.
        if !watch_ids.is_empty() && !stream.full {
            let reply = SharedReply { watch_ids, revision, events: Events::default(), fragment: false };
            stream.full = sink.offer(stream_id, reply).is_err();
            stream.schedule(stream_id, &mut self.lagging);
        }
        Some(())
    }

    fn forget_one(&mut self, stream_id: StreamId, stream: &mut Stream, budget: &mut Budget) -> Option<()> {
        budget.spend(1);
        let id = *stream.watchers.first_key_value()?.0;
        let watcher = stream.remove(id)?;
        self.forget((stream_id, id), &watcher);
        if self.config.bugs.has(SeededBug::ClosedStreamStaysIndexed) {
            self.index.insert(&watcher.range, (stream_id, id));
        }
        Some(())
    }
}
