//! `pods`: the jobs of the Helm chart, for members with `--pods-file`. Not in etcdutl.
use std::fs::File;
use std::io::Read as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use detcd_archive::restore::Target;
use detcd_core::checkpoint::Image;
use detcd_pods::{Pods, Request, Status, UrlTemplate, jobs};
use detcd_runtime_tokio::peer::{self, Dialer};
use detcd_runtime_tokio::transport::tls::{self, Tls};

use super::archive::history::{ArchiveArgs, parse_time};
use super::keys::{Source, target};
use crate::cli::{Exit, error_line, write_out};
use crate::client::pods::Client;
use crate::data_dir::files;
use crate::go;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A new pod's network may need a moment, so the first silence proves nothing.
const SILENCE: Duration = Duration::from_secs(5);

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

/// Replaces the cluster's state, unless a pod has this generation already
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
            PodsCommand::Resize { pods, wait } => runtime.block_on(pods.resize(wait)),
            PodsCommand::Restore(args) => runtime.block_on(args.run()),
        };
        // A DNS lookup may still be running.
        runtime.shutdown_background();
        write_out(format!("{}\n", result?).as_bytes())
    }
}

impl PodsArgs {
    fn client(&self) -> Result<Client, Exit> {
        let (trusted_ca_file, cert_file, key_file) =
            (self.cacert.clone(), self.cert.clone(), self.key.clone());
        let settings = tls::Settings { trusted_ca_file, cert_file, key_file, ..Default::default() };
        let tls = (!self.cert.is_empty())
            .then(|| Tls::open(tls::PEER, settings))
            .transpose()
            .map_err(Exit::error)?;
        Ok(Client {
            urls: self.peer_url.clone(),
            dialer: Dialer { tls, ..Dialer::from(peer::DEFAULT_IO_TIMEOUT) },
        })
    }

    /// Repeats the request until `judge` accepts the responses, and prints its reasons meanwhile.
    async fn until<T>(
        &self,
        request: Request,
        wait: Duration,
        judge: impl Fn(&Pods) -> Result<T, String>,
    ) -> Result<T, Exit> {
        let (client, begun, mut shown) = (self.client()?, Instant::now(), String::new());
        let mut count = jobs::pods_to_search(self.replicas);
        loop {
            let pods = client.poll(0..count, request).await;
            count = pods.values().map(Status::extent).fold(count, u8::max);
            match judge(&pods) {
                Ok(result) => return Ok(result),
                Err(reason) if begun.elapsed() >= wait => return Err(Exit::error(reason)),
                Err(reason) if reason == shown => {}
                Err(reason) => {
                    error_line!("Waiting: {reason}");
                    shown = reason;
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn resize(&self, wait: Duration) -> Result<String, Exit> {
        let (replicas, begun) = (self.replicas, Instant::now());
        if let Err(reason) = self.client()?.call(0, Request::Status, &[], SILENCE).await {
            error_line!("Warning: pod 0: {reason}");
        }
        let judge = |pods: &Pods| match pods.is_empty() {
            true if begun.elapsed() < SILENCE.min(wait) => Err("no pod responds".to_owned()),
            // The upgrade may be the repair.
            true => Ok("No pod responds, so no member was removed.".to_owned()),
            false => jobs::resize(replicas, pods)
                .map(|()| format!("The cluster is ready for replicas={replicas}.")),
        };
        self.until(Request::Resize { replicas }, wait, judge).await
    }
}

impl RestoreArgs {
    async fn run(&self) -> Result<String, Exit> {
        let (generation, replicas) = (self.generation, self.pods.replicas);
        let revision =
            |pods: &Pods| pods.values().filter_map(|pod| Some(pod.running()?.revision)).max().unwrap_or(0);
        let due = |pods: &Pods| Ok(jobs::restore(replicas, generation, pods)?.then(|| revision(pods)));
        let Some(live_revision) = self.pods.until(Request::Status, self.wait, due).await? else {
            return Ok(format!(
                "The cluster has generation {generation} or a later generation, so nothing was restored. A new restore needs a higher generation."
            ));
        };
        let ((mut file, archived_revision), client) = (self.snapshot().await?, self.pods.client()?);
        let failed = |reason| Exit::error(format!("pod 0: {reason}"));
        let (mut chunk, mut offset) = (vec![0; peer::pods::BODY_BYTES_MAX / 2], 0);
        while let length @ 1.. = file.read(&mut chunk)? {
            client
                .call(0, Request::Upload { generation, offset }, &chunk[..length], self.wait)
                .await
                .map_err(failed)?;
            offset += length as u64;
        }
        let restore = Request::Restore { generation, revision_min: live_revision.max(archived_revision) };
        client.call(0, restore, &[], self.wait).await.map_err(failed)?;
        let joined = |pods: &Pods| {
            let leader = pods.values().filter(|pod| pod.generation == generation).find_map(Status::leading);
            let leader = leader.ok_or("the restored cluster is starting")?;
            match leader.members.iter().filter(|member| !member.is_learner).count() {
                voters if voters < replicas.into() => Err(format!("{voters} of {replicas} pods have joined")),
                _ => Ok(format!("Restored generation {generation} as cluster {:x}.", leader.cluster)),
            }
        };
        self.pods.until(Request::Status, self.wait, joined).await
    }

    /// The snapshot, and the revision that the clusters in an archive may have reached.
    async fn snapshot(&self) -> Result<(File, i64), Exit> {
        match (Source::open(&self.source, &self.archive)?, target(self.time, self.revision)) {
            (Source::Snapshot(path), Target::Newest) => {
                let file = files::check_content(&path)
                    .and_then(|()| files::check_digest(&path))
                    .and_then(|()| files::open(&path));
                Ok((file.map_err(Exit::error)?, 0))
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
                let path = std::env::temp_dir().join(format!("detcd-restore-{}.db", std::process::id()));
                files::write_snapshot(&path, Image::new(state.view, &state.log_position))
                    .map_err(Exit::error)?;
                let file = File::open(&path)?;
                std::fs::remove_file(&path)?;
                Ok((file, state.highest_revision))
            }
        }
    }
}
