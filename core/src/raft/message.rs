//! Builds and parses Raft messages. Their fields and meanings are etcd's (`raftpb.Message`).
//!
//! | message | from → to | carries |
//! |---|---|---|
//! | MsgPreVote, MsgVote | candidate → voters | `index`, `log_term`: its last entry; `context`: "CampaignTransfer" in a leadership transfer |
//! | MsgPreVoteResp, MsgVoteResp | voter → candidate | `reject`; if set, `commit`, `log_term`: the voter's last committed entry |
//! | MsgApp | leader → member | `index`, `log_term`: the previous entry; `entries`; `commit` |
//! | MsgAppResp | member → leader | `index`: the last durable match; or `reject`, the rejected `index`, `reject_hint` and `log_term`: where to retry |
//! | MsgHeartbeat, its Resp | leader ↔ member | `commit`, capped at the member's acked index; `context`: the ReadIndex round, echoed |
//! | MsgProp | member → leader | `entries` to append; term 0 |
//! | MsgBoundProp | member → a leader that has set `accepts_bound` | `entries` to append in `term`, or never |
//! | MsgReadIndex, its Resp | member ↔ leader | `entries[0].data`: the request's context; `index`: the read index; the request has term 0 |
//! | MsgTransferLeader | member → leader | `from`: the member that wants to lead |
//! | MsgTimeoutNow | leader → transfer target | the order to campaign immediately |
//! | MsgSnap | leader → member | `snapshot.metadata`: index, term and membership; the data is streamed separately |
use crate::MemberId;
use bytes::Bytes;
use detcd_proto::raftpb::{Entry, Message, MessageType};

// Not in `Limits`: larger values are invalid.
/// Messages with a higher term are rejected, so that incrementing the term can never overflow.
pub const TERM_MAX: u64 = u64::MAX / 2;

/// Marks the vote requests of a leadership transfer: voters respond even if they have a live leader.
pub const CAMPAIGN_TRANSFER: &[u8] = b"CampaignTransfer";

/// Marks a pre-vote request that rests on evidence, and not on a timeout.
pub const LEADER_GONE: &[u8] = b"LeaderGone";

pub fn to(kind: MessageType, to: MemberId) -> Message {
    Message { r#type: kind as i32, to: to.0, ..Message::default() }
}

/// Whether this message type is sent between peers, as opposed to being local to a member in etcd.
pub fn is_for_peers(kind: MessageType) -> bool {
    use MessageType as T;
    match kind {
        T::MsgProp
        | T::MsgBoundProp
        | T::MsgApp
        | T::MsgAppResp
        | T::MsgVote
        | T::MsgVoteResp
        | T::MsgSnap
        | T::MsgHeartbeat
        | T::MsgHeartbeatResp
        | T::MsgTransferLeader
        | T::MsgTimeoutNow
        | T::MsgReadIndex
        | T::MsgReadIndexResp
        | T::MsgPreVote
        | T::MsgPreVoteResp => true,
        T::MsgHup
        | T::MsgBeat
        | T::MsgUnreachable
        | T::MsgSnapStatus
        | T::MsgCheckQuorum
        | T::MsgStorageAppend
        | T::MsgStorageAppendResp
        | T::MsgStorageApply
        | T::MsgStorageApplyResp
        | T::MsgForgetLeader => false,
    }
}

pub fn is_transfer_campaign(m: &Message) -> bool {
    m.context.as_ref().is_some_and(|context| context[..] == *CAMPAIGN_TRANSFER)
}

/// The heartbeat context of a ReadIndex round. Unique, because a term has one leader, which numbers its rounds.
pub fn read_round_context(term: u64, round: u64) -> Bytes {
    let mut encoded = [0; 16];
    encoded[..8].copy_from_slice(&term.to_be_bytes());
    encoded[8..].copy_from_slice(&round.to_be_bytes());
    Bytes::copy_from_slice(&encoded)
}

/// Parses the ReadIndex round number from a heartbeat context. `None` if it is malformed or from another term.
pub fn parse_read_round(context: &[u8], term: u64) -> Option<u64> {
    let encoded: &[u8; 16] = context.try_into().ok()?;
    let (context_term, round) = encoded.split_at(8);
    (context_term == term.to_be_bytes())
        .then(|| u64::from_be_bytes(round.try_into().expect("half of sixteen bytes")))
}

/// Wraps `context` in a single entry, as etcd's ReadIndex requests and responses carry it.
pub fn read_index_entries(context: Bytes) -> alloc::vec::Vec<Entry> {
    alloc::vec![Entry { data: Some(context), ..Entry::default() }]
}

pub fn read_context(m: &Message) -> Option<Bytes> {
    m.entries.first().and_then(|entry| entry.data.clone())
}
