//! `archive keygen`.
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use chrono::Utc;
use clap::Args;
use detcd_archive_stores::NewKey;
use serde_json::json;

use crate::cli::{Exit, shell_quote, write_out};

/// Creates an encryption key for `etcd --archive-key-file`, as an age identity file
#[derive(Args, Debug)]
pub struct KeygenArgs {
    /// The file to create, or - for standard output; an existing file is never replaced
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Create a hybrid ML-KEM-768 key instead of an X25519 key; it adds 1.5 kB to each object
    #[arg(long)]
    post_quantum: bool,
}

impl KeygenArgs {
    pub fn run(self, is_json: bool) -> Result<(), Exit> {
        let (key, file) = (NewKey::generate(self.post_quantum), self.file.to_string_lossy());
        let (created, public) = (Utc::now().format("%FT%TZ"), &key.public);
        let content = format!("# created: {created}\n# public key: {public}\n{}\n", key.secret());
        if file == "-" {
            return write_out(content.as_bytes());
        }
        let quoted = shell_quote(&file);
        create(&self.file, &content).map_err(|error| {
            Exit::error(match error.kind() {
                ErrorKind::AlreadyExists => {
                    format!("{quoted} exists, and an archive may need it: name a new file")
                }
                _ => format!("cannot write {quoted}: {error}"),
            })
        })?;
        let text = if is_json {
            json!({ "file": file, "publicKey": public }).to_string()
        } else {
            format!(
                "Saved a new key in {quoted}. Public key: {public}\n\
                 Keep a copy outside the cluster: without the key, the archive cannot be restored."
            )
        };
        write_out(format!("{text}\n").as_bytes())
    }
}

fn create(path: &Path, content: &str) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    // A partial file would make the next attempt fail.
    file.write_all(content.as_bytes())
        .and_then(|()| file.sync_all())
        .inspect_err(|_| drop(fs::remove_file(path)))?;
    File::open(path.with_file_name("."))?.sync_all()
}
