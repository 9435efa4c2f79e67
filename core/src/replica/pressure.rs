//! Reports memory and disk demand to the driver's resource governor, and carries out the governor's decisions.
use super::Replica;
use crate::{Moment, Pressure, budget::DiskDemand, store::HeapUsage};
use detcd_proto::etcdserverpb::{AlarmMember, AlarmType};

// Not in `Limits`: an estimate, which is compared with a limit.
/// The size of one lease in a checkpoint's bbolt file, in bytes.
const LEASE_ROW_BYTES: u64 = 48;

/// A member's demand for memory and disk space after a turn. Sizes are in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct ResourceDemand {
    pub heap: HeapUsage,
    pub disk: DiskDemand,
    /// Whether physical compaction has reached the current revision, so freeing more requires a new revision first.
    pub is_fully_compacted: bool,

    /// The number of puts applied since this process started.
    pub puts: u64,
    pub leases: usize,
    /// Whether a NOSPACE alarm is active, and whether it names this member.
    pub has_alarm: bool,
    pub has_own_alarm: bool,
    pub is_learner: bool,
    /// The index of the newest checkpoint; 0 if there is none.
    pub checkpoint_index: u64,

    /// Bytes written to the WAL since this process started, plus the entries queued for it.
    pub wal_bytes: u64,
    /// The size of the log in memory, and of its entries that wait for this member's disk or apply.
    pub log_bytes: u64,
    pub pending_bytes: u64,
    pub applied: u64,
    pub is_leader: bool,
    /// Whether this member leads, and another voter could take over.
    pub has_successor: bool,

    /// No file is purged until the leader has sent the lost entries again.
    pub has_lost_tail: bool,
    /// Whether only the backoff after a failure keeps a checkpoint from starting.
    pub is_backing_off: bool,
}

impl Replica {
    pub fn resource_demand(&self) -> ResourceDemand {
        let (keyspace, leases, me) =
            (self.state.store.keyspace(), self.state.leases.len(), self.config.me.id);
        let has_checkpoint_work = self.applied > self.checkpoints.newest_index();
        ResourceDemand {
            heap: keyspace.heap_usage().with_leases(leases),
            disk: DiskDemand {
                data: keyspace.bytes_total() + leases as u64 * LEASE_ROW_BYTES,
                deletion_bytes: keyspace.deletion_bytes(),
                is_checkpointing: self.checkpoints.is_in_progress(),
                may_checkpoint: has_checkpoint_work && self.checkpoints.is_idle(),
            },
            is_backing_off: has_checkpoint_work && self.checkpoints.retry_deadline().is_some(),
            has_lost_tail: self.raft.has_lost_tail(),
            is_fully_compacted: keyspace.physical_compact_revision() == keyspace.revision(),

            puts: self.state.tally.puts,
            leases,
            has_alarm: self.state.alarms.has_type(AlarmType::Nospace),
            has_own_alarm: self
                .state
                .alarms
                .has(&AlarmMember { member_id: me.0, alarm: AlarmType::Nospace.into() }),
            is_learner: self.state.members.get(me).is_none_or(|me| me.is_learner),
            checkpoint_index: self.checkpoints.newest_index(),

            wal_bytes: self.wal_writes.bytes_written() + self.raft.unwritten_bytes(),
            log_bytes: self.raft.log_bytes(),
            pending_bytes: self.raft.pending_bytes(),
            applied: self.applied().0,
            is_leader: self.raft.is_leader(),
            has_successor: self.raft.transfer_target(|_| true).is_some(),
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
