//! `hashkv`: the hash of a file's keyspace, equal to that of a member with the same data.

use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use clap::Args;

use super::FILES;
use super::lock::lock;
use crate::cli::Exit;
use crate::ctl::print::{Format, Summary};
use crate::data_dir::files;

/// Shows a checksum of the keys and their history in a snapshot or backend file
#[derive(Args, Debug)]
#[command(override_usage = "etcdutl hashkv [options] <file>")]
pub struct HashKvArgs {
    /// Hash up to this revision; 0 means the file's last revision
    #[arg(long, default_value = "0", value_name = "N")]
    rev: i64,
    /// The file to hash
    #[arg(value_name = "FILE")]
    words: Vec<OsString>,
}

impl HashKvArgs {
    pub fn run(self, format: Format, timeout: Duration) -> Result<(), Exit> {
        let [file] = self.words.as_slice() else {
            return Err(Exit::error(format!("accepts 1 arg(s), received {}", self.words.len())));
        };
        let path = Path::new(file);
        // Before the lock, which a running member would never release.
        files::check_content(path).map_err(Exit::error)?;
        let _lock = lock(path, timeout)?;
        let loaded = FILES.load(path).map_err(Exit::error)?;
        let found = loaded.view.keyspace.hash_kv(self.rev).map_err(|error| {
            // etcdutl reads the store directly, whose errors have no prefix.
            Exit::error(error.to_string().trim_start_matches("etcdserver: "))
        })?;
        let summary = Summary {
            header: &["hash", "hash revision", "compact revision"],
            row: vec![
                found.hash.to_string(),
                found.hash_revision.to_string(),
                found.compact_revision.to_string(),
            ],
            json: format!(
                r#"{{"hash":{},"hashRevision":{},"compactRevision":{}}}"#,
                found.hash, found.hash_revision, found.compact_revision
            ),
            fields: vec![
                ("Hash", found.hash.to_string()),
                ("Hash revision", found.hash_revision.to_string()),
                ("Compact revision", found.compact_revision.to_string()),
            ],
        };
        summary.show(format)
    }
}
