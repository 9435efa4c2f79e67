//! `lease`: grants, renews, lists and revokes leases.

mod grant;
mod keep_alive;

mod revoke;
mod time_to_live;

pub use keep_alive::{PAUSE, keep};

use std::ffi::OsString;

use clap::Subcommand;

use super::context::{Context, Words};
use super::print::Reply;
use crate::cli::Exit;
use crate::client::Timeout;
use crate::go;

/// Manages leases, which delete their keys when they expire
#[derive(Debug, Subcommand)]
pub enum LeaseCommand {
    Grant(grant::GrantArgs),
    Revoke(revoke::RevokeArgs),
    Timetolive(time_to_live::TimeToLiveArgs),
    /// Shows the ID of every lease
    List(Words),
    KeepAlive(keep_alive::KeepAliveArgs),
    #[command(external_subcommand)]
    #[expect(dead_code, reason = "clap needs a field for the arguments")]
    Unknown(Vec<OsString>),
}

impl LeaseCommand {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        match self {
            LeaseCommand::Grant(args) => args.run(context).await,
            LeaseCommand::Revoke(args) => args.run(context).await,
            LeaseCommand::Timetolive(args) => args.run(context).await,
            LeaseCommand::List(_) => list(context).await,
            LeaseCommand::KeepAlive(args) => args.run(context).await,
            LeaseCommand::Unknown(_) => context.show_help("lease"),
        }
    }
}

/// Parses a lease ID in hexadecimal, as etcdctl prints it.
fn parse_id(word: &std::ffi::OsStr) -> Result<i64, Exit> {
    go::parse_int(&word.to_string_lossy(), 16)
        .map_err(|error| Exit::bad_args(format!("bad lease ID arg ({error}), expecting ID in Hex")))
}

async fn list(context: &Context) -> Result<(), Exit> {
    let (mut client, printer) = context.connect(Timeout::None).await?;
    let response = client.lease_leases().await.map_err(Exit::bad_connection)?;
    printer.print(Reply::Leases(&response))
}
