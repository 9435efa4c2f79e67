//! Members in a control group with a memory limit, which the kernel enforces.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use serde_json::json;

use super::cluster::Cluster;
use super::generator::FILL;
use super::groups::Bench;
use super::table::{Row, Values};

const MIB: u64 = 1 << 20;
/// The other server gets twice the limit each time that it fails, and is tried so often.
const ATTEMPTS: u32 = 4;
const NO_LIMIT: u64 = 1 << 50;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum time until an alarm is cleared.
const CLEAR_MAX: Duration = Duration::from_secs(60);

/// The values of rows, by their names.
type Measured = BTreeMap<&'static str, Vec<f64>>;

/// A control group, and a program that starts a server in it.
pub struct Limited {
    group: PathBuf,
    pub launcher: PathBuf,
}

impl Limited {
    pub fn create(parent: &Path, etcd: &Path, folder: &Path) -> Result<Limited, String> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let group = parent.join(format!("detcd-bench-{}-{number}", std::process::id()));
        fs::create_dir(&group).map_err(|error| format!("{}: {error}", group.display()))?;
        let limited = Limited { group, launcher: folder.join(format!("launch-{number}")) };
        limited.launch(etcd)?;
        Ok(limited)
    }

    /// Makes the launcher start this server.
    fn launch(&self, etcd: &Path) -> Result<(), String> {
        let members = quoted(&self.group.join("cgroup.procs"));
        write_script(&self.launcher, &format!("echo $$ > {members} && exec {} \"$@\"", quoted(etcd)))
    }

    pub fn set(&self, bytes: u64) -> Result<(), String> {
        let files = ["memory.max", "memory.limit_in_bytes"].map(|name| self.group.join(name));
        let file = files.iter().find(|file| file.exists());
        let file = file.ok_or_else(|| format!("{} has no memory controller", self.group.display()))?;
        fs::write(file, bytes.to_string()).map_err(|error| format!("{}: {error}", file.display()))
    }
}

pub fn quoted(path: &Path) -> String {
    format!("'{}'", path.display().to_string().replace('\'', r"'\''"))
}

pub fn write_script(path: &Path, command: &str) -> Result<(), String> {
    fs::write(path, format!("#!/bin/sh\n{command}\n"))
        .and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(0o700)))
        .map_err(|error| format!("{}: {error}", path.display()))
}

impl Drop for Limited {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir(&self.group) {
            eprintln!("{}: {error}", self.group.display());
        }
    }
}

impl Bench {
    fn limit(&self, etcd: &Path, folder: &Path) -> Result<Limited, String> {
        Limited::create(self.control_group.as_deref().ok_or("needs --cgroup")?, etcd, folder)
    }

