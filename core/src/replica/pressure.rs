//! Reports memory and disk demand to the driver's resource governor, and carries out the governor's decisions.
use super::{Replica, memory::SpillPhase};
use crate::{
    Moment, Pressure,
    budget::DiskDemand,
    store::{HeapUsage, RelocationTarget},
};
use detcd_proto::etcdserverpb::{AlarmMember, AlarmType};

/// The size of one lease in a checkpoint's bbolt file, in bytes.
const LEASE_ROW_BYTES: u64 = 48;

/// A member's demand for memory and disk space after a turn. Sizes are in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct ResourceDemand {
    pub heap: HeapUsage,
    pub disk: DiskDemand,
    /// Whether physical compaction has reached the current revision, so freeing more requires a new revision first.
    pub is_fully_compacted: bool,
    /// The cumulative bytes of keys and record metadata removed by compactions. Only a checkpoint is certain to free
    /// them.
    pub compacted_metadata_bytes: u64,
    /// The number of puts applied since this process started.
    pub puts: u64,
    pub leases: usize,
    pub has_alarm: bool,
    pub has_peers: bool,
    pub is_learner: bool,
    /// The index of the newest checkpoint; 0 if there is none.
    pub checkpoint_index: u64,
    /// Whether values are still being relocated to the newest checkpoint's mmap.
    pub is_relocating: bool,
    pub is_spilling: bool,
    /// Whether writing the last spill file failed, so that values stay on the heap.
    pub cannot_spill: bool,
    /// Bytes written to the WAL since this process started, plus the entries queued for it.
    pub wal_bytes: u64,
    /// The size of the log in memory, and of its entries that wait for this member's disk or apply.
    pub log_bytes: u64,
    pub pending_bytes: u64,
    pub applied: u64,
    pub is_leader: bool,
    /// Whether this member leads, and another voter could take over.
    pub has_successor: bool,
    /// Whether a peer cannot catch up until this leader writes a checkpoint.
    pub peer_needs_snapshot: bool,
    /// No file is purged until the leader has sent the lost entries again.
    pub has_lost_tail: bool,
    /// Whether only the backoff after a failure keeps a checkpoint from starting.
    pub is_backing_off: bool,
}

impl Replica {
    pub fn resource_demand(&self) -> ResourceDemand {
        let (store, memory, me) = (&self.state.store, &self.memory, self.config.me.id);
        let (keyspace, leases) = (store.keyspace(), self.state.leases.len());
        let is_relocating = store.is_relocating(RelocationTarget::Checkpoint);
        let heap = keyspace.heap_usage().with_leases(leases);
        // After a failed spill, the retry or a restart spills all new values, however far they exceed their budget.
        let new_value_bytes = memory.hot_bytes.min(memory.bytes_since_checkpoint).min(heap.value_bytes);
        let has_checkpoint_work = !is_relocating && self.applied > self.checkpoints.newest_index();
        ResourceDemand {
            heap,
            disk: DiskDemand {
                data: keyspace.bytes_total() + leases as u64 * LEASE_ROW_BYTES,
                deletion_bytes: keyspace.deletion_bytes(),
                spilled_bytes: memory.spilled_bytes,
                pending_spill_bytes: self
                    .config
                    .memory
                    .map_or(0, |budget| memory.hot_bytes.min(2 * budget.hot).max(new_value_bytes)),
                avoidable_spill_bytes: self.config.memory.map_or(0, |_| new_value_bytes),
                is_checkpointing: self.checkpoints.is_in_progress(),
                may_checkpoint: has_checkpoint_work && self.checkpoints.is_idle(),
            },
            is_backing_off: has_checkpoint_work && self.checkpoints.retry_deadline().is_some(),
            has_lost_tail: self.raft.has_lost_tail(),
            is_fully_compacted: keyspace.physical_compact_revision() == keyspace.revision(),
            compacted_metadata_bytes: keyspace.removed_header_bytes(),
            puts: self.state.tally.puts,
            leases,
            has_alarm: self
                .state
                .alarms
                .has(&AlarmMember { member_id: me.0, alarm: AlarmType::Nospace.into() }),
            has_peers: self.state.members.iter().nth(1).is_some(),
            is_learner: self.state.members.get(me).is_none_or(|me| me.is_learner),
            checkpoint_index: self.checkpoints.newest_index(),
            is_relocating,
            is_spilling: matches!(memory.spill, SpillPhase::Writing { .. })
                || store.is_relocating(RelocationTarget::Spill),
            cannot_spill: memory.has_spill_failed,
            wal_bytes: self.wal_writes.bytes_written() + self.raft.unwritten_bytes(),
            log_bytes: self.raft.log_bytes(),
            pending_bytes: self.raft.pending_bytes(),
            applied: self.applied().0,
            is_leader: self.raft.is_leader(),
            has_successor: self.raft.transfer_target(|_| true).is_some(),
            peer_needs_snapshot: self.raft.peer_needs_snapshot(),
        }
    }

    pub(super) fn apply_pressure(&mut self, now: Moment, pressure: Pressure) {
        (self.memory.lacks_room, self.memory.log_bytes_max) = (pressure.lacks_room, pressure.log_bytes);
        self.checkpoints.lacks_disk_space = pressure.lacks_checkpoint_room;
        self.checkpoints.streams_snapshot = pressure.streams_snapshot && self.raft.is_leader();
        if pressure.checkpoint {
            self.pace.checkpoint = true;
            self.checkpoints.end_backoff();
        }
        if pressure.raises_alarm {
            self.raise_no_space(now);
        }
        if pressure.transfers_leadership
            && self.transfer.is_none()
            && let Some(to) =
                self.raft.transfer_target(|voter| self.peers_connected_since.contains_key(&voter))
        {
            // Ignore errors: the governor detects a failed transfer because this member is still the leader.
            self.raft.transfer_leadership(now, Some(to)).ok();
        }
        if pressure.drops_older {
            if !pressure.spares_wal_for_peers {
                self.raft.forget_wal_upto(self.checkpoints.newest_index());
            }
            self.checkpoints.purge_all_but_newest();
        }
        if pressure.cuts_segment {
            self.wal_writes.wal.rotate_after_next_write();
        }
    }
}
