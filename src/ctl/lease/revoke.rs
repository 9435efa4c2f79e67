//! `lease revoke`: revokes a lease, which deletes its keys.

use std::ffi::OsString;

use clap::Args;

use crate::cli::Exit;
use crate::client::Timeout;
use crate::ctl::context::Context;
use crate::ctl::print::Reply;

/// Ends a lease now, and deletes its keys
#[derive(Args, Debug)]
#[command(override_usage = "etcdctl lease revoke <lease id>")]
pub struct RevokeArgs {
    /// The lease's ID in hexadecimal
    #[arg(value_name = "ID")]
    words: Vec<OsString>,
}

impl RevokeArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let [word] = self.words.as_slice() else {
            return Err(Exit::bad_args("lease revoke command needs 1 argument"));
        };
        let id = super::parse_id(word)?;
        let (mut client, printer) = context.connect(Timeout::Command).await?;
        let revoked = client.lease_revoke(id).await;
        let response = revoked.map_err(|error| Exit::error(format!("failed to revoke lease ({error})")))?;
        printer.print(Reply::Revoke { id, response: &response })
    }
}
