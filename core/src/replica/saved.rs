//! See [`crate::saved`]: a member between two turns.
use super::Replica;
use crate::{
    RaftStatus, Reply, StateUpdate, Ticket,
    raft::Status,
    saved::{Damaged, Reader, Saved, Writer},
};
use alloc::{sync::Arc, vec::Vec};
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
            compaction_due,
            compaction_left,
            is_disk_full,
            // These fields are empty at the end of every turn.
            changes: _,
            replies: _,
            notes: _,
            update,
            is_dirty,
            has_jumped,
            is_behind,
            is_halted,
            is_replaying,
        } = self;
        config.save(to);
        raft.save(to);
        state.save(to);
        persist.save(to);
        checkpoints.save(to);
        install.save(to);
        space.save(to);
        compactor.save(to);
        is_founding.save(to);
        proposals.save(to);
        reads.save(to);
        request_ids.save(to);
        read_ids.save(to);
        lease_ids.save(to);
        linked.save(to);
        applied.save(to);
        applied_term.save(to);
        leader.save(to);
        elected.save(to);
        publish.save(to);
        transfer.save(to);
        reconfig.save(to);
        deadlines.save(to);
        parked.save(to);
        let compactions = compactions.iter().map(|(bound, ticket, outcome)| match outcome {
            Ok(Reply::Compaction(response)) => (*bound, *ticket, *response),
            _ => unreachable!("only compactions that were applied wait for their records to go"),
        });
        compactions.collect::<Vec<_>>().save(to);
        compaction_due.save(to);
        is_disk_full.save(to);
        is_dirty.save(to);
        has_jumped.save(to);
        is_behind.save(to);
        is_halted.save(to);
        is_replaying.save(to);
        compaction_left.save(to);
        update.as_ref().map(|update| update.raft_status).save(to);
        first_election.save(to);
    }

    fn load(from: &mut Reader<'_>) -> Result<Self, Damaged> {
        let mut replica = Replica {
            config: Saved::load(from)?,
            raft: Saved::load(from)?,
            state: Saved::load(from)?,
            persist: Saved::load(from)?,
            checkpoints: Saved::load(from)?,
            install: Saved::load(from)?,
            space: Saved::load(from)?,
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
            compaction_due: Saved::load(from)?,
            is_disk_full: Saved::load(from)?,
            is_dirty: Saved::load(from)?,
            has_jumped: Saved::load(from)?,
            is_behind: Saved::load(from)?,
            is_halted: Saved::load(from)?,
            is_replaying: Saved::load(from)?,
            compaction_left: from.since(2)?,
            changes: Vec::new(),
            replies: Vec::new(),
            notes: Vec::new(),
            update: None,
        };
        // The next turn publishes if its status differs from the last one that was published.
        if let Some(raft_status) = Option::<RaftStatus>::load(from)? {
            let now = StateUpdate::clone(&replica.update());
            replica.update = Some(Arc::new(StateUpdate { raft_status, ..now }));
        }
        replica.first_election = from.since(2)?;
        Ok(replica)
    }
}

/// Access for replays and for the tools that inspect them.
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

    /// `None` if it is not in memory.
    pub fn entry(&self, index: u64) -> Option<&Entry> {
        self.raft.entry(index)
    }

    /// The end of the log on the disk. Checksums of values take more or fewer bytes, so a replay with stand-ins must be
    /// told where it is.
    pub fn save_log_end(&self, to: &mut Writer<'_>) {
        self.persist.save_log(to);
    }

    pub fn load_log_end(&mut self, from: &mut Reader<'_>) -> Result<(), Damaged> {
        self.persist.log = Saved::load(from)?;
        Ok(())
    }
}
