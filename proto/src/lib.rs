//! The protobuf messages of etcd's client API, Raft entries, peer protocol and files, with etcd's packages, names and
//! field numbers.
//!
//! The types are generated from `proto/proto/*.proto` by `cargo xtask codegen` and committed. The gRPC
//! services need a runtime and are in `runtime-tokio`. All crates use these types directly, without a translation layer.
//!
//! The proto3 packages omit zero fields. The proto2 ones (`raftpb`, `walpb`, `snappb`
//! and `etcdserverpb::{Metadata, Request}`) write every scalar even when zero, as etcd does; only `Option` fields
//! can be absent. Field names are etcd's in snake case (`memberID` is `member_id`, `peerURLs` is `peer_urls`); JSON
//! names are those of the .proto files.
//!
//! This crate is internal to detcd, and its interface can change.

#![no_std]
#![forbid(unsafe_code)]

pub use prost::Message;

macro_rules! package {
    ($($(#[$doc:meta])* $name:ident = $path:literal;)*) => {$(
        $(#[$doc])*
        #[allow(clippy::all)]
        #[rustfmt::skip]
        pub mod $name {
            include!($path);
        }
    )*};
}

package! {
    /// Users, roles, permissions.
    authpb = "generated/authpb.rs";
    /// The services that only detcd has.
    detcdpb = "generated/detcdpb.rs";
    /// The client API and the content of Raft entries.
    etcdserverpb = "generated/etcdserverpb.rs";
    /// `grpc.health.v1`.
    healthpb = "generated/grpc.health.v1.rs";
    /// Leases as stored.
    leasepb = "generated/leasepb.rs";
    /// Membership changes inside Raft entries.
    membershippb = "generated/membershippb.rs";
    /// Key-value pairs and events.
    mvccpb = "generated/mvccpb.rs";
    /// Raft messages and entries.
    raftpb = "generated/raftpb.rs";
    /// Snapshot files.
    snappb = "generated/snappb.rs";
    /// The election service.
    v3electionpb = "generated/v3electionpb.rs";
    /// The lock service.
    v3lockpb = "generated/v3lockpb.rs";
    /// Write-ahead log records.
    walpb = "generated/walpb.rs";
}
