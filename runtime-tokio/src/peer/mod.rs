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
//! | `GET /version`, `POST /leases`, `/leases/internal`, `/members/promote/<id>`, `/members/hashkv`, `/downgrade/enabled` | any member | requests outside Raft |
//! | `POST /leases/batch` | a follower | many lease renewals |
//! | `GET /members`, `/version` | a member that joins or founds a cluster | the member list, the versions |
//!
//! The two longer snapshot paths are detcd's own: a real etcd answers 404 and gets the whole database. So is
//! `/leases/batch`: after a 404, each renewal is a `POST /leases`.
//!
//! The driver's [`Transport`](detcd_driver::transport::Transport) decides which connection a message takes, and when to dial.
mod accept;
mod body;
mod call;
pub mod client;
mod dial;
mod download;
mod hashes;
pub mod headers;
mod links;
mod members;
mod opening;
mod placement;
mod post;
mod probe;
mod remote;
mod renewals;
mod serve;
mod upload;
mod version;
mod wire;

pub use accept::serve;
pub use client::{Dialer, TIMEOUT};
pub use headers::Identity;
pub use links::Net;
pub use opening::{Opener, Opening, opening};
pub use placement::Threads;
pub use remote::{member_list, versions};
pub use serve::PeerFront;
pub use version::VersionJson;

#[cfg(test)]
mod body_tests;
#[cfg(test)]
mod tests;
