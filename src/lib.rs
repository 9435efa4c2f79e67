//! The programs `etcd`, `etcdctl` and `etcdutl`. This library is internal: it serves these programs and their tests.

mod cli;
mod client;
pub mod config;
pub mod ctl;
mod data_dir;
mod discovery;
mod dns;
mod go;
mod logging;
mod old_names;
pub mod process;
mod proxy;
pub mod server;
mod urls;
