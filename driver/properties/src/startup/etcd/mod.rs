//! The files of etcd, generated without the core's writer of backend files, and the checks of their readers.
pub mod backend;
mod bolt;
mod damage;
mod history;
pub mod import;
pub mod large;
mod snap_file;
mod source;
