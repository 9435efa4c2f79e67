//! Starts the effects of a turn without waiting for them. Results come back as inputs.
use crate::{
    Fault, Net, Runtime,
    node::{NodeInner, archiver::FeedWriter},
    observe::logging,
    peer::snapshot_transfer::{SenderCommand, SnapshotDecision},
    storage::{backend_writer::BackendCommand, wal_reader, wal_writer::WalWrite},
    sync::{
        mailbox::Mailbox,
        pending_requests::{ReplyDelivery, TurnTimes},
        retired_updates::RetiredUpdates,
    },
};
use detcd_core::{
    ClientError, Effect, Note,
    raft::{ACK_BEYOND_LOG_REASON, WalRead},
};
use std::{sync::Arc, task::Waker};

pub struct EffectExecutor<R: Runtime> {
    pub node: Arc<NodeInner<R>>,
    pub wal_writes: Mailbox<WalWrite>,
    /// `None` until the first read: most members never need the reader's thread.
    pub wal_reads: Option<Mailbox<WalRead>>,
    pub backend: Mailbox<BackendCommand>,
    /// Snapshots to send to peers.
    pub outgoing_snapshots: Mailbox<SenderCommand>,
    pub snapshot_decisions: Mailbox<SnapshotDecision>,
    pub retired_states: RetiredUpdates,
    /// Wakes the version check when this member becomes leader.
    pub version_check_wakeup: Mailbox<()>,
    /// The last term in which this member led.
    pub last_term_as_leader: u64,
    pub archive_feeder: Option<FeedWriter>,
    /// The start and end time of the turn whose effects are being executed.
    pub turn: TurnTimes,
    /// Wakers of the watch hubs and requests that got results in this turn. They are woken in one batch after the last
    /// effect.
    pub wakers: Vec<Waker>,
}

impl<R: Runtime> EffectExecutor<R> {
    pub fn execute(&mut self, effect: Effect) {
        let (node, rt, me) = (&*self.node, &self.node.rt, self.node.config.me.id);
        match effect {
            Effect::Persist { segment, upto, bytes } => {
                self.wal_writes
                    .push(WalWrite { segment, upto, bytes })
                    .expect("the core keeps one write in flight");
            }
            Effect::ReadWal(read) => self
                .wal_reads
                .get_or_insert_with(|| wal_reader::spawn(rt, node.inbox.clone()))
                .push_completion(read),
            // Not simulated: these effects, which never reach the executor, and a return from `halt`.
            Effect::WriteCheckpoint { .. } | Effect::Spill { .. } => {
                unreachable!("checkpoints go to the committer, and only replays spill")
            }
            Effect::Forget { checkpoints_below, log_upto: wal_upto } => {
                self.backend.push_completion(BackendCommand::Purge { checkpoints_below, wal_upto });
            }
            // These queues are bounded by the core: at most one snapshot is in flight to each peer, and one is
            // incoming.
            Effect::SendCheckpoint { to, message, view } => {
                self.outgoing_snapshots.push_completion(SenderCommand::Send { to, message, view })
            }
            Effect::StageCheckpoint { draft, snapshot } => {
                self.snapshot_decisions
                    .push_completion(SnapshotDecision::Install { transfer_id: draft, snapshot });
            }
            Effect::DropCheckpoint { draft } => {
                self.snapshot_decisions.push_completion(SnapshotDecision::Discard { transfer_id: draft })
            }
            Effect::Send { to: _, message } => node.incarnations.send(message),
            Effect::Tokens(change) => node.credentials.apply(change, rt.now()),
            Effect::Publish(update) => {
                let raft_status = update.raft_status;
                if let Some(archive_feeder) = &mut self.archive_feeder {
                    archive_feeder.publish(rt, &update, self.turn.started_at);
                }
                if raft_status.leader.is_none() {
                    node.note_election(raft_status.term);
                }
                let before = node
                    .latest_state
                    .publish(update.clone(), |update| node.watch_hubs.publish(update, &mut self.wakers));
                logging::announce_former_leader(rt, me, before.raft_status.leader, &raft_status);
                self.retired_states.add(rt, before, &update);
                // Wake the version task only after publishing: it runs on another thread, and must see that this member
                // is the leader.
                if raft_status.leader == Some(me) && raft_status.term > self.last_term_as_leader {
                    self.last_term_as_leader = raft_status.term;
                    // If the mailbox is full, a wake-up is already pending.
                    self.version_check_wakeup.push(()).ok();
                }
            }
            Effect::Reply { ticket, outcome } => {
                match node.pending_requests.resolve(ticket, outcome, self.turn) {
                    ReplyDelivery::Delivered(waker) => self.wakers.extend(waker),
                    // Drop deferred reads on a worker: they may hold the last reference to the keyspace from before a large
                    // delete.
                    ReplyDelivery::Abandoned(Some(deferred)) => {
                        rt.spawn_worker("free-state", async move { drop(deferred) })
                    }
                    ReplyDelivery::Abandoned(None) => {}
                }
            }
            Effect::Peers { peers, removed } => rt.net().set_peers(&peers, &removed),
            Effect::Expelled => node.removed_from_cluster.open(),
            Effect::Released => node.removal_acknowledged.open(),
            Effect::Halt { why: reason } => {
                let halting = rt.clone();
                rt.spawn("halt", async move { halting.halt(Fault(reason)).await });
            }
            Effect::Note(Note::MessageRefused { from, reason: ACK_BEYOND_LOG_REASON }) => {
                node.incarnations.record_peer_ahead(from);
            }
            Effect::Note(note) => {
                logging::log_note(rt, &node.meters, &note);
                if let Note::LeaderChanged { leader: Some(leader), term } = &note {
                    logging::announce_leader(rt, me, *leader, *term);
                }
                if let Note::ClusterVersion { version } = &note {
                    logging::announce_version(rt, version, &node.latest_state.latest().view);
                }
            }
        }
    }

    /// Fails the pending requests and closes the writers' queues. The writers finish their queued work.
    pub fn stop(self) {
        self.node.pending_requests.stop(&ClientError::Timeout);
        self.node.watch_hubs.stop();
        self.wal_writes.close();
        self.wal_reads.iter().for_each(Mailbox::close);
        self.outgoing_snapshots.close();
        self.snapshot_decisions.close();
        self.version_check_wakeup.close();
    }
}
