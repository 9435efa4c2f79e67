//! `user`: manages users, their passwords and roles. As in etcdctl, these commands and those of `role` have no timeout.

use std::ffi::OsString;

use clap::{Args, Subcommand};
use detcd_proto::authpb::UserAddOptions;
use detcd_proto::etcdserverpb::{AuthUserAddRequest, AuthUserChangePasswordRequest, ResponseHeader};

use super::context::{Context, Words};
use super::password;
use super::print::{AuthReply, Printer, Reply};
use crate::cli::{Exit, write_out};
use crate::client::Timeout;

/// Manages users, their passwords and their roles
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    Add(AddArgs),
    /// Removes a user's account
    #[command(override_usage = "etcdctl user delete <user>")]
    Delete(Words),
    Get(GetArgs),
    /// Shows the name of every user
    List(Words),
    Passwd(PasswdArgs),
    /// Gives a user the permissions of a role
    #[command(override_usage = "etcdctl user grant-role <user> <role>")]
    GrantRole(Words),
    /// Removes one of a user's roles
    #[command(override_usage = "etcdctl user revoke-role <user> <role>")]
    RevokeRole(Words),
    #[command(external_subcommand)]
    #[expect(dead_code, reason = "clap needs a field for the arguments")]
    Unknown(Vec<OsString>),
}

/// Creates a user without roles
#[derive(Args, Debug)]
#[command(override_usage = "etcdctl user add [options] <user or user:password>")]
pub struct AddArgs {
    #[arg(hide = true)]
    words: Vec<OsString>,
    /// Prompt for the password; false takes it from standard input [default: true]
    #[arg(long, default_value = "true")]
    pub interactive: bool,
    /// Use this password without prompting; it is visible in the process list
    #[arg(long, default_value = "", value_name = "PASSWORD")]
    new_user_password: String,
    /// Allow no password login; a client certificate's common name identifies the user
    #[arg(long)]
    no_password: bool,
}

/// Shows a user's roles
#[derive(Args, Debug)]
#[command(override_usage = "etcdctl user get [options] <user>")]
pub struct GetArgs {
    #[arg(hide = true)]
    words: Vec<OsString>,
    /// Also show what each role may read and write
    #[arg(long)]
    detail: bool,
}

/// Sets a user's password
#[derive(Args, Debug)]
#[command(override_usage = "etcdctl user passwd [options] <user>")]
pub struct PasswdArgs {
    #[arg(hide = true)]
    words: Vec<OsString>,
    /// Prompt for the password; false takes it from standard input [default: true]
    #[arg(long, default_value = "true")]
    interactive: bool,
}

impl UserCommand {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let needs = |what: &str| Exit::bad_args(format!("user {what} as its argument"));
        match self {
            UserCommand::Add(args) => add(context, args).await,
            UserCommand::Delete(args) => {
                let [name] = words(args.words, || needs("delete command requires user name"))?;
                let (mut client, printer) = context.connect(Timeout::None).await?;
                let header = client.user_delete(&name).await?.header;
                done(&printer, header, &format!("User {name} deleted"))
            }
            UserCommand::Get(args) => get(context, args).await,
            UserCommand::List(args) => {
                let [] = words(args.words, || Exit::bad_args("user list command requires no arguments"))?;
                let (mut client, printer) = context.connect(Timeout::None).await?;
                let response = client.user_list().await?;
                printer.print(Reply::Auth(AuthReply::Users(&response)))
            }
            UserCommand::Passwd(args) => {
                let [name] = words(args.words, || needs("passwd command requires user name"))?;
                let password = new_password(&name, args.interactive)?;
                let (mut client, printer) = context.connect(Timeout::None).await?;
                let request = AuthUserChangePasswordRequest { name, password, ..Default::default() };
                let header = client.user_change_password(request).await?.header;
                done(&printer, header, "Password updated")
            }
            UserCommand::GrantRole(args) => {
                let [user, role] =
                    words(args.words, || needs("grant command requires user name and role name"))?;
                let (mut client, printer) = context.connect(Timeout::None).await?;
                let header = client.user_grant_role(&user, &role).await?.header;
                done(&printer, header, &format!("Role {role} is granted to user {user}"))
            }
            UserCommand::RevokeRole(args) => {
                let [user, role] =
                    words(args.words, || needs("revoke-role requires user name and role name"))?;
                let (mut client, printer) = context.connect(Timeout::None).await?;
                let header = client.user_revoke_role(&user, &role).await?.header;
                done(&printer, header, &format!("Role {role} is revoked from user {user}"))
            }
            UserCommand::Unknown(_) => context.show_help("user"),
        }
    }
}

async fn add(context: &Context, args: AddArgs) -> Result<(), Exit> {
    let error = || Exit::bad_args("user add command requires user name as its argument");
    let [word] = words(args.words, error)?;
    let (name, password) = if args.no_password {
        (word, String::new())
    } else if !args.new_user_password.is_empty() {
        (word, args.new_user_password)
    } else {
        match word.split_once(':') {
            Some(("", _)) => return Err(Exit::bad_args("empty user name is not allowed")),
            Some((name, password)) => (name.to_owned(), password.to_owned()),
            None => {
                let password = new_password(&word, args.interactive)?;
                (word, password)
            }
        }
    };
    let (mut client, printer) = context.connect(Timeout::None).await?;
    let options = Some(UserAddOptions { no_password: args.no_password });
    let message = format!("User {name} created");
    let request = AuthUserAddRequest { name, password, options, ..Default::default() };
    let header = client.user_add(request).await?.header;
    done(&printer, header, &message)
}

async fn get(context: &Context, args: GetArgs) -> Result<(), Exit> {
    let error = || Exit::bad_args("user get command requires user name as its argument");
    let [name] = words(args.words, error)?;
    let (mut client, printer) = context.connect(Timeout::None).await?;
    let response = client.user_get(&name).await?;
    if !args.detail {
        return printer.print(Reply::Auth(AuthReply::User { name: &name, response: &response }));
    }
    write_out(format!("User: {name}\n").as_bytes())?;
    for name in &response.roles {
        write_out(b"\n")?;
        let response = client.role_get(name).await?;
        printer.print(Reply::Auth(AuthReply::Role { name, response: &response }))?;
    }
    Ok(())
}

fn new_password(user: &str, interactive: bool) -> Result<String, Exit> {
    if interactive { password::ask_for_new(user) } else { Ok(password::scan()?) }
}

/// Checks the number of arguments.
pub fn words<const N: usize>(
    words: Vec<OsString>,
    error: impl FnOnce() -> Exit,
) -> Result<[String; N], Exit> {
    let words: Vec<String> = words.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    words.try_into().map_err(|_| error())
}

pub fn done(printer: &Printer, header: Option<ResponseHeader>, message: &str) -> Result<(), Exit> {
    printer.print(Reply::Auth(AuthReply::Done { header, message }))
}
