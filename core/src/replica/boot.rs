//! Starts a member, either by bootstrapping a new cluster or by recovering from its checkpoint and WAL.
use super::{
    Replica,
    checkpoints::Checkpoints,
    compactor::Compactor,
    force_new_cluster,
    ids::IdGenerator,
    members::Reconfig,
    old_spills::MemoryState,
    proposals::Proposals,
    publish::PublishPhase,
    quota_monitor::QuotaMonitor,
    reads::Reads,
    snapshot_install::SnapshotInstall,
    storage::StorageVersion,
    wal_writes::{WalWrites, WritePurpose},
};
use crate::{
    Config, Effects, Moment, Note, Pace, Rng,
    checkpoint::LogPosition,
    raft::{Raft, RaftSetup},
    seeded,
    state::{State, bootstrap_entries},
    store::WriteStats,
    view::RestoredState,
    wal,
};
use alloc::{collections::BTreeMap, sync::Arc, vec::Vec};
use bytes::Bytes;
use detcd_proto::{etcdserverpb::Metadata, raftpb};

// Not in `Limits`: etcd's value, which clients or peers observe.
/// The revision of an empty keyspace.
const FIRST_REVISION: i64 = 1;

/// A member's data as read back from its disk.
#[derive(Debug)]
pub struct RecoveredData {
    /// The state in the backend. If `None`, the WAL must start at index 1 and record no restored snapshot.
    pub checkpoint: Option<RestoredState>,
    /// The WAL's contents. Must have passed [`wal::ReplayedWal::check_continues_from`] for a start from `checkpoint`.
    pub wal: wal::ReplayedWal,
}

/// The state and the log that a member starts from.
struct BootState {
    state: State,
    log_position: LogPosition,
    checkpoints: Checkpoints,
    wal: wal::Writer,
    hard_state: raftpb::HardState,
    /// Index and term of the entry before `entries`.
    base: (u64, u64),
    entries: Vec<raftpb::Entry>,
    /// Whether the WAL must be created, or bootstrap entries or a mark written, before this member participates in Raft.
    is_bootstrapping: bool,
    /// The number of trailing `entries` that are not durable yet.
    unwritten_count: usize,
    /// The last index of possibly acked entries that the disk has lost, or 0.
    lost_tail_index: u64,
}

impl BootState {
    /// The initial state of a member without data. A member that joins an existing cluster starts with an empty log.
    fn new(config: &Config) -> BootState {
        let metadata = Metadata { node_id: config.me.id.0, cluster_id: config.cluster_id.0 };
        let entries = bootstrap_entries(&config.bootstrap);
        let commit = entries.len() as u64;
        BootState {
            state: State::new(config),
            log_position: LogPosition::default(),
            checkpoints: Checkpoints::new(None, 0),
            wal: wal::Writer::create(&metadata, config.segment_bytes),
            hard_state: raftpb::HardState { term: u64::from(commit > 0), vote: 0, commit },
            base: (0, 0),
            unwritten_count: entries.len(),
            entries,
            is_bootstrapping: true,
            lost_tail_index: 0,
        }
    }

    fn from_recovered(config: &Config, RecoveredData { checkpoint, wal }: RecoveredData) -> BootState {
        let metadata = &wal.metadata;
        assert_eq!(metadata.node_id, config.me.id.0, "the log is this member's");
        assert_eq!(metadata.cluster_id, config.cluster_id.0, "the log is this cluster's");
        let mut writer = wal::Writer::resume(&wal, config.segment_bytes);
        // The backend is usually ahead of the newest checkpoint.
        let newest = checkpoint.as_ref().and_then(|restored| {
            let marks = wal.committed_checkpoints().map(|mark| mark.index);
            Some((
                marks.filter(|index| (1..=restored.log_position.index).contains(index)).max()?,
                restored.bytes,
            ))
        });
        let marked_index = newest.map_or(0, |(index, _)| index);
        // The WAL is unusable without the mark of the checkpoint that it continues, so repeat a mark that is at risk.
        let at_risk = newest.map(|(index, _)| index).filter(|index| wal.purgeable_marks.contains(index));
        let repeated_mark = wal.snapshots.iter().rfind(|mark| Some(mark.index) == at_risk);
        if let Some(mark) = repeated_mark {
            writer.mark_checkpoint(mark);
        }
        let restored_snapshot_index = restored_snapshot_index(config, &wal, checkpoint.as_ref());
        let (mut state, log_position, storage) = match checkpoint {
            Some(RestoredState { view, log_position, .. }) => {
                let state = State::from_view(config, view);
                let mut storage = StorageVersion::from_checkpoint(&state);
                if state.downgrade.is_some() && marked_index < log_position.index {
                    storage.assume_recent_downgrade();
                }
                (state, log_position, storage)
            }
            None => (State::new(config), LogPosition::default(), StorageVersion::default()),
        };
        state.members.restore_learner_limits(wal.learner_limits);
        let (base, entries) = entries_from_checkpoint(
            (log_position.index, log_position.term),
            marked_index.saturating_sub(config.snapshot_catchup_entries).max(restored_snapshot_index),
            wal.entries,
        );
        let entries_from_checkpoint = entries.iter().filter(|entry| entry.index > marked_index);
        let recovered_wal_bytes = entries_from_checkpoint
            .map(|entry| entry.data.as_ref().map_or(0, |data| data.len() as u64))
            .sum();
        // A change of the commit index alone is not written at once. A later mark relies on it, so write it now.
        let hard_state =
            raftpb::HardState { commit: wal.hard_state.commit.max(log_position.index), ..wal.hard_state };
        let mut boot_state = BootState {
            state,
            log_position,
            checkpoints: Checkpoints::new(newest, recovered_wal_bytes),
            wal: writer,
            hard_state,
            base,
            entries,
            is_bootstrapping: repeated_mark.is_some() || hard_state != wal.hard_state,
            unwritten_count: 0,
            lost_tail_index: wal.lost_upto_index,
        };
        boot_state.checkpoints.storage_version = storage;
        if config.force_new_cluster {
            let members = boot_state.state.members.clone();
            let (state, entries) = (&mut boot_state.hard_state, &mut boot_state.entries);
            boot_state.unwritten_count = force_new_cluster::make_sole_member(
                config,
                &boot_state.log_position,
                members,
                state,
                entries,
            );
            boot_state.is_bootstrapping |= boot_state.unwritten_count > 0;
        }
        boot_state
    }
}

