//! The files of a data directory: the WAL, the backend and the `.snap` files, and recovery from them.

pub mod backend;
mod backend_recovery;
mod backend_rows;
pub mod backend_writer;
pub mod checkpoint_files;
mod page_file;
pub mod recovery;
pub mod recovery_errors;
mod wal_files;
pub mod wal_reader;
pub mod wal_writer;
