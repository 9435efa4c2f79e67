//! Serializes Raft's state for recordings; see [`crate::saved`]. Notes and traced steps are omitted, because they are
//! drained after every turn.
use super::{Raft, Role, Settings};
use crate::saved::saved;

saved!(struct Settings { heartbeat_interval, election_timeout, pre_vote, limits, max_uncommitted_bytes });
saved!(enum Role {
    0 Follower { 0: follower }
    1 PreCandidate { 0: candidate }
    2 Candidate { 0: candidate }
    3 Leader { 0: leader }
});
saved!(struct Raft {
    id, settings, bugs, rng, ballot, log, commit, lost, lost_commit, applying, conf_change_open, durability,
    membership, role, leader, heard, election_due, settled, unsettled, newest_snapshot, offer, outbox, reads;
    notes, steps
});
