//! The effects of the core, which the driver carries out: it starts them in the order given, finishes them in any
//! order, and tells the core the results as inputs.
use crate::{
    ClientError, Member, MemberId, Note, Ticket, View, auth::TokenChange, checkpoint::LogPosition,
    deferred::Deferred, store::Keyspace, view::StateUpdate, wal::SegmentName,
};
use alloc::{boxed::Box, string::String, sync::Arc, vec::Vec};
use bytes::Bytes;
use detcd_proto::{etcdserverpb as pb, raftpb};

#[derive(Clone, Debug)]
pub enum Effect {
    /// Append these bytes to this segment of the log (a new one if it is not the open one) and sync. The next is
    /// emitted after `Input::Persisted { upto }`.
    Persist { segment: SegmentName, upto: u64, bytes: Bytes },
    /// Write a checkpoint of this state in the background. The next is emitted after `Input::CheckpointDone` or
    /// `Input::CheckpointFailed`, and once the log has its mark.
    WriteCheckpoint { view: Box<View>, log_position: Box<LogPosition> },
    /// Write the hot records of this keyspace to a file that need not survive the process, in the background. One at a
    /// time; `Input::Spilled` answers.
    Spill { keyspace: Box<Keyspace> },
    /// Remove the checkpoints with lower indexes than `checkpoints_below`, and the log up to `log_upto` except what a
    /// start behind it needs. Only space is lost if that fails.
    Forget { checkpoints_below: u64, log_upto: u64 },
    /// Send a peer the message with the checkpoint that it names, in the background. `Input::CheckpointSent` answers.
    SendCheckpoint { to: MemberId, message: Box<raftpb::Message> },
    /// Read the draft and make it a durable checkpoint, in the background. One at a time; `Input::CheckpointStaged`
    /// answers.
    StageCheckpoint { draft: u64, snapshot: Box<raftpb::SnapshotMetadata> },
    /// Remove a draft that is not needed.
    DropCheckpoint { draft: u64 },
    /// Send a message to a peer. It may be lost.
    Send { to: MemberId, message: Box<raftpb::Message> },
    /// Add or drop auth tokens. Comes before the state update of the entry.
    Tokens(TokenChange),
    /// The latest state, for reads and watches. Comes before the replies of the same turn.
    Publish(Arc<StateUpdate>),
    /// The result of the request with this ticket.
    Reply { ticket: Ticket, outcome: Outcome },
    /// The peers from now on, without this member, and the removed members, with which no connection is kept.
    Peers { peers: Vec<Member>, removed: Vec<MemberId> },
    /// This member was removed from the cluster. It is to end after a while: other members may need its vote until
    /// they know it too.
    Expelled,
    /// The others know that this member was removed, and need its vote no more: it may end at once.
    Released,
    /// This member cannot go on and must end with this text.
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
    /// One of the three above, with reads that the driver has yet to evaluate.
    Deferred(Box<Deferred>),
    Compaction(pb::CompactionResponse),
    LeaseGrant(pb::LeaseGrantResponse),
    LeaseRevoke(pb::LeaseRevokeResponse),
    Alarm(pb::AlarmResponse),
    KeepAlive(pb::LeaseKeepAliveResponse),
    TimeToLive(pb::LeaseTimeToLiveResponse),
    /// The members after a change of them, ascending by id.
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
    Leases(crate::lease::Ends),
    /// The latest state is now new enough to answer from.
    ReadPoint,
    Done,
}

/// The caller's buffer; the core only appends to it.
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
