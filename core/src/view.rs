//! The committed state as reads, watches and the driver see it: immutable, shared, cheap to clone.
use crate::{Member, MemberId, auth, lease, state::ApplyCounters, store, version::Version};
use alloc::{collections::BTreeSet, string::String, sync::Arc, vec::Vec};
use detcd_proto::{
    etcdserverpb::AlarmMember,
    raftpb::{ConfState, Entry},
};

/// An immutable snapshot of the replicated state. Reads and watches use it without blocking the core.
#[derive(Clone, Debug)]
pub struct View {
    pub keyspace: store::Keyspace,
    pub leases: lease::Table,
    pub auth: auth::Table,
    /// The cluster's members, sorted by id.
    pub members: Arc<Vec<Member>>,
    /// The IDs of removed members, which are never reused.
    pub removed: Arc<BTreeSet<MemberId>>,
    /// The raised alarms, sorted by member, then kind.
    pub alarms: Arc<Vec<AlarmMember>>,
    /// The cluster version as `X.Y.0`, once the leader has set it.
    pub cluster_version: Option<Arc<String>>,
    /// The target of a downgrade, while one is enabled.
    pub downgrade: Option<Arc<String>>,
}

impl View {
    pub fn heap_usage(&self) -> store::HeapUsage {
        self.keyspace.heap_usage().with_leases(self.leases.len())
    }
}

/// This member's Raft role and progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RaftStatus {
    pub leader: Option<MemberId>,
    pub term: u64,
    pub commit: u64,
    pub applied: u64,
    pub is_learner: bool,
    /// Whether this member has published its name and client URLs, and so serves clients.
    pub is_published: bool,
    /// The storage version (the minimum server version that can open the data), if it is above the cluster version.
    pub storage_above_cluster: Option<Version>,
}

/// The index, term and membership at a state's last applied entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogPosition {
    pub index: u64,
    pub term: u64,
    pub conf_state: ConfState,
}

/// A new view, with the changes since the previous view.
#[derive(Clone, Debug)]
pub struct StateUpdate {
    pub view: View,
    /// The changes since the last update, by revision, then sub-revision; none if the state was replaced.
    pub changes: Vec<store::Change>,
    /// The entries that were applied since the last update or snapshot. Empty unless
    /// [`Replica::enable_entry_feed`](crate::Replica::begin_feed) was called.
    pub entries: Vec<Entry>,
    /// Whether a leader's snapshot has replaced the state, so that the individual changes since the previous view are
    /// unknown.
    pub is_from_snapshot: bool,
    pub raft_status: RaftStatus,
    pub log_position: LogPosition,
    /// Metrics counters since this member started.
    pub tally: Arc<ApplyCounters>,
}

impl StateUpdate {
    /// Whether the latest state can serve linearizable reads without a ReadIndex round: `me` is leader and the only
    /// member, and has applied an entry of its term. Another leader would need its vote, and this state would be
    /// replaced before that.
    ///
    /// A learner, or a member that was just removed, may already show committed entries that this state lacks.
    pub fn can_skip_read_index(&self, me: MemberId) -> bool {
        self.raft_status.leader == Some(me)
            && self.raft_status.term == self.log_position.term
            && self.view.members.iter().all(|member| member.id == me)
            && (self.view.removed.is_empty() || self.log_position.index >= self.raft_status.commit)
    }
}

/// A state that was read back from a checkpoint.
#[derive(Clone, Debug)]
pub struct RestoredState {
    pub view: View,
    pub log_position: LogPosition,
    /// The checkpoint's size in bytes.
    pub bytes: u64,
}
