//! The requests of a Kubernetes API server, on three members with TLS.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use detcd_test_cluster::Process;

use super::Folder;
use super::cluster::Cluster;
use super::groups::Bench;
use super::table::Values;
use crate::clients::certificates::Certificates;

/// The flags with which kubeadm tunes etcd.
const FLAGS: [&str; 2] = ["--snapshot-count=10000", "--watch-progress-notify-interval=5s"];

impl Bench {
    pub fn kubernetes(&self, directory: &Path) -> Result<BTreeMap<&'static str, Values>, String> {
        let mut rows: BTreeMap<&str, Values> = BTreeMap::new();
        for _ in 0..self.rounds {
            for (name, value) in self.kubernetes_round(&self.programs[0], directory)? {
                rows.entry(name).or_default().ours.push(value);
            }
            for (name, value) in self.kubernetes_round(&self.programs[1], directory)? {
                rows.entry(name).or_default().theirs.push(value);
            }
        }
        Ok(rows)
    }

    /// Each round has a new cluster, so that memory is compared with the same data.
    fn kubernetes_round(&self, etcd: &Path, parent: &Path) -> Result<[(&'static str, f64); 6], String> {
        let directory = Folder::create(parent.join("round"))?;
        let certificates = Certificates::issue(directory.0.clone()).map_err(|failure| failure.0)?;
        // Counted from the start, so that preallocating a file hides no write.
        let written = || device_written_bytes(parent).unwrap_or(f64::NAN);
        let written_before = written();
        let cluster = Cluster::start_with_tls(etcd, &directory.0, &certificates, &FLAGS, &self.stop)?;
        // A full round passes `--snapshot-count`.
        let load = format!("kubernetes rate=500 seconds={}", if self.is_quick { 5 } else { 30 });
        let addresses = cluster.endpoints().replace("https://", "");
        let mut command = self.generator.command(&addresses, &load, &cluster.processes());
        command.arg(format!("certificates={}", directory.0.display()));
        let output = self.generator.end(Process::start(&mut command)?)?;
        let (resident, held) = cluster.memory()?;
        Ok([
            ("kubernetes-cpu", output.number("server-us")?),
            ("kubernetes-p99", output.number("p99")? / 1e3),
            ("kubernetes-rss", resident),
            ("kubernetes-held", held),
            ("kubernetes-disk", (written() - written_before) / output.number("count")? / 1e3),
            ("kubernetes-dirty", cluster.dirtied_bytes()? / output.number("count")? / 1e3),
        ])
    }
}

/// The bytes that any process has written to the block device of `path`.
pub fn device_written_bytes(path: &Path) -> Option<f64> {
    const SECTOR_BYTES: f64 = 512.0;
    let device = path.metadata().ok()?.dev();
    // Linux's encoding of device numbers, as in makedev(3).
    let (major, minor) = ((device >> 8) & 0xfff, (device & 0xff) | ((device >> 12) & 0xf_ff00));
    let stat = std::fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")).ok()?;
    Some(stat.split_whitespace().nth(6)?.parse::<f64>().ok()? * SECTOR_BYTES)
}
