//! The latency of a well-behaved client beside one heavy client, on three members.

use std::path::Path;

use super::cluster::Cluster;
use super::groups::Bench;
use super::table::{Row, Values};

impl Bench {
    /// The probe's maximum latency in milliseconds. Fails if our cluster has an election, loses the probe's lease, or
    /// does not serve the heavy client; for the other cluster, these only show in the latency.
    pub fn stall(&self, folder: &Path, row: &Row) -> Result<Values, String> {
        if row.name.starts_with("share-") {
            return self.share(folder, row);
        }
        let size = match row.name {
            "stall-revoke" => 200_000,
            "stall-renewals" => 20_000,
            _ => 300_000,
        };
        let (keys, seconds) = if self.is_quick { (size / 10, 1) } else { (size, 3) };
        let load = format!("{} keys={keys} seconds={seconds}", row.name);
        let mut values = Values::default();
        for _ in 0..self.rounds {
            let (latency, harm) = self.probe(&self.programs[0], folder, &load)?;
            if let Some(harm) = harm {
                return Err(format!("{harm}; the probe waited {latency:.0} ms"));
            }
            values.ours.push(latency);
            values.theirs.push(self.probe(&self.programs[1], folder, &load)?.0);
        }
        Ok(values)
    }

    /// The probe's p99 latency beside a greedy client, divided by its quiet p99: the worse of put and get.
    fn share(&self, folder: &Path, row: &Row) -> Result<Values, String> {
        let seconds = if self.is_quick { 3 } else { 10 };
        let slowdown = |etcd: &Path| {
            let folder = super::Folder::create(folder.join("members"))?;
            let cluster = Cluster::start(etcd, &folder.0, 3, &self.stop)?;
            let run = |name| self.generator.run(&cluster, &format!("{name} keys=20000 seconds={seconds}"));
            let (quiet, loaded) = (run("quiet")?, run(row.name)?);
            if loaded.number("heavy-failed")? > 0.0 {
                return Err(format!("{}: the heavy client failed", etcd.display()));
            }
            let ratio = |name| Ok::<_, String>(loaded.number(name)? / quiet.number(name)?);
            Ok(ratio("put-p99")?.max(ratio("get-p99")?))
        };
        let mut values = Values::default();
        for _ in 0..self.rounds {
            values.ours.push(slowdown(&self.programs[0])?);
            values.theirs.push(slowdown(&self.programs[1])?);
        }
        Ok(values)
    }

    /// Uses a new cluster: a server can go on with a heavy client's work for long after the client has left.
    fn probe(&self, etcd: &Path, folder: &Path, load: &str) -> Result<(f64, Option<&'static str>), String> {
        let folder = super::Folder::create(folder.join("members"))?;
        let cluster = Cluster::start(etcd, &folder.0, 3, &self.stop)?;
        let term = cluster.term()?;
        let output = self.generator.run(&cluster, load)?;
        let harms = [
            (cluster.term()? != term, "an election took place"),
            (output.number("lease-lost")? > 0.0, "the probe lost its lease"),
            (output.number("heavy-failed")? > 0.0, "the heavy client failed"),
        ];
        let harm = harms.into_iter().find_map(|(happened, harm)| happened.then_some(harm));
        Ok((output.number("max-us")? / 1e3, harm))
    }
}
