//! Traffic with other members above the transport: incoming Raft messages, incarnations and snapshots.
pub mod arrivals;
pub mod incarnations;
pub mod snapshot_transfer;
