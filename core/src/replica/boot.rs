//! Starts a member, either by bootstrapping a new cluster or by recovering from its checkpoint and WAL.
use super::{
    Replica,
    checkpoints::Checkpoints,
    compactor::Compactor,
    force,
    ids::Ids,
    install::Install,
    members::Reconfig,
    memory::Memory,
    persist::{Persist, Purpose},
    proposals::Proposals,
    publish::Publish,
    reads::Reads,
    space::Space,
    storage::StorageVersion,
};
use crate::{
    Config, Effects, Moment, Note, Pace, Rng, SeededBug, Span,
    checkpoint::LogPosition,
    raft::{Raft, Setup},
    state::{State, founding_entries},
    store::{ColdRecords, Holder, Keyspace, Written},
    view::Restored,
    wal,
};
use alloc::{collections::BTreeMap, sync::Arc, vec::Vec};
use bytes::Bytes;
use detcd_proto::{etcdserverpb::Metadata, raftpb};

/// The revision of an empty keyspace.
const FIRST_REVISION: i64 = 1;

/// How long after startup new peer connections still shorten the first election timeout, as in etcd. A member that
/// connects later was partitioned.
const FIRST_ELECTION_WINDOW: Span = Span::secs(5);

/// A member's data as read back from its disk.
#[derive(Debug)]
pub struct Recovered {
    /// The checkpoint to start from. If `None`, the WAL must start at index 1 and record no restored snapshot.
    pub checkpoint: Option<Restored>,
    /// The WAL's contents. Must have passed [`wal::Replayed::check`] for a start from `checkpoint`.
    pub log: wal::Replayed,
}

/// The state and the log that a member starts from.
struct Origin {
    state: State,
    log_position: LogPosition,
    checkpoints: Checkpoints,
    log: wal::Writer,
    hard_state: raftpb::HardState,
    /// Index and term of the entry before `entries`.
    base: (u64, u64),
    entries: Vec<raftpb::Entry>,
    /// Whether the WAL must be created, or bootstrap entries written, before this member participates in Raft.
    is_founding: bool,
    /// The number of trailing `entries` that are not durable yet.
    unwritten: usize,
    /// The last index of possibly acked entries that the disk has lost, or 0.
    forgotten: u64,
}

impl Origin {
    /// The initial state of a member without data. A member that joins an existing cluster starts with an empty log.
    fn new(config: &Config) -> Origin {
        let metadata = Metadata { node_id: config.me.id.0, cluster_id: config.cluster_id.0 };
        let entries = founding_entries(&config.bootstrap);
        let commit = entries.len() as u64;
        Origin {
            state: State::new(config),
            log_position: LogPosition::default(),
            checkpoints: Checkpoints::new(None, 0),
            log: wal::Writer::create(&metadata, config.segment_bytes),
            hard_state: raftpb::HardState { term: u64::from(commit > 0), vote: 0, commit },
            base: (0, 0),
            unwritten: entries.len(),
            entries,
            is_founding: true,
            forgotten: 0,
        }
    }

    fn recovered(config: &Config, Recovered { checkpoint, log }: Recovered) -> Origin {
        let metadata = &log.metadata;
        assert_eq!(metadata.node_id, config.me.id.0, "the log is this member's");
        assert_eq!(metadata.cluster_id, config.cluster_id.0, "the log is this cluster's");
        let writer = wal::Writer::resume(&log, config.segment_bytes);
        let newest = checkpoint.as_ref().map(|restored| (restored.log_position.index, restored.bytes));
        let led_from = led_from(config, &log, checkpoint.as_ref());
        let (mut state, log_position, storage) = match checkpoint {
            Some(Restored { view, log_position, .. }) => {
                let state = State::from_view(config, view);
                let storage = StorageVersion::restored(&state);
                (state, log_position, storage)
            }
            None => (State::new(config), LogPosition::default(), StorageVersion::default()),
        };
        state.members.remember_limits(log.learner_limits);
        let (base, entries) = behind((log_position.index, log_position.term), led_from, config, log.entries);
        let behind = entries.iter().filter(|entry| entry.index > log_position.index);
        let read_back = behind.map(|entry| entry.data.as_ref().map_or(0, |data| data.len() as u64)).sum();
        let mut origin = Origin {
            state,
            log_position,
            checkpoints: Checkpoints::new(newest, read_back),
            log: writer,
            hard_state: log.hard_state,
            base,
            entries,
            is_founding: false,
            unwritten: 0,
            forgotten: log.forgotten,
        };
        origin.checkpoints.storage = storage;
        if config.force_new_cluster {
            let members = origin.state.members.clone();
            let (state, entries) = (&mut origin.hard_state, &mut origin.entries);
            origin.unwritten = force::make_sole_member(config, &origin.log_position, members, state, entries);
            origin.is_founding = origin.unwritten > 0;
        }
        origin
    }
}

