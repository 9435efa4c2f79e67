//! Members in a control group with a memory limit, which the kernel enforces.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde_json::json;

use super::cluster::Cluster;
use super::generator::FILL;
use super::groups::Bench;
use super::table::{Row, Values};

const MIB: u64 = 1 << 20;
/// A server that does not start within a limit gets this much more.
const MORE: u64 = 256 * MIB;
const ATTEMPTS: u64 = 8;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum time until an alarm is cleared.
const CLEAR_MAX: Duration = Duration::from_secs(60);

/// A control group, and a program that starts a server in it.
struct Limited {
    group: PathBuf,
    launcher: PathBuf,
}

impl Limited {
    fn create(parent: &Path, etcd: &Path, folder: &Path) -> Result<Limited, String> {
        let group = parent.join(format!("detcd-bench-{}", std::process::id()));
        fs::create_dir(&group).map_err(|error| format!("{}: {error}", group.display()))?;
        let limited = Limited { group, launcher: folder.join("launch") };
        limited.launch(etcd)?;
        Ok(limited)
    }

    /// Makes the launcher start this server.
    fn launch(&self, etcd: &Path) -> Result<(), String> {
        let quoted = |path: &Path| format!("'{}'", path.display().to_string().replace('\'', r"'\''"));
        let (members, etcd) = (quoted(&self.group.join("cgroup.procs")), quoted(etcd));
        fs::write(&self.launcher, format!("#!/bin/sh\necho $$ > {members} && exec {etcd} \"$@\"\n"))
            .and_then(|()| fs::set_permissions(&self.launcher, fs::Permissions::from_mode(0o700)))
            .map_err(|error| format!("{}: {error}", self.launcher.display()))
    }

    fn set(&self, bytes: u64) -> Result<(), String> {
        let files = ["memory.max", "memory.limit_in_bytes"].map(|name| self.group.join(name));
        let file = files.iter().find(|file| file.exists());
        let file = file.ok_or_else(|| format!("{} has no memory controller", self.group.display()))?;
        fs::write(file, bytes.to_string()).map_err(|error| format!("{}: {error}", file.display()))
    }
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
        let (limit, keys) = if self.is_quick { (128 * MIB, 400_000) } else { (512 * MIB, 2_000_000) };
        let mut rows: BTreeMap<&str, Values> = BTreeMap::new();
        let folder = super::Folder::create(folder.join("server"))?;
        let limited = self.limit(&self.programs[0], &folder.0)?;
        limited.set(limit)?;
        let mut cluster = Cluster::start(&limited.launcher, &folder.0, 1, &self.stop)?;
        self.generator.run(&cluster, &format!("{FILL} value=1000 fill=0..{keys}"))?;
        for is_ours in [true, false] {
            let mut note = |name, value| {
                let values = rows.entry(name).or_default();
                if is_ours { &mut values.ours } else { &mut values.theirs }.push(value);
            };
            if !is_ours {
                // The first start applies the log to its own database, and is not measured.
                cluster.terminate()?;
                limited.launch(&self.programs[1])?;
                limited.set(limit + 2 * ATTEMPTS * MORE)?;
                cluster.start_again()?;
                cluster.wait_idle()?;
            }
            let (needed, took) =
                start_within(&mut cluster, &limited, limit, if is_ours { 1 } else { ATTEMPTS })?;
            note("limit-needed", (needed / MIB) as f64);
            note("limit-start", took.as_secs_f64() * 1e3);
            for _ in 0..self.rounds {
                for (request, p50, p99) in
                    [("get", "limit-get-p50", "limit-get-p99"), ("put", "limit-put-p50", "limit-put-p99")]
                {
                    let load =
                        format!("{request} connections=10 clients=10 value=1000 keys={keys} seconds=3");
                    let output = self.generator.run(&cluster, &load);
                    cluster.check_running()?;
                    let output = output?;
                    note(p50, output.number("p50")?);
                    note(p99, output.number("p99")?);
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

/// Kills the server, and starts it within this limit or the next higher one that it survives. Returns that limit, and the
/// time of the start.
fn start_within(
    cluster: &mut Cluster,
    limited: &Limited,
    least: u64,
    attempts: u64,
) -> Result<(u64, Duration), String> {
    let mut failure = String::new();
    for limit in (0..attempts).map(|attempt| least + attempt * MORE) {
        cluster.kill_all()?;
        limited.set(limit)?;
        match cluster.restart() {
            Ok(took) => return Ok((limit, took)),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}
