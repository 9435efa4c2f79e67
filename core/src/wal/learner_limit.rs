//! Records the `--max-learners` value under which each learner was added. The flag can differ between members and
//! restarts, and it decides an entry's outcome, which a WAL replay must reproduce.
//!
//! The limit is appended to a hard state, under protobuf tags that Raft does not use and etcd ignores.
use alloc::vec::Vec;
use detcd_proto::{Message, raftpb::HardState};

/// The `--max-learners` value that applied to the entries after the previous limit's, up to index `upto`.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LearnerLimit {
    #[prost(uint64, tag = "1001")]
    pub upto: u64,
    #[prost(uint64, tag = "1002")]
    pub max: u64,
}

/// Encodes a hard state, followed by the learner limit, if any.
pub fn encode(state: &HardState, limit: Option<LearnerLimit>, out: &mut Vec<u8>) {
    state.encode(out).expect("a Vec grows as needed");
    limit.unwrap_or_default().encode(out).expect("a Vec grows as needed");
}

/// Decodes the learner limit that is appended to an encoded hard state, if any.
pub fn decode(state: &[u8]) -> Option<LearnerLimit> {
    LearnerLimit::decode(state).ok().filter(|limit| limit.upto > 0)
}
