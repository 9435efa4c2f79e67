//! `member remove`, `update` and `promote`.

use std::ffi::OsString;

use clap::Args;
use detcd_proto::etcdserverpb::MemberUpdateRequest;

use super::{member_id, peer_urls};
use crate::cli::Exit;
use crate::client::Timeout;
use crate::ctl::context::Context;
use crate::ctl::print::{MemberChange, Reply};

/// Takes a member out of the cluster permanently
#[derive(Args, Debug)]
#[command(override_usage = "etcdctl member remove <member ID>")]
pub struct RemoveArgs {
    /// The member's ID in hexadecimal
    #[arg(value_name = "MEMBER ID")]
    words: Vec<OsString>,
}

/// Changes a member's peer URLs
#[derive(Args, Debug)]
#[command(override_usage = "etcdctl member update <member ID> [options]")]
pub struct UpdateArgs {
    /// Where peers reach the member from now on: URLs, separated by commas
    #[arg(long = "peer-urls", default_value = "")]
    peer_urls: String,
    /// The member's ID in hexadecimal
    #[arg(value_name = "MEMBER ID")]
    words: Vec<OsString>,
}

/// Makes a learner a voter, if it has caught up
#[derive(Args, Debug)]
#[command(override_usage = "etcdctl member promote <member ID>")]
pub struct PromoteArgs {
    /// The member's ID in hexadecimal
    #[arg(value_name = "MEMBER ID")]
    words: Vec<OsString>,
}

impl RemoveArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let id = member_id(&self.words)?;
        let (mut client, printer) = context.connect(Timeout::Command).await?;
        let response = client.member_remove(id).await?;
        let change = MemberChange::Removed;
        printer.print(Reply::MemberChange { change, id, response: &response })
    }
}

impl UpdateArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let id = member_id(&self.words)?;
        let request = MemberUpdateRequest { id, peer_urls: peer_urls(&self.peer_urls)? };
        let (mut client, printer) = context.connect(Timeout::Command).await?;
        let response = client.member_update(request).await?;
        let change = MemberChange::Updated;
        printer.print(Reply::MemberChange { change, id, response: &response })
    }
}

impl PromoteArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let id = member_id(&self.words)?;
        let (mut client, printer) = context.connect(Timeout::Command).await?;
        let response = client.member_promote(id).await?;
        let change = MemberChange::Promoted;
        printer.print(Reply::MemberChange { change, id, response: &response })
    }
}
