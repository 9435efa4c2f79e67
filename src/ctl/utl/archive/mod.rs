//! `archive`: reads what `etcd --archive` has written. Not in etcdutl.
mod changes;
mod copy;
mod coverage;
pub mod history;
mod keygen;
mod list;
mod progress;
mod prune;
mod restore;
mod time;
mod verify;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;

use clap::{Args, Subcommand};
use detcd_archive::coverage::{Coverage, Doubt};
use detcd_archive::{Chain, Error, Point, Store, all_chains};
use detcd_archive_stores::{Location, Options};
use detcd_core::ClusterId;

use crate::cli::{Exit, shell_quote};
use crate::config::KeyFile;
use crate::ctl::print::Format;
use crate::go::format_time;

const AFTER_HELP: &str = "\
An archive is s3://BUCKET/PATH, gs://BUCKET/PATH, az://CONTAINER/PATH or a directory. Credentials come from environment \
variables, such as AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL, or from the instance role.

Example:
  etcdutl archive changes s3://backups/prod --prefix /registry/ --deletes --since 02:30
  etcdutl archive restore s3://backups/prod saved.db --revision 81234
  etcdutl snapshot restore saved.db --bump-revision N --mark-compacted --data-dir new.etcd    # N as printed";

/// Reads and maintains the continuous backup that `etcd --archive` writes
#[derive(Debug, Subcommand)]
#[command(after_help = AFTER_HELP)]
pub enum ArchiveCommand {
    List(list::ListArgs),
    Changes(changes::ChangesArgs),
    Restore(restore::RestoreArgs),
    Verify(verify::VerifyArgs),
    Copy(copy::CopyArgs),
    Prune(prune::PruneArgs),
    Keygen(keygen::KeygenArgs),
}

impl ArchiveCommand {
    pub fn run(self, format: Format) -> Result<(), Exit> {
        let is_json = match format {
            Format::Simple | Format::Table => false,
            Format::Json => true,
            Format::Fields | Format::Protobuf => {
                return Err(Exit::bad_feature("archive commands print the formats simple and json"));
            }
        };
        match self {
            ArchiveCommand::Copy(args) => block_on(args.run(is_json)),
            ArchiveCommand::Prune(args) => block_on(args.run(is_json)),
            ArchiveCommand::List(args) => block_on(args.run(is_json)),
            ArchiveCommand::Changes(args) => block_on(args.run(is_json)),
            ArchiveCommand::Restore(args) => block_on(args.run(is_json)),
            ArchiveCommand::Verify(args) => block_on(args.run(is_json)),
            ArchiveCommand::Keygen(args) => args.run(is_json),
        }
    }
}

pub fn block_on(command: impl Future<Output = Result<(), Exit>>) -> Result<(), Exit> {
    tokio::runtime::Builder::new_current_thread().enable_time().build()?.block_on(command)
}

/// The archive that a command reads.
#[derive(Args, Debug)]
struct Source {
    /// The archive, as given to `etcd --archive`
    #[arg(value_name = "URL")]
    url: String,
    /// The cluster's ID, if the archive has several
    #[arg(long, value_name = "ID", value_parser = parse_cluster)]
    cluster: Option<ClusterId>,
    /// Additional CAs to verify the object store's certificate
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// The keys of an encrypted archive, as given to `etcd --archive-key-file`
    #[arg(
        long,
        value_name = "FILE",
        alias = "archive-key-file",
        env = "ETCD_ARCHIVE_KEY_FILE",
        hide_env_values = true
    )]
    key_file: Option<OsString>,
}

fn parse_cluster(text: &str) -> Result<ClusterId, &'static str> {
    u64::from_str_radix(text.trim(), 16).map(ClusterId).map_err(|_| "a cluster's ID is a hexadecimal number")
}

