//! Tests of applications that use etcd, with real members in a simulated world.
//!
//! This crate has the names, options, results and errors of [etcd-client](https://docs.rs/etcd-client) 0.21, and talks
//! to members of detcd, the code that ships, which run beside the application on [madsim](https://docs.rs/madsim).
//! Members crash, connections break, answers get lost, and a seed repeats all of it:
//!
//! ```ignore
//! use detcd_sim_client::{Client, Faults, Simulation};
//!
//! #[test]
//! fn a_counter_counts() {
//!     for simulation in Simulation::seeds(0..50) {
//!         simulation.members(3).faults(Faults::all()).run(|cluster| async move {
//!             let mut client = Client::connect(cluster.endpoints(), None).await.unwrap();
//!             my_application::count_to_ten(&mut client).await;
//!             cluster.heal().await;
//!             let counter = client.get("counter", None).await.unwrap();
//!             assert_eq!(counter.kvs()[0].value(), b"10");
//!         });
//!     }
//! }
//! ```
//!
//! A failed assertion, in any task, reports the seed, the faults before it, the mistakes that the
//! application's requests show, and the command that repeats the run.
//!
//! # Set-up
//!
//! The simulation needs `--cfg madsim`. Only tests set it, since a program that is built with it runs in no real world:
//!
//! ```sh
//! RUSTFLAGS='--cfg madsim' cargo test --target-dir target/sim
//! ```
//!
//! The application uses madsim's time and tasks, by [`madsim`] itself or by `madsim-tokio` in place of tokio.
//! `docs/testing/simulated-applications.md` in the repository has the lines of its `Cargo.toml`.
//!
//! # Differences from etcd-client
//!
//! - A member that a client adds never starts.
//! - TLS and raw channels are missing. URLs are those of the simulation's members.

#[macro_use]
mod macros;

mod auth;
mod channel;
mod client;
mod cluster;
mod election;
mod error;
mod faults;
mod journal;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod members;
mod namespace;
mod network;
mod pipe;
mod simulation;
mod txn;
mod types;
mod watch;
mod witness;

pub use auth::{
    AuthClient, AuthDisableResponse, AuthEnableResponse, AuthenticateResponse, Permission, PermissionType,
    RoleAddResponse, RoleDeleteResponse, RoleGetResponse, RoleGrantPermissionResponse, RoleListResponse,
    RoleRevokePermissionOptions, RoleRevokePermissionResponse, UserAddOptions, UserAddResponse,
    UserChangePasswordResponse, UserDeleteResponse, UserGetResponse, UserGrantRoleResponse, UserListResponse,
    UserRevokeRoleResponse,
};
pub use client::{Client, ConnectOptions};
pub use cluster::Cluster;
pub use election::{
    CampaignResponse, ElectionClient, LeaderKey, LeaderResponse, ObserveStream, ProclaimOptions,
    ProclaimResponse, ResignOptions, ResignResponse,
};
pub use error::Error;
pub use faults::{Fault, Faults};
pub use kv::{
    CompactionOptions, CompactionResponse, DeleteOptions, DeleteResponse, GetOptions, GetResponse,
    GetStreamResponse, KvClient, PutOptions, PutResponse, SortOrder, SortTarget,
};
pub use lease::{
    LeaseClient, LeaseGrantOptions, LeaseGrantResponse, LeaseKeepAliveResponse, LeaseKeepAliveStream,
    LeaseKeeper, LeaseLeasesResponse, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveOptions,
    LeaseTimeToLiveResponse,
};
pub use lock::{LockClient, LockOptions, LockResponse, UnlockResponse};
pub use maintenance::{
    AlarmAction, AlarmMember, AlarmOptions, AlarmResponse, AlarmType, DefragmentResponse, DowngradeInfo,
    DowngradeOptions, DowngradeResponse, HashKvResponse, HashResponse, MaintenanceClient, MoveLeaderResponse,
    SnapshotResponse, SnapshotStreaming, StatusResponse,
};
pub use members::{
    ClusterClient, Member, MemberAddOptions, MemberAddResponse, MemberListResponse, MemberPromoteResponse,
    MemberRemoveResponse, MemberUpdateResponse,
};
pub use namespace::{KvClientPrefix, LeaseClientPrefix};
pub use simulation::{Failure, Simulation};
pub use txn::{Compare, CompareOp, Txn, TxnOp, TxnOpResponse, TxnResponse};
pub use types::{KeyValue, ResponseHeader};
pub use watch::{
    Event, EventType, WatchClient, WatchFilterType, WatchOptions, WatchRequestSender, WatchResponse,
    WatchResponseStream, WatchStream,
};

/// The madsim that runs the members. An application must use the same.
#[cfg(madsim)]
pub use madsim;
