//! The main loop of a member: each turn gives the waiting inputs to the core and starts the effects that it returns.
use crate::{
    Runtime,
    member::{effect_executor::EffectExecutor, governor::Governor},
    observe::{
        size_probe::SizeProbe,
        telemetry::{self, LastTurn},
    },
    recorder::Recorder,
    runtime::milestones,
    sync::{mailbox::Mailbox, pending_requests::Turn},
};
use detcd_core::{
    Effects, Input, Line, Moment, Pacer, Replica, Ticket, meter, saved::sizes_of, state::Tally,
};
use std::{
    iter, mem,
    sync::Arc,
    task::{Context, Poll},
};

pub struct Turns<R: Runtime> {
    replica: Replica,
    pacer: Pacer,
    governor: Option<Box<Governor<R>>>,
    effects: Effects,
    batch: Vec<Input>,
    inbox: Mailbox<Input>,
    /// Maximum number of inputs in one turn.
    inputs_max: usize,
    executor: EffectExecutor<R>,
    /// The core's apply counters after the last turn.
    tally: Arc<Tally>,
    /// The next deadline of the core or the pacer.
    wake: Option<Moment>,
    last_turn: LastTurn,
    /// How many proposals may queue in the inbox without waking the loop, while a WAL write is in flight.
    patience: usize,
    /// A compaction has finished, but is not logged yet because no published view shows it.
    is_compacted: bool,
    recorder: Option<Box<Recorder>>,
    repeats: bool,
    size_probe: SizeProbe,
}

impl<R: Runtime> Turns<R> {
    pub fn new(
        replica: Replica,
        effects: Effects,
        inbox: Mailbox<Input>,
        governor: Option<Governor<R>>,
        executor: EffectExecutor<R>,
        recorder: Option<Box<Recorder>>,
        size_probe: SizeProbe,
    ) -> Turns<R> {
        let (tally, wake) = (replica.tally().clone(), Some(Moment(0)));
        let (batch, inputs_max) = (Vec::new(), replica.config().limits.inputs_per_turn);
        // The simulator's extra empty turns cannot be represented in a recording.
        let repeats = recorder.is_none() && executor.rt.repeats_turns();
        Turns {
            replica,
            pacer: Pacer::default(),
            governor: governor.map(Box::new),
            effects,
            batch,
            inbox,
            inputs_max,
            executor,
            tally,
            wake,
            last_turn: LastTurn::default(),
            patience: 0,
            is_compacted: false,
            recorder,
            repeats,
            size_probe,
        }
    }

    fn take_turn(&mut self, begun: Moment) {
        self.executor.notice_delay(self.wake.filter(|wake| *wake > Moment(0)), begun, &self.last_turn);
        if let Some(governor) = &mut self.governor {
            governor.before_turn(begun, &self.replica, &mut self.pacer, &mut self.batch, &mut self.effects);
        }
        let pace = self.pacer.before_turn(begun, &self.replica);
        let (inputs, applied_before) = (self.batch.len(), self.replica.applied().0);
        self.batch.extend(pace.map(Input::Pace));
        self.executor.pending.taken(self.batch.iter().filter_map(timed), begun);
        if let Some(recorder) = &mut self.recorder {
            let rt = &self.executor.rt;
            if !meter::exempt(|| recorder.begin_turn(begun, &self.batch, &self.replica, || rt.wall_nanos())) {
                self.recorder = None;
                self.executor.meters.recording.set(0);
                self.executor.meters.recordings_failed.add(1);
            }
        }
        let changes = milestones::before_turn(&self.executor.rt, &self.replica, &self.batch, begun);
        let before = self.effects.len();
        let wake = self.replica.turn(begun, self.batch.drain(..), &mut self.effects);
        if let Some(recorder) = &mut self.recorder {
            meter::exempt(|| recorder.end_turn(&self.effects, before, wake, &self.replica));
        }
        let retry = self.governor.as_ref().and_then(|governor| governor.wake(begun));
        self.wake = wake.into_iter().chain(retry).chain(self.pacer.after_turn(begun, &self.replica)).min();
        if self.repeats {
            meter::exempt(|| self.repeat_turn(begun, wake));
        }
        if let Some(feeder) = &mut self.executor.feeder {
            feeder.after_turn(&self.executor.rt, &self.replica);
        }
        self.size_probe.answer(|| meter::exempt(|| sizes_of(&self.replica)));
        let steps = self.replica.take_raft_steps();
        if !steps.is_empty() {
            self.executor.rt.raft_stepped(&steps);
        }
        milestones::after_turn(&self.executor.rt, &self.replica, &self.effects, &changes);
        self.executor.turn = Turn { begun, ended: begun };
        // Compare pointers first: most turns apply nothing and leave the counters untouched.
        self.is_compacted |= !Arc::ptr_eq(self.replica.tally(), &self.tally) && self.count_applied(begun);
        for effect in self.effects.drain() {
            self.executor.execute(effect);
        }
        let patience = if self.replica.proposals_await_wal() { self.inputs_max } else { 0 };
        if mem::replace(&mut self.patience, patience) != patience {
            self.inbox.set_patience(patience);
        }
        self.executor.rt.wake_together(&mut self.executor.wakers);
        self.executor.retired.free_unused();
        self.last_turn = LastTurn {
            took: self.executor.rt.now() - begun,
            inputs,
            entries: self.replica.applied().0.saturating_sub(applied_before),
            is_mid_entry: self.replica.is_mid_entry(),
            pace: pace.unwrap_or_default(),
        };
        if self.is_compacted {
            self.announce_compaction();
        }
    }

