//! `pods`: the jobs of the Helm chart, for members with `--pods-file`. Not in etcdutl.
use std::fs::File;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use detcd_archive::restore::Target;
use detcd_core::checkpoint::Image;
use detcd_pods::{
    Client, UrlTemplate,
    jobs::{self, Job},
};
use detcd_runtime_tokio::peer::{self, Dialer};
use detcd_runtime_tokio::transport::tls::{self, Tls};

use super::archive::history::{ArchiveArgs, parse_time};
use super::keys::{Source, target};
use crate::cli::{Exit, error_line, write_out};
use crate::client::pods::PeerNetwork;
use crate::data_dir::files;
use crate::go;

/// Resizes or restores a cluster whose members have --pods-file; the Helm chart runs these commands
#[derive(Debug, Subcommand)]
pub enum PodsCommand {
    /// Removes the members beyond --replicas, before their pods are deleted
    Resize {
        #[command(flatten)]
        pods: PodsArgs,
        /// How long to wait for the removals
        #[arg(long, value_name = "TIME", default_value = "2m", value_parser = go::parse_duration)]
        wait: Duration,
        /// A name that always resolves. If no member responds, the command succeeds only if no surplus pod's name does
        #[arg(long, value_name = "NAME", env = "ETCDUTL_KNOWN_HOST")]
        known_host: Option<String>,
    },
    Restore(RestoreArgs),
}

#[derive(Args, Debug)]
pub struct PodsArgs {
    /// The peer URL of the pods, with {ordinal} for a pod's number
    #[arg(long, value_name = "URL")]
    peer_url: UrlTemplate,
    /// The number of pods
    #[arg(long, value_name = "N")]
    replicas: u8,
    /// The CAs of the peer port
    #[arg(long, value_name = "FILE", env = "ETCDCTL_CACERT", default_value = "")]
    cacert: String,
    /// A certificate that the peer port accepts
    #[arg(long, value_name = "FILE", env = "ETCDCTL_CERT", default_value = "")]
    cert: String,
    /// The key of --cert
    #[arg(long, value_name = "FILE", env = "ETCDCTL_KEY", default_value = "")]
    key: String,
}

/// Replaces the cluster's state, if the pods accept the order of this generation
#[derive(Args, Debug)]
pub struct RestoreArgs {
    /// A snapshot file, or an archive as given to `etcd --archive`
    #[arg(value_name = "SOURCE")]
    source: PathBuf,
    #[command(flatten)]
    pods: PodsArgs,
    /// The generation in the pods' --pods-file
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    generation: u64,
    /// The archive's state at this time
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "revision")]
    time: Option<u64>,
    /// The archive's state at this revision
    #[arg(long, value_name = "N")]
    revision: Option<i64>,
    #[command(flatten)]
    archive: ArchiveArgs,
    /// How long to wait for the pods at each step
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = go::parse_duration)]
    wait: Duration,
}

impl PodsCommand {
    pub fn run(self) -> Result<(), Exit> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let result = match self {
            PodsCommand::Resize { pods, wait, known_host } => {
                runtime.block_on(async { pods.job(wait, known_host)?.resize().await.map_err(Exit::error) })
            }
            PodsCommand::Restore(args) => runtime.block_on(args.run()),
        };
        // A DNS lookup may still be running.
        runtime.shutdown_background();
        write_out(format!("{}\n", result?).as_bytes())
    }
}

impl PodsArgs {
    fn job(&self, wait: Duration, known_host: Option<String>) -> Result<Job<PeerNetwork>, Exit> {
        let (trusted_ca_file, cert_file, key_file) =
            (self.cacert.clone(), self.cert.clone(), self.key.clone());
        let settings = tls::Settings { trusted_ca_file, cert_file, key_file, ..Default::default() };
        let tls = (!self.cert.is_empty())
            .then(|| Tls::open(tls::PEER, settings))
            .transpose()
            .map_err(Exit::error)?;
        let dialer = Dialer { tls, ..Dialer::from(peer::DEFAULT_IO_TIMEOUT) };
        let client = Client {
            urls: self.peer_url.clone(),
            network: PeerNetwork { dialer, started: Instant::now(), known_host },
        };
        Ok(Job::new(client, self.replicas, wait.as_millis() as u64, |reason| {
            error_line!("Waiting: {reason}")
        }))
    }
}

impl RestoreArgs {
    async fn run(&self) -> Result<String, Exit> {
        let (generation, mut job) = (self.generation, self.pods.job(self.wait, None)?);
        let Some(live_revision) = job.await_order(generation).await.map_err(Exit::error)? else {
            return Ok(format!(
                "The cluster has generation {generation} or a later generation, so nothing was restored. A new restore needs a higher generation."
            ));
        };
        let (file, source, archived_revision) = self.snapshot().await?;
        job.restore(generation, file, source, live_revision.max(archived_revision)).await.map_err(Exit::error)
    }

    /// The snapshot, its kind, and a revision that its cluster has reached.
    async fn snapshot(&self) -> Result<(File, detcd_pods::Source, i64), Exit> {
        match (Source::open(&self.source, &self.archive)?, target(self.time, self.revision)) {
            (Source::Snapshot(path), Target::Newest) => {
                let file = files::check_content(&path)
                    .and_then(|()| files::FILES.check_digest(&path))
                    .and_then(|()| files::open(&path));
                Ok((file.map_err(Exit::error)?, detcd_pods::Source::Backup, 0))
            }
            (Source::Snapshot(_), _) => Err(Exit::bad_args("--time and --revision need an archive")),
            (Source::Archive(history), target) => {
                let (state, warnings) = history.restore(target).await?;
                warnings.iter().for_each(|warning| error_line!("Warning: {warning}"));
                error_line!(
                    "Restoring revision {} of {}.",
                    state.point.revision,
                    go::format_time(state.point.time)
                );
                let source = jobs::archive_source(target, &state);
                let path = std::env::temp_dir().join(format!("detcd-restore-{}.db", std::process::id()));
                files::write_snapshot(&path, Image::new(state.view, &state.log_position))
                    .map_err(Exit::error)?;
                let file = File::open(&path)?;
                std::fs::remove_file(&path)?;
                Ok((file, source, state.end.revision))
            }
        }
    }
}
