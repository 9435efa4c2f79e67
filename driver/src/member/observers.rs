//! Everything that watches the core's turns and decides nothing: the recorder, the simulator's checks, metrics and logs.
use crate::{
    Level, Node, Runtime, TurnChecker,
    observe::logging::{self, TurnStats},
    recorder::Recorder,
    sync::pending_requests::TurnTimes,
};
use detcd_core::{
    Effect, Effects, Input, Line, Moment, Replica, Reply, Ticket, meter, saved::collection_sizes,
    state::ApplyCounters,
};
use std::{mem, sync::Arc};

pub struct Observers<R: Runtime> {
    node: Node<R>,
    recorder: Option<Box<Recorder>>,
    checker: Option<Box<dyn TurnChecker>>,
    /// The core's apply counters after the last turn.
    apply_counters: Arc<ApplyCounters>,
    /// The applied index and the number of effects before this turn.
    before: (u64, usize),
    turn: TurnStats,
    /// A compaction has finished, but is not logged yet because no published view shows it.
    has_unlogged_compaction: bool,
}

/// The ticket of a request whose latency is traced: a proposal or a linearizable read.
fn traced_ticket(input: &Input) -> Option<Ticket> {
    match input {
        Input::Propose { ticket, .. } | Input::ReadPoint { ticket } => Some(*ticket),
        _ => None,
    }
}

impl<R: Runtime> Observers<R> {
    pub fn new(node: &Node<R>, replica: &Replica, checker: Option<Box<dyn TurnChecker>>) -> Observers<R> {
        let rt = &node.inner.rt;
        let recorder = rt.recording().map(|recording| Box::new(Recorder::new(recording, rt.wall_nanos())));
        node.meters().recording.set(u64::from(recorder.is_some()));
        Observers {
            node: node.clone(),
            recorder,
            checker,
            apply_counters: replica.counters().clone(),
            before: (0, 0),
            turn: TurnStats::default(),
            has_unlogged_compaction: false,
        }
    }

    /// The turn that was `due` begins `now`.
    pub fn before_turn(
        &mut self,
        now: Moment,
        due: Option<Moment>,
        replica: &Replica,
        inputs: &[Input],
        effects: &Effects,
    ) {
        let (inner, interval) = (&self.node.inner, replica.config().heartbeat_interval);
        let late = due.filter(|due| *due > Moment(0)).map(|due| now - due);
        if let Some(late) = late.filter(|late| *late > interval.times(2) && replica.raft().is_leader()) {
            inner.meters.late_heartbeats.add(1);
            inner.rt.log(Level::Warn, logging::late_heartbeat_warning(interval, late, &self.turn));
        }
        let pace = if let Some(Input::Pace(pace)) = inputs.last() { Some(pace) } else { None };
        self.turn.inputs = inputs.len() - usize::from(pace.is_some());
        self.turn.compaction_visits = pace.map_or(0, |pace| pace.compaction_visits);
        self.before = (replica.applied().0, effects.len());
        inner.pending_requests.mark_dequeued(inputs.iter().filter_map(traced_ticket), now);
        meter::unmetered(|| {
            let wall_nanos = || inner.rt.wall_nanos();
            if self
                .recorder
                .take_if(|recorder| !recorder.begin_turn(now, inputs, replica, wall_nanos))
                .is_some()
            {
                inner.meters.recording.set(0);
                inner.meters.recordings_failed.add(1);
            }
            self.checker.iter_mut().for_each(|checker| checker.before_turn(now, replica, inputs));
        });
    }

    /// `wake` is the deadline that the turn has returned.
    pub fn after_turn(&mut self, replica: &Replica, effects: &Effects, wake: Option<Moment>) {
        if let Some(recorder) = &mut self.recorder {
            meter::unmetered(|| recorder.end_turn(effects, self.before.1, wake, replica));
        }
    }

    /// The checker may run another turn, so the pacer and the committer must have seen this turn's results.
    pub fn before_effects(
        &mut self,
        started_at: Moment,
        replica: &mut Replica,
        effects: &Effects,
        wake: Option<Moment>,
    ) -> TurnTimes {
        let inner = &self.node.inner;
        meter::unmetered(|| {
            self.checker
                .iter_mut()
                .for_each(|checker| checker.after_turn(started_at, replica, effects, wake));
            inner.size_probe.measure_if_requested(|| collection_sizes(replica));
        });
        let mut times = TurnTimes { started_at, ended_at: started_at };
        // Most turns apply nothing and leave the counters untouched.
        let after = replica.counters();
        if Arc::ptr_eq(after, &self.apply_counters) {
            return times;
        }
        let before = mem::replace(&mut self.apply_counters, after.clone());
        if after.applied != before.applied {
            times.ended_at = inner.rt.now();
            let (took, expected) = (times.ended_at - started_at, inner.config.slow_apply);
            if let Some(time_per_entry) = inner.meters.record_applied(&before, after, took, expected) {
                logging::warn_of_slow_apply(&inner.rt, time_per_entry, expected);
            }
            let replies = effects.iter().filter(|effect| {
                matches!(effect, Effect::Reply { outcome, .. } if !matches!(outcome, Ok(Reply::ReadPoint | Reply::KeepAlive(_))))
            });
            let writes = after.key_writes() - before.key_writes();
            let local_writes = writes.min(replies.count() as u64);
            inner.meters.local_entries.add(local_writes);
            inner.meters.remote_entries.add(writes - local_writes);
        }
        if after.compactions != before.compactions {
            inner.meters.compacted_at_ns.set(inner.rt.wall_nanos());
            self.has_unlogged_compaction = true;
        }
        times
    }

    pub fn after_effects(&mut self, started_at: Moment, replica: &Replica, relocated_records: usize) {
        self.turn.took = self.node.inner.rt.now() - started_at;
        self.turn.applied_entries = replica.applied().0.saturating_sub(self.before.0);
        (self.turn.is_mid_entry, self.turn.relocated_records) =
            (replica.is_entry_partly_applied(), relocated_records);
        if !self.has_unlogged_compaction {
            return;
        }
        // Views lag while a large entry is partly applied.
        let keyspace = &self.node.latest().view.keyspace;
        self.has_unlogged_compaction = self.turn.is_mid_entry && keyspace.pending_compactions() > 0;
        if let Some(done) = keyspace.compaction_hashes().last().filter(|_| !self.has_unlogged_compaction) {
            let line = Line::new("finished scheduled compaction");
            let line = line.with("compact-revision", done.hash_revision).with("hash", u64::from(done.hash));
            self.node.inner.rt.announce(line);
        }
    }
}
