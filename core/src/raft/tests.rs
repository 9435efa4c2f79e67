//! Unit tests of Raft's components. The integration tests are in `tests/it/raft_scripts` and `tests/it/raft_sim`.
mod log;
mod membership;
mod progress;
mod quorum;
