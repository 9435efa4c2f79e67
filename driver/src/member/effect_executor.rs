//! Starts the effects of a turn without waiting for them. Results come back as inputs.
use crate::{
    Fault, Level, Net, Runtime,
    node::{archiver::Feeder, credentials::Credentials},
    observe::{
        meters::Meters,
        telemetry::{self, LastTurn},
    },
    peer::{
        incarnations::Incarnations,
        snapshot_transfer::{Decision, Outgoing},
    },
    storage::{checkpoint_writer::Order, wal_writer::Write},
    sync::{
        latch::Latch,
        latest_state::LatestState,
        mailbox::Mailbox,
        pending_requests::{PendingRequests, Resolved, Turn},
        retired::Retired,
    },
    watch::hubs::WatchHubs,
};
use detcd_core::{
    ClientError, Effect, MemberId, Moment, Note, Span, View, checkpoint::LogPosition,
    raft::UNSENT_ACKNOWLEDGED, store::Keyspace,
};
use std::{sync::Arc, task::Waker};

pub struct EffectExecutor<R: Runtime> {
    pub rt: R,
    pub me: MemberId,
    pub log: Mailbox<Write>,
    pub checkpoints: Mailbox<Order>,
    pub spills: Mailbox<Box<Keyspace>>,
    /// Snapshots to send to peers.
    pub outgoing: Mailbox<Outgoing>,
    pub decisions: Mailbox<Decision>,
    /// Receives the final state after the member's last turn, for `member/snap/db`.
    pub final_state: Mailbox<(View, LogPosition)>,
    pub incarnations: Arc<Incarnations<R>>,
    pub latest_state: LatestState,
    pub watch_hubs: WatchHubs,
    pub pending: PendingRequests,
    pub meters: Arc<Meters>,
    pub heartbeat_interval: Span,
    /// An apply that takes longer than this per entry logs a warning.
    pub slow_apply: Span,
    pub retired: Retired,
    pub credentials: Arc<Credentials>,
    /// Opened when this member has been removed from the cluster.
    pub expelled: Latch,
    pub released: Latch,
    /// Wakes the version check when this member becomes leader.
    pub versions: Mailbox<()>,
    /// The last term in which this member led.
    pub led: u64,
    pub feeder: Option<Feeder>,
    /// The start and end time of the turn whose effects are being executed.
    pub turn: Turn,
    /// Wakers of the watch hubs and requests that got results in this turn. They are woken in one batch after the last
    /// effect.
    pub wakers: Vec<Waker>,
}

impl<R: Runtime> EffectExecutor<R> {
    pub fn execute(&mut self, effect: Effect) {
        match effect {
            Effect::Persist { segment, upto, bytes } => {
                self.log.push(Write { segment, upto, bytes }).expect("the core keeps one write in flight");
            }
            Effect::WriteCheckpoint { view, log_position } => {
                self.checkpoint(Order::Write { view, log_position })
            }
            Effect::Spill { keyspace } => self.spills.push_completion(keyspace),
            Effect::Forget { checkpoints_below, log_upto } => {
                self.checkpoint(Order::Forget { checkpoints_below, log_upto });
            }
            // These queues are bounded by the core: at most one snapshot is in flight to each peer, and one is
            // incoming.
            Effect::SendCheckpoint { to, message } => {
                self.outgoing.push_completion(Outgoing::Send { to, message })
            }
            Effect::StageCheckpoint { draft, snapshot } => {
                self.decisions.push_completion(Decision::Install { number: draft, snapshot });
            }
            Effect::DropCheckpoint { draft } => {
                self.decisions.push_completion(Decision::Discard { number: draft })
            }
            Effect::Send { to: _, message } => self.incarnations.send(message),
            Effect::Tokens(change) => self.credentials.apply(change, self.rt.now()),
            Effect::Publish(update) => {
                let raft_status = update.raft_status;
                if let Some(feeder) = &mut self.feeder {
                    feeder.publish(&self.rt, &update, self.turn.begun);
                }
                let before = self
                    .latest_state
                    .publish(update.clone(), |update| self.watch_hubs.publish(update, &mut self.wakers));
                self.retired.add(&self.rt, before, &update);
                // Wake the version task only after publishing: it runs on another thread, and must see that this member
                // is the leader.
                if raft_status.leader == Some(self.me) && raft_status.term > self.led {
                    self.led = raft_status.term;
                    // If the mailbox is full, a wake-up is already pending.
                    self.versions.push(()).ok();
                }
            }
            Effect::Reply { ticket, outcome } => match self.pending.resolve(ticket, outcome, self.turn) {
                Resolved::Delivered(waker) => self.wakers.extend(waker),
                // Drop deferred reads on a worker: they may hold the last reference to the keyspace from before a large
                // delete.
                Resolved::Abandoned(Some(deferred)) => {
                    self.rt.spawn_worker("free-state", async move { drop(deferred) })
                }
                Resolved::Abandoned(None) => {}
            },
            Effect::Peers { peers, removed } => self.rt.net().set_peers(&peers, &removed),
            Effect::Expelled => self.expelled.open(),
            Effect::Released => self.released.open(),
            Effect::Halt { why } => {
                let rt = self.rt.clone();
                self.rt.spawn("halt", async move { rt.halt(Fault(why)).await });
            }
            Effect::Note(Note::MessageRefused { from, reason: UNSENT_ACKNOWLEDGED }) => {
                self.incarnations.found_ahead(from);
            }
            Effect::Note(note) => {
                telemetry::log_note(&self.rt, &self.meters, &note);
                if let Note::LeaderChanged { leader: Some(leader), term } = &note {
                    telemetry::announce_leader(&self.rt, self.me, *leader, *term);
                }
                if let Note::ClusterVersion { version } = &note {
                    telemetry::announce_version(&self.rt, version, &self.latest_state.latest().view);
                }
            }
        }
    }

    fn checkpoint(&self, order: Order) {
        // The queue stays bounded: the core keeps at most one checkpoint write in flight.
        self.checkpoints.push_completion(order);
    }

    /// Counts and logs late heartbeats: the turn that was due at `wake` begins at `now`.
    pub fn notice_delay(&self, wake: Option<Moment>, now: Moment, last_turn: &LastTurn) {
        if let Some(late) =
            wake.map(|wake| now - wake).filter(|late| *late > self.heartbeat_interval.times(2))
            && self.latest_state.latest().raft_status.leader == Some(self.me)
        {
            self.meters.late_heartbeats.add(1);
            self.rt.log(Level::Warn, telemetry::late_heartbeat(self.heartbeat_interval, late, last_turn));
        }
    }

    /// Fails the pending requests and closes the writers' queues. The writers finish their queued work.
    pub fn stop(self, final_state: Option<(View, LogPosition)>) {
        final_state.into_iter().for_each(|state| self.final_state.push_completion(state));
        self.final_state.close();
        self.pending.stop(&ClientError::Timeout);
        self.watch_hubs.stop();
        self.log.close();
        self.checkpoints.close();
        self.spills.close();
        self.outgoing.close();
        self.decisions.close();
        self.versions.close();
    }
}
