//! `cargo xtask kills`: whatever SIGKILL leaves of another server's data directory, this server starts on it.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use clap::Args;
use detcd_test_cluster::unused_port;
use serde_json::{Value, json};

use crate::Failure;
use crate::archive::random;
use crate::bench::cluster::http;
use crate::bench::{Folder, Stop};
use crate::cargo::{release, target_dir};

pub const HELP: &str = "\
The writer takes small puts from several clients, and every second time a large put, during whose WAL write it is killed. \
Then this server starts on a copy of the directory, and the writer on the directory. Both must have every acknowledged \
revision, and the same HashKV.

Example:
  cargo xtask kills --writer /usr/bin/etcd";

#[derive(Args)]
pub struct Options {
    /// The server that is killed: etcd, or any version of detcd
    #[arg(long, value_name = "ETCD")]
    pub writer: PathBuf,
    /// The server under test, instead of a release build
    #[arg(long, value_name = "ETCD")]
    pub ours: Option<PathBuf>,
    #[arg(long, default_value_t = KILLS)]
    pub kills: u64,
}

pub const KILLS: u64 = 200;
/// A new directory after this many kills keeps the database small, and the WAL in one segment.
const KILLS_PER_DIRECTORY: u64 = 4;
const CLIENTS: usize = 3;
const LARGE_BYTES: u64 = 400_000;
const TIMEOUT: Duration = Duration::from_secs(60);
const BLOCK: usize = 1 << 16;

pub fn run(root: &Path, options: &Options) -> Result<(), Failure> {
    let ours = match &options.ours {
        Some(ours) => ours.clone(),
        None => release(root, "detcd", "etcd")?,
    };
    let stop = Stop::by_signal()?;
    let mut torn = 0;
    for first in (0..options.kills).step_by(KILLS_PER_DIRECTORY as usize) {
        let folder = Folder::create(target_dir(root).join(format!("kills-{}", std::process::id())))
            .map_err(Failure)?;
        let (data, copy) = (folder.0.join("data"), folder.0.join("copy"));
        let ports = [unused_port()?, unused_port()?];
        let mut writer = Server::start(&options.writer, &data, ports, &stop).map_err(Failure)?;
        for kill in first..options.kills.min(first + KILLS_PER_DIRECTORY) {
            let failed = |why: String| Failure::new(format!("kill {}: {why}", kill + 1));
            let acknowledged = writer.write_and_kill(kill % 2 == 1).map_err(failed)?;
            copy_sparse(&data, &copy)?;
            let found =
                Server::start(&ours, &copy, ports, &stop).and_then(|server| server.hash()).map_err(failed)?;
            fs::remove_dir_all(&copy)?;
            writer = Server::start(&options.writer, &data, ports, &stop).map_err(failed)?;
            torn += u64::from(fs::read_to_string(data.with_extension("log"))?.contains("repaired"));
            let expected = writer.hash().map_err(failed)?;
            if found != expected || found.0 < acknowledged {
                return Err(failed(format!(
                    "revision {acknowledged} was acknowledged; revision and hash are {found:?}, and {expected:?} in the writer"
                )));
            }
        }
    }
    println!(
        "{} kills, {torn} of them left a torn write: every start succeeded, with equal hashes",
        options.kills
    );
    Ok(())
}

/// A single member. Dropping it kills it.
struct Server<'a> {
    member: detcd_test_cluster::Server,
    stop: &'a Stop,
}

