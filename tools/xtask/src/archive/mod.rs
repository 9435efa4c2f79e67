//! `cargo xtask archive`: the archive on a real S3 server, with real processes.

mod cost;
mod informer;
mod kills;
mod month;
mod proxy;
mod s3;
mod walk;
mod writers;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::{Args, ValueEnum};
use detcd_test_cluster::Server;

use crate::Failure;
use crate::bench::{Folder, Stop, cluster::Cluster};
use crate::cargo::{release, target_dir};
pub use kills::random;
use s3::S3;

pub const HELP: &str = "\
Needs Linux and Go, which builds the S3 server versitygw and a program with the Kubernetes storage layer. The walk \
needs minio, weed, age and curl in PATH (conda-forge: minio-server, seaweedfs, age). All traffic stays on loopback.

Examples:
  cargo xtask archive --against /usr/bin/etcd     everything, in about 20 minutes
  cargo xtask archive --only kills --minutes 1
  cargo xtask archive --only month --etcdutl old/etcdutl --etcdutl target/release/etcdutl";

const WAIT_MAX: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Three members under load lose their leader every 20 s, and S3 fails one request in ten. Restores to 20 random
    /// times must match the responses that clients received
    Kills,
    /// A Kubernetes informer survives a restore
    Informer,
    /// CPU time, latency and memory with a healthy, slow or dead object store, and without an archive
    Cost,
    /// The manual's point-in-time recovery on MinIO and SeaweedFS, with and without encryption
    Walk,
    /// Requests and seconds of list, restore and verify on a month of objects, served by a mock
    Month,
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
    /// Take etcd, etcdutl and, if it is there, archive-mock from this directory instead of a release build
    #[arg(long, value_name = "DIR")]
    binaries: Option<PathBuf>,
    #[command(flatten)]
    month: month::Month,
}

/// The programs and the store that all parts use.
struct Bench {
    etcd: PathBuf,
    etcdutl: PathBuf,
    /// The server for restored states.
    reader: PathBuf,
    /// The directory for programs that Go builds.
    tools: PathBuf,
    s3: OnceLock<Result<S3, String>>,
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
    let reader = options.against.clone().unwrap_or_else(|| etcd.clone());
    let bench = Bench { etcd, etcdutl, reader, tools, s3: OnceLock::new(), folder, stop };
    let is_chosen = |part| options.only.is_empty() || options.only.contains(&part);
    if is_chosen(Part::Kills) {
        kills::run(&bench, options.minutes.unwrap_or(10)).map_err(Failure::new)?;
    }
    if is_chosen(Part::Informer) {
        informer::run(&bench, &root.join("tests/kubernetes")).map_err(Failure::new)?;
    }
    if is_chosen(Part::Cost) {
        cost::run(&bench, release(root, "detcd-loadgen", "load")?).map_err(Failure::new)?;
    }
    if is_chosen(Part::Walk) {
        walk::run(&bench).map_err(Failure::new)?;
    }
    if is_chosen(Part::Month) {
        let given =
            options.binaries.as_ref().map(|dir| dir.join("archive-mock")).filter(|path| path.exists());
        let mock = given.map_or_else(|| release(root, "detcd-archive-mock", "archive-mock"), Ok)?;
        month::run(&bench, &mock, &options.month).map_err(Failure::new)?;
    }
    Ok(())
}

/// The parts that can fail, for `soak`.
pub fn soak(root: &Path, binaries: Option<PathBuf>) -> Result<(), Failure> {
    run(
        root,
        &Options {
            only: vec![Part::Kills, Part::Informer, Part::Walk],
            minutes: Some(2),
            binaries,
            ..Options::default()
        },
    )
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

fn archive(etcdutl: &Path, server: &str, args: &[&str]) -> Result<(String, String), String> {
    output(Command::new(etcdutl).env_clear().envs(s3::variables(server)).arg("archive").args(args))
}

fn json(text: &str) -> Result<serde_json::Value, String> {
    serde_json::from_str(text).map_err(|error| format!("{error}: {text}"))
}

/// Repeats `attempt` until it succeeds. Returns its last error after [`WAIT_MAX`].
fn eventually(stop: &Stop, attempt: impl Fn() -> Result<(), String>) -> Result<(), String> {
    let begun = Instant::now();
    loop {
        match attempt() {
            Err(_) if begun.elapsed() < WAIT_MAX => stop.sleep(Duration::from_millis(500))?,
            result => return result,
        }
    }
}

impl Bench {
    /// Starts versitygw on first use, so that the other parts run without Go.
    fn s3(&self) -> Result<&S3, String> {
        let start = || S3::versitygw(&self.tools, &self.folder.0.join("s3"), &self.stop);
        self.s3.get_or_init(start).as_ref().map_err(String::clone)
    }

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
        archive(&self.etcdutl, server, args)
    }

    /// Replaces the data of a cluster's only member, which has ended, by a snapshot, and starts the reader on it.
    fn serve(&self, cluster: &mut Cluster, snapshot: &Path, flags: &[&str]) -> Result<(), String> {
        self.restore_member(&cluster.members()[0], snapshot, flags)?;
        cluster.start_as(&self.reader)
    }

    /// Replaces the data of a stopped member by a snapshot.
    fn restore_member(&self, member: &Server, snapshot: &Path, flags: &[&str]) -> Result<(), String> {
        std::fs::remove_dir_all(member.data_dir()).map_err(|error| error.to_string())?;
        let identity = ["name", "data-dir", "initial-cluster", "initial-advertise-peer-urls"]
            .map(|name| format!("--{name}={}", member.setting(name)));
        output(
            Command::new(&self.etcdutl)
                .args(["snapshot", "restore"])
                .arg(snapshot)
                .args(identity)
                .args(flags),
        )
        .map(drop)
    }
}

/// The time in RFC 3339 of so many milliseconds since 1970.
fn rfc3339(ms: u64) -> Result<String, String> {
    let seconds = format!("@{}.{:03}", ms / 1000, ms % 1000);
    let (text, _) = output(Command::new("date").args(["-u", "-d", &seconds, "+%FT%T.%3NZ"]))?;
    Ok(text.trim().to_owned())
}
