//! `cargo xtask archive`: the archive on a real S3 server, with real processes.

mod cost;
mod informer;
mod kills;
mod proxy;
mod s3;
mod writers;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use clap::{Args, ValueEnum};

use crate::Failure;
use crate::bench::{Folder, Stop, cluster::Cluster};
use crate::cargo::{release, target_dir};
pub use kills::random;
use s3::S3;

pub const HELP: &str = "\
Needs Linux and Go, which builds the S3 server versitygw and a program with the Kubernetes storage layer. All traffic \
stays on loopback.

Examples:
  cargo xtask archive --against /usr/bin/etcd     everything, in about 15 minutes
  cargo xtask archive --only kills --minutes 1";

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Three members under load lose their leader every 20 s, and S3 fails one request in ten. Restores to 20 random
    /// times must match the responses that clients received
    Kills,
    /// A Kubernetes informer survives a restore
    Informer,
    /// CPU time, latency and memory with a healthy, slow or dead object store, and without an archive
    Cost,
}

#[derive(Args, Default)]
pub struct Options {
    /// Only these parts
    #[arg(long, value_name = "PART", value_delimiter = ',')]
    only: Vec<Part>,
    /// The duration of the kills [default: 10]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    minutes: Option<u64>,
    /// A real etcd, which then serves the restored states
    #[arg(long, value_name = "ETCD")]
    against: Option<PathBuf>,
    /// Test etcd and etcdutl from this directory instead of a release build
    #[arg(long, value_name = "DIR")]
    binaries: Option<PathBuf>,
}

/// The programs and the store that all parts use.
struct Bench {
    etcd: PathBuf,
    etcdutl: PathBuf,
    /// The server for restored states.
    reader: PathBuf,
    s3: S3,
    folder: Folder,
    stop: Stop,
}

pub fn run(root: &Path, options: &Options) -> Result<(), Failure> {
    let program = |name| match &options.binaries {
        Some(folder) => Ok(std::path::absolute(folder)?.join(name)),
        None => release(root, "detcd", name),
    };
    let (etcd, etcdutl) = (program("etcd")?, program("etcdutl")?);
    let (tools, stop) = (target_dir(root).join("archive-tools"), Stop::by_signal()?);
    let folder = Folder::create(target_dir(root).join("archive")).map_err(Failure::new)?;
    let s3 = S3::start(&tools, &folder.0.join("s3"), &stop).map_err(Failure::new)?;
    let reader = options.against.clone().unwrap_or_else(|| etcd.clone());
    let bench = Bench { etcd, etcdutl, reader, s3, folder, stop };
    let is_chosen = |part| options.only.is_empty() || options.only.contains(&part);
    if is_chosen(Part::Kills) {
        kills::run(&bench, options.minutes.unwrap_or(10)).map_err(Failure::new)?;
    }
    if is_chosen(Part::Informer) {
        informer::run(&bench, &root.join("tests/kubernetes"), &tools).map_err(Failure::new)?;
    }
    if is_chosen(Part::Cost) {
        cost::run(&bench, release(root, "detcd-loadgen", "load")?).map_err(Failure::new)?;
    }
    Ok(())
}

/// The parts that can fail, for `soak`.
pub fn soak(root: &Path) -> Result<(), Failure> {
    run(root, &Options { only: vec![Part::Kills, Part::Informer], minutes: Some(2), ..Options::default() })
}

/// Microseconds since 1970.
fn now_us() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros() as u64)
}

/// Runs a program to its end. Returns its standard output and its standard error.
fn output(command: &mut Command) -> Result<(String, String), String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.stdin(Stdio::null()).output().map_err(|error| format!("{program}: {error}"))?;
    let [out, errors] =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    if output.status.success() { Ok((out, errors)) } else { Err(format!("{program}: {out}{errors}")) }
}

impl Bench {
    /// Starts members that archive to `url` through the server at this address.
    fn cluster(
        &self,
        name: &str,
        size: usize,
        url: &str,
        server: &str,
        flags: &[&str],
    ) -> Result<Cluster, String> {
        let archive = format!("--archive={url}");
        let flags = [&[archive.as_str()], flags].concat();
        Cluster::start_with(
            &self.etcd,
            &self.folder.0.join(name),
            size,
            &flags,
            &s3::variables(server),
            &self.stop,
        )
    }

    /// Runs `etcdutl archive` against the server at this address.
    fn archive(&self, server: &str, args: &[&str]) -> Result<(String, String), String> {
        output(Command::new(&self.etcdutl).env_clear().envs(s3::variables(server)).arg("archive").args(args))
    }

    /// Replaces the data of a cluster's only member, which has ended, by a snapshot, and starts the reader on it.
    fn serve(&self, cluster: &mut Cluster, snapshot: &Path, flags: &[&str]) -> Result<(), String> {
        std::fs::remove_dir_all(cluster.data()).map_err(|error| error.to_string())?;
        let mut restore = Command::new(&self.etcdutl);
        output(
            restore.args(["snapshot", "restore"]).arg(snapshot).args(cluster.restore_flags()).args(flags),
        )?;
        cluster.start_as(&self.reader)
    }
}

/// The time in RFC 3339 of so many milliseconds since 1970.
fn rfc3339(ms: u64) -> Result<String, String> {
    let seconds = format!("@{}.{:03}", ms / 1000, ms % 1000);
    let (text, _) = output(Command::new("date").args(["-u", "-d", &seconds, "+%FT%T.%3NZ"]))?;
    Ok(text.trim().to_owned())
}
