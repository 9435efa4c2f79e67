//! `compaction`: discards old revisions.

use std::ffi::OsString;

use clap::Args;
use detcd_proto::etcdserverpb::CompactionRequest;

use super::context::Context;
use crate::cli::{Exit, write_out};
use crate::client::Timeout;
use crate::go;

const AFTER_HELP: &str = "\
Keys keep their value at the revision. Earlier revisions can no longer be read or watched.

Examples:
  etcdctl compact 1000
  etcdctl compaction --physical 1000   returns when the old revisions are removed";

/// Discards the history before a revision, to free space
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP, override_usage = "etcdctl compaction [options] <revision>")]
pub struct CompactionArgs {
    /// The oldest revision to keep
    #[arg(value_name = "REVISION")]
    words: Vec<OsString>,
    /// Wait until the old revisions are physically removed
    #[arg(long)]
    physical: bool,
}

impl CompactionArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let [word] = self.words.as_slice() else {
            return Err(Exit::bad_args("compaction command needs 1 argument"));
        };
        let revision = go::parse_int(&word.to_string_lossy(), 10).map_err(Exit::error)?;
        let (mut client, _) = context.connect(Timeout::Command).await?;
        client.compact(CompactionRequest { revision, physical: self.physical }).await?;
        write_out(format!("compacted revision {revision}\n").as_bytes())
    }
}
