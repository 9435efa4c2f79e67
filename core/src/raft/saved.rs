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
    id, settings, bugs, rng, ballot, log, commit, lost_tail_index, lost_commit_index, applying_index, is_applying_conf_change, durability,
    membership, role, leader, election_timer_started_at, election_due, flushed_at, needs_flush, newest_snapshot, received_snapshot, outbox, read_states;
    notes, traced_steps
} since 7 { decides_as_layout_7 } since 8 { wal_read } since 10 { binds_proposals });
