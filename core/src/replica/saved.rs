//! Serializes a replica between two turns, for recordings; see [`crate::saved`].
use super::{LegacyPacer, Replica, old_spills::MemoryState};
use crate::{
    ClientError, Pace, RaftStatus, Reply, StateUpdate, Ticket,
    raft::Status,
    saved::{Reader, Saved, SavedStateError, Writer},
    store::WriteStats,
};
use alloc::{boxed::Box, sync::Arc, vec::Vec};
use detcd_proto::{etcdserverpb::CompactionResponse, raftpb::Entry};

impl Saved for Replica {
    fn save(&self, to: &mut Writer<'_>) {
        let Replica {
            config,
            raft,
            state,
            wal_writes,
            checkpoints,
            snapshot_install,
            quota_monitor,
            memory,
            compactor,
            is_bootstrapping,
            proposals,
            reads,
            request_ids,
            read_ids,
            lease_ids,
            peers_connected_since,
            fast_election_until,
            applied,
            applied_term,
            leader,
            elected_at,
            publish_phase,
            transfer,
            reconfig,
            lease_deadlines,
            parked_renewals,
            compaction_waiters,
            legacy_pacer,
            is_disk_full,
            // These fields are empty at the end of every turn.
            changes: _,
            replies: _,
            notes: _,
            entry_feed: _,
            // Each turn overwrites these fields before reading them.
            pace: _,
            last_turn_writes: _,
            // A replica is never saved while an entry is partly applied; see `is_entry_partly_applied`.
            paused_entry: _,

            last_update,
            is_dirty,
            is_state_replaced,
            has_apply_backlog,
            is_halted,
            is_replaying,
        } = self;
        to.write_field("config", config);
        to.write_field("raft", raft);
        to.write_field("state", state);
        to.write_field("wal_writes", wal_writes);
        to.write_field("checkpoints", checkpoints);
        to.write_field("snapshot_install", snapshot_install);
        to.write_field("quota_monitor", quota_monitor);
        to.write_field("compactor", compactor);
        to.write_field("is_bootstrapping", is_bootstrapping);
        to.write_field("proposals", proposals);
        to.write_field("reads", reads);
        to.write_field("request_ids", request_ids);
        to.write_field("read_ids", read_ids);
        to.write_field("lease_ids", lease_ids);
        to.write_field("peers_connected_since", peers_connected_since);
        to.write_field("applied", applied);
        to.write_field("applied_term", applied_term);
        to.write_field("leader", leader);
        to.write_field("elected_at", elected_at);
        to.write_field("publish_phase", publish_phase);
        to.write_field("transfer", transfer);
        to.write_field("reconfig", reconfig);
        to.write_field("lease_deadlines", lease_deadlines);
        to.write_field("parked_renewals", parked_renewals);
        let compaction_waiters = compaction_waiters.iter().map(|(bound, ticket, outcome)| match outcome {
            Ok(Reply::Compaction(response)) => (*bound, *ticket, *response),
            // A repeated compaction waits too. It is saved as a response without a header.
            Err(ClientError::Compacted) => (*bound, *ticket, CompactionResponse { header: None }),
            // Not simulated: any other outcome; only a successful or repeated compaction waits.
            _ => unreachable!("only compactions that were applied wait for their records to go"),
        });
        to.write_field("compactions", &compaction_waiters.collect::<Vec<_>>());
        to.write_field("is_disk_full", is_disk_full);
        to.write_field("is_dirty", is_dirty);
        to.write_field("is_state_replaced", is_state_replaced);
        to.write_field("has_apply_backlog", has_apply_backlog);
        to.write_field("is_halted", is_halted);
        to.write_field("is_replaying", is_replaying);
        last_update.as_ref().map(|last_update| last_update.raft_status).save(to);
        to.write_field("fast_election_until", fast_election_until);
        to.write_field("memory", memory);
        to.write_field("legacy_pacer", legacy_pacer);
    }

    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        let mut old = LegacyPacer::default();
        let mut replica = Replica {
            config: Saved::load(from)?,
            raft: from.load_after_removed_field(4..=4, &mut old.waits_for_write_burst_end)?,
            state: Saved::load(from)?,
            wal_writes: Saved::load(from)?,
            checkpoints: Saved::load(from)?,
            snapshot_install: from.load_after_removed_field(4..=4, &mut old.log_growth)?,
            quota_monitor: Saved::load(from)?,
            memory: MemoryState::default(),
            compactor: Saved::load(from)?,
            is_bootstrapping: Saved::load(from)?,
            proposals: Saved::load(from)?,
            reads: Saved::load(from)?,
            request_ids: Saved::load(from)?,
            read_ids: Saved::load(from)?,
            lease_ids: Saved::load(from)?,
            peers_connected_since: Saved::load(from)?,
            fast_election_until: None,
            applied: Saved::load(from)?,
            applied_term: Saved::load(from)?,
            leader: Saved::load(from)?,
            elected_at: Saved::load(from)?,
            publish_phase: Saved::load(from)?,
            transfer: Saved::load(from)?,
            reconfig: Saved::load(from)?,
            lease_deadlines: Saved::load(from)?,
            parked_renewals: Saved::load(from)?,
            compaction_waiters: Vec::<(i64, Ticket, CompactionResponse)>::load(from)?
                .into_iter()
                .map(|(bound, ticket, response)| match response.header {
                    Some(_) => (bound, ticket, Ok(Reply::Compaction(response))),
                    // Not simulated: a state that was saved while a repeated compaction waited.
                    None => (bound, ticket, Err(ClientError::Compacted)),
                })
                .collect(),
            is_disk_full: from.load_after_removed_field(1..=4, &mut old.compaction_due)?,
            is_dirty: Saved::load(from)?,
            is_state_replaced: Saved::load(from)?,
            has_apply_backlog: Saved::load(from)?,
            is_halted: Saved::load(from)?,
            is_replaying: Saved::load(from)?,
            pace: Pace::default(),
            last_turn_writes: WriteStats::default(),
            legacy_pacer: None,
            paused_entry: None,

            changes: Vec::new(),
            replies: Vec::new(),
            notes: Vec::new(),
            entry_feed: None,
            last_update: None,
        };
        // Restore the last published Raft status: the next turn compares with it to decide whether to publish.
        if let Some(raft_status) =
            from.load_after_removed_field::<_, Option<RaftStatus>>(2..=4, &mut old.compaction_visits_left)?
        {
            let now = StateUpdate::clone(&replica.last_update());
            replica.last_update = Some(Arc::new(StateUpdate { raft_status, ..now }));
        }
        replica.fast_election_until = from.load_since_layout(2)?;
        if from.layout() >= 5 {
            (replica.memory, replica.legacy_pacer) = (Saved::load(from)?, Saved::load(from)?);
        } else {
            (replica.memory, old.slice_deadlines) = (old.load_memory(from)?, from.load_since_layout(3)?);
            replica.legacy_pacer = Some(Box::new(old));
        }
        Ok(replica)
    }
}

/// Accessors for replaying and inspecting recordings.
impl Replica {
    pub fn config(&self) -> &crate::Config {
        &self.config
    }

    pub fn status(&self) -> Status {
        self.raft.status()
    }

    /// The entries in memory, ascending by index.
    pub fn entries(&self) -> impl DoubleEndedIterator<Item = &Entry> {
        self.raft.entries()
    }

    /// The log entry at `index`, or `None` if it is not in memory.
    pub fn entry(&self, index: u64) -> Option<&Entry> {
        self.raft.entry(index)
    }

    /// Serializes the WAL's end position. Checksums have a variable encoded length, so a replay with redacted values
    /// cannot compute the position itself.
    pub fn save_wal_end(&self, to: &mut Writer<'_>) {
        self.wal_writes.save_wal_writer(to);
    }

    pub fn load_wal_end(&mut self, from: &mut Reader<'_>) -> Result<(), SavedStateError> {
        let replayed = self.wal_writes.bytes_written();
        self.wal_writes.wal = Saved::load(from)?;
        self.checkpoints.correct_wal_offset(replayed, self.wal_writes.bytes_written());
        Ok(())
    }
}
