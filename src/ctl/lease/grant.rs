//! `lease grant`.

use std::ffi::OsString;

use clap::Args;

use crate::cli::Exit;
use crate::client::Timeout;
use crate::ctl::context::Context;
use crate::ctl::print::Reply;
use crate::go;

/// Starts a lease and prints its ID
#[derive(Args, Debug)]
#[command(override_usage = "etcdctl lease grant <ttl>", after_help = "Example:\n  etcdctl lease grant 60")]
pub struct GrantArgs {
    /// Time to live in seconds
    #[arg(value_name = "TTL")]
    words: Vec<OsString>,
}

impl GrantArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let [word] = self.words.as_slice() else {
            return Err(Exit::bad_args("lease grant command needs TTL argument"));
        };
        let ttl = go::parse_int(&word.to_string_lossy(), 10)
            .map_err(|error| Exit::bad_args(format!("bad TTL ({error})")))?;
        let (mut client, printer) = context.connect(Timeout::Command).await?;
        let granted = client.lease_grant(ttl).await;
        let response = granted.map_err(|error| Exit::error(format!("failed to grant lease ({error})")))?;
        printer.print(Reply::Grant(&response))
    }
}