impl Replica {
    /// Starts from a checkpoint and the WAL, or as a new member if `recovered` is `None`. Applies every entry that is
    /// known to be committed.
    pub fn boot(
        config: Config,
        recovered: Option<RecoveredData>,
        seed: u64,
        now: Moment,
        effects: &mut Effects,
    ) -> Replica {
        let mut replica = Replica::begin_boot(config, recovered, seed, now, effects);
        while replica.replay(now, effects) {}
        replica
    }

    /// Like [`Replica::boot`], for a caller that commits to a backend meanwhile. Call [`Replica::replay`] next.
    pub fn begin_boot(
        config: Config,
        recovered: Option<RecoveredData>,
        seed: u64,
        now: Moment,
        effects: &mut Effects,
    ) -> Replica {
        let mut rng = Rng::from_seed(seed);
        // A read of the WAL takes the first entry with the right index and term. But a forced cluster overwrites entries
        // without a new term.
        let ambiguous_upto = recovered.as_ref().map_or(0, |RecoveredData { wal, .. }| {
            if config.force_new_cluster { wal.highest_index } else { wal.overwritten_upto }
        });
        let boot_state = match recovered {
            Some(recovered) => BootState::from_recovered(&config, recovered),
            None => BootState::new(&config),
        };
        let BootState { log_position, hard_state, base, entries, .. } = boot_state;
        let mut wal_writes = WalWrites::new(boot_state.wal);
        if boot_state.is_bootstrapping {
            let unwritten = &entries[entries.len() - boot_state.unwritten_count..];
            let state = Some(&hard_state).filter(|state| **state != raftpb::HardState::default());
            wal_writes.start_write(WritePurpose::Bootstrap, unwritten, state, None, effects);
        }
        effects.note(Note::Booted {
            member: config.me.id,
            cluster: config.cluster_id,
            term: hard_state.term,
            last_index: entries.last().map_or(base.0, |entry| entry.index),
            commit: hard_state.commit,
        });

        let setup = RaftSetup {
            id: config.me.id,
            conf_state: log_position.conf_state,
            hard_state,
            entries,
            base,
            applied: log_position.index,
            heartbeat_interval: config.heartbeat_interval,
            election_timeout: config.election_timeout,
            pre_vote: config.pre_vote,
            binds_proposals: config.fast_failover,
            max_message_bytes: config.max_message_bytes,
            max_inflight_messages: config.max_inflight_messages,
            max_uncommitted_bytes: config.max_uncommitted_bytes,
            bugs: config.bugs,
            rng: Rng::from_seed(rng.u64()),
        };
        let mut replica = Replica {
            raft: Raft::new(setup, now),
            state: boot_state.state,
            wal_writes,
            checkpoints: boot_state.checkpoints,
            snapshot_install: SnapshotInstall::default(),
            quota_monitor: QuotaMonitor::new(now),
            memory: MemoryState { is_governed: true, ..MemoryState::default() },
            compactor: Compactor::new(None, now, 0),
            is_bootstrapping: boot_state.is_bootstrapping,
            proposals: Proposals::default(),
            reads: Reads::default(),
            request_ids: IdGenerator::new(config.me.id, &mut rng),
            read_ids: IdGenerator::new(config.me.id, &mut rng),
            lease_ids: IdGenerator::new(config.me.id, &mut rng),
            peers_connected_since: BTreeMap::new(),
            fast_election_until: config
                .advance_first_election
                .then(|| now + config.limits.cluster.first_election_window),
            applied: log_position.index,
            applied_term: log_position.term,
            paused_entry: None,
            leader: None,
            elected_at: None,
            publish_phase: PublishPhase::NotProposed,
            transfer: None,
            reconfig: Reconfig::at_boot(),
            lease_deadlines: None,
            parked_renewals: Vec::new(),
            compaction_waiters: Vec::new(),
            pace: Pace::default(),
            last_turn_writes: WriteStats::default(),
            legacy_pacer: None,
            is_disk_full: false,
            changes: Vec::new(),
            replies: Vec::new(),
            notes: Vec::new(),
            entry_feed: None,
            last_update: None,

            is_dirty: true,
            is_state_replaced: false,
            has_apply_backlog: true,
            is_halted: false,
            is_replaying: true,
            config,
        };
        replica.raft.enable_wal_reads();
        replica.raft.forget_wal_upto(ambiguous_upto);
        replica.raft.record_lost_tail(boot_state.lost_tail_index);
        if log_position.index > 0 {
            effects.push(replica.peers_effect());
            if replica.state.members.is_removed(replica.config.me.id) {
                replica.on_self_removed(None);
            }
        }
        replica
    }