impl<'a> Server<'a> {
    fn start(program: &Path, data: &Path, ports: [u16; 2], stop: &'a Stop) -> Result<Server<'a>, String> {
        let [client, peer] = ports.map(|port| format!("http://127.0.0.1:{port}"));
        let mut member = detcd_test_cluster::Server::member(program, data, "default", &client, &peer);
        member.set("data-dir", &data.to_string_lossy());
        member.args.extend(
            ["--heartbeat-interval=10", "--election-timeout=100", "--snapshot-count=100"].map(str::to_owned),
        );
        member.log = data.with_extension("log");
        File::create(&member.log).map_err(|error| format!("{}: {error}", member.log.display()))?;
        member.start()?;
        // A linearizable read waits until the whole log is applied.
        member.wait_ready(TIMEOUT, |member| {
            stop.check()?;
            Ok(post(stop, &member.client, "kv/range", &json!({ "key": "AA==" })).is_ok())
        })?;
        Ok(Server { member, stop })
    }

    /// The revision and its HashKV.
    fn hash(&self) -> Result<(u64, u64), String> {
        let response = post(self.stop, &self.member.client, "maintenance/hashkv", &json!({}))?;
        revision(&response).zip(response["hash"].as_u64()).ok_or_else(|| format!("no hash in {response}"))
    }

    /// Returns the highest acknowledged revision.
    fn write_and_kill(mut self, in_large_write: bool) -> Result<u64, String> {
        let (stop, address) = (self.stop, &self.member.client.clone());
        let put = |bytes: u64| {
            // Hex digits are base64 too.
            let value = format!("{:016x}", random(u64::MAX)).repeat(bytes as usize / 12 + 1);
            revision(
                &post(
                    stop,
                    address,
                    "kv/put",
                    &json!({ "key": format!("{:04}", random(50)), "value": value }),
                )
                .ok()?,
            )
        };
        let mut wal = Tail::open(self.member.data_dir()).map_err(|error| format!("the WAL: {error}"))?;
        wal.has_large_frame();
        thread::scope(|scope| {
            let small = || std::iter::from_fn(|| put(random(3000))).last();
            let mut clients: Vec<_> = (0..CLIENTS).map(|_| scope.spawn(small)).collect();
            thread::sleep(Duration::from_micros(random(40_000)));
            if in_large_write {
                let large = scope.spawn(|| put(LARGE_BYTES + random(1_000_000)));
                while !wal.has_large_frame() && !large.is_finished() {
                    thread::sleep(Duration::from_micros(20));
                }
                clients.push(large);
            }
            self.member.kill();
            Ok(clients.into_iter().filter_map(|client| client.join().ok()?).max().unwrap_or(0))
        })
    }
}

fn post(stop: &Stop, address: &str, path: &str, request: &Value) -> Result<Value, String> {
    let body = http(stop, address, "POST", &format!("/v3/{path}"), &request.to_string())?;
    serde_json::from_str(&body).map_err(|error| format!("{path}: {error}"))
}

fn revision(response: &Value) -> Option<u64> {
    response["header"]["revision"].as_str()?.parse().ok()
}

/// Follows the length words of the first segment while the writer appends to it.
struct Tail {
    file: File,
    at: u64,
}

impl Tail {
    fn open(data: &Path) -> std::io::Result<Tail> {
        Ok(Tail { file: File::open(data.join(format!("member/wal/{0:016x}-{0:016x}.wal", 0)))?, at: 0 })
    }

    /// Whether the write of a large frame has begun since the last call.
    fn has_large_frame(&mut self) -> bool {
        let (mut word, mut has_large) = ([0; 4], false);
        while self.file.read_exact_at(&mut word, self.at).is_ok() && word != [0; 4] {
            let length = u64::from(u32::from_le_bytes(word));
            self.at += 8 + length.next_multiple_of(8);
            has_large |= length >= LARGE_BYTES;
        }
        has_large
    }
}

/// Copies a directory, with holes in place of the zeros that etcd preallocates.
fn copy_sparse(from: &Path, to: &Path) -> std::io::Result<()> {
    if from.is_dir() {
        fs::create_dir(to)?;
        fs::set_permissions(to, fs::metadata(from)?.permissions())?;
        return fs::read_dir(from)?.try_for_each(|entry| {
            let name = entry?.file_name();
            copy_sparse(&from.join(&name), &to.join(&name))
        });
    }
    let (source, copy) = (File::open(from)?, File::create(to)?);
    let (mut block, zeros, mut at) = (vec![0; BLOCK], vec![0; BLOCK], 0);
    while let read @ 1.. = source.read_at(&mut block, at)? {
        if block[..read] != zeros[..read] {
            copy.write_all_at(&block[..read], at)?;
        }
        at += read as u64;
    }
    copy.set_len(at)
}
