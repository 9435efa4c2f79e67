//! The main loop of a member: each turn gives the waiting inputs to the core and starts the effects that it returns.
use crate::{
    Runtime,
    member::{committer::Committer, effect_executor::EffectExecutor, governor::Governor},
    observe::{
        logging::{self, TurnStats},
        size_probe::SizeProbe,
    },
    recorder::Recorder,
    runtime::milestones,
    sync::{mailbox::Mailbox, pending_requests::TurnTimes},
};
use detcd_core::{
    AdminRequest, ClientError, Effect, Effects, Input, Line, Moment, Pacer, Replica, Reply, Ticket, meter,
    saved::collection_sizes, state::ApplyCounters,
};
use std::{
    iter, mem,
    sync::Arc,
    task::{Context, Poll},
};

pub struct EventLoop<R: Runtime> {
    replica: Replica,
    pacer: Pacer,
    committer: Box<Committer>,
    governor: Option<Box<Governor<R>>>,
    effects: Effects,
    batch: Vec<Input>,
    inbox: Mailbox<Input>,
    /// Maximum number of inputs in one turn.
    inputs_max: usize,
    executor: EffectExecutor<R>,
    /// The core's apply counters after the last turn.
    apply_counters: Arc<ApplyCounters>,
    /// The next deadline of the core or the pacer.
    next_deadline: Option<Moment>,
    last_turn: TurnStats,
    /// How many proposals may queue in the inbox without waking the loop, while a WAL write is in flight.
    deferred_proposals_max: usize,
    /// A compaction has finished, but is not logged yet because no published view shows it.
    has_unlogged_compaction: bool,
    recorder: Option<Box<Recorder>>,
    checks_empty_turns: bool,
    size_probe: SizeProbe,
}

impl<R: Runtime> EventLoop<R> {
    pub fn new(
        replica: Replica,
        effects: Effects,
        committer: Committer,
        governor: Option<Governor<R>>,
        executor: EffectExecutor<R>,
        recorder: Option<Box<Recorder>>,
        size_probe: SizeProbe,
    ) -> EventLoop<R> {
        let (apply_counters, next_deadline) = (replica.counters().clone(), Some(Moment(0)));
        let (batch, inputs_max) = (Vec::new(), replica.config().limits.inputs_per_turn);
        // The simulator's extra empty turns cannot be represented in a recording.
        let checks_empty_turns = recorder.is_none() && executor.rt.checks_empty_turns();
        EventLoop {
            replica,
            pacer: Pacer::default(),
            governor: governor.map(Box::new),
            effects,
            batch,
            inbox: executor.inbox.clone(),
            committer: Box::new(committer),
            inputs_max,
            executor,
            apply_counters,
            next_deadline,
            last_turn: TurnStats::default(),
            deferred_proposals_max: 0,
            has_unlogged_compaction: false,
            recorder,
            checks_empty_turns,
            size_probe,
        }
    }

