//! The files of a data directory: the WAL, checkpoints and spill files, and recovery from them.
pub mod backend_file;
pub mod checkpoint_files;
pub mod checkpoint_writer;
pub mod image;
pub mod recovery;
pub mod recovery_errors;
pub mod spill_writer;
mod wal_files;
pub mod wal_reader;
pub mod wal_writer;
