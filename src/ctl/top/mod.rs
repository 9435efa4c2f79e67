//! `top`: the clients that load the cluster. Not in etcdctl.
//!
//! `cluster` polls the members for a `sample`, `report` groups it into rows, `text` lays the rows out, and `screen` keeps
//! them up to date in a terminal.

mod cluster;
mod id;
mod kill;
mod metric;
mod report;
mod sample;
mod screen;
mod table;
#[cfg(test)]
mod tests;
mod text;

use std::time::Duration;

use clap::{Args, Subcommand};
use tokio::task::LocalSet;
use tokio::time::{Instant, sleep_until};

pub use self::report::Heaviest;
pub use self::sample::MemberLoad;

use self::cluster::Cluster;
use self::metric::Metric;
use self::report::{Grouping, Query, Report};
use super::context::Context;
use super::globals::Options;
use super::print::Format;
use crate::cli::{Exit, write_out};
use crate::go;

const AFTER_HELP: &str = "\
A client is a user, a certificate's common name, or else an address. Cost is the estimated time that members work for it. \
METHOD, PREFIX and ID name the row's heaviest method, key prefix and connection. Values are never shown.

Needs the role root if authentication is on. Without a terminal it prints a table, or a line of JSON, per interval.

Keys: s and S change the sort column, v the view, space pauses, q quits.

Examples:
  etcdctl top
  etcdctl top --client apiserver --by prefix   one client's load by key prefix
  etcdctl top --once --window 5m               the last five minutes
  etcdctl top --once -w json | jq '.rows[0]'
  etcdctl top kill 5f3a9c21/17                 end a running call";

/// The history that a member keeps.
const WINDOW_MAX: Duration = Duration::from_secs(300);
const INTERVAL_MIN: Duration = Duration::from_millis(100);
const PRINTED_ROWS: usize = 20;

/// Shows the clients that load the cluster (not in etcd's etcdctl)
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct TopArgs {
    #[command(subcommand)]
    command: Option<TopCommand>,
    /// Group the load by this
    #[arg(long, value_enum, ignore_case = true, default_value = "client", value_name = "VIEW")]
    by: Grouping,
    /// Sort by this column, descending
    #[arg(long, value_enum, ignore_case = true, default_value = "cost", value_name = "COLUMN")]
    sort: Metric,
    /// Show only this client: a name, an IP address, IP:PORT, or a connection's ID
    #[arg(long)]
    client: Option<String>,
    /// Show only key prefixes that overlap this prefix
    #[arg(long)]
    prefix: Option<String>,
    /// Average over this much of the past, at most 5m
    #[arg(long, default_value = "1s", value_parser = go::parse_duration, value_name = "TIME")]
    window: Duration,
    /// Time between updates, at least 100ms
    #[arg(long, default_value = "1s", value_parser = go::parse_duration, value_name = "TIME")]
    interval: Duration,
    /// Length of each list; 0 means all [default: a screenful, 20 in printed tables, all in JSON]
    #[arg(long, value_name = "N")]
    limit: Option<i64>,
    /// Print one report and exit
    #[arg(long)]
    once: bool,
    /// Also query members that are not in --endpoints [default: true]
    #[arg(long, global = true)]
    cluster: Option<bool>,
    /// Time to wait for slow members when another member has responded
    #[arg(long, global = true, default_value = "1s", value_parser = go::parse_duration, value_name = "TIME")]
    wait: Duration,
}

#[derive(Debug, Subcommand)]
enum TopCommand {
    Kill(kill::KillArgs),
}

impl TopArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        if self.window.is_zero() || self.window > WINDOW_MAX {
            return Err(Exit::bad_args("--window must be above 0 and at most 5m"));
        }
        if self.interval < INTERVAL_MIN {
            return Err(Exit::bad_args("--interval must be at least 100ms"));
        }
        if self.limit.is_some_and(i64::is_negative) {
            return Err(Exit::bad_args("--limit must not be negative"));
        }
        let Options { settings, printer, .. } = context.options()?;
        if matches!(printer.format, Format::Fields | Format::Protobuf) {
            return Err(Exit::bad_feature("top supports the output formats simple, table and json"));
        }
        let is_json = printer.format == Format::Json;
        let cluster = Cluster::new(settings, self.cluster.unwrap_or(true), self.window, self.wait)?;
        let tasks = LocalSet::new();
        match self.command {
            Some(TopCommand::Kill(args)) => tasks.run_until(args.run(cluster, is_json)).await,
            None => tasks.run_until(self.show(cluster, is_json)).await,
        }
    }

    async fn show(self, mut cluster: Cluster, is_json: bool) -> Result<(), Exit> {
        let is_live = !self.once && !is_json && screen::is_available();
        let limit = match self.limit {
            Some(limit) => usize::try_from(limit).ok().filter(|limit| *limit > 0),
            None => (!is_json && !is_live).then_some(PRINTED_ROWS),
        };
        let query = Query { by: self.by, sort: self.sort, client: self.client, prefix: self.prefix, limit };
        let mut polled_at = Instant::now();
        let mut members = cluster.first_sample().await?;
        if is_live {
            return screen::run(cluster, members, query, self.interval).await;
        }
        loop {
            let report = Report::new(&members, &query);
            let output = match is_json {
                true => serde_json::to_string(&report).map_err(Exit::error)?,
                false => text::lines(&report, screen::size().map(|(width, _)| width), None).join("\n"),
            };
            write_out((output + if is_json || self.once { "\n" } else { "\n\n" }).as_bytes())?;
            if self.once {
                return Ok(());
            }
            sleep_until(polled_at + self.interval).await;
            polled_at = Instant::now();
            members = cluster.sample().await;
        }
    }
}
