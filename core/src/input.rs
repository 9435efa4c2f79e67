//! The core's inputs: client requests, peer messages, and the results of effects.
use crate::{MemberId, Ticket, view::RestoredState};
use alloc::{boxed::Box, collections::BTreeSet, string::String, vec::Vec};
use detcd_proto::{etcdserverpb::InternalRaftRequest, raftpb};

#[derive(Debug)]
pub enum Input {
    /// A client proposes a request. Exactly one of its fields is set; the core fills in the header's id.
    Propose {
        ticket: Ticket,
        request: Box<InternalRaftRequest>,
    },
    /// A linearizable read barrier. The core replies once the latest state includes every write acknowledged before
    /// this input.
    ReadPoint {
        ticket: Ticket,
    },
    /// Renews a lease. Only the leader can serve this request.
    KeepAlive {
        ticket: Ticket,
        lease: i64,
    },
    /// Requests a lease's remaining TTL, which only the leader knows.
    TimeToLive {
        ticket: Ticket,
        lease: i64,
        keys: bool,
    },
    /// Lists the leases. Only a leader knows which one expires first.
    Leases {
        ticket: Ticket,
    },
    /// An administrative request from the operator or from the process itself.
    Admin {
        ticket: Ticket,
        order: AdminRequest,
    },
    /// A Raft message from a peer.
    Receive {
        from: MemberId,
        message: Box<raftpb::Message>,
    },
    /// A connection to this peer was established.
    Linked {
        peer: MemberId,
    },
    /// The last connection to this peer broke; messages in flight may be lost.
    Lost {
        peer: MemberId,
    },
    /// All connections with this peer have closed, and a new one has failed. Its process is probably gone.
    Gone {
        peer: MemberId,
    },
    /// The callers of these [unsent proposals](crate::Replica::unsent_tickets) have left.
    Withdraw {
        tickets: BTreeSet<Ticket>,
    },
    /// A peer rejects this member because it was removed from the cluster.
    Expelled {
        by: MemberId,
    },
    /// All WAL writes up to and including `upto` are durable.
    Persisted {
        upto: u64,
    },
    /// The result of `Effect::ReadWal`. It is empty if the read has failed.
    WalRead {
        entries: Vec<raftpb::Entry>,
    },
    /// The disk has no space for the WAL write in flight. The write waits, and no part of it is on disk.
    DiskFull,
    /// `Effect::WriteCheckpoint` succeeded: the commit and the `.snap` file are durable. `bytes` is the size of the
    /// state. Only recordings up to layout 8 have `cold`, the number of records that moved to their checkpoint.
    CheckpointDone {
        index: u64,
        bytes: u64,
        cold: Option<usize>,
    },
    /// `Effect::WriteCheckpoint` failed, and left no files behind.
    CheckpointFailed {
        index: u64,
    },
    /// The result of `Effect::Spill`: the number of its records, or `None` if it has failed.
    Spilled {
        cold: Option<usize>,
    },
    /// Up to layout 8: the process has come close to its memory limit, or has recovered from that.
    MemoryTight {
        is_tight: bool,
    },
    /// The result of `Effect::SendCheckpoint`.
    CheckpointSent {
        to: MemberId,
        index: u64,
        shipment: SnapshotSendResult,
    },
    /// The leader's snapshot has been fully received into the temporary file `draft`. The core responds with
    /// `Effect::StageCheckpoint` or `Effect::DropCheckpoint`.
    CheckpointArrived {
        from: MemberId,
        message: Box<raftpb::Message>,
        draft: u64,
    },
    /// The result of `Effect::StageCheckpoint`: the received file is now a durable checkpoint with these contents. With
    /// `None`, it was unusable and has been deleted.
    CheckpointStaged {
        draft: u64,
        restored: Option<Box<RestoredState>>,
    },
    /// Like `CheckpointStaged`, but the new state does not fit in memory alongside the current state. The member
    /// records the checkpoint in the WAL and exits; it loads the checkpoint on restart.
    CheckpointTooLarge {
        draft: u64,
        revision: i64,
    },
    /// The background work of this turn, as the [`Pacer`](crate::Pacer) has decided it.
    Pace(Pace),
    Pressure(Pressure),
}

/// The decisions of the driver's governor in response to memory and disk usage. The first three fields hold until the
/// next `Input::Pressure`; the remaining fields apply to this turn only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pressure {
    /// Memory or disk space is short, so this member must not clear a NOSPACE alarm.
    pub lacks_room: bool,
    /// Up to layout 8: no checkpoint may start.
    pub lacks_checkpoint_room: bool,
    /// Bytes of applied entries to keep in memory for members that lag.
    pub log_bytes: Option<u64>,
    pub raises_alarm: bool,
    pub transfers_leadership: bool,
    /// Start a checkpoint if possible, even during the backoff after a failure.
    pub checkpoint: bool,
    /// Delete all checkpoints but the newest, and the WAL segments that only they need.
    pub drops_older: bool,
    /// With `drops_older`: keep the segments that a peer needs after its snapshot.
    pub spares_wal_for_peers: bool,
    /// In layout 8: send the present state to the peers that wait for a checkpoint.
    pub streams_snapshot: bool,
    /// Close the current WAL segment after the next write.
    pub cuts_segment: bool,
}

/// Background work for one turn. A turn without this input does none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pace {
    /// The number of records that compaction may scan in this turn.
    pub compaction_visits: usize,
    /// Up to layout 8: the number of records to scan while moving values to a file.
    pub relocation_visits: usize,
    /// Publish a new view after the background work, because the previous view pins the old trees in memory.
    pub publishes_relocation: bool,
    /// Start a checkpoint if possible.
    pub checkpoint: bool,
    /// Up to layout 8: start writing a spill file if possible.
    pub spill: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotSendResult {
    /// The peer has the checkpoint, or did not need it.
    Complete,
    Failed,
    /// This member no longer has the snapshot.
    Unreadable,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminRequest {
    /// Transfers leadership to `to`, or to the best-suited member if `to` is `None`.
    TransferLeadership {
        to: Option<MemberId>,
    },
    ChangeMembers(MemberChange),
}

/// A membership change requested by a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// The URLs must have passed [`urls::check`](crate::urls::check).
    Add {
        id: MemberId,
        peer_urls: Vec<String>,
        is_learner: bool,
    },
    Remove(MemberId),
    Update {
        id: MemberId,
        peer_urls: Vec<String>,
    },
    Promote(MemberId),
}
