//! `cargo xtask fills`: whatever data fills a member, the kernel never kills it, and there is a way out.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use clap::Args;
use sha2::{Digest as _, Sha256};

use crate::Failure;
use crate::bench::cluster::{Cluster, http};
use crate::bench::limits::{Limited, write_script};
use crate::bench::{Folder, Stop};
use crate::cargo::{release, target_dir};

pub const HELP: &str = "\
Each seed draws one or three members, a memory limit, a disk, and the shape of keys, values, leases and history. Clients write \
until NOSPACE. The members are killed and restarted, and must have every acknowledged revision. Then everything is revoked \
or deleted in single requests, and compacted, and writes must work again. It needs root for the loop and tmpfs mounts.

Example:
  cargo xtask fills --cgroup /sys/fs/cgroup/fills";

#[derive(Args)]
pub struct Options {
    /// A cgroup with the memory controller, in which child cgroups may be created
    #[arg(long, value_name = "DIR")]
    pub cgroup: PathBuf,
    /// The server under test, instead of a release build
    #[arg(long)]
    pub etcd: Option<PathBuf>,
    /// The first seed
    #[arg(long, default_value_t = 0)]
    pub first: u64,
    #[arg(long, default_value_t = FILLS)]
    pub fills: u64,
    /// Number of parallel fills
    #[arg(long, default_value_t = 2)]
    pub jobs: usize,
}

pub const FILLS: u64 = 200;
const CLIENTS: usize = 6;
const PATIENCE: Duration = Duration::from_secs(60);
const NO_SPACE: &str = "database space exceeded";

pub fn run(root: &Path, options: &Options) -> Result<(), Failure> {
    let etcd = options.etcd.clone().map_or_else(|| release(root, "detcd", "etcd"), Ok)?;
    let (stop, next, failed) = (Stop::by_signal()?, AtomicU64::new(0), AtomicU64::new(0));
    let job = |_| {
        while let Some(nth) = Some(next.fetch_add(1, Relaxed)).filter(|nth| *nth < options.fills) {
            stop.check()?;
            let (seed, begun) = (options.first + nth, Instant::now());
            let (shape, name) = (Shape::draw(seed), format!("fill-{}-{seed}", std::process::id()));
            let folder = Folder::create(target_dir(root).join(name))?;
            match fill(shape, &etcd, &options.cgroup, &folder.0, &stop) {
                Ok(result) => println!("seed {seed}: {result}, {:.0?}: {shape:?}", begun.elapsed()),
                Err(why) => {
                    println!("seed {seed}: FAILED: {why}: {shape:?}; logs in {}", folder.0.display());
                    failed.fetch_add(1, Relaxed);
                    std::mem::forget(folder);
                }
            }
        }
        Ok(())
    };
    in_parallel(options.jobs, job).map_err(Failure)?;
    let summary = format!("{} fills, {} failed", options.fills, failed.load(Relaxed));
    if failed.into_inner() > 0 {
        return Err(Failure(summary));
    }
    println!("{summary}");
    Ok(())
}

fn in_parallel(threads: usize, job: impl Fn(usize) -> Result<(), String> + Sync) -> Result<(), String> {
    thread::scope(|scope| {
        let job = &job;
        let running: Vec<_> = (0..threads).map(|nth| scope.spawn(move || job(nth))).collect();
        running.into_iter().try_for_each(|thread| thread.join().map_err(|_| "a thread has panicked")?)
    })
}

#[derive(Clone, Copy, Debug)]
struct Shape {
    members: usize,
    memory_mib: u64,
    disk_mib: u64,
    is_tmpfs: bool,
    key: usize,
    value: usize,
    /// The puts cycle through this many keys; 0: each has a new key.
    keys: u64,
    is_scattered: bool,
    /// The puts that share a lease; 0: none has one.
    per_lease: u64,
    batch: u64,
}

