//! The crate's integration tests share one binary, because each additional binary costs a full link.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod client_errors;
mod compaction_cost;
mod one_member;
mod paced;
mod properties;
mod raft_any_message;
mod raft_machine;
mod raft_scripts;
mod raft_sim;
mod raft_slow_disk;
mod replica_checkpoints;
mod replica_first_election;
mod replica_founding;
mod replica_install;
mod replica_large_requests;
mod replica_leases;
mod replica_members;
mod replica_memory;
mod replica_reads;
mod replica_replay;
mod replica_restored;
mod replica_slices;
mod replica_space;
mod replica_upkeep;
mod state_any_entry;
mod state_auth;
