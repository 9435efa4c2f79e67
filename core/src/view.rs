//! The committed state as reads, watches and the driver see it: immutable, shared, cheap to clone.
use crate::{Member, MemberId, auth, lease, state::Tally, store, version::Version};
use alloc::{collections::BTreeSet, string::String, sync::Arc, vec::Vec};
use detcd_proto::{
    etcdserverpb::AlarmMember,
    raftpb::{ConfState, Entry},
};

/// One frozen state of the cluster's data. Reads and watches work on it and never make the core wait.
#[derive(Clone, Debug)]
pub struct View {
    pub keyspace: store::Keyspace,
    pub leases: lease::Table,
    pub auth: auth::Table,
    /// The cluster's members, sorted by id.
    pub members: Arc<Vec<Member>>,
    /// Ids of removed members, which never come back.
    pub removed: Arc<BTreeSet<MemberId>>,
    /// The raised alarms, sorted by member, then kind.
    pub alarms: Arc<Vec<AlarmMember>>,
    /// `X.Y.0`, once the leader has set it.
    pub cluster_version: Option<Arc<String>>,
    /// The target of a downgrade, while one is enabled.
    pub downgrade: Option<Arc<String>>,
}

impl View {
    pub fn heap(&self) -> store::Heap {
        self.keyspace.heap().with_leases(self.leases.len())
    }
}

/// This member's place in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RaftStatus {
    pub leader: Option<MemberId>,
    pub term: u64,
    pub commit: u64,
    pub applied: u64,
    pub is_learner: bool,
    /// This member has published its name and client URLs, and serves.
    pub is_published: bool,
    /// The version that a server needs to start on the stored data, if it is above the cluster's.
    pub storage_above_cluster: Option<Version>,
}

/// The place in the log that a state belongs to: that of the last entry applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogPosition {
    pub index: u64,
    pub term: u64,
    pub conf_state: ConfState,
}

/// A view, and the changes since the one before it.
#[derive(Clone, Debug)]
pub struct StateUpdate {
    pub view: View,
    /// The changes since the last update, by revision, then sub-revision; none if the state was replaced.
    pub changes: Vec<store::Change>,
    /// The entries that were applied since the last update or snapshot. Empty unless
    /// [`Replica::begin_feed`](crate::Replica::begin_feed) was called.
    pub entries: Vec<Entry>,
    /// A leader's snapshot has replaced the state: the changes since the view before are not known one by one.
    pub is_jump: bool,
    pub raft_status: RaftStatus,
    pub log_position: LogPosition,
    /// Counts since this member started.
    pub tally: Arc<Tally>,
}

impl StateUpdate {
    /// Whether the latest state answers linearizable reads without a ReadIndex round: `me` leads as the only voter, and has
    /// applied an entry of its term. Others could only lead with its vote, and this state would be replaced before that.
    pub fn is_linearizable_alone(&self, me: MemberId) -> bool {
        self.raft_status.leader == Some(me)
            && self.raft_status.term == self.log_position.term
            && self.view.members.iter().all(|member| member.is_learner != (member.id == me))
    }
}

/// A state that was read back from a checkpoint.
#[derive(Clone, Debug)]
pub struct Restored {
    pub view: View,
    pub log_position: LogPosition,
    /// The size of the checkpoint.
    pub bytes: u64,
}
