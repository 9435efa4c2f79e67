//! The core's outputs. The driver starts effects in the given order, may finish them in any order, and reports their
//! results as inputs.
use crate::{
    ClientError, Member, MemberId, Note, Ticket, View, auth::TokenChange, checkpoint::LogPosition,
    deferred::DeferredReply, raft::WalRead, view::StateUpdate, wal::SegmentName,
};
use alloc::{boxed::Box, string::String, sync::Arc, vec::Vec};
use bytes::Bytes;
use detcd_proto::{etcdserverpb as pb, raftpb};

#[derive(Clone, Debug)]
pub enum Effect {
    /// Append `bytes` to this WAL segment, creating it if it is not the open segment, and fsync. The next `Persist` is
    /// emitted only after `Input::Persisted { upto }`.
    Persist { segment: SegmentName, upto: u64, bytes: Bytes },
    /// Read entries back from the WAL. At most one read is in flight; it completes with `Input::WalRead`.
    ReadWal(WalRead),
    /// Write a checkpoint of this state in the background. The next `WriteCheckpoint` is emitted only after
    /// `Input::CheckpointFailed`, or after `Input::CheckpointDone` once the WAL has recorded the checkpoint.
    WriteCheckpoint { view: Box<View>, log_position: Box<LogPosition> },
    /// Only in the replay of a recording up to layout 8. It completes with `Input::Spilled`.
    Spill { revision: i64 },
    /// Delete the checkpoints below index `checkpoints_below`, and the WAL up to `log_upto`, except what recovery from
    /// that index needs. A failure only wastes disk space.
    Forget { checkpoints_below: u64, log_upto: u64 },
    /// Send a snapshot message and its checkpoint to a peer, in the background. Completes with `Input::CheckpointSent`.
    /// Without a `view`, it is the view of an earlier attempt at the same index.
    SendCheckpoint { to: MemberId, message: Box<raftpb::Message>, view: Option<Box<View>> },
    /// Load the received snapshot file `draft` and make it a durable checkpoint, in the background. At most one is in
    /// flight; it completes with `Input::CheckpointStaged`.
    StageCheckpoint { draft: u64, snapshot: Box<raftpb::SnapshotMetadata> },
    /// Delete a received snapshot file that is not needed.
    DropCheckpoint { draft: u64 },
    /// Send a message to a peer. It may be lost.
    Send { to: MemberId, message: Box<raftpb::Message> },
    /// Add or invalidate auth tokens. Emitted before the `Publish` of the entry that caused the change.
    Tokens(TokenChange),
    /// Publish the latest state for reads and watches. Emitted before the replies of the same turn.
    Publish(Arc<StateUpdate>),
    /// The result of the request with this ticket.
    Reply { ticket: Ticket, outcome: Outcome },
    /// Replace the set of peers, which excludes this member. No connection is kept to `removed` members.
    Peers { peers: Vec<Member>, removed: Vec<MemberId> },
    /// This member was removed from the cluster, and should exit after a grace period: peers may need its vote until
    /// they learn of the removal.
    Expelled,
    /// The peers know that this member was removed and no longer need its vote, so it may exit immediately.
    Released,
    /// A fatal error: this member must exit with this message.
    Halt { why: String },
    /// An event for the operator's log.
    Note(Note),
}

pub type Outcome = Result<Reply, ClientError>;

/// A response with its header filled in.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    Put(pb::PutResponse),
    DeleteRange(pb::DeleteRangeResponse),
    Txn(pb::TxnResponse),
    /// A put, delete or transaction response with reads that the driver has yet to evaluate.
    Deferred(Box<DeferredReply>),
    Compaction(pb::CompactionResponse),
    LeaseGrant(pb::LeaseGrantResponse),
    LeaseRevoke(pb::LeaseRevokeResponse),
    Alarm(pb::AlarmResponse),
    KeepAlive(pb::LeaseKeepAliveResponse),
    TimeToLive(pb::LeaseTimeToLiveResponse),
    /// The members after a membership change, sorted by id.
    Members(Arc<Vec<Member>>),
    AuthEnable(pb::AuthEnableResponse),
    AuthDisable(pb::AuthDisableResponse),
    AuthStatus(pb::AuthStatusResponse),
    Authenticate(pb::AuthenticateResponse),
    UserAdd(pb::AuthUserAddResponse),
    UserGet(pb::AuthUserGetResponse),
    UserList(pb::AuthUserListResponse),
    UserDelete(pb::AuthUserDeleteResponse),
    UserChangePassword(pb::AuthUserChangePasswordResponse),
    UserGrantRole(pb::AuthUserGrantRoleResponse),
    UserRevokeRole(pb::AuthUserRevokeRoleResponse),
    RoleAdd(pb::AuthRoleAddResponse),
    RoleGet(pb::AuthRoleGetResponse),
    RoleList(pb::AuthRoleListResponse),
    RoleDelete(pb::AuthRoleDeleteResponse),
    RoleGrantPermission(pb::AuthRoleGrantPermissionResponse),
    RoleRevokePermission(pb::AuthRoleRevokePermissionResponse),
    /// All leases with their deadlines.
    Leases(crate::lease::ExpiryTimes),
    /// The latest published state is now recent enough to serve the linearizable read.
    ReadPoint,
    Done,
}

/// A buffer of effects, owned by the caller. The core only appends to it.
#[derive(Debug, Default)]
pub struct Effects(Vec<Effect>);

impl Effects {
    pub fn push(&mut self, effect: Effect) {
        self.0.push(effect);
    }
    pub fn reply(&mut self, ticket: Ticket, outcome: Outcome) {
        self.0.push(Effect::Reply { ticket, outcome });
    }
    pub fn note(&mut self, note: Note) {
        self.0.push(Effect::Note(note));
    }
    pub fn drain(&mut self) -> impl Iterator<Item = Effect> + '_ {
        self.0.drain(..)
    }
    pub fn iter(&self) -> impl Iterator<Item = &Effect> {
        self.0.iter()
    }
    pub fn len(&self) -> usize {
        self.0.len()
    }
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