impl Shape {
    fn draw(seed: u64) -> Shape {
        let mut bytes = Sha256::digest(seed.to_le_bytes()).into_iter();
        let mut pick = |among: &[u64]| among[usize::from(bytes.next().unwrap_or(0)) % among.len()];
        let (key, value) =
            (pick(&[12, 60, 60, 250, 4_000]), pick(&[0, 64, 256, 2_100, 4_100, 50_000, 1_000_000]));
        let batch = pick(&[16, 128]).min(200_000 / (key + value)).max(1);
        Shape {
            members: pick(&[1, 1, 1, 1, 3]) as usize,
            memory_mib: pick(&[64, 64, 96, 128, 256]),
            disk_mib: pick(&[64, 160, 320]),
            is_tmpfs: pick(&[0, 0, 0, 0, 1]) == 1,
            key: key as usize,
            value: value as usize,
            keys: pick(&[0, 0, 0, 200, 5_000, 40_000]),
            is_scattered: pick(&[0, 1]) == 1,
            per_lease: batch * pick(&[0, 0, 1, 1 << 30]),
            batch,
        }
    }

    fn lease(&self, put: u64) -> u64 {
        put.checked_div(self.per_lease).map_or(0, |lease| lease + 1)
    }

    fn txn(&self, first: u64, value: &str) -> String {
        let put = |number: u64| {
            let key = number.checked_rem(self.keys).unwrap_or(number) as u32;
            let key = if self.is_scattered { key.wrapping_mul(2_654_435_761) } else { key };
            let key = BASE64_STANDARD.encode(format!("k{key:08x}{}", "-".repeat(self.key - 9)));
            format!(r#"{{"request_put":{{"key":"{key}","value":"{value}","lease":{}}}}}"#, self.lease(number))
        };
        format!(r#"{{"success":[{}]}}"#, (first..first + self.batch).map(put).collect::<Vec<_>>().join(","))
    }
}

/// A file system of a fixed size.
struct Volume(PathBuf);

impl Volume {
    fn mount(path: PathBuf, shape: Shape) -> Result<Volume, String> {
        let script = match shape.is_tmpfs {
            true => r#"mount -t tmpfs -o "size=$1" tmpfs "$0""#,
            false => r#"mkfs.ext4 -q -m 0 "$0.image" "$1" && mount -o loop "$0.image" "$0" && rm "$0.image""#,
        };
        let mut command = Command::new("sh");
        command
            .arg("-c")
            .arg(format!(r#"mkdir "$0" && {script}"#))
            .arg(&path)
            .arg(format!("{}M", shape.disk_mib));
        let output = command.output().map_err(|error| error.to_string())?;
        output
            .status
            .success()
            .then(|| Volume(path))
            .ok_or_else(|| String::from_utf8_lossy(&output.stderr).into())
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        if !Command::new("umount").arg(&self.0).status().is_ok_and(|status| status.success()) {
            eprintln!("{} is still mounted", self.0.display());
        }
    }
}

fn fill(shape: Shape, etcd: &Path, cgroup: &Path, folder: &Path, stop: &Stop) -> Result<String, String> {
    // A script that another thread's child has inherited for writing cannot be executed.
    static SETUP: Mutex<()> = Mutex::new(());
    let setup = SETUP.lock().unwrap_or_else(PoisonError::into_inner);
    let (launcher, mut script, mut machines) =
        (folder.join("launch"), "case \"$*\" in\n".to_owned(), Vec::new());
    for member in 0..shape.members {
        let limited = Limited::create(cgroup, etcd, folder)?;
        limited.set(shape.memory_mib << 20)?;
        let name = limited.launcher.file_name().unwrap_or_default().display();
        script += &format!("*--name=m{member}*) exec \"${{0%/*}}/{name}\" \"$@\";;\n");
        machines.push((Volume::mount(folder.join(format!("m{member}.etcd")), shape)?, limited));
    }
    write_script(&launcher, &(script + "esac"))?;
    drop(setup);
    let mut cluster = Cluster::start(&launcher, folder, shape.members, stop)?;
    let clients = Clients { addresses: cluster.clients(), shape, stop, peak_mib: AtomicU64::new(0) };
    let (puts, acknowledged) = clients.watching(&mut cluster, || clients.write_until_full())?;
    cluster.restart()?;
    clients.watching(&mut cluster, || clients.get_out(puts, acknowledged))?;
    cluster.restart()?;
    Ok(format!(
        "{puts} puts, peak {} % of the memory",
        100 * clients.peak_mib.into_inner() / shape.memory_mib
    ))
}

struct Clients<'a> {
    addresses: Vec<String>,
    shape: Shape,
    stop: &'a Stop,
    peak_mib: AtomicU64,
}

impl Clients<'_> {
    /// Notes the peak memory during `work`. The death of a member is the first error.
    fn watching<T>(
        &self,
        cluster: &mut Cluster,
        work: impl FnOnce() -> Result<T, String>,
    ) -> Result<T, String> {
        let (is_done, processes) = (AtomicBool::new(false), cluster.processes());
        let anonymous_mib = |process: &u32| {
            let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
            Some(status.split_once("RssAnon:")?.1.split_whitespace().next()?.parse::<u64>().ok()? >> 10)
        };
        let result = thread::scope(|scope| {
            scope.spawn(|| {
                while !is_done.load(Relaxed) {
                    self.peak_mib
                        .fetch_max(processes.iter().filter_map(anonymous_mib).max().unwrap_or(0), Relaxed);
                    thread::sleep(Duration::from_millis(20));
                }
            });
            let result = work();
            is_done.store(true, Relaxed);
            result
        });
        cluster.check_running().and(result)
    }

    /// Repeats a call until it succeeds, and returns its revision; `None` for an error that is `accepted`.
    fn call(
        &self,
        client: usize,
        method: &str,
        request: &str,
        accepted: &[&str],
    ) -> Result<Option<u64>, String> {
        let (address, begun) = (&self.addresses[client % self.addresses.len()], Instant::now());
        let frees_space = ["kv/deleterange", "kv/compaction", "lease/revoke"].contains(&method);
        loop {
            let error = match http(self.stop, address, "POST", &format!("/v3/{method}"), request) {
                Ok(body) => {
                    return Ok(body
                        .split(r#""revision":""#)
                        .nth(1)
                        .and_then(|rest| rest.split('"').next()?.parse().ok()));
                }
                Err(error) if accepted.iter().any(|text| error.contains(text)) => return Ok(None),
                Err(error) => error.split_whitespace().collect::<Vec<_>>().join(" "),
            };
            if begun.elapsed() > PATIENCE
                || error.contains("Connection refused")
                || frees_space && error.contains(" 429 ")
            {
                return Err(error);
            }
            self.stop.sleep(Duration::from_millis(50))?;
        }
    }

    /// Returns the number of puts, and the highest acknowledged revision.
    fn write_until_full(&self) -> Result<(u64, u64), String> {
        let (shape, next, acknowledged) = (self.shape, AtomicU64::new(0), AtomicU64::new(0));
        let value = BASE64_STANDARD.encode(vec![7; shape.value]);
        in_parallel(CLIENTS, |client| {
            let mut granted = 0;
            loop {
                let first = next.fetch_add(shape.batch, Relaxed);
                if std::mem::replace(&mut granted, shape.lease(first)) != granted {
                    let grant = format!(r#"{{"ID":{granted},"TTL":3600}}"#);
                    self.call(client, "lease/grant", &grant, &[NO_SPACE, "already exists"])?;
                }
                let Some(revision) = self.call(client, "kv/txn", &shape.txn(first, &value), &[NO_SPACE])?
                else {
                    return Ok(());
                };
                acknowledged.fetch_max(revision, Relaxed);
            }
        })?;
        Ok((next.into_inner(), acknowledged.into_inner()))
    }

    fn get_out(&self, puts: u64, acknowledged: u64) -> Result<(), String> {
        for member in 0..self.shape.members {
            let revision = self.call(member, "kv/range", r#"{"key":"YQ=="}"#, &[])?;
            if revision < Some(acknowledged) {
                return Err(format!(
                    "revision {acknowledged} was acknowledged, and a member has {revision:?}"
                ));
            }
        }
        for lease in 1..=self.shape.lease(puts).min(100) {
            self.call(0, "lease/revoke", &format!(r#"{{"ID":{lease}}}"#), &["not found"])?;
        }
        let revision =
            self.call(1, "kv/deleterange", r#"{"key":"aw==","range_end":"bA=="}"#, &[])?.unwrap_or(0);
        self.call(
            2,
            "kv/compaction",
            &format!(r#"{{"revision":{revision},"physical":true}}"#),
            &["compacted"],
        )?;
        let (shape, value) =
            (Shape { per_lease: 0, ..self.shape }, BASE64_STANDARD.encode(vec![8; self.shape.value]));
        (0..5).try_for_each(|nth| {
            self.call(nth, "kv/txn", &shape.txn(nth as u64 * shape.batch, &value), &[]).map(drop)
        })
    }
}
