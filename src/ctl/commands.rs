//! etcdctl's commands, and its errors for an invalid command line.
//!
//! Parses as etcdctl does: flags anywhere, the last of a repeated flag counts, booleans only with `=`, unique prefixes of
//! command names, `--` ends the flags.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use super::context::{Context, Words};
use super::globals::GlobalArgs;
use super::{
    alarm, auth, check, compaction, completion, defrag, del, diagnose, downgrade, elect, endpoint, get,
    lease, lock, make_mirror, member, move_leader, options, put, role, snapshot, space, top, txn, undo, user,
    version, watch,
};
use crate::cli::{Exit, finish, follow_cobra, names_first, refuse, write_out};

const AFTER_HELP: &str = "\
Global options can be set in the environment: ETCDCTL_ENDPOINTS, ETCDCTL_WRITE_OUT, ETCDCTL_USER and so on.
Setting both an option and its variable is an error.

Unique prefixes of commands are accepted: `etcdctl compact 5`, `etcdctl mem li`.

Exit codes: 0 success, 1 server or command-line error, 2 connection failed, 3 invalid input, 4 unsupported feature,
5 interrupted by the server, 6 I/O error, 128 invalid arguments.

Examples:
  etcdctl put greeting hello
  etcdctl get greeting
  etcdctl get --prefix \"\" --keys-only
  etcdctl watch --prefix greet --rev 1
  etcdctl del greeting";

/// Reads, writes and administers a running detcd or etcd cluster
#[derive(Debug, Parser)]
#[command(name = "etcdctl", disable_version_flag = true, after_help = AFTER_HELP)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    globals: GlobalArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    Get(get::GetArgs),
    Put(put::PutArgs),
    Del(del::DelArgs),
    // The alias keeps the shortest prefix, which `top` would make ambiguous.
    #[command(alias = "t")]
    Txn(txn::TxnArgs),
    Watch(watch::WatchArgs),
    Compaction(compaction::CompactionArgs),
    #[command(subcommand)]
    Lease(lease::LeaseCommand),
    #[command(flatten_help = true)]
    Endpoint(endpoint::EndpointArgs),
    #[command(subcommand)]
    Member(member::MemberCommand),
    #[command(subcommand)]
    Alarm(alarm::AlarmCommand),
    // Likewise for `space`.
    #[command(subcommand, alias = "s")]
    Snapshot(snapshot::SnapshotCommand),
    Defrag(defrag::DefragArgs),
    MoveLeader(move_leader::MoveLeaderArgs),
    #[command(subcommand)]
    Downgrade(downgrade::DowngradeCommand),
    #[command(subcommand)]
    Auth(auth::AuthCommand),
    // Likewise for `undo`.
    #[command(subcommand, alias = "u")]
    User(user::UserCommand),
    #[command(subcommand)]
    Role(role::RoleCommand),
    Lock(lock::LockArgs),
    Elect(elect::ElectArgs),
    MakeMirror(make_mirror::MakeMirrorArgs),
    Space(space::SpaceArgs),
    Top(top::TopArgs),
    Undo(Box<undo::UndoArgs>),
    Diagnose(diagnose::DiagnoseArgs),
    #[command(subcommand)]
    Check(check::CheckCommand),
    Completion(completion::CompletionArgs),
    /// Lists the options that all commands share
    Options(Words),
    /// Shows this program's version and its API version
    Version(Words),
}

/// Runs etcdctl. `args` starts with the program's name.
pub fn etcdctl(args: Vec<OsString>) -> ExitCode {
    if let Some(code) = super::version::flag("etcdctl", &args) {
        return code;
    }
    crate::process::raise_open_files_limit();
    let line = command_line();
    let ordered = names_first(&line, &args);
    let cli = line.clone().try_get_matches_from(ordered).and_then(|matches| {
        let command = matches.subcommand_name().unwrap_or_default().to_owned();
        Ok((Cli::from_arg_matches(&matches)?, command))
    });
    let (cli, command) = match cli {
        Ok(cli) => cli,
        Err(error) => return refuse(line, &error),
    };
    let words = args.into_iter().skip(1).collect();
    let context = Context { globals: cli.globals, words, command, line };
    let Some(command) = cli.command else {
        return finish(write_out(context.line.clone().render_long_help().to_string().as_bytes()));
    };
    // One thread suffices and starts fastest.
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return Exit::from(error).report(),
    };
    let result = runtime.block_on(run(command, &context));
    // A pending read of standard input must not delay the exit.
    runtime.shutdown_background();
    finish(result)
}

async fn run(command: Command, context: &Context) -> Result<(), Exit> {
    match command {
        Command::Get(args) => args.run(context).await,
        Command::Put(args) => args.run(context).await,
        Command::Del(args) => args.run(context).await,
        Command::Txn(args) => args.run(context).await,
        Command::Watch(args) => args.run(context).await,
        Command::Compaction(args) => args.run(context).await,
        Command::Lease(command) => command.run(context).await,
        Command::Endpoint(args) => args.run(context).await,
        Command::Member(command) => command.run(context).await,
        Command::Alarm(command) => command.run(context).await,
        Command::Snapshot(command) => command.run(context).await,
        Command::Defrag(args) => args.run(context).await,
        Command::MoveLeader(args) => args.run(context).await,
        Command::Downgrade(command) => command.run(context).await,
        Command::Auth(command) => command.run(context).await,
        Command::User(command) => command.run(context).await,
        Command::Role(command) => command.run(context).await,
        Command::Lock(args) => args.run(context).await,
        Command::Elect(args) => args.run(context).await,
        Command::MakeMirror(args) => args.run(context).await,
        Command::Space(args) => args.run(context).await,
        Command::Top(args) => args.run(context).await,
        Command::Undo(args) => args.run(context).await,
        Command::Diagnose(args) => args.run(context).await,
        Command::Check(command) => command.run(context).await,
        Command::Completion(args) => args.run(definition()),
        Command::Options(_) => options::run(),
        Command::Version(_) => version::run("etcdctl"),
    }
}

pub fn command_line() -> clap::Command {
    follow_cobra(definition())
}

/// The commands and flags, without the parsing rules of cobra.
pub fn definition() -> clap::Command {
    Cli::command()
}

#[cfg(test)]
mod tests;
