//! One member of the cluster as a state machine: [`Replica::turn`] takes inputs and appends effects.
//!
//! The replica connects Raft, the replicated state and the waiting clients, and decides little itself.
//!
//! | to find | look at |
//! |---|---|
//! | the phases of a turn | `finish_turn` |
//! | proposing a request, and clients that wait for it | `propose`, `proposals` |
//! | applying an entry, raising NOSPACE | `apply`; its effect on the state: `crate::state` |
//! | linearizable reads | `read_point`, `reads` |
//! | lease expiry and renewal | `lease`: `expire_leases`, `renew`; the deadlines: `crate::lease` |
//! | membership changes, learner promotion | `members`; applying them: `raft::conf_change`, `state::members` |
//! | quota warnings and clearing NOSPACE | `quota_monitor`; enforcing the quota: `crate::state`, `crate::quota` |
//! | automatic compaction | `compactor` |
//! | removing compacted records | `background`; scheduling: `crate::pacer` |
//! | replaying recordings of earlier layouts | `old_pacer`, `old_alarms`, `old_spills` |
//! | memory and disk pressure | `pressure`; the decisions: the driver's `governor` |
//! | writing checkpoints and purging the WAL | `checkpoints`, `wal_writes` |
//! | installing a leader's snapshot | `snapshot_install` |
//! | startup, `--force-new-cluster` | `boot`, `force_new_cluster` |
//! | leadership transfer | `admin` |
mod admin;
mod apply;
mod background;
mod boot;
mod checkpoints;
mod compactor;
mod finish_turn;
mod force_new_cluster;
mod ids;
mod lease;
mod member_changes;
mod members;
mod old_alarms;
mod old_pacer;
mod old_spills;
mod pressure;
mod proposals;
mod propose;
mod publish;
mod quota_monitor;
mod read_point;
mod reads;
mod saved;
mod snapshot_install;
mod storage;
mod wal_writes;

pub use crate::view::RestoredState;
use crate::{
    ClientError, Config, Effects, Input, MemberId, Moment, Note, Outcome, Pace, RaftStatus, Span,
    StateUpdate, Ticket, View,
    checkpoint::LogPosition,
    lease::Deadlines,
    raft::{Raft, trace::Step},
    seeded,
    state::{ApplyCounters, State},
    store::{Change, WriteStats},
    wal::LearnerLimit,
};
use alloc::{boxed::Box, collections::BTreeMap, sync::Arc, vec::Vec};
pub use background::Backlog;
pub use boot::RecoveredData;
pub use checkpoints::CheckpointBacklog;
use checkpoints::Checkpoints;
use compactor::Compactor;
use detcd_proto::raftpb::{Entry, MessageType};
use ids::IdGenerator;
use old_pacer::LegacyPacer;
pub(crate) use old_pacer::limits_of_layout;
use old_spills::MemoryState;
pub use pressure::ResourceDemand;
use proposals::Proposals;
use publish::PublishPhase;
use quota_monitor::QuotaMonitor;
use reads::Reads;
pub use snapshot_install::RESTART_FOR_SNAPSHOT;
use snapshot_install::SnapshotInstall;
use wal_writes::{WalWrites, WritePurpose};

#[derive(Clone, Debug)]
pub struct Replica {
    config: Config,
    raft: Raft,
    state: State,
    wal_writes: WalWrites,
    checkpoints: Checkpoints,
    snapshot_install: SnapshotInstall,
    quota_monitor: QuotaMonitor,
    memory: MemoryState,
    compactor: Compactor,
    /// Whether the bootstrap entries are not durable yet. Until they are, this member does not participate in Raft.
    is_bootstrapping: bool,

    proposals: Proposals,
    reads: Reads,
    request_ids: IdGenerator,
    read_ids: IdGenerator,
    lease_ids: IdGenerator,

