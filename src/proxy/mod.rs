//! `etcd gateway` and `etcd grpc-proxy`.
//!
//! The gateway forwards bytes. The gRPC proxy has etcd's services: `service` answers each call, from `kv`, `watch`, `lease`
//! or `members`, or lets `upstream` pass it on. Connections are accepted as by a member.
mod cache;
mod caller;
mod endpoints;
mod gateway;
mod grpc_proxy;
mod keyspace;
mod kv;
mod lease;
mod link;
mod members;
mod namespace;
mod pages;
mod path;
mod service;
mod upstream;
mod watch;

use crate::{
    cli::{Exit, finish, follow_cobra, names_first, refuse},
    logging,
};
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use detcd_runtime_tokio::{
    process::arguments::arguments,
    transport::socket::{self, SocketOptions},
};
use std::{ffi::OsString, net::TcpListener, process::ExitCode};
use tokio::task::AbortHandle;

/// Runs a proxy in front of a cluster
#[derive(Debug, Parser)]
#[command(name = "etcd", disable_version_flag = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// A TCP proxy that gives clients one address for all members
    #[command(subcommand)]
    Gateway(Gateway),
    /// A gRPC proxy that shares watches and caches serializable reads
    #[command(subcommand)]
    GrpcProxy(GrpcProxy),
}

#[derive(Debug, Subcommand)]
enum Gateway {
    /// Forwards each TCP connection to a reachable member, until stopped
    Start(gateway::StartArgs),
}

#[derive(Debug, Subcommand)]
enum GrpcProxy {
    /// Serves the client API in front of the members, until stopped
    Start(Box<grpc_proxy::StartArgs>),
}

/// Runs the subcommand in the arguments of this process until a signal.
pub fn main() -> ExitCode {
    let line = follow_cobra(Cli::command());
    let args: Vec<OsString> = std::env::args_os().collect();
    let parsed = line.clone().try_get_matches_from(names_first(&line, &args));
    let parsed = parsed.and_then(|matches| Cli::from_arg_matches(&matches));
    let result = match parsed.map(|cli| cli.command) {
        Ok(Command::Gateway(Gateway::Start(args))) => args.run(),
        Ok(Command::GrpcProxy(GrpcProxy::Start(args))) => args.run().map_err(|error| Exit::logged(&error)),
        Err(error) => return refuse(line, &error),
    };
    // The log precedes the final error.
    detcd_runtime_tokio::process::log::flush();
    finish(result)
}

/// Aborts a task when it is dropped.
struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Writes the log to standard error, as a member does by default.
fn start_log(level: &str) -> Result<(), String> {
    logging::start(&logging::Flags::with_level(level))?;
    tracing::info!(args = ?arguments(), "Running: ");
    Ok(())
}

/// Binds `host:port`; without a host, all addresses. Errors have Go's texts.
fn listen(address: &str, options: SocketOptions) -> Result<TcpListener, String> {
    let address = socket::listen_address(address).map_err(|why| format!("listen tcp: {why}"))?;
    socket::bind(address, &[], options)
}
