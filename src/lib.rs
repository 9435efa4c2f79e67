//! The program `etcd`, and what it shares with `etcdctl` and `etcdutl`. This library is internal.
//!
//! The module `ctl` is compiled with those two programs. As a part of this library, or as a crate, the server would wait
//! for it, and `cargo install detcd` needs all three programs in one package.

pub mod cli;
pub mod client;
pub mod config;
pub mod data_dir;
mod discovery;
pub mod dns;
pub mod go;
pub mod logging;
mod old_names;
pub mod process;
mod proxy;
pub mod server;
pub mod urls;
