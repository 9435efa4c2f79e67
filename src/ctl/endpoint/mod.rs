//! `endpoint`: requests to each endpoint separately.

mod hash_kv;
mod health;
mod status;

use std::ffi::OsString;

use clap::{Args, Subcommand};
use detcd_proto::etcdserverpb::MemberListRequest;
use tokio::task::LocalSet;

use super::context::{Context, Words};
use super::globals::{Options, shadowed};
use crate::cli::Exit;
use crate::client::{Address, Client, Settings, Timeout};

const AFTER_HELP: &str = "\
Examples:
  etcdctl endpoint health --cluster
  etcdctl endpoint status --cluster -w table
  etcdctl endpoint hashkv --cluster --rev 1000   must be equal on all members";

const CLUSTER: &str = "ETCDCTL_CLUSTER";

/// Inspects individual members
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct EndpointArgs {
    /// Ask every member, not only --endpoints
    #[arg(long, global = true)]
    cluster: Option<bool>,
    #[command(subcommand)]
    command: Option<EndpointCommand>,
}

#[derive(Debug, Subcommand)]
enum EndpointCommand {
    /// Tests whether each endpoint serves a linearizable read and has no alarm
    Health(Words),
    /// Shows each endpoint's version, database size and Raft state
    ///
    /// Add `-w table` to see the names of the columns.
    Status(Words),
    Hashkv(hash_kv::HashKvArgs),
    #[command(external_subcommand)]
    #[expect(dead_code, reason = "clap needs a field for the arguments")]
    Unknown(Vec<OsString>),
}

impl EndpointArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let Some(command) = self.command else { return context.show_help("endpoint") };
        if matches!(command, EndpointCommand::Unknown(_)) {
            return context.show_help("endpoint");
        }
        let Options { settings, printer, cluster, .. } = context.options()?;
        if self.cluster.is_some() && std::env::var_os(CLUSTER).is_some() {
            return Err(shadowed(CLUSTER));
        }
        let endpoints = chosen(&settings, self.cluster.or(cluster)).await?;
        match command {
            EndpointCommand::Health(_) => health::run(&settings, &printer, endpoints).await,
            EndpointCommand::Status(_) => status::run(&settings, &printer, endpoints).await,
            EndpointCommand::Hashkv(args) => args.run(&settings, &printer, endpoints).await,
            EndpointCommand::Unknown(_) => Ok(()),
        }
    }
}

/// The endpoints of `--endpoints`, or with `--cluster` those of all members.
pub async fn chosen(settings: &Settings, cluster: Option<bool>) -> Result<Vec<String>, Exit> {
    if cluster.unwrap_or(false) { members(settings).await } else { Ok(settings.endpoints.clone()) }
}

/// The client URLs of all members.
async fn members(settings: &Settings) -> Result<Vec<String>, Exit> {
    let mut client = Client::open(settings, Timeout::Command).await?;
    let response = client.member_list(MemberListRequest { linearizable: true }).await.map_err(|error| {
        Exit::error(format!("failed to fetch endpoints from etcd cluster member list: {error}"))
    })?;
    Ok(response.members.into_iter().flat_map(|member| member.client_urls).collect())
}

/// Asks all endpoints at once. Returns the answers in the order of the endpoints.
pub async fn ask_all<T: 'static>(
    settings: &Settings,
    endpoints: Vec<String>,
    ask: impl AsyncFn(&Settings, String) -> T + Copy + 'static,
) -> Result<Vec<T>, Exit> {
    let tasks = LocalSet::new();
    let start = |endpoint| {
        let settings = settings.clone();
        tasks.spawn_local(async move { ask(&settings, endpoint).await })
    };
    let asked: Vec<_> = endpoints.into_iter().map(start).collect();
    let mut answers = Vec::new();
    for answer in asked {
        answers.push(tasks.run_until(answer).await.map_err(Exit::error)?);
    }
    Ok(answers)
}

/// Connects to a single endpoint.
pub async fn open(settings: &Settings, endpoint: &str) -> Result<Client, Exit> {
    Client::open_at(&[Address::parse(endpoint)?], settings, Timeout::Command).await
}
