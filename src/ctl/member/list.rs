//! `member list`.

use std::ffi::OsString;

use clap::Args;
use detcd_proto::etcdserverpb::MemberListRequest;

use crate::cli::Exit;
use crate::client::Timeout;
use crate::ctl::context::Context;
use crate::ctl::get::parse_consistency;
use crate::ctl::print::Reply;

/// Shows each member's ID, name and URLs
///
/// Add `-w table` to see the names of the columns.
#[derive(Args, Debug)]
pub struct ListArgs {
    /// l for a linearizable read; s for a serializable read, which needs no quorum but can be stale
    #[arg(long, default_value = "l")]
    consistency: String,
    #[arg(hide = true)]
    words: Vec<OsString>,
}

impl ListArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let serializable = parse_consistency(&self.consistency)?;
        let (mut client, printer) = context.connect(Timeout::Command).await?;
        let response = client.member_list(MemberListRequest { linearizable: !serializable }).await?;
        printer.print(Reply::MemberList(&response))
    }
}