    /// Four times as much data as the limit. Our server is filled within it. The other takes over its data directory.
    pub fn limited(&self, folder: &Path) -> Result<BTreeMap<&'static str, Values>, String> {
        let (limit, keys) = if self.is_quick { (192 * MIB, 400_000) } else { (768 * MIB, 2_000_000) };
        let folder = super::Folder::create(folder.join("server"))?;
        let limited = self.limit(&self.programs[0], &folder.0)?;
        limited.set(limit)?;
        let mut cluster = Cluster::start(&limited.launcher, &folder.0, 1, &self.stop)?;
        self.generator.run(&cluster, &format!("{FILL} value=1000 fill=0..{keys}"))?;
        let ours = self.within(&mut cluster, &limited, limit, keys)?;
        // The first start reads all of our log into memory, and is not measured.
        cluster.terminate()?;
        limited.launch(&self.programs[1])?;
        limited.set(NO_LIMIT)?;
        cluster.start_again()?;
        cluster.wait_idle()?;
        let mut theirs = self.within(&mut cluster, &limited, limit, keys);
        for more in 1..ATTEMPTS {
            let Err(why) = &theirs else { break };
            self.stop.check()?;
            println!("the other server does not work in {} MiB: {why}", (limit << (more - 1)) / MIB);
            theirs = self.within(&mut cluster, &limited, limit << more, keys);
        }
        let mut theirs = theirs?;
        let pair = |(name, ours)| (name, Values { ours, theirs: theirs.remove(name).unwrap_or_default() });
        Ok(ours.into_iter().map(pair).collect())
    }

    /// Kills the server, starts it within this limit, and measures it.
    fn within(
        &self,
        cluster: &mut Cluster,
        limited: &Limited,
        limit: u64,
        keys: u32,
    ) -> Result<Measured, String> {
        cluster.kill_all();
        limited.set(limit)?;
        let start = cluster.restart()?.as_secs_f64() * 1e3;
        let mut rows =
            Measured::from([("limit-needed", vec![(limit / MIB) as f64]), ("limit-start", vec![start])]);
        for _ in 0..self.rounds {
            for (request, names) in
                [("get", ["limit-get-p50", "limit-get-p99"]), ("put", ["limit-put-p50", "limit-put-p99"])]
            {
                let load = format!("{request} connections=10 clients=10 value=1000 keys={keys} seconds=3");
                let output = self.generator.run(cluster, &load);
                cluster.check_running()?;
                let output = output?;
                for (name, percentile) in names.into_iter().zip(["p50", "p99"]) {
                    rows.entry(name).or_default().push(output.number(percentile)?);
                }
            }
        }
        Ok(rows)
    }

    /// Fills a member whose limit equals its quota until it refuses, and makes room again. Returns its highest memory
    /// beside the limit.
    pub fn full(&self, folder: &Path, row: &Row) -> Result<Values, String> {
        let (limit, value) = if row.name == "full-64" { (512 * MIB, 64) } else { (2048 * MIB, 1000) };
        let limit = if self.is_quick { 128 * MIB } else { limit };
        let folder = super::Folder::create(folder.join(row.name))?;
        let limited = self.limit(&self.programs[0], &folder.0)?;
        limited.set(limit)?;
        let quota = format!("--quota-backend-bytes={limit}");
        let mut cluster = Cluster::start_with(&limited.launcher, &folder.0, 1, &[&quota], &[], &self.stop)?;
        let mut load = self.generator.begin(&cluster, &format!("{FILL} value={value} fill=0..9999999"))?;
        let mut peak: f64 = 0.0;
        while matches!(load.0.try_wait(), Ok(None)) {
            cluster.check_running()?;
            peak = peak.max(cluster.memory()?.1);
            self.stop.sleep(SAMPLE_INTERVAL)?;
        }
        cluster.check_running()?;
        cluster.restart()?;
        let client = cluster.leader()?.to_owned();
        let call = |method, request: serde_json::Value| cluster.call(&client, method, &request.to_string());
        let is_full =
            || call("maintenance/alarm", json!({})).map(|list| list["alarms"][0]["alarm"] == "NOSPACE");
        if !is_full()? {
            return Err("the puts have ended without NOSPACE".to_owned());
        }
        // The keys are "k" and seven digits. Each of these takes those that begin with "k0" and one more digit.
        for [key, end] in
            [["azAw", "azAx"], ["azAx", "azAy"], ["azAy", "azAz"], ["azAz", "azA0"], ["azA0", "azA1"]]
        {
            let deleted = call("kv/deleterange", json!({ "key": key, "range_end": end }))?;
            peak = peak.max(cluster.memory()?.1);
            if deleted.get("deleted").is_some() {
                cluster.compact()?;
            }
        }
        let begun = Instant::now();
        while is_full()? {
            if begun.elapsed() > CLEAR_MAX {
                return Err("NOSPACE stays after a compaction".to_owned());
            }
            self.stop.sleep(SAMPLE_INTERVAL)?;
        }
        self.generator.run(&cluster, &format!("{FILL} value={value} fill=0..20000"))?;
        Ok(Values { ours: vec![peak * 1e6 / limit as f64], theirs: Vec::new() })
    }
}
