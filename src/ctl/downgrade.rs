//! `downgrade`: prepares a cluster for members of the previous minor version.

use std::ffi::OsString;

use clap::{Args, Subcommand};
use detcd_proto::etcdserverpb::DowngradeRequest;
use detcd_proto::etcdserverpb::downgrade_request::DowngradeAction;

use super::context::{Context, Words};
use super::print::Reply;
use crate::cli::Exit;
use crate::client::Timeout;

/// Prepares the cluster for the previous minor version
#[derive(Debug, Subcommand)]
pub enum DowngradeCommand {
    Validate(ValidateArgs),
    Enable(EnableArgs),
    /// Calls off a downgrade that `enable` began
    Cancel(Words),
    #[command(external_subcommand)]
    #[expect(dead_code, reason = "clap needs a field for the arguments")]
    Unknown(Vec<OsString>),
}

/// Checks whether `enable` would accept a version, and changes nothing
#[derive(Args, Debug)]
#[command(override_usage = "etcdctl downgrade validate [options] <version>")]
pub struct ValidateArgs {
    /// The version to go back to, such as 3.6
    #[arg(value_name = "VERSION")]
    words: Vec<OsString>,
}

/// Lowers the cluster version, so that members can restart with the older release
#[derive(Args, Debug)]
#[command(override_usage = "etcdctl downgrade enable [options] <version>")]
pub struct EnableArgs {
    /// The version to go back to, such as 3.6
    #[arg(value_name = "VERSION")]
    words: Vec<OsString>,
}

impl DowngradeCommand {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let (action, name, version) = match self {
            DowngradeCommand::Validate(args) => (DowngradeAction::Validate, "validate", target(&args.words)?),
            DowngradeCommand::Enable(args) => (DowngradeAction::Enable, "enable", target(&args.words)?),
            DowngradeCommand::Cancel(_) => (DowngradeAction::Cancel, "cancel", String::new()),
            DowngradeCommand::Unknown(_) => return context.show_help("downgrade"),
        };
        let (mut client, printer) = context.connect(Timeout::Command).await?;
        let request = DowngradeRequest { action: action.into(), version };
        let response = client.downgrade(request).await?;
        printer.print(Reply::Downgrade { action: name, response: &response })
    }
}

fn target(words: &[OsString]) -> Result<String, Exit> {
    match words {
        [] => Err(Exit::bad_args("TARGET_VERSION not provided")),
        [word] if word.is_empty() => Err(Exit::bad_args("target version not provided")),
        [word] => Ok(word.to_string_lossy().into_owned()),
        _ => Err(Exit::bad_args("too many arguments")),
    }
}
