//! `snapshot status`.

use std::ffi::OsString;
use std::fs;
use std::path::Path;

use clap::{Args, Subcommand};

use super::{FILES, restore};
use crate::cli::Exit;
use crate::ctl::print::{Format, Summary};
use crate::data_dir::files;
use crate::go::{format_path_error, human_size};

/// Inspects and restores the files of `etcdctl snapshot save`
#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    Status(StatusArgs),
    Restore(restore::RestoreArgs),
}

/// Checks a snapshot file, and shows its hash, revision, key count and size
#[derive(Args, Debug)]
#[command(override_usage = "etcdutl snapshot status [options] <file>")]
pub struct StatusArgs {
    /// The snapshot file to read
    #[arg(value_name = "FILE")]
    words: Vec<OsString>,
}

impl SnapshotCommand {
    pub fn run(self, format: Format) -> Result<(), Exit> {
        match self {
            SnapshotCommand::Status(args) => args.run(format),
            SnapshotCommand::Restore(args) => args.run(),
        }
    }
}

impl StatusArgs {
    fn run(self, format: Format) -> Result<(), Exit> {
        let [file] = self.words.as_slice() else {
            return Err(Exit::bad_args("snapshot status requires exactly one argument"));
        };
        let path = Path::new(file);
        fs::metadata(path).map_err(|error| Exit::error(format_path_error("stat", path, &error)))?;
        files::check_content(path).map_err(Exit::error)?;
        let found = FILES.inspect(path).map_err(|why| {
            Exit::error(format!("snapshot file integrity check failed. 1 errors found.\n{why}"))
        })?;
        let found = found.map_err(Exit::error)?;
        files::check_end(path).map_err(Exit::error)?;
        let (hash, revision, size) = (found.hash, found.revision, found.size);
        let keys = found.loaded.view.keyspace.len();
        let version = found.loaded.storage_version.unwrap_or_default();
        let summary = Summary {
            header: &["hash", "revision", "total keys", "total size", "version"],
            row: vec![
                format!("{hash:x}"),
                revision.to_string(),
                keys.to_string(),
                human_size(size),
                version.clone(),
            ],
            json: format!(
                r#"{{"hash":{hash},"revision":{revision},"totalKey":{keys},"totalSize":{size},"version":{}}}"#,
                serde_json::Value::from(version.as_str())
            ),
            fields: vec![
                ("Hash", hash.to_string()),
                ("Revision", revision.to_string()),
                ("Keys", keys.to_string()),
                ("Size", size.to_string()),
                ("Version", version),
            ],
        };
        summary.show(format)
    }
}