    /// Applies the next committed entries from the WAL, suppressing the notifications already sent before the restart.
    /// Call it until it returns false.
    pub fn replay(&mut self, now: Moment, effects: &mut Effects) -> bool {
        self.state.members.ignores_promotions = true;
        if self.has_apply_backlog {
            self.apply_committed(now, effects);
            self.account_writes();
            // Discard the watch events: there are no watchers during WAL replay.
            self.changes = Vec::new();
            self.raft.evict_replicated(self.config.log_memory_bytes, self.config.snapshot_catchup_entries);
            if let Some(budget) = self.config.memory {
                // Finish compactions now: the records that the previous process had removed may not fit in memory.
                while !self.state.store.compact_step(self.config.compaction_batch) {}
                self.raft.evict_ignoring_inactive_peers(budget.log);
            }
            return true;
        }
        self.raft.edit_entries(copy_payload);
        self.end_replay(now);
        false
    }

    fn end_replay(&mut self, now: Moment) {
        self.is_replaying = false;
        self.state.members.ignores_promotions = false;
        let revision = self.state.store.keyspace().revision();
        self.compactor = Compactor::new(self.config.auto_compaction, now, revision);
        // Reset the counters, so that they exclude the entries replayed from the WAL.
        self.last_turn_writes = WriteStats::default();
        self.state.tally = Arc::default();
        seeded!((), self.config.bugs, AuthNotReplayedEqually = self.state.auth.count_last_change_again());
        seeded!(
            (),
            self.config.bugs,
            LeaseIdOrder = {
                // Seeded bug: lose negative lease IDs, as a scan in unsigned order up to `i64::MAX` would.
                let leases = &mut self.state.leases;
                while let Some(id) = leases.iter().next().map(|(id, _)| *id).filter(|id| *id < 0) {
                    leases.revoke(id);
                }
            }
        );
        seeded!((), self.config.bugs, CompactionForgottenAtRestart = self.state.store.forget_compactions());
    }
}

/// Copies a recovered entry's payload, so that it does not pin the buffer of a whole WAL segment.
pub(super) fn copy_payload(entry: &mut raftpb::Entry) {
    entry.data = entry.data.as_deref().map(Bytes::copy_from_slice);
}

/// The index of the restored snapshot that the log builds on, or 0 if the log alone reproduces the state.
///
/// In a cluster restored from a snapshot, the entries up to this index only add the members and contain none of the
/// snapshot's data. Only later entries may be sent to a joining member.
fn restored_snapshot_index(
    config: &Config,
    log: &wal::ReplayedWal,
    checkpoint: Option<&RestoredState>,
) -> u64 {
    // Bootstrap entries never change keys, so any revision in a checkpoint of the bootstrap term came from a restored
    // snapshot.
    let is_from_snapshot = |restored: &&RestoredState| {
        restored.log_position.term <= wal::BOOTSTRAP_TERM
            && restored.view.keyspace.revision() > FIRST_REVISION
    };
    let snapshot_index = checkpoint.filter(is_from_snapshot).map(|restored| restored.log_position.index);
    let index = log.restored_snapshot.map(|restored| restored.index).max(snapshot_index).unwrap_or(0);
    seeded!(index, config.bugs, RestoredLogIsWhole = 0)
}

/// Selects the entries to keep in memory: all after the state at `start`, and for lagging peers those after
/// `base_index`. Also returns the index and term of the entry preceding them.
fn entries_from_checkpoint(
    start: (u64, u64),
    base_index: u64,
    mut entries: Vec<raftpb::Entry>,
) -> ((u64, u64), Vec<raftpb::Entry>) {
    let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return (start, entries) };
    let first = first.index;
    if last.index < start.0 {
        // The checkpoint covers the whole log, so no entries remain.
        return (start, Vec::new());
    }
    if first > start.0 {
        return (start, entries);
    }
    let base_index = base_index.min(start.0);
    if base_index < first {
        if first == 1 {
            return ((0, 0), entries);
        }
        let base = entries.remove(0);
        return ((base.index, base.term), entries);
    }
    let kept = entries.split_off((base_index - first + 1) as usize);
    (entries.last().map_or(start, |base| (base.index, base.term)), kept)
}
