//! `etcdctl` and `etcdutl`, compatible with etcd's tools in arguments, output and exit codes.
//!
//! `commands` parses the arguments, each command has a file that makes its requests, [`crate::client`] sends them, and `print`
//! formats the responses.

mod alarm;
mod auth;
mod check;
mod commands;
mod compaction;
mod completion;
mod context;
mod defrag;
mod del;
mod diagnose;
mod downgrade;
mod elect;
mod endpoint;
mod get;
mod globals;
mod http;
mod lease;
mod lock;
mod make_mirror;
mod member;
mod move_leader;
mod options;
mod password;
mod print;
mod put;
mod role;
mod session;
mod snapshot;
mod space;
#[cfg(test)]
mod tests;
mod top;
mod txn;
mod undo;
mod user;
pub mod utl;
mod version;
mod watch;

pub use commands::etcdctl;
