//! The files of a data directory outside a running member: checkpoints, the folder of the log, and the import of etcd's data.

pub mod files;
pub mod import;
pub mod restored;
pub mod wal_dir;
