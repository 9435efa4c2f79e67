//! `lock`: holds a lock until interrupted, or while a command runs.

use std::ffi::{OsStr, OsString};
use std::io::ErrorKind;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitStatus, Stdio};

use clap::Args;
use detcd_proto::etcdserverpb::{DeleteRangeRequest, RangeRequest};
use detcd_proto::v3lockpb::LockRequest;

use super::context::Context;
use super::globals::Options;
use super::print::Reply;
use super::session::Session;
use crate::cli::Exit;
use crate::go;

const AFTER_HELP: &str = "\
Prints the lock's key once it is acquired, and unlocks on interrupt. A command runs while the lock is held, with \
ETCD_LOCK_KEY and ETCD_LOCK_REV in its environment; etcdctl returns its exit code.

Examples:
  etcdctl lock mylock
  etcdctl lock mylock -- sh -c 'echo $ETCD_LOCK_KEY'";

/// Waits for a distributed lock and holds it, optionally while a command runs
#[derive(Args, Debug)]
#[command(override_usage = "etcdctl lock [options] <lockname> [--] [command [argument…]]", after_help = AFTER_HELP)]
pub struct LockArgs {
    /// The lock's name, and the command to run
    #[arg(value_name = "NAME")]
    words: Vec<OsString>,
    /// TTL of the lock's lease: how long the lock can outlive a killed etcdctl
    #[arg(long, default_value = "10", value_name = "SECONDS")]
    ttl: i64,
}

impl LockArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let Some((name, command)) = self.words.split_first() else {
            return Err(Exit::bad_args("lock takes a lock name argument and an optional command to execute"));
        };
        let Options { settings, printer, .. } = context.options()?;
        // etcdctl's default for an invalid TTL.
        let ttl = if self.ttl > 0 { self.ttl } else { 60 };
        let mut session = Session::open(&settings, ttl, Exit::from).await?;
        let name = name.clone().into_vec();
        let locked = session
            .unless_interrupted(async |client, lease| {
                client.lock(LockRequest { name: name.into(), lease }).await
            })
            .await
            .map_err(Exit::error)?;
        let held = match command.split_first() {
            Some((program, arguments)) => {
                let revision = locked.header.map_or(0, |header| header.revision);
                run(program, arguments, &OsString::from_vec(locked.key.to_vec()), revision).await
            }
            None => {
                let request = RangeRequest { key: locked.key.clone(), ..Default::default() };
                let pair = session.client.range(request).await?;
                if pair.kvs.is_empty() {
                    return Err(Exit::error("lock lost on init"));
                }
                printer.print(Reply::Get(&pair))?;
                if !session.hold().await {
                    return Err(Exit::error("session expired"));
                }
                Ok(())
            }
        };
        let unlock = DeleteRangeRequest { key: locked.key, ..Default::default() };
        let unlocked = session.client.delete_range(unlock).await;
        held?;
        unlocked?;
        Ok(())
    }
}

async fn run(program: &OsStr, arguments: &[OsString], key: &OsStr, revision: i64) -> Result<(), Exit> {
    let mut command = tokio::process::Command::new(program);
    command.args(arguments).env("ETCD_LOCK_KEY", key).env("ETCD_LOCK_REV", revision.to_string());
    match async { crate::process::spawn(command.stdin(Stdio::null()))?.wait().await }.await {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(failed(status)),
        Err(error) => {
            // A path is used as it is; a name is searched in $PATH.
            let is_path = program.as_encoded_bytes().contains(&b'/');
            let quoted = go::quote(&program.to_os_string().into_vec());
            Err(Exit::error(match error.kind() {
                ErrorKind::NotFound if is_path => {
                    format!("fork/exec {}: no such file or directory", program.display())
                }
                ErrorKind::NotFound => format!("exec: {quoted}: executable file not found in $PATH"),
                _ => format!("exec: {quoted}: {error}"),
            }))
        }
    }
}

/// Go's error text, with the command's exit code if it has one.
fn failed(status: ExitStatus) -> Exit {
    match status.code().and_then(|code| u8::try_from(code).ok()) {
        Some(code) => Exit::like(code, format!("exit status {code}")),
        None => Exit::like(u8::MAX, format!("signal: {}", go::signal(status.signal().unwrap_or_default()))),
    }
}
