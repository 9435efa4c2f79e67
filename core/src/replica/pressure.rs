//! Reports memory and disk demand to the driver's resource governor, and carries out the governor's decisions.
use super::{Replica, memory::Spill};
use crate::{
    Moment, Pressure,
    budget::DiskDemand,
    store::{Heap, Holder},
};
use detcd_proto::etcdserverpb::{AlarmMember, AlarmType};

/// The size of one lease in a checkpoint's bbolt file, in bytes.
const LEASE_ROW: u64 = 48;

/// A member's demand for memory and disk space after a turn. Sizes are in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    pub heap: Heap,
    pub disk: DiskDemand,
    /// Whether physical compaction has reached the current revision, so freeing more requires a new revision first.
    pub is_fully_compacted: bool,
    /// The cumulative bytes of keys and record metadata removed by compactions. Only a checkpoint is certain to free
    /// them.
    pub removed_heads: u64,
    /// The number of puts applied since this process started.
    pub puts: u64,
    pub leases: usize,
    pub has_alarm: bool,
    pub has_peers: bool,
    pub is_learner: bool,
    /// The index of the newest checkpoint; 0 if there is none.
    pub checkpoint: u64,
    /// Whether values are still being relocated to the newest checkpoint's mmap.
    pub is_relocating: bool,
    pub is_spilling: bool,
    /// Whether writing the last spill file failed, so that values stay on the heap.
    pub cannot_spill: bool,
    /// Bytes written to the WAL since this process started, plus the entries queued for it.
    pub wal_bytes: u64,
}

impl Replica {
    pub fn demand(&self) -> Demand {
        let (store, memory, me) = (&self.state.store, &self.memory, self.config.me.id);
        let (keyspace, leases) = (store.keyspace(), self.state.leases.len());
        let is_relocating = store.is_relocating(Holder::Checkpoint);
        Demand {
            heap: keyspace.heap().with_leases(leases),
            disk: DiskDemand {
                data: keyspace.bytes_total() + leases as u64 * LEASE_ROW,
                deletion: keyspace.deletion_bytes(),
                spilled: memory.spilled,
                unspilled: self.config.memory.map_or(0, |budget| memory.hot.min(2 * budget.hot)),
                is_checkpointing: self.checkpoints.is_under_way(),
                may_checkpoint: !is_relocating
                    && self.checkpoints.is_idle()
                    && self.applied > self.checkpoints.newest(),
            },
            is_fully_compacted: keyspace.compacted_physically() == keyspace.revision(),
            removed_heads: keyspace.removed_head_bytes(),
            puts: self.state.tally.puts,
            leases,
            has_alarm: self
                .state
                .alarms
                .has(&AlarmMember { member_id: me.0, alarm: AlarmType::Nospace.into() }),
            has_peers: self.state.members.iter().nth(1).is_some(),
            is_learner: self.state.members.get(me).is_none_or(|me| me.is_learner),
            checkpoint: self.checkpoints.newest(),
            is_relocating,
            is_spilling: matches!(memory.spill, Spill::Writing { .. }) || store.is_relocating(Holder::Spill),
            cannot_spill: memory.has_failed,
            wal_bytes: self.persist.written() + self.raft.unwritten_bytes(),
        }
    }

    pub(super) fn apply_pressure(&mut self, now: Moment, pressure: Pressure) {
        (self.memory.lacks_room, self.memory.log_bytes) = (pressure.lacks_room, pressure.log_bytes);
        self.checkpoints.lacks_room = pressure.lacks_checkpoint_room;
        self.pace.checkpoint |= pressure.checkpoint;
        if pressure.raises_alarm {
            self.raise_no_space(now);
        }
        if pressure.transfers_leadership
            && self.transfer.is_none()
            && let Some(to) = self.raft.transfer_target(|voter| self.linked.contains_key(&voter))
        {
            // Ignore errors: the governor detects a failed transfer because this member is still the leader.
            self.raft.transfer(now, Some(to)).ok();
        }
        if pressure.drops_older {
            self.checkpoints.drop_older();
        }
        if pressure.cuts_segment {
            self.persist.log.cut_after_next_write();
        }
    }
}