impl Replica {
    /// Starts from a checkpoint and the WAL, or as a new member if `recovered` is `None`. Applies every entry that is
    /// known to be committed.
    pub fn boot(
        config: Config,
        recovered: Option<Recovered>,
        seed: u64,
        now: Moment,
        effects: &mut Effects,
    ) -> Replica {
        let mut replica = Replica::begin_boot(config, recovered, seed, now, effects);
        while replica.replay(now, effects).is_some() {
            replica.replayed_spill(now, None);
        }
        replica
    }

    /// Like [`Replica::boot`], for a caller that can write spill files. Call [`Replica::replay`] next.
    pub fn begin_boot(
        config: Config,
        recovered: Option<Recovered>,
        seed: u64,
        now: Moment,
        effects: &mut Effects,
    ) -> Replica {
        let mut rng = Rng::from_seed(seed);
        let origin = match recovered {
            Some(recovered) => Origin::recovered(&config, recovered),
            None => Origin::new(&config),
        };
        let Origin { log_position, hard_state, base, entries, .. } = origin;
        let mut persist = Persist::new(origin.log);
        if origin.is_founding {
            let unwritten = &entries[entries.len() - origin.unwritten..];
            let state = Some(&hard_state).filter(|state| **state != raftpb::HardState::default());
            persist.start(Purpose::Founding, unwritten, state, None, effects);
        }
        effects.note(Note::Booted {
            member: config.me.id,
            cluster: config.cluster_id,
            term: hard_state.term,
            last_index: entries.last().map_or(base.0, |entry| entry.index),
            commit: hard_state.commit,
        });
        let newest = (log_position.index > 0).then(|| log_position.metadata());
        let setup = Setup {
            id: config.me.id,
            conf_state: log_position.conf_state,
            hard_state,
            entries,
            base,
            applied: log_position.index,
            heartbeat_interval: config.heartbeat_interval,
            election_timeout: config.election_timeout,
            pre_vote: config.pre_vote,
            max_message_bytes: config.max_message_bytes,
            max_inflight_messages: config.max_inflight_messages,
            max_uncommitted_bytes: config.max_uncommitted_bytes,
            bugs: config.bugs,
            rng: Rng::from_seed(rng.u64()),
        };
        let mut replica = Replica {
            raft: Raft::new(setup, now),
            state: origin.state,
            persist,
            checkpoints: origin.checkpoints,
            install: Install::default(),
            space: Space::new(now),
            memory: Memory { is_governed: true, ..Memory::default() },
            compactor: Compactor::new(None, now, 0),
            is_founding: origin.is_founding,
            proposals: Proposals::default(),
            reads: Reads::default(),
            request_ids: Ids::new(config.me.id, &mut rng),
            read_ids: Ids::new(config.me.id, &mut rng),
            lease_ids: Ids::new(config.me.id, &mut rng),
            linked: BTreeMap::new(),
            first_election: config.advance_first_election.then(|| now + FIRST_ELECTION_WINDOW),
            applied: log_position.index,
            applied_term: log_position.term,
            paused_entry: None,
            leader: None,
            elected: None,
            publish: Publish::Wanted,
            transfer: None,
            reconfig: Reconfig::at_boot(),
            deadlines: None,
            parked: Vec::new(),
            compactions: Vec::new(),
            pace: Pace::default(),
            written: Written::default(),
            old_pacer: None,
            is_disk_full: false,
            changes: Vec::new(),
            replies: Vec::new(),
            notes: Vec::new(),
            feed: None,
            update: None,
            previous_update: None,
            is_dirty: true,
            has_jumped: false,
            is_behind: true,
            is_halted: false,
            is_replaying: true,
            config,
        };
        replica.raft.forgot(origin.forgotten);
        if let Some(newest) = newest {
            replica.raft.has_snapshot(newest);
            effects.push(replica.peers());
            if replica.state.members.is_removed(replica.config.me.id) {
                replica.expelled(None);
            }
        }
        replica
    }