    /// Logs a finished compaction once a published view shows it. Views lag while a large entry is partly applied.
    fn announce_compaction(&mut self) {
        let keyspace = &self.executor.latest_state.latest().view.keyspace;
        if self.replica.is_mid_entry() && keyspace.pending_compactions() > 0 {
            return;
        }
        self.is_compacted = false;
        if let Some(done) = keyspace.compaction_hashes().last() {
            let line = Line::new("finished scheduled compaction");
            let line = line.with("compact-revision", done.hash_revision).with("hash", u64::from(done.hash));
            self.executor.rt.announce(line);
        }
    }

    /// Simulator only: runs an empty turn and asserts that it emits nothing, to catch work that the core deferred
    /// without setting a deadline.
    fn repeat_turn(&mut self, now: Moment, asked: Option<Moment>) {
        if asked.is_some_and(|wake| wake <= now) {
            return;
        }
        let before = self.effects.len();
        let wake = self.replica.turn(now, iter::empty(), &mut self.effects);
        let late = self.effects.iter().nth(before);
        assert!(late.is_none(), "left for the next input: {late:?}");
        assert_eq!(wake, asked, "another turn changes the deadline");
    }

    /// Records a turn's applied entries in the metrics. Returns whether a compaction has finished.
    fn count_applied(&mut self, begun: Moment) -> bool {
        let after = self.replica.tally();
        let before = mem::replace(&mut self.tally, after.clone());
        if after.applied != before.applied {
            let ended = self.executor.rt.now();
            self.executor.turn.ended = ended;
            let took = ended - begun;
            let expected = self.executor.slow_apply;
            if let Some(share) = self.executor.meters.applied(&before, after, took, expected) {
                telemetry::warn_of_slow_apply(&self.executor.rt, share, expected);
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
            Poll::Pending => match self.wake {
                // Read the clock again: time passes while timer-driven turns run back to back.
                Some(wake) if wake <= now => now = self.executor.rt.now(),
                wake => return Poll::Ready(Some(wake.unwrap_or(Moment(u64::MAX)))),
            },
        }
        self.take_turn(now);
        Poll::Pending
    }

    pub fn stop(self) {
        self.executor.stop(self.replica.final_state());
    }
}

/// The ticket of a request whose latency is traced: a proposal or a linearizable read.
fn timed(input: &Input) -> Option<Ticket> {
    match input {
        Input::Propose { ticket, .. } | Input::ReadPoint { ticket } => Some(*ticket),
        _ => None,
    }
}

pub async fn run<R: Runtime>(mut turns: Turns<R>) {
    turns.take_turn(turns.executor.rt.now());
    let inbox = turns.inbox.clone();
    while inbox.recv_until(&turns.executor.rt, turns.wake, &mut turns.batch, turns.inputs_max).await {
        let now = turns.executor.rt.now();
        turns.take_turn(now);
        // Yield between back-to-back turns: the peer links share this thread, and must get to send and receive.
        if turns.wake.is_some_and(|wake| wake <= now) || inbox.len() > 0 {
            turns.executor.rt.yield_now().await;
        }
    }
    turns.stop();
}