    /// When the connection to each connected peer was made.
    peers_connected_since: BTreeMap<MemberId, Moment>,
    /// Until this time, peer connections shorten the first election timeout. `None` if already shortened or disabled.
    fast_election_until: Option<Moment>,
    applied: u64,
    applied_term: u64,
    /// The entry after `applied`, while it is partly applied.
    paused_entry: Option<Entry>,
    /// The leader and its term as of the last `detect_leader_change`.
    leader: Option<(MemberId, u64)>,
    /// When this member last became the leader.
    elected_at: Option<Moment>,
    publish_phase: PublishPhase,
    transfer: Option<admin::PendingTransfer>,
    reconfig: members::Reconfig,
    /// The expiry deadlines of the leases. `None` unless this member is the leader.
    lease_deadlines: Option<Deadlines>,
    /// Renewals of expired leases that wait for the revocation's outcome.
    parked_renewals: Vec<lease::ParkedRenewal>,
    /// Clients that wait for a physical compaction, each with its compaction revision and prepared response.
    compaction_waiters: Vec<(i64, Ticket, Outcome)>,
    /// How much background work the pacer has assigned to this turn.
    pace: Pace,
    /// The amount of data written to the keyspace in the last turn.
    last_turn_writes: WriteStats,
    /// The legacy scheduler of background work. Set only when replaying a recording of layouts 1 to 4, which lacks
    /// [`Pace`] inputs.
    legacy_pacer: Option<Box<LegacyPacer>>,

    /// Whether a WAL write is blocked by a full disk.
    is_disk_full: bool,

    /// The keyspace changes of this turn. Like `replies` and `notes`, they are emitted when the turn finishes.
    changes: Vec<Change>,
    replies: Vec<(Ticket, Outcome)>,
    notes: Vec<Note>,
    /// The entries applied in this turn. `None` unless [`Replica::enable_entry_feed`] was called.
    entry_feed: Option<Vec<Entry>>,
    last_update: Option<Arc<StateUpdate>>,

    /// Whether the state has changed since the last published update.
    is_dirty: bool,
    /// Whether a snapshot has replaced the state since the last published update.
    is_state_replaced: bool,
    /// Whether committed entries remain that did not fit into the last turn's apply budget.
    has_apply_backlog: bool,
    /// Set when an entry cannot be applied. No later entry is applied, and the member exits.
    is_halted: bool,
    /// Whether the WAL is being replayed at startup. Its events were already reported before the restart.
    is_replaying: bool,
}

impl Replica {
    /// Processes `inputs`, fires due timers, and appends to `effects`. Returns when to call again if no input arrives
    /// first.
    pub fn turn(
        &mut self,
        now: Moment,
        inputs: impl Iterator<Item = Input>,
        effects: &mut Effects,
    ) -> Option<Moment> {
        self.pace = Pace::default();
        self.propose_throttled(now);
        for input in inputs {
            self.handle_input(now, input);
        }
        self.fire_timers(now);
        self.finish_turn(now, effects);
        self.deadline(now, self.raft.deadline())
    }

    /// The result of the last turn, but without the heartbeats of a leader that has no peers.
    pub fn deadline_if_idle(&mut self, now: Moment) -> Option<Moment> {
        self.deadline(now, self.raft.deadline_if_idle())
    }

