//! The measurements, by the servers and data that they share.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::Stop;
use super::cluster::Cluster;
use super::generator::{FILL, Generator, Output, load_of};
use super::table::{Group, Row, Table, Values};

/// The load whose latency is measured while the server has other work.
const BESIDE: &str = "put connections=10 clients=10";
/// Small puts beside large ones.
const SMALL: &str = "put connections=4 clients=4 pause-us=1000 keys=1000";
/// Numbers of the keys with large values begin here, above those of the small puts.
const LARGE_FROM: u32 = 1_000_000;
const LARGE_BYTES: u32 = 100 << 10;
/// Maximum duration of a load that runs beside other work. It is stopped when that work ends.
const WORK_MAX: &str = "seconds=600";
/// Time under load before a server gets other work.
const QUIET: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

pub struct Bench {
    /// This etcd, and the other one.
    pub programs: [PathBuf; 2],
    pub generator: Generator,
    pub folder: PathBuf,
    pub rounds: u32,
    pub is_quick: bool,
    pub stop: Stop,
    pub table: Table,
}

impl Bench {
    /// Measures the selected rows of one group.
    pub fn measure(&mut self, group: Group, rows: &[&'static Row]) {
        let folder = self.folder.join(format!("{group:?}").to_lowercase());
        let size = if group == Group::ThreeMembers { 3 } else { 1 };
        let start =
            |program: &Path, name: &str| Cluster::start(program, &folder.join(name), size, &self.stop);
        let pair =
            start(&self.programs[0], "ours").and_then(|ours| Ok([ours, start(&self.programs[1], "theirs")?]));
        let result = pair.and_then(|mut pair| match group {
            Group::Requests | Group::ThreeMembers => self.requests(&mut pair, rows),
            Group::Keys => self.keys(&mut pair, rows),
            Group::Values => self.values(&mut pair, rows),
        });
        if let Err(error) = result
            && self.stop.check().is_ok()
        {
            for &row in rows {
                self.table.add(row, Err(error.clone()));
            }
        }
        if let Err(error) = std::fs::remove_dir_all(&folder) {
            eprintln!("{}: {error}", folder.display());
        }
    }

    /// Adds a row, unless it has no values because of Ctrl-C.
    fn add(&mut self, row: &'static Row, values: Result<Values, String>) -> Result<(), String> {
        self.stop.check()?;
        self.table.add(row, values);
        Ok(())
    }

    /// Measures the rows of requests. An error that is returned fails all of them.
    fn requests(&mut self, pair: &mut [Cluster; 2], rows: &[&'static Row]) -> Result<(), String> {
        let keys = if self.is_quick { 20_000 } else { 100_000 };
        for cluster in &*pair {
            self.generator.run(cluster, &format!("{FILL} fill=0..{keys}"))?;
        }
        let seconds = if self.is_quick { 1 } else { 2 };
        for &row in rows {
            let load = format!("{} keys={keys} seconds={seconds}", load_of(row));
            let values = self.rounds(pair, |cluster| self.generator.run(cluster, &load)?.number("server-us"));
            self.add(row, values)?;
        }
        Ok(())
    }

    fn keys(&mut self, pair: &mut [Cluster; 2], rows: &[&'static Row]) -> Result<(), String> {
        let keys = if self.is_quick { 100_000 } else { 1_000_000 };
        for cluster in &*pair {
            self.generator.run(cluster, &format!("{FILL} fill=0..{keys}"))?;
        }
        for &row in rows {
            let values = match row.name {
                "compaction" => self.rounds(pair, |cluster| self.during_compaction(cluster, keys)),
                "checkpoint" => self.during_checkpoints(&pair[0], keys),
                _ => self.at_rest(pair, row),
            };
            self.add(row, values)?;
        }
        Ok(())
    }

    fn values(&mut self, pair: &mut [Cluster; 2], rows: &[&'static Row]) -> Result<(), String> {
        let total = if self.is_quick { 2 << 10 } else { 20 << 10 };
        let mut latencies = [Values::default(), Values::default()];
        for round in 0..self.rounds {
            let (from, to) = (total * round / self.rounds, total * (round + 1) / self.rounds);
            let (from, to) = (LARGE_FROM + from, LARGE_FROM + to);
            let bulk = format!("put connections=4 clients=16 value={LARGE_BYTES} fill={from}..{to}");
            for (at, cluster) in pair.iter().enumerate() {
                let output = self.beside(cluster, SMALL, || self.generator.run(cluster, &bulk).map(drop))?;
                for (values, name) in latencies.iter_mut().zip(["disturbed-p50", "disturbed-p99"]) {
                    let values = if at == 0 { &mut values.ours } else { &mut values.theirs };
                    values.push(output.number(name)?);
                }
            }
        }
        let [p50, p99] = latencies;
        let (mut p50, mut p99) = (Some(p50), Some(p99));
        for &row in rows {
            let values = match row.name {
                "bulk-p50" => p50.take().ok_or_else(String::new),
                "bulk-p99" => p99.take().ok_or_else(String::new),
                _ => self.at_rest(pair, row),
            };
            self.add(row, values)?;
        }
        Ok(())
    }

    /// Memory, which is measured once, or the time to start.
    fn at_rest(&self, pair: &mut [Cluster; 2], row: &Row) -> Result<Values, String> {
        if row.name.ends_with("-start") {
            return self.rounds(pair, |cluster| Ok(cluster.restart()?.as_secs_f64() * 1e3));
        }
        let memory = |cluster: &Cluster| {
            cluster.settle()?;
            let (resident, held) = cluster.memory()?;
            Ok::<_, String>(vec![if row.name.ends_with("-held") { held } else { resident }])
        };
        Ok(Values { ours: memory(&pair[0])?, theirs: memory(&pair[1])? })
    }

    /// The 99th percentile of puts during a compaction, divided by that before it.
    fn during_compaction(&self, cluster: &Cluster, keys: u32) -> Result<f64, String> {
        self.generator.run(cluster, &format!("{FILL} fill=0..{}", keys / 5))?;
        cluster.settle()?;
        let output = self.beside(cluster, &format!("{BESIDE} keys={keys}"), || cluster.compact())?;
        Ok(output.number("disturbed-p99")? / output.number("p99")?)
    }

    /// The 99th percentile of puts during a checkpoint, divided by that before it. Only detcd writes checkpoints.
    fn during_checkpoints(&self, cluster: &Cluster, keys: u32) -> Result<Values, String> {
        let folder = cluster.data().join("member/snap");
        let generator = &self.generator;
        let mut ours = Vec::new();
        for _ in 0..self.rounds {
            cluster.settle()?;
            let quiet = generator.run(cluster, &format!("{BESIDE} keys={keys} seconds=2"))?.number("p99")?;
            // Temporary files exist while a checkpoint is written. Other puts make one due, and end when it begins.
            let disturbed =
                format!("{BESIDE} keys={keys} {WORK_MAX} disturbed={}", folder.join("tmp").display());
            let beside = generator.begin(cluster, &disturbed)?;
            let others = generator.begin(cluster, &format!("{FILL} keys={keys} {WORK_MAX}"))?;
            while !has_temporary_file(&folder) {
                self.stop.sleep(POLL_INTERVAL)?;
            }
            drop(others);
            ours.push(generator.end(beside)?.number("disturbed-p99")? / quiet);
        }
        Ok(Values { ours, theirs: Vec::new() })
    }

    /// Measures both servers in turn.
    fn rounds(
        &self,
        pair: &mut [Cluster; 2],
        mut measure: impl FnMut(&mut Cluster) -> Result<f64, String>,
    ) -> Result<Values, String> {
        let mut values = Values::default();
        let [ours, theirs] = pair;
        for _ in 0..self.rounds {
            values.ours.push(measure(ours)?);
            values.theirs.push(measure(theirs)?);
        }
        Ok(values)
    }

    /// Runs a load during which the server gets other work.
    fn beside(
        &self,
        cluster: &Cluster,
        load: &str,
        work: impl FnOnce() -> Result<(), String>,
    ) -> Result<Output, String> {
        let marker = self.folder.join("busy");
        let load = format!("{load} {WORK_MAX} disturbed={}", marker.display());
        let load = self.generator.begin(cluster, &load)?;
        self.stop.sleep(QUIET)?;
        std::fs::write(&marker, "").map_err(|error| error.to_string())?;
        let worked = work();
        std::fs::remove_file(&marker).map_err(|error| error.to_string())?;
        worked?;
        self.generator.end(load)
    }
}

fn has_temporary_file(folder: &Path) -> bool {
    std::fs::read_dir(folder).is_ok_and(|entries| {
        entries.flatten().any(|it| it.file_name().as_encoded_bytes().starts_with(b"tmp"))
    })
}