    fn run_turn(&mut self, started_at: Moment) {
        self.executor.report_late_heartbeat(
            self.next_deadline.filter(|wake| *wake > Moment(0)),
            started_at,
            &self.last_turn,
        );
        let (relocated_records, publishes) =
            self.committer.before_turn(started_at, &mut self.replica, &self.batch);
        if let Some(governor) = &mut self.governor {
            governor.before_turn(
                started_at,
                self.replica.resource_demand(),
                self.committer.load(),
                &mut self.batch,
                &mut self.effects,
            );
        }
        if self.replica.raft().leader().is_none() {
            self.return_member_changes(started_at);
        }
        let mut pace = self.pacer.before_turn(started_at, &self.replica);
        if publishes {
            pace.get_or_insert_default().publishes_relocation = true;
        }
        let (inputs, applied_before) = (self.batch.len(), self.replica.applied().0);
        self.batch.extend(pace.map(Input::Pace));
        self.executor.pending_requests.mark_dequeued(self.batch.iter().filter_map(traced_ticket), started_at);
        if let Some(recorder) = &mut self.recorder {
            let rt = &self.executor.rt;
            if !meter::unmetered(|| {
                recorder.begin_turn(started_at, &self.batch, &self.replica, || rt.wall_nanos())
            }) {
                self.recorder = None;
                self.executor.meters.recording.set(0);
                self.executor.meters.recordings_failed.add(1);
            }
        }
        let changes = milestones::before_turn(&self.executor.rt, &self.replica, &self.batch, started_at);
        let before = self.effects.len();
        let wake = self.replica.turn(started_at, self.batch.drain(..), &mut self.effects);
        if let Some(recorder) = &mut self.recorder {
            meter::unmetered(|| recorder.end_turn(&self.effects, before, wake, &self.replica));
        }
        let retry = self.governor.as_ref().and_then(|governor| governor.retry_deadline(started_at));
        let commit = self.committer.after_turn(started_at, &mut self.replica, &self.effects, retry.is_some());
        self.next_deadline = wake
            .into_iter()
            .chain(retry)
            .chain(commit)
            .chain(self.pacer.after_turn(started_at, &self.replica))
            .min();
        if self.checks_empty_turns {
            meter::unmetered(|| self.assert_no_work_left(started_at, wake));
        }
        if let Some(feeder) = &mut self.executor.archive_feeder {
            feeder.after_turn(&self.executor.rt, &self.replica);
        }
        self.size_probe.measure_if_requested(|| meter::unmetered(|| collection_sizes(&self.replica)));
        let steps = self.replica.take_raft_steps();
        if !steps.is_empty() {
            self.executor.rt.on_raft_steps(&steps);
        }
        milestones::after_turn(&self.executor.rt, &self.replica, &self.effects, &changes);
        self.executor.turn = TurnTimes { started_at, ended_at: started_at };
        // Compare pointers first: most turns apply nothing and leave the counters untouched.
        self.has_unlogged_compaction |=
            !Arc::ptr_eq(self.replica.counters(), &self.apply_counters) && self.count_applied(started_at);
        let applied_entries = self.replica.applied().0.saturating_sub(applied_before);
        let mut remote_entries = applied_entries;
        for effect in self.effects.drain() {
            let may_answer_proposal = matches!(&effect, Effect::Reply { outcome, .. }
                if !matches!(outcome, Ok(Reply::ReadPoint | Reply::KeepAlive(_))));
            remote_entries = remote_entries.saturating_sub(may_answer_proposal.into());
            match effect {
                Effect::WriteCheckpoint { .. } => self.committer.start(started_at, &mut self.replica, true),
                effect => self.executor.execute(effect),
            }
        }
        self.executor.meters.local_entries.add(applied_entries - remote_entries);
        self.executor.meters.remote_entries.add(remote_entries);
        let deferred_proposals_max = if self.replica.proposals_await_wal() { self.inputs_max } else { 0 };
        if mem::replace(&mut self.deferred_proposals_max, deferred_proposals_max) != deferred_proposals_max {
            self.inbox.set_wake_threshold(deferred_proposals_max);
        }
        self.executor.rt.wake_batch(&mut self.executor.wakers);
        self.executor.retired_states.free_unused();
        self.last_turn = TurnStats {
            took: self.executor.rt.now() - started_at,
            inputs,
            applied_entries,
            is_mid_entry: self.replica.is_entry_partly_applied(),
            compaction_visits: pace.map_or(0, |pace| pace.compaction_visits),
            relocated_records,
        };
        if self.has_unlogged_compaction {
            self.log_finished_compaction();
        }
    }

    /// Returns permitted membership changes to their callers, which wait for a leader. The core would queue such a
    /// change, and propose it however long after its client gave up.
    fn return_member_changes(&mut self, now: Moment) {
        self.batch.retain(|input| match input {
            Input::Admin { ticket, order: AdminRequest::ChangeMembers(change) }
                if self.replica.permits_change(now, change) =>
            {
                self.effects.reply(*ticket, Err(ClientError::NoLeader));
                false
            }
            _ => true,
        });
    }

