//! `lease list`.

use std::ffi::OsString;

use clap::Args;

use crate::cli::Exit;
use crate::client::Timeout;
use crate::ctl::context::Context;
use crate::ctl::print::Reply;

/// List all active leases
#[derive(Args, Debug)]
pub struct ListArgs {
    #[arg(hide = true)]
    words: Vec<OsString>,
}

pub async fn run(context: &Context) -> Result<(), Exit> {
    let (mut client, printer) = context.connect(Timeout::None).await?;
    let response = client.lease_leases().await.map_err(Exit::bad_connection)?;
    printer.print(Reply::Leases(&response))
}