    fn handle_input(&mut self, now: Moment, input: Input) {
        match input {
            Input::Propose { ticket, request } => self.propose_for_client(now, ticket, request),
            Input::ReadPoint { ticket } => self.enqueue_read(now, reads::ReadWaiter::Linearizable(ticket)),
            Input::KeepAlive { ticket, lease } => {
                self.read_as_leader(now, reads::ReadWaiter::KeepAlive { ticket, lease });
            }
            Input::TimeToLive { ticket, lease, keys } => {
                self.read_as_leader(now, reads::ReadWaiter::TimeToLive { ticket, lease, keys });
            }
            Input::Leases { ticket } => self.reply_leases(ticket),
            Input::Admin { ticket, order } => self.handle_admin_request(now, ticket, order),
            Input::Receive { from, message } => {
                // Until its bootstrap entries are durable, a member ignores Raft messages, so it neither votes nor
                // acks.
                let is_snapshot = message.r#type == i32::from(MessageType::MsgSnap);
                if is_snapshot {
                    let reason = "it sends a snapshot without its data";
                    self.notes.push(Note::MessageRefused { from, reason });
                } else if !self.is_bootstrapping {
                    self.raft.step(now, from, message);
                }
            }
            Input::Linked { peer } => {
                self.peers_connected_since.entry(peer).or_insert(now);
                if self.raft.leader() == Some(peer) {
                    self.raft.drop_suspicion();
                }
                // The first election timeout is shortened once two peers are connected, as in etcd.
                if self.peers_connected_since.len() > 1
                    && let Some(until) = self.fast_election_until.take()
                    && now <= until
                {
                    self.raft.shorten_election_timeout(now);
                }
            }
            Input::Lost { peer } => {
                self.peers_connected_since.remove(&peer);
                self.raft.report_unreachable(peer);
                if !self.is_connected_to_quorum() {
                    self.raft.drop_suspicion();
                }
            }
            // A member that has lost most of its peers has evidence about the network, and not about the leader.
            Input::Gone { peer } => {
                if self.raft.leader() == Some(peer) && self.is_connected_to_quorum() {
                    self.raft.suspect_leader(now);
                }
            }
            Input::Withdraw { tickets } => {
                for ticket in self.proposals.withdraw(&tickets) {
                    self.reply(ticket, Err(ClientError::DeadlineExceeded));
                }
            }
            Input::Expelled { by } => self.on_self_removed(Some(by)),
            Input::Persisted { upto } => {
                self.is_disk_full = false;
                match self.wal_writes.finish_write(upto) {
                    WritePurpose::Bootstrap => self.is_bootstrapping = false,
                    WritePurpose::Regular { raft, mark } => {
                        if let Some(number) = raft {
                            self.raft.on_persisted(now, number);
                        }
                        if mark {
                            self.on_checkpoint_recorded();
                        }
                    }
                }
            }
            Input::WalRead { entries } => {
                if entries.is_empty() {
                    // New entries must not follow damage in their segment.
                    self.wal_writes.wal.rotate_after_next_write();
                }
                self.raft.on_wal_read(entries);
            }
            Input::DiskFull => self.is_disk_full = true,
            Input::CheckpointDone { index, bytes, cold } => {
                if self.on_checkpoint_written(index, bytes)
                    && let Some(cold) = cold
                {
                    self.on_checkpoint_mapped(bytes, cold);
                }
            }
            Input::Spilled { cold } => self.on_spill_finished(now, cold),
            Input::MemoryTight { is_tight } => self.on_memory_pressure(now, is_tight),
            Input::CheckpointFailed { index } => self.on_checkpoint_failed(now, index),
            Input::CheckpointSent { to, index, shipment } => {
                self.on_checkpoint_sent(now, to, index, shipment)
            }
            Input::CheckpointArrived { from, message, draft } => {
                self.on_checkpoint_arrived(now, from, message, draft);
            }
            Input::CheckpointStaged { draft, restored } => self.on_checkpoint_staged(now, draft, restored),
            Input::CheckpointTooLarge { draft, revision } => {
                self.restore_staged_snapshot(now, draft, Some(revision), None)
            }
            Input::Pace(pace) => {
                self.pace = Pace { checkpoint: pace.checkpoint || self.pace.checkpoint, ..pace }
            }
            Input::Pressure(pressure) => self.apply_pressure(now, pressure),
        }
    }

    fn is_connected_to_quorum(&self) -> bool {
        self.raft.is_quorum_with(|peer| self.peers_connected_since.contains_key(&peer))
    }

    fn fire_timers(&mut self, now: Moment) {
        // Expire requests even while the bootstrap WAL write is pending. Otherwise their deadline would stay in the
        // past and the driver would spin.
        self.expire_proposals(now);
        self.expire_reads(now);
        self.expire_transfer(now);
        if self.is_bootstrapping {
            return;
        }
        if self.raft.deadline() <= now {
            self.raft.tick(now);
        }
        if self.leader_silence_deadline().is_some_and(|due| due <= now) {
            self.raft.forget_leader();
        }
        if self.lease_deadline().is_some_and(|due| due <= now) {
            self.expire_leases(now);
            self.checkpoint_leases(now);
        }
        self.promote_learners(now);
        self.compact_automatically(now);
        self.publish_if_due(now);
    }

    fn deadline(&mut self, now: Moment, raft_due: Moment) -> Option<Moment> {
        let mut next = Moment(u64::MAX);
        let mut wake_at = |due: Option<Moment>| {
            if let Some(due) = due {
                next = next.min(due);
            }
        };
        if !self.is_bootstrapping {
            wake_at(Some(raft_due));
            wake_at(self.alarm_clear_due());
            wake_at(self.compactor.next_check_at());
            wake_at((self.has_apply_backlog || self.can_propose_throttled()).then_some(now));
            wake_at(self.can_propose_again().then_some(now));
            // Wake immediately to start a ReadIndex round for the reads and renewals still queued. Reads that arrive in
            // the next turn share that round.
            let begins_round =
                seeded!(self.reads.should_start_round(), self.config.bugs, NextRoundWaits = false);
            wake_at(begins_round.then_some(now));
            wake_at(self.legacy_pacer_deadline(now));
            wake_at(self.memory.retry_deadline());
            wake_at(self.leader_silence_deadline());
        }
        let timeout = self.config.request_timeout();
        wake_at(self.proposals.oldest_arrival().map(|since| since + timeout));
        wake_at(self.reads.oldest_arrival().map(|since| since + timeout));
        wake_at(
            self.reads
                .requested_at()
                .map(|requested_at| requested_at + self.config.limits.requests.read_index_retry),
        );
        wake_at(self.lease_deadline());
        wake_at(self.promotion_due());
        wake_at(self.transfer.as_ref().map(|transfer| transfer.deadline));
        wake_at(self.publish_phase.retry_deadline());
        wake_at(self.checkpoints.retry_deadline());
        (next < Moment(u64::MAX)).then_some(next)
    }

