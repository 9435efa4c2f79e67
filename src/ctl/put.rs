//! `put`: writes a key.

use std::ffi::OsString;
use std::io::Read as _;
use std::os::unix::ffi::OsStringExt as _;

use clap::Args;
use detcd_proto::etcdserverpb::PutRequest;

use super::context::Context;
use super::print::Reply;
use crate::cli::Exit;
use crate::client::Timeout;
use crate::go;

const AFTER_HELP: &str = "\
Without a value, reads it from standard input, including the last newline:
  etcdctl put config < config.yaml

A value that starts with '-' needs a '--' before it:
  etcdctl put key -- -1

Examples:
  etcdctl put foo bar
  etcdctl put foo bar --lease 694d5765fc71500b    deleted when the lease expires
  etcdctl put foo bar --prev-kv                   prints the previous value
  etcdctl put foo --ignore-value --lease 0        keeps the value, detaches the lease";

/// Sets a key's value
#[derive(Args, Clone, Debug)]
#[command(after_help = AFTER_HELP, override_usage = "etcdctl put [options] <key> [value]")]
pub struct PutArgs {
    /// The key and the value
    #[arg(value_name = "KEY")]
    words: Vec<OsString>,
    /// Delete the key when this lease ends; a hexadecimal ID, or 0 for no lease
    #[arg(long, default_value = "0", value_name = "ID")]
    lease: String,
    /// Also print what was overwritten
    #[arg(long)]
    prev_kv: bool,
    /// Keep the value of an existing key, for example to change only its lease
    #[arg(long)]
    ignore_value: bool,
    /// Keep the lease of an existing key
    #[arg(long)]
    ignore_lease: bool,
}

impl PutArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let request = self.request(|| {
            let mut value = Vec::new();
            std::io::stdin().lock().read_to_end(&mut value).ok()?;
            Some(value)
        })?;
        let (mut client, printer) = context.connect(Timeout::Command).await?;
        let response = client.put(request).await?;
        printer.print(Reply::Put(&response))
    }

    /// Builds the request. `input` provides a missing value. `txn` uses this for its `put` lines.
    pub fn request(&self, input: impl FnOnce() -> Option<Vec<u8>>) -> Result<PutRequest, Exit> {
        const USAGE: &str = "put command needs 1 argument and input from stdin or 2 arguments";
        let Some(key) = self.words.first() else { return Err(Exit::bad_args(USAGE)) };
        if self.ignore_value && self.words.len() > 1 {
            return Err(Exit::bad_args("put command needs only 1 argument when 'ignore-value' is set"));
        }
        let value = match self.words.get(1) {
            _ if self.ignore_value => Vec::new(),
            Some(value) => value.clone().into_vec(),
            None => input().filter(|value| !value.is_empty()).ok_or_else(|| Exit::bad_args(USAGE))?,
        };
        let lease = go::parse_int(&self.lease, 16)
            .map_err(|error| Exit::bad_args(format!("bad lease ID ({error}), expecting ID in Hex")))?;
        Ok(PutRequest {
            key: key.clone().into_vec().into(),
            value: value.into(),
            lease,
            prev_kv: self.prev_kv,
            ignore_value: self.ignore_value,
            ignore_lease: self.ignore_lease,
        })
    }
}
