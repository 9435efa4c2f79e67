//! The main loop of a member: each turn gives the waiting inputs to the core and starts the effects that it returns.
use crate::{
    Runtime,
    member::{
        committer::Committer, effect_executor::EffectExecutor, governor::Governor, observers::Observers,
    },
    sync::mailbox::Mailbox,
};
use detcd_core::{AdminRequest, ClientError, Effect, Effects, Input, Moment, Pacer, Replica};
use std::{
    mem,
    task::{Context, Poll},
};

pub struct EventLoop<R: Runtime> {
    replica: Replica,
    pacer: Pacer,
    committer: Box<Committer>,
    governor: Box<Governor<R>>,
    effects: Effects,
    batch: Vec<Input>,
    inbox: Mailbox<Input>,
    /// Maximum number of inputs in one turn.
    inputs_max: usize,
    executor: EffectExecutor<R>,
    observers: Observers<R>,
    /// The next deadline of the core or the pacer.
    next_deadline: Option<Moment>,
    /// From then on, the governor has seen all effects of the last input, and needs no turn for each heartbeat.
    idle_from: Moment,
    /// How many proposals may queue in the inbox without waking the loop, while a WAL write is in flight.
    deferred_proposals_max: usize,
}

impl<R: Runtime> EventLoop<R> {
    pub fn new(
        replica: Replica,
        effects: Effects,
        committer: Committer,
        governor: Governor<R>,
        executor: EffectExecutor<R>,
        observers: Observers<R>,
    ) -> EventLoop<R> {
        EventLoop {
            inputs_max: replica.config().limits.requests.inputs_per_turn,
            replica,
            pacer: Pacer::default(),
            governor: Box::new(governor),
            effects,
            batch: Vec::new(),
            inbox: executor.node.inbox.clone(),
            committer: Box::new(committer),
            executor,
            observers,
            next_deadline: Some(Moment(0)),
            idle_from: Moment(0),
            deferred_proposals_max: 0,
        }
    }

    fn run_turn(&mut self, now: Moment) {
        if !self.batch.is_empty() {
            self.idle_from = now + self.replica.config().election_timeout.times(2);
        }
        self.batch.retain_mut(|input| match input {
            Input::Receive { message, .. } => {
                self.executor.node.incarnations.check_log(&self.replica, message)
            }
            _ => true,
        });
        let (relocated_records, publishes) = self.committer.before_turn(now, &mut self.replica, &self.batch);
        let (demand, backend) = (self.replica.resource_demand(), self.committer.load());
        let voters = self.replica.voters().map(|voter| voter.id);
        self.governor.before_turn(now, demand, backend, voters, &mut self.batch, &mut self.effects);
        if self.replica.config().fast_failover {
            self.withdraw_abandoned();
        }
        if self.replica.raft().reachable_leader().is_none() {
            self.return_member_changes(now);
        }
        let mut pace = self.pacer.before_turn(now, &self.replica);
        if publishes {
            pace.get_or_insert_default().publishes_relocation = true;
        }
        self.batch.extend(pace.map(Input::Pace));

        self.observers.before_turn(now, self.next_deadline, &self.replica, &self.batch, &self.effects);
        let wake = self.replica.turn(now, self.batch.drain(..), &mut self.effects);
        self.observers.after_turn(&self.replica, &self.effects, wake);

        let retry = self.governor.retry_deadline(now);
        let commit = self.committer.after_turn(now, &mut self.replica, &self.effects, retry.is_some());
        let pause = self.pacer.after_turn(now, &self.replica);
        let timer = if now < self.idle_from { wake } else { self.replica.deadline_if_idle(now) };
        self.next_deadline = [timer, retry, commit, pause].into_iter().flatten().min();

        self.executor.turn = self.observers.before_effects(now, &mut self.replica, &self.effects, wake);
        self.execute_effects(now);
        self.observers.after_effects(now, &self.replica, relocated_records);
    }

    fn execute_effects(&mut self, now: Moment) {
        if let Some(feeder) = &mut self.executor.archive_feeder {
            feeder.after_turn(&self.executor.node.rt, &self.replica);
        }
        for mut effect in self.effects.drain() {
            if let Effect::Send { message, .. } = &mut effect {
                self.governor.room.stamp(message);
                if !self.executor.node.incarnations.mark_log(&self.replica, message) {
                    continue;
                }
            }
            match effect {
                Effect::WriteCheckpoint { .. } => self.committer.start(now, &mut self.replica, true),
                effect => self.executor.execute(effect),
            }
        }
        let deferred_proposals_max = if self.replica.proposals_await_wal() { self.inputs_max } else { 0 };
        if mem::replace(&mut self.deferred_proposals_max, deferred_proposals_max) != deferred_proposals_max {
            self.inbox.set_wake_threshold(deferred_proposals_max);
        }
        self.executor.node.rt.wake_batch(&mut self.executor.wakers);
        self.executor.retired_states.free_unused();
    }

    /// A write that was proposed after its caller has left could overwrite that caller's next write.
    fn withdraw_abandoned(&mut self) {
        // Only a turn with a leader proposes. The many turns that clients cause during an outage cannot bring one.
        let is_request = |input: &Input| matches!(input, Input::Propose { .. } | Input::ReadPoint { .. });
        if self.replica.raft().reachable_leader().is_some() || !self.batch.iter().all(is_request) {
            let tickets = self.executor.node.pending_requests.abandoned(self.replica.unsent_tickets());
            self.batch.extend((!tickets.is_empty()).then_some(Input::Withdraw { tickets }));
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

    /// Runs one turn if one is due at `now`, and returns `Pending`. Otherwise returns `Ready` with the next deadline,
    /// or with `None` if the member has stopped.
    pub fn poll(&mut self, mut now: Moment, cx: &mut Context<'_>) -> Poll<Option<Moment>> {
        match self.inbox.poll_batch(cx, &mut self.batch, self.inputs_max) {
            Poll::Ready(false) => return Poll::Ready(None),
            Poll::Ready(true) => {}
            Poll::Pending => match self.next_deadline {
                // Read the clock again: time passes while timer-driven turns run back to back.
                Some(wake) if wake <= now => now = self.executor.node.rt.now(),
                wake => return Poll::Ready(Some(wake.unwrap_or(Moment(u64::MAX)))),
            },
        }
        self.run_turn(now);
        Poll::Pending
    }

    pub fn stop(mut self) {
        self.committer.stop(self.executor.node.rt.now(), &mut self.replica);
        self.executor.stop();
    }
}

pub async fn run<R: Runtime>(mut event_loop: EventLoop<R>) {
    event_loop.run_turn(event_loop.executor.node.rt.now());
    let inbox = event_loop.inbox.clone();
    while inbox
        .recv_until(
            &event_loop.executor.node.rt,
            event_loop.next_deadline,
            &mut event_loop.batch,
            event_loop.inputs_max,
        )
        .await
    {
        let now = event_loop.executor.node.rt.now();
        event_loop.run_turn(now);
        // Yield between back-to-back turns: the peer links share this thread, and must get to send and receive.
        if event_loop.next_deadline.is_some_and(|wake| wake <= now) || inbox.len() > 0 {
            event_loop.executor.node.rt.yield_now().await;
        }
    }
    event_loop.stop();
}