    /// When a learner that serves reads gives up on a silent leader. It has no election timer to detect a partition.
    fn leader_silence_deadline(&self) -> Option<Moment> {
        self.raft.leader_silence_deadline().filter(|_| {
            seeded!(self.config.learner_reads, self.config.bugs, LearnerTrustsSilentLeader = false)
        })
    }

    /// Enables tracing of Raft's state transitions for a checker; see [`Replica::take_raft_steps`].
    pub fn trace_raft(&mut self) {
        self.raft.enable_tracing();
    }

    /// Drains the Raft steps traced since the last call, in order.
    pub fn take_raft_steps(&mut self) -> Vec<Step> {
        self.raft.take_steps()
    }

    /// Makes future state updates include their applied entries. Returns the applied entries that are still in memory,
    /// and the learner limits under which this member applies membership changes.
    pub fn enable_entry_feed(&mut self) -> (Vec<Entry>, Vec<LearnerLimit>) {
        self.entry_feed = Some(Vec::new());
        let applied = self.raft.entries().take_while(|entry| entry.index <= self.applied);
        (applied.cloned().collect(), self.state.members.learner_limits())
    }

    /// Read access to Raft's state, for the simulator's checkers and the archiver.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Index and term of the last entry applied.
    pub fn applied(&self) -> (u64, u64) {
        (self.applied, self.applied_term)
    }

    /// Whether new proposals cannot progress until the WAL write in flight completes, as in a single-member cluster.
    pub fn proposals_await_wal(&self) -> bool {
        !self.wal_writes.is_idle()
            && !self.is_disk_full
            && self.raft.is_leader()
            && self.state.members.iter().nth(1).is_none()
    }

    /// Whether an entry is partly applied. The replica cannot be serialized in that state.
    pub fn is_entry_partly_applied(&self) -> bool {
        self.paused_entry.is_some()
    }

    /// The state that is currently visible to this member's clients.
    pub fn last_update(&self) -> Arc<StateUpdate> {
        let raft_status = self.raft_status();
        match &self.last_update {
            Some(update) if update.raft_status == raft_status => update.clone(),
            _ => Arc::new(StateUpdate {
                view: self.view(),
                changes: Vec::new(),
                entries: Vec::new(),
                is_from_snapshot: false,
                raft_status,
                log_position: self.log_position(),
                tally: self.state.tally.clone(),
            }),
        }
    }

    pub fn revision(&self) -> i64 {
        self.state.revision()
    }

    pub fn view(&self) -> View {
        self.state.view()
    }

    /// The metrics counters as of the end of the last turn.
    pub fn counters(&self) -> &Arc<ApplyCounters> {
        &self.state.tally
    }

    /// The position of the last entry applied.
    pub fn log_position(&self) -> LogPosition {
        LogPosition { index: self.applied, term: self.applied_term, conf_state: self.raft.conf_state() }
    }

    fn raft_status(&self) -> RaftStatus {
        RaftStatus {
            leader: self.raft.leader(),
            term: self.raft.term(),
            commit: self.raft.commit(),
            applied: self.applied,
            is_learner: self.state.members.get(self.config.me.id).is_some_and(|me| me.is_learner),
            is_published: self.publish_phase == PublishPhase::Done,
            storage_above_cluster: self.checkpoints.storage_version.version_if_above_cluster(),
        }
    }

    fn reply(&mut self, ticket: Ticket, outcome: Outcome) {
        self.replies.push((ticket, outcome));
    }

    /// Whether the number of pending proposals and reads has reached its limit.
    fn is_at_request_limit(&self) -> bool {
        self.proposals.len() + self.reads.len() >= self.config.limits.requests.pending
    }

    /// The timeout cutoff: requests that arrived at or before the returned time have timed out.
    fn timeout_cutoff(&self, now: Moment) -> Option<Moment> {
        let timeout: Span = self.config.request_timeout();
        now.0.checked_sub(timeout.0).map(Moment)
    }
}