    /// Applies the committed entries from the WAL, suppressing the notifications already sent before the restart.
    ///
    /// Pauses and returns the keyspace when values must move from the heap to a spill file. The caller then calls
    /// [`Replica::finish_replay_spill`], and `replay` again.
    pub fn replay(&mut self, now: Moment, effects: &mut Effects) -> Option<Keyspace> {
        self.state.members.overlooks_promotions = true;
        while self.is_behind {
            self.apply_committed(now, effects);
            self.count_written();
            // Discard the watch events: there are no watchers during WAL replay.
            self.changes = Vec::new();
            self.raft.forget_replicated(self.config.log_memory_bytes, self.config.snapshot_catchup_entries);
            if let Some(budget) = self.config.memory {
                // Finish compactions now: the records that the previous process had removed may not fit in memory.
                while !self.state.store.compact_step(self.config.compaction_batch) {}
                self.raft.forget_for_silent(budget.log);
                if self.is_over_hot_budget() && self.is_spill_idle() {
                    return Some(self.begin_spill());
                }
            }
        }
        self.raft.edit_entries(own_data);
        self.end_replay(now);
        None
    }

    /// Accepts the spill file that [`Replica::replay`] requested. `cold` is `None` if writing it failed.
    pub fn replayed_spill(&mut self, now: Moment, cold: Option<ColdRecords>) {
        self.spilled(now, cold);
        self.state.store.relocate_step(Holder::Spill, usize::MAX, 0);
    }

    fn end_replay(&mut self, now: Moment) {
        self.is_replaying = false;
        self.state.members.overlooks_promotions = false;
        let revision = self.state.store.keyspace().revision();
        self.compactor = Compactor::new(self.config.auto_compaction, now, revision);
        // Reset the counters, so that they exclude the entries replayed from the WAL.
        self.written = Written::default();
        self.state.tally = Arc::default();
        if self.config.bugs.has(SeededBug::AuthNotReplayedEqually) {
            self.state.auth.count_last_change_again();
        }
        if self.config.bugs.has(SeededBug::LeaseIdOrder) {
            // Seeded bug: lose negative lease IDs, as a scan in unsigned order up to `i64::MAX` would.
            let leases = &mut self.state.leases;
            while let Some(id) = leases.iter().next().map(|(id, _)| *id).filter(|id| *id < 0) {
                leases.revoke(id);
            }
        }
        if self.config.bugs.has(SeededBug::CompactionForgottenAtRestart) {
            self.state.store.forget_compactions();
        }
    }
}

/// Copies a recovered entry's payload, so that it does not pin the buffer of a whole WAL segment.
pub(super) fn own_data(entry: &mut raftpb::Entry) {
    entry.data = entry.data.as_deref().map(Bytes::copy_from_slice);
}

/// The index of the restored snapshot that the log builds on, or 0 if the log alone reproduces the state.
///
/// In a cluster restored from a snapshot, the entries up to this index only add the members and contain none of the
/// snapshot's data. Only later entries may be sent to a joining member.
fn led_from(config: &Config, log: &wal::Replayed, checkpoint: Option<&Restored>) -> u64 {
    // Bootstrap entries never change keys, so any revision in a checkpoint of the bootstrap term came from a restored
    // snapshot.
    let is_brought = |restored: &&Restored| {
        restored.log_position.term <= wal::FOUNDING_TERM && restored.view.keyspace.revision() > FIRST_REVISION
    };
    let brought = checkpoint.filter(is_brought).map(|restored| restored.log_position.index);
    let index = log.restored.map(|restored| restored.index).max(brought).unwrap_or(0);
    if config.bugs.has(SeededBug::RestoredLogIsWhole) { 0 } else { index }
}

/// Selects the entries to keep in memory: all after the checkpoint at `start`, plus catch-up entries before it, but
/// none up to `restored_snapshot_index`. Also returns the index and term of the entry preceding them.
fn behind(
    start: (u64, u64),
    led_from: u64,
    config: &Config,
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
    let wanted = start.0.saturating_sub(config.snapshot_catchup_entries).max(led_from.min(start.0));
    if wanted < first {
        if first == 1 {
            return ((0, 0), entries);
        }
        let base = entries.remove(0);
        return ((base.index, base.term), entries);
    }
    let kept = entries.split_off((wanted - first + 1) as usize);
    (entries.last().map_or(start, |base| (base.index, base.term)), kept)
}
