//! The inputs of the core: requests of clients, messages of peers, and the results of effects.
use crate::{MemberId, Ticket, store::ColdRecords, view::Restored};
use alloc::{boxed::Box, string::String, vec::Vec};
use detcd_proto::{etcdserverpb::InternalRaftRequest, raftpb};

#[derive(Debug)]
pub enum Input {
    /// A client proposes a request. Exactly one of its fields is set; the core fills in the header's id.
    Propose {
        ticket: Ticket,
        request: Box<InternalRaftRequest>,
    },
    /// A client wants to read linearizably: it is answered once the latest state has everything acknowledged before
    /// now.
    ReadPoint {
        ticket: Ticket,
    },
    /// Renews a lease. Only a leader can.
    KeepAlive {
        ticket: Ticket,
        lease: i64,
    },
    /// Asks for a lease's remaining time. Only a leader knows it.
    TimeToLive {
        ticket: Ticket,
        lease: i64,
        keys: bool,
    },
    /// Lists the leases. Only a leader knows which one expires first.
    Leases {
        ticket: Ticket,
    },
    /// A request of the operator or of the process itself.
    Admin {
        ticket: Ticket,
        order: Order,
    },
    /// A message of a peer.
    Receive {
        from: MemberId,
        message: Box<raftpb::Message>,
    },
    /// A connection to this peer was made.
    Linked {
        peer: MemberId,
    },
    /// The last connection to this peer broke; messages under way may be lost.
    Lost {
        peer: MemberId,
    },
    /// A peer rejects this member because it was removed from the cluster.
    Expelled {
        by: MemberId,
    },
    /// Everything up to and including this write survives power loss.
    Persisted {
        upto: u64,
    },
    /// The disk has no space for the write under way. The write waits, and nothing of it is on the disk.
    DiskFull,
    /// The answer to `Effect::WriteCheckpoint`: the checkpoint survives power loss, under the name by which a start
    /// finds it. `bytes`: its size. `cold`: records with their values in the file, or `None` if it cannot be mapped.
    CheckpointDone {
        index: u64,
        bytes: u64,
        cold: Option<ColdRecords>,
    },
    /// The answer to `Effect::WriteCheckpoint`: writing failed, and nothing of the checkpoint is left.
    CheckpointFailed {
        index: u64,
    },
    /// The answer to `Effect::Spill`: records with their values in the file, or `None` if writing or mapping failed.
    Spilled {
        cold: Option<ColdRecords>,
    },
    /// The process has come close to its memory limit, or is no longer.
    MemoryTight {
        is_tight: bool,
    },
    /// The answer to `Effect::SendCheckpoint`.
    CheckpointSent {
        to: MemberId,
        index: u64,
        shipment: Shipment,
    },
    /// A leader's checkpoint has arrived completely, as a draft: a file that is not a checkpoint of this member's
    /// yet. The core answers with `Effect::StageCheckpoint` or `Effect::DropCheckpoint`.
    CheckpointArrived {
        from: MemberId,
        message: Box<raftpb::Message>,
        draft: u64,
    },
    /// The answer to `Effect::StageCheckpoint`: the draft is a durable checkpoint now, with these contents. `None`:
    /// it was unusable and is removed.
    CheckpointStaged {
        draft: u64,
        restored: Option<Box<Restored>>,
    },
    /// Like `CheckpointStaged`, for a state that does not fit into memory beside the present one. The member marks the
    /// checkpoint and halts; its next start loads it.
    CheckpointTooLarge {
        draft: u64,
        revision: i64,
    },
    /// The background work of this turn, as the [`Pacer`](crate::Pacer) has decided it.
    Pace(Pace),
    Pressure(Pressure),
}

/// The decisions of the driver's governor, which follow from the memory and the disk. The first three hold until the next
/// input of this kind; the others are for this turn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pressure {
    /// This member does not clear a NOSPACE alarm.
    pub lacks_room: bool,
    /// No checkpoint may begin: it would fill the disk, and stop the WAL.
    pub lacks_checkpoint_room: bool,
    /// Bytes of applied entries to keep for members that lag. Beyond it, they get a snapshot.
    pub log_bytes: Option<u64>,
    pub raises_alarm: bool,
    pub transfers_leadership: bool,
    /// Begin a checkpoint, if that is possible.
    pub checkpoint: bool,
    /// Remove the checkpoints before the newest, and their WAL.
    pub drops_older: bool,
    /// The next write is the last of its WAL segment.
    pub cuts_segment: bool,
}

/// Background work for one turn. A turn without this input does none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pace {
    /// Records that compactions visit.
    pub compaction_visits: usize,
    /// Records that are visited to move values to a file.
    pub relocation_visits: usize,
    /// Publish the state after the visits: the last view keeps the old trees beside the new trees.
    pub publishes_relocation: bool,
    /// Begin a checkpoint, if that is possible.
    pub checkpoint: bool,
    /// Begin a spill file, if that is possible.
    pub spill: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shipment {
    /// The peer has the checkpoint, or did not need it.
    Complete,
    Failed,
    /// This member cannot read the checkpoint.
    Unreadable,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    /// Transfers the leadership to this member, or to the best suited if `to` is none.
    TransferLeadership {
        to: Option<MemberId>,
    },
    ChangeMembers(MemberChange),
}

/// A membership change that a client asks for.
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
