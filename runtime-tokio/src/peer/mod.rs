//! The links between members: etcd's peer protocol over HTTP/1.1.
//!
//! | request | client | carries |
//! |---|---|---|
//! | `GET /raft/stream/msgapp/<client>` | every member to every other | MsgApp, from the server to the client |
//! | `GET /raft/stream/message/<client>` | every member to every other | all other messages, from the server to the client |
//! | `POST /raft` | the sender | one message, while the peer has no stream to this member |
//! | `POST /raft/snapshot` | the sender | MsgSnap and the database |
//! | `GET /raft/snapshot/draft/<term>-<index>` | the sender | the checksums of a partly received snapshot |
//! | `POST /raft/snapshot/from/<byte>-<digest>` | the sender | like `POST /raft/snapshot`, with the rest of the database |
//! | `GET /version`, `POST /leases`, `/leases/internal`, `/members/promote/<id>`, `/members/hashkv`, `/downgrade/enabled` | any member | non-Raft requests |
//! | `POST /leases/batch` | a follower | a batch of lease renewals |
//! | `POST /pods` | members with `--pods-file`, and `etcdutl pods` | the status of a pod, a new size, a snapshot to restore |
//! | `GET /members`, `/version` | a member that joins or bootstraps a cluster | the member list, the versions |
//!
//! The `draft`, `from` and `batch` paths are detcd extensions, to which etcd responds with 404. The sender then falls
//! back to sending the whole database, or to one `POST /leases` per renewal.
//!
//! The driver's [`Transport`](detcd_driver::transport::Transport) decides which connection a message takes, and when to
//! dial.
mod accept;
mod body;
mod bootstrap;
mod call;
pub mod client;
mod dial;
mod gate;
mod hashes;
pub mod headers;
mod links;
mod members;
mod placement;
pub mod pods;
mod post;
mod probe;
mod renewals;
mod serve;
mod snapshot_receive;
mod snapshot_send;
mod version;
mod wire;

pub use accept::serve;
pub use bootstrap::{member_list, versions};
pub use client::{DEFAULT_IO_TIMEOUT, Dialer};
pub use gate::{GateOpener, StartupGate, startup_gate};
pub use headers::Identity;
pub use links::Net;
pub use placement::Threads;
pub use serve::PeerHandler;
pub use version::VersionJson;

#[cfg(test)]
mod tests;