    /// Logs a finished compaction once a published view shows it. Views lag while a large entry is partly applied.
    fn log_finished_compaction(&mut self) {
        let keyspace = &self.executor.latest_state.latest().view.keyspace;
        if self.replica.is_entry_partly_applied() && keyspace.pending_compactions() > 0 {
            return;
        }
        self.has_unlogged_compaction = false;
        if let Some(done) = keyspace.compaction_hashes().last() {
            let line = Line::new("finished scheduled compaction");
            let line = line.with("compact-revision", done.hash_revision).with("hash", u64::from(done.hash));
            self.executor.rt.announce(line);
        }
    }

    /// Simulator only: runs an empty turn and asserts that it emits nothing, to catch work that the core deferred
    /// without setting a deadline.
    fn assert_no_work_left(&mut self, now: Moment, requested_deadline: Option<Moment>) {
        if requested_deadline.is_some_and(|wake| wake <= now) {
            return;
        }
        let before = self.effects.len();
        let wake = self.replica.turn(now, iter::empty(), &mut self.effects);
        let late = self.effects.iter().nth(before);
        assert!(late.is_none(), "left for the next input: {late:?}");
        assert_eq!(wake, requested_deadline, "another turn changes the deadline");
    }

    /// Records a turn's applied entries in the metrics. Returns whether a compaction has finished.
    fn count_applied(&mut self, started_at: Moment) -> bool {
        let after = self.replica.counters();
        let before = mem::replace(&mut self.apply_counters, after.clone());
        if after.applied != before.applied {
            let ended = self.executor.rt.now();
            self.executor.turn.ended_at = ended;
            let took = ended - started_at;
            let expected = self.executor.slow_apply_threshold;
            if let Some(time_per_entry) = self.executor.meters.record_applied(&before, after, took, expected)
            {
                logging::warn_of_slow_apply(&self.executor.rt, time_per_entry, expected);
            }
        }
        let is_compacted = after.compactions != before.compactions;
        if is_compacted {
            self.executor.meters.compacted_at_ns.set(self.executor.rt.wall_nanos());
        }
        is_compacted
    }

    /// Runs one turn if one is due at `now`, and returns `Pending`. Otherwise returns `Ready` with the next deadline,
    /// or with `None` if the member has stopped.
    pub fn poll(&mut self, mut now: Moment, cx: &mut Context<'_>) -> Poll<Option<Moment>> {
        match self.inbox.poll_batch(cx, &mut self.batch, self.inputs_max) {
            Poll::Ready(false) => return Poll::Ready(None),
            Poll::Ready(true) => {}
            Poll::Pending => match self.next_deadline {
                // Read the clock again: time passes while timer-driven turns run back to back.
                Some(wake) if wake <= now => now = self.executor.rt.now(),
                wake => return Poll::Ready(Some(wake.unwrap_or(Moment(u64::MAX)))),
            },
        }
        self.run_turn(now);
        Poll::Pending
    }

    pub fn stop(mut self) {
        self.committer.stop(self.executor.rt.now(), &mut self.replica);
        self.executor.stop();
    }
}

/// The ticket of a request whose latency is traced: a proposal or a linearizable read.
fn traced_ticket(input: &Input) -> Option<Ticket> {
    match input {
        Input::Propose { ticket, .. } | Input::ReadPoint { ticket } => Some(*ticket),
        _ => None,
    }
}

pub async fn run<R: Runtime>(mut event_loop: EventLoop<R>) {
    event_loop.run_turn(event_loop.executor.rt.now());
    let inbox = event_loop.inbox.clone();
    while inbox
        .recv_until(
            &event_loop.executor.rt,
            event_loop.next_deadline,
            &mut event_loop.batch,
            event_loop.inputs_max,
        )
        .await
    {
        let now = event_loop.executor.rt.now();
        event_loop.run_turn(now);
        // Yield between back-to-back turns: the peer links share this thread, and must get to send and receive.
        if event_loop.next_deadline.is_some_and(|wake| wake <= now) || inbox.len() > 0 {
            event_loop.executor.rt.yield_now().await;
        }
    }
    event_loop.stop();
}
