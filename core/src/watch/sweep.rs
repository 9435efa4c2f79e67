//! Resumable jobs that visit many watchers: after the state skips revisions, for progress notifications, and when a
//! stream closes.
use super::{
    budget::TurnBudget,
    events::Events,
    hub::Hub,
    interface::{ResponseSink, StreamId, WatcherId},
    reply::SharedReply,
    stream::Stream,
    watcher::{Watcher, WatcherState},
};
use crate::{Moment, seeded};
use alloc::vec::Vec;

#[derive(Debug)]
pub enum WatcherSweep {
    /// The state advanced from `previous_revision` without a list of changes, as after an installed snapshot. Synced
    /// watchers must catch up from the view, unless their start revision is still in the future.
    RevisionJump { previous_revision: i64, next: WatcherId },
    /// Sends progress notifications to idle watchers.
    Progress { next: WatcherId },
    /// Unregisters the watchers of a closed stream.
    Close { id: StreamId, stream: Stream },
}

const WATCHER_ID_MIN: WatcherId = (StreamId(0), i64::MIN);

impl WatcherSweep {
    pub fn after_revision_jump(previous_revision: i64) -> WatcherSweep {
        WatcherSweep::RevisionJump { previous_revision, next: WATCHER_ID_MIN }
    }

    pub fn progress_notifications() -> WatcherSweep {
        WatcherSweep::Progress { next: WATCHER_ID_MIN }
    }
}

impl Hub {
    /// Continues a sweep over the watchers until the budget is spent. Returns true when the sweep is done.
    pub(super) fn continue_sweep(
        &mut self,
        sweep: &mut WatcherSweep,
        now: Moment,
        budget: &mut TurnBudget,
        sink: &mut impl ResponseSink,
    ) -> bool {
        while !budget.is_spent() {
            let is_done = match sweep {
                WatcherSweep::RevisionJump { previous_revision, next } => {
                    self.mark_next_stream_lagging(*previous_revision, next, budget).is_none()
                }
                WatcherSweep::Progress { next } => {
                    self.send_progress_to_next_stream(next, budget, sink).is_none()
                }
                WatcherSweep::Close { id, stream } => {
                    self.unregister_next_watcher(*id, stream, budget).is_none()
                }
            };
            if is_done {
                if let WatcherSweep::Progress { .. } = sweep {
                    // The interval starts when the sweep finishes, so that slow sweeps cannot run back to back.
                    self.next_progress_at = now + self.config.progress_interval;
                    // Clear the catch-up cache periodically, or an idle hub would keep it until the next compaction.
                    self.catch_up.clear_cache();
                }
                return true;
            }
        }
        false
    }

    /// Visits watchers of one stream from `next` on, and advances `next`. `None` after the last stream.
    fn visit_next_stream(
        &mut self,
        next: &mut WatcherId,
        budget: &mut TurnBudget,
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

    fn mark_next_stream_lagging(
        &mut self,
        previous_revision: i64,
        next: &mut WatcherId,
        budget: &mut TurnBudget,
    ) -> Option<()> {
        let revision = self.latest_update.view.keyspace.revision();
        let delivered_revision = seeded!(previous_revision, self.config.bugs, RestoreWatchMinRev = 0);
        let mut lagging = Vec::new();
        let stream = self.visit_next_stream(next, budget, |id, watcher| {
            if let WatcherState::Synced { from_revision } = watcher.state {
                lagging.extend(
                    Some((id, from_revision.max(delivered_revision + 1)))
                        .filter(|(_, next)| *next <= revision),
                );
            }
        })?;
        for (id, next) in lagging {
            self.mark_lagging((stream, id), next);
        }
        Some(())
    }

    fn send_progress_to_next_stream(
        &mut self,
        next: &mut WatcherId,
        budget: &mut TurnBudget,
        sink: &mut impl ResponseSink,
    ) -> Option<()> {
        let revision = self.latest_update.view.keyspace.revision();
        let (mut watch_ids, bugs) = (Vec::new(), self.config.bugs);
        let stream_id = self.visit_next_stream(next, budget, |id, watcher| {
            let is_idle = !core::mem::take(&mut watcher.has_recent_events);
            if watcher.progress_notify
                && is_idle
                && seeded!(watcher.is_caught_up(revision), bugs, ProgressOvertakesEvents = true)
            {
                watch_ids.push(id);
            }
        })?;
        // Not simulated: a missing stream; `visit_next_stream` has just visited it.
        let stream = self.streams.get_mut(&stream_id)?;
        // Skip a full stream: its client has events to read first, and the next sweep tries again.
        if !watch_ids.is_empty() && !stream.is_full {
            let reply = SharedReply { watch_ids, revision, events: Events::default(), fragment: false };
            stream.is_full = sink.try_send_events(stream_id, reply).is_err();
            stream.reschedule_catch_up(stream_id, &mut self.lagging_streams);
        }
        Some(())
    }

    fn unregister_next_watcher(
        &mut self,
        stream_id: StreamId,
        stream: &mut Stream,
        budget: &mut TurnBudget,
    ) -> Option<()> {
        budget.spend(1);
        let id = *stream.watchers.first_key_value()?.0;
        // Not simulated: a missing watcher; its ID was just read from the stream.
        let watcher = stream.remove(id)?;
        self.unregister_watcher((stream_id, id), &watcher);
        seeded!(
            (),
            self.config.bugs,
            ClosedStreamStaysIndexed = self.index.insert(&watcher.range, (stream_id, id))
        );
        Some(())
    }
}