impl Source {
    fn open(&self) -> Result<Arc<dyn Store>, Exit> {
        let location: Location = self.url.parse().map_err(Exit::bad_args)?;
        let keys = KeyFile::open(self.key_file.as_deref().unwrap_or_default().as_ref())
            .map_err(|why| Exit::error(format!("--key-file (ETCD_ARCHIVE_KEY_FILE): {why}")))?
            .map(|keys| keys as _);
        detcd_archive_stores::open(
            &location,
            &Options { cacert: self.cacert.clone(), is_patient: true, keys },
        )
        .map(progress::reporting)
        .map_err(Exit::error)
    }

    /// The chains with their files from `since` on, and the time that they cover. At least one chain has a full copy.
    async fn chains(&self, store: &dyn Store, since: u64) -> Result<(Vec<Chain>, Coverage), Error> {
        let mut chains = all_chains(store, self.cluster).await?;
        for chain in &mut chains {
            chain.list_since(store, since).await?;
        }
        if chains.iter().all(|chain| chain.copies.is_empty()) {
            return Err(Error::without_copy(&chains));
        }
        let mut coverage = Coverage::of(store, &chains).await?;
        // Each cluster's last chain before `since` stays: it may hold the state of that time.
        let mut limits = BTreeMap::new();
        for chain in chains.iter().filter(|chain| chain.copies.first().is_some_and(|copy| copy.time <= since))
        {
            let limit = limits.entry(chain.name.cluster).or_insert(0);
            *limit = chain.end().time.min(since).max(*limit);
        }
        chains.retain(|chain| Some(&chain.reached().time) >= limits.get(&chain.name.cluster));
        coverage.since =
            chains.iter().filter_map(|chain| Some(chain.copies.first()?.time)).min().unwrap_or(0);
        coverage.doubts.retain(|doubt| {
            let (Doubt::Rivals([_, (id, _)]) | Doubt::Forked(id) | Doubt::NoCopy { chain: id, .. }) = doubt;
            chains.iter().any(|chain| chain.name.id == *id)
        });
        Ok((chains, coverage))
    }

    /// The error, and what to do about it.
    fn explain(&self, error: Error) -> Exit {
        let list = format!("`etcdutl archive list {}`", shell_quote(self.url.trim()));
        let advice = match &error {
            Error::Io(_) | Error::WrongKey(_) | Error::Broken { last: None, .. } => {
                return Exit::error(error);
            }
            Error::Empty if self.cluster.is_some() => {
                format!("this cluster has none; {list} shows the others")
            }
            Error::Empty => "is this the URL that `etcd --archive` was given?".to_owned(),
            Error::NoCopy => {
                "its first full copy is still being uploaded, or its manifests were deleted".to_owned()
            }
            Error::Forked { ends: [first, second], .. } => format!(
                "`archive restore --branch 1` follows the history that reaches {}, and `--branch 2` the history that reaches {}",
                describe(*first),
                describe(*second)
            ),
            Error::SeveralClusters(_) => format!("choose one with --cluster; {list} shows their times"),
            Error::SeveralChains(_) => format!(
                "they may be of a cluster and its clone; choose one with --chain; {list} shows their times and owners"
            ),
            Error::Outside | Error::NoSuchChain(_) => format!("{list} shows what it has"),
            Error::Broken { last: Some(last), .. } => {
                format!(
                    "the last state before it is {}, which --entry {} restores",
                    describe(*last),
                    last.index
                )
            }
        };
        Exit::error(format!("{error}; {advice}"))
    }
}

fn describe(point: Point) -> String {
    format!("revision {} (entry {}) of {}", point.revision, point.index, format_time(point.time))
}

fn point_json(point: Point) -> serde_json::Value {
    serde_json::json!({ "entry": point.index, "revision": point.revision, "time": format_time(point.time) })
}

/// A number with its noun, which has a regular plural or is `copy` or `entry`.
pub fn counted(count: u64, noun: &str) -> String {
    match (count, noun.strip_suffix('y')) {
        (1, _) => format!("1 {noun}"),
        (_, Some(stem)) if !stem.ends_with('e') => format!("{count} {stem}ies"),
        _ => format!("{count} {noun}s"),
    }
}
