//! `member list`.

use std::ffi::OsString;

use clap::Args;
use detcd_proto::etcdserverpb::MemberListRequest;

use crate::cli::Exit;
use crate::client::Timeout;
use crate::ctl::context::Context;
use crate::ctl::get::parse_consistency;
use crate::ctl::print::Reply;

/// Lists all members in the cluster
///
/// The simple format prints: ID, status, name, peer URLs, client URLs, is learner.
#[derive(Args, Debug)]
pub struct ListArgs {
    /// Linearizable(l) or Serializable(s)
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
