//! `check`: measures a cluster under a load of writes, which are deleted again.

mod datascale;
mod load;
mod memory;
mod perf;

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, Subcommand};
use detcd_proto::etcdserverpb::{CompactionRequest, DeleteRangeRequest, RangeRequest};

use super::context::Context;
use super::endpoint;
use crate::cli::{Exit, write_out};
use crate::client::{CallError, Client, KeySpan, Settings, Timeout};
use crate::go;

/// Runs load tests against a live cluster
#[derive(Debug, Subcommand)]
pub enum CheckCommand {
    Perf(perf::PerfArgs),
    Datascale(datascale::DatascaleArgs),
    #[command(external_subcommand)]
    #[expect(dead_code, reason = "clap needs a field for the arguments")]
    Unknown(Vec<OsString>),
}

impl CheckCommand {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        match self {
            CheckCommand::Perf(args) => args.run(context).await,
            CheckCommand::Datascale(args) => args.run(context).await,
            CheckCommand::Unknown(_) => context.show_help("check"),
        }
    }
}

/// The flags of both checks. Each sets its own default prefix.
#[derive(Args, Debug)]
struct CheckArgs {
    /// Size of the test: s, m, l or xl
    #[arg(long, default_value = "s", value_name = "MODEL")]
    load: String,
    /// Write the test keys under this prefix, which must be unused
    #[arg(long)]
    prefix: String,
    /// Afterwards, discard the history of all keys, not only of the test keys
    #[arg(long)]
    auto_compact: bool,
    /// Afterwards, run `defrag` on each endpoint
    #[arg(long)]
    auto_defrag: bool,
    #[arg(hide = true)]
    words: Vec<OsString>,
}

impl CheckArgs {
    /// Picks the model that `--load` names. `models`: from small to extra large.
    fn model<T>(&self, models: [T; 4]) -> Result<T, Exit> {
        let [s, m, l, xl] = models;
        match self.load.as_str() {
            "s" | "small" => Ok(s),
            "m" | "medium" => Ok(m),
            "l" | "large" => Ok(l),
            "xl" | "xLarge" => Ok(xl),
            other => Err(Exit::bad_feature(format!("unknown load option {other}"))),
        }
    }

    fn span(&self) -> KeySpan {
        KeySpan::prefix(self.prefix.clone().into())
    }
}

/// Timeout of a write, and of each step after the writes. Slow answers are part of the result.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// The steps before and after the writes.
struct Cluster<'a> {
    settings: &'a Settings,
    args: &'a CheckArgs,
    client: Client,
}

impl<'a> Cluster<'a> {
    /// Fails if the prefix has keys, because the check deletes them. `quote` surrounds the command that the error suggests.
    async fn open(settings: &'a Settings, args: &'a CheckArgs, quote: &str) -> Result<Cluster<'a>, Exit> {
        let mut client = Client::open(settings, Timeout::Command).await?;
        let KeySpan { key, end } = args.span();
        let request = RangeRequest { key, range_end: end, limit: 1, ..Default::default() };
        if !client.range(request).await?.kvs.is_empty() {
            let (quoted, prefix) = (go::quote(args.prefix.as_bytes()), &args.prefix);
            return Err(Exit::invalid_input(format!(
                "prefix {quoted} has keys. Delete with {quote}etcdctl del --prefix {prefix}{quote} first"
            )));
        }
        Ok(Cluster { settings, args, client })
    }

    /// Deletes the check's keys. Returns the revision.
    async fn delete_keys(&mut self) -> Result<i64, CallError> {
        let KeySpan { key, end } = self.args.span();
        self.client.set_timeout(STEP_TIMEOUT);
        let answer =
            self.client.delete_range(DeleteRangeRequest { key, range_end: end, prev_kv: false }).await?;
        Ok(answer.header.map_or(0, |header| header.revision))
    }

    /// Compacts, if the flags ask for it.
    async fn compact(&mut self, revision: i64) -> Result<(), Exit> {
        if !self.args.auto_compact {
            return Ok(());
        }
        write_out(format!("Compacting with revision {revision}\n").as_bytes())?;
        self.client.set_timeout(STEP_TIMEOUT);
        self.client.compact(CompactionRequest { revision, physical: true }).await?;
        write_out(format!("Compacted with revision {revision}\n").as_bytes())
    }

    /// Defragments every endpoint, if the flags ask for it.
    async fn defragment(&self) -> Result<(), Exit> {
        if !self.args.auto_defrag {
            return Ok(());
        }
        for endpoint in &self.settings.endpoints {
            let quoted = go::quote(endpoint.as_bytes());
            write_out(format!("Defragmenting {quoted}\n").as_bytes())?;
            let mut client = endpoint::open(self.settings, endpoint).await?;
            client.set_timeout(STEP_TIMEOUT);
            client.defragment().await?;
            write_out(format!("Defragmented {quoted}\n").as_bytes())?;
        }
        Ok(())
    }
}
