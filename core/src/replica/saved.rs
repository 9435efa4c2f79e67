//! Serializes a replica between two turns, for recordings; see [`crate::saved`].
use super::{OldPacer, Replica, memory::Memory};
use crate::{
    Pace, RaftStatus, Reply, StateUpdate, Ticket,
    raft::Status,
    saved::{Damaged, Reader, Saved, Writer},
    store::Written,
};
use alloc::{boxed::Box, sync::Arc, vec::Vec};
use detcd_proto::{etcdserverpb::CompactionResponse, raftpb::Entry};

impl Saved for Replica {
    fn save(&self, to: &mut Writer<'_>) {
        let Replica {
            config,
            raft,
            state,
            persist,
            checkpoints,
            install,
            space,
            memory,
            compactor,
            is_founding,
            proposals,
            reads,
            request_ids,
            read_ids,
            lease_ids,
            linked,
            first_election,
            applied,
            applied_term,
            leader,
            elected,
            publish,
            transfer,
            reconfig,
            deadlines,
            parked,
            compactions,
            old_pacer,
            is_disk_full,
            // These fields are empty at the end of every turn.
            changes: _,
            replies: _,
            notes: _,
            feed: _,
            // Each turn overwrites these fields before reading them.
            pace: _,
            written: _,
            // A replica is never saved while an entry is partly applied; see `is_entry_partly_applied`.
            paused_entry: _,
            previous_update: _,
            update,
            is_dirty,
            has_jumped,
            is_behind,
            is_halted,
            is_replaying,
        } = self;
        to.field("config", config);
        to.field("raft", raft);
        to.field("state", state);
        to.field("persist", persist);
        to.field("checkpoints", checkpoints);
        to.field("install", install);
        to.field("space", space);
        to.field("compactor", compactor);
        to.field("is_founding", is_founding);
        to.field("proposals", proposals);
        to.field("reads", reads);
        to.field("request_ids", request_ids);
        to.field("read_ids", read_ids);
        to.field("lease_ids", lease_ids);
        to.field("linked", linked);
        to.field("applied", applied);
        to.field("applied_term", applied_term);
        to.field("leader", leader);
        to.field("elected", elected);
        to.field("publish", publish);
        to.field("transfer", transfer);
        to.field("reconfig", reconfig);
        to.field("deadlines", deadlines);
        to.field("parked", parked);
        let compactions = compactions.iter().map(|(bound, ticket, outcome)| match outcome {
            Ok(Reply::Compaction(response)) => (*bound, *ticket, *response),
            _ => unreachable!("only compactions that were applied wait for their records to go"),
        });
        to.field("compactions", &compactions.collect::<Vec<_>>());
        to.field("is_disk_full", is_disk_full);
        to.field("is_dirty", is_dirty);
        to.field("has_jumped", has_jumped);
        to.field("is_behind", is_behind);
        to.field("is_halted", is_halted);
        to.field("is_replaying", is_replaying);
        update.as_ref().map(|update| update.raft_status).save(to);
        to.field("first_election", first_election);
        to.field("memory", memory);
        to.field("old_pacer", old_pacer);
    }

    fn load(from: &mut Reader<'_>) -> Result<Self, Damaged> {
        let mut old = OldPacer::default();
        let mut replica = Replica {
            config: Saved::load(from)?,
            raft: from.after(4..=4, &mut old.awaits_bursts)?,
            state: Saved::load(from)?,
            persist: Saved::load(from)?,
            checkpoints: Saved::load(from)?,
            install: from.after(4..=4, &mut old.log_growth)?,
            space: Saved::load(from)?,
            memory: Memory::default(),
            compactor: Saved::load(from)?,
            is_founding: Saved::load(from)?,
            proposals: Saved::load(from)?,
            reads: Saved::load(from)?,
            request_ids: Saved::load(from)?,
            read_ids: Saved::load(from)?,
            lease_ids: Saved::load(from)?,
            linked: Saved::load(from)?,
            first_election: None,
            applied: Saved::load(from)?,
            applied_term: Saved::load(from)?,
            leader: Saved::load(from)?,
            elected: Saved::load(from)?,
            publish: Saved::load(from)?,
            transfer: Saved::load(from)?,
            reconfig: Saved::load(from)?,
            deadlines: Saved::load(from)?,
            parked: Saved::load(from)?,
            compactions: Vec::<(i64, Ticket, CompactionResponse)>::load(from)?
                .into_iter()
                .map(|(bound, ticket, response)| (bound, ticket, Ok(Reply::Compaction(response))))
                .collect(),
            is_disk_full: from.after(1..=4, &mut old.compaction_due)?,
            is_dirty: Saved::load(from)?,
            has_jumped: Saved::load(from)?,
            is_behind: Saved::load(from)?,
            is_halted: Saved::load(from)?,
            is_replaying: Saved::load(from)?,
            pace: Pace::default(),
            written: Written::default(),
            old_pacer: None,
            paused_entry: None,
            previous_update: None,
            changes: Vec::new(),
            replies: Vec::new(),
            notes: Vec::new(),
            feed: None,
            update: None,
        };
        // Restore the last published Raft status: the next turn compares with it to decide whether to publish.
        if let Some(raft_status) = from.after::<_, Option<RaftStatus>>(2..=4, &mut old.compaction_left)? {
            let now = StateUpdate::clone(&replica.update());
            replica.update = Some(Arc::new(StateUpdate { raft_status, ..now }));
        }
        replica.first_election = from.since(2)?;
        if from.layout() >= 5 {
            (replica.memory, replica.old_pacer) = (Saved::load(from)?, Saved::load(from)?);
        } else {
            (replica.memory, old.slices) = (old.load_memory(from)?, from.since(3)?);
            replica.old_pacer = Some(Box::new(old));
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
    pub fn save_log_end(&self, to: &mut Writer<'_>) {
        self.persist.save_log(to);
    }

    pub fn load_log_end(&mut self, from: &mut Reader<'_>) -> Result<(), Damaged> {
        let replayed = self.persist.written();
        self.persist.log = Saved::load(from)?;
        self.checkpoints.move_log_end(replayed, self.persist.written());
        Ok(())
    }
}
