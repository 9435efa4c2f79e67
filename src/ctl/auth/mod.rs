//! `auth`: enables and disables authentication.

mod bootstrap;

use std::ffi::OsString;

use clap::Subcommand;

use super::context::{Context, Words};
use super::print::{AuthReply, Printer, Reply};
use crate::cli::{Exit, write_out};
use crate::client::{CallError, Client, Timeout, error::ROOT_ROLE_MISSING};

/// Controls whether clients must log in
#[derive(Debug, Subcommand)]
pub enum AuthCommand {
    /// Enables authentication; needs a user root, and gives it the role root
    Enable(Words),
    /// Gives every client full access without a login; users and roles are kept
    Disable(Words),
    /// Shows whether authentication is enabled, and the auth revision
    Status(Words),
    Bootstrap(bootstrap::BootstrapArgs),
    #[command(external_subcommand)]
    #[expect(dead_code, reason = "clap needs a field for the arguments")]
    Unknown(Vec<OsString>),
}

impl AuthCommand {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        match self {
            AuthCommand::Enable(args) => {
                let (mut client, _) = open(context, "enable", &args).await?;
                enable(&mut client).await?;
                write_out(b"Authentication Enabled\n")
            }
            AuthCommand::Disable(args) => {
                let (mut client, _) = open(context, "disable", &args).await?;
                client.auth_disable().await?;
                write_out(b"Authentication Disabled\n")
            }
            AuthCommand::Status(args) => {
                let (mut client, printer) = open(context, "status", &args).await?;
                let response = client.auth_status().await?;
                printer.print(Reply::Auth(AuthReply::Status(&response)))
            }
            AuthCommand::Bootstrap(args) => bootstrap::run(context, args).await,
            AuthCommand::Unknown(_) => context.show_help("auth"),
        }
    }
}

async fn open(context: &Context, command: &str, args: &Words) -> Result<(Client, Printer), Exit> {
    if !args.words.is_empty() {
        return Err(Exit::bad_args(format!("auth {command} command does not accept any arguments")));
    }
    context.connect(Timeout::Command).await
}

async fn enable(client: &mut Client) -> Result<(), CallError> {
    loop {
        match client.auth_enable().await {
            Ok(_) => return Ok(()),
            Err(error) if error.is(ROOT_ROLE_MISSING) => {
                client.role_add("root").await?;
                client.user_grant_role("root", "root").await?;
            }
            Err(error) => return Err(error),
        }
    }
}
