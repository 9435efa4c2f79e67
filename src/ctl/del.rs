//! `del`: deletes a key or a range of keys.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use detcd_proto::etcdserverpb::DeleteRangeRequest;

use super::context::Context;
use super::print::Reply;
use crate::cli::{Exit, error_line};
use crate::client::{KeySpan, Timeout};
use crate::go;

/// Time to interrupt a range deletion without `--range`.
const GRACE: Duration = Duration::from_secs(2);

const AFTER_HELP: &str = "\
Prints the number of deleted keys.

Examples:
  etcdctl del foo
  etcdctl del --prefix /old/ --prev-kv   prints the deleted pairs
  etcdctl del --range a m                keys from a (inclusive) to m (exclusive)
  etcdctl del --prefix \"\"                all keys";

/// Deletes one key, a range or a prefix
#[derive(Args, Clone, Debug)]
#[command(after_help = AFTER_HELP, override_usage = "etcdctl del [options] <key> [range_end]")]
pub struct DelArgs {
    /// The key, and the end of the range (exclusive)
    #[arg(value_name = "KEY")]
    words: Vec<OsString>,
    /// Delete every key that starts with KEY
    #[arg(long)]
    prefix: bool,
    /// Delete KEY and every key that sorts after it
    #[arg(long)]
    from_key: bool,
    /// Also print what was deleted
    #[arg(long)]
    prev_kv: bool,
    /// Confirm that the second argument ends a range, which skips the warning and its pause
    #[arg(long)]
    range: bool,
}

impl DelArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let request = self.request().await?;
        let (mut client, printer) = context.connect(Timeout::Command).await?;
        let response = client.delete_range(request).await?;
        printer.print(Reply::Del(&response))
    }

    /// Builds the request, after a pause if the range may be a mistake. `txn` uses this for its `del` lines.
    pub async fn request(&self) -> Result<DeleteRangeRequest, Exit> {
        let span = self.span()?;
        if self.words.len() > 1 && !self.range {
            let quoted = |bytes: &Bytes| go::quote(bytes);
            error_line!(
                "Warning: Keys between {} and {} will be deleted. Please interrupt the command within next 2 seconds \
                 to cancel. You can provide `--range` flag to avoid the delay.",
                quoted(&span.key),
                quoted(&span.end)
            );
            tokio::time::sleep(GRACE).await;
        }
        Ok(DeleteRangeRequest { key: span.key, range_end: span.end, prev_kv: self.prev_kv })
    }

    fn span(&self) -> Result<KeySpan, Exit> {
        let words: Vec<Bytes> = self.words.iter().map(|word| word.clone().into_vec().into()).collect();
        let (key, end) = match words.as_slice() {
            [key] => (key.clone(), None),
            [key, end] => (key.clone(), Some(end.clone())),
            _ => {
                return Err(Exit::bad_args(
                    "del command needs one argument as key and an optional argument as range_end",
                ));
            }
        };
        if self.prefix && self.from_key {
            return Err(Exit::bad_args(
                "`--prefix` and `--from-key` cannot be set at the same time, choose one",
            ));
        }
        KeySpan::chosen(key, end, self.prefix, self.from_key)
    }
}
