//! The measurements, by the servers and data that they share.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use super::Stop;
use super::cluster::Cluster;
use super::generator::{BATCH_KEYS, FILL, Generator, Output, load_of};
use super::table::{Group, Row, Table, Values};

/// The load whose latency is measured while the server has other work.
const BESIDE: &str = "put connections=10 clients=10";
const BESIDE_1000: &str = "put connections=10 clients=1000";
/// Small puts beside large ones.
const SMALL: &str = "put connections=4 clients=4 pause-us=1000 keys=1000";
/// Numbers of the keys with large values begin here, above those of the small puts.
const LARGE_FROM: u32 = 1_000_000;
const LARGE_BYTES: u32 = 100 << 10;
/// Maximum duration of a load that runs beside other work. It is stopped when that work ends.
const WORK_MAX: &str = "seconds=600";

/// Time under load before a server gets other work.
const QUIET: Duration = Duration::from_secs(2);

pub struct Bench {
    /// This etcd, and the other one.
    pub programs: [PathBuf; 2],
    pub generator: Generator,
    pub folder: PathBuf,
    pub rounds: u32,
    pub failover_rounds: u32,
    pub is_quick: bool,
    /// The control group below which memory limits are made.
    pub control_group: Option<PathBuf>,
    pub stop: Stop,
    pub table: Table,
}

impl Bench {
    /// Measures the selected rows of one group.
    pub fn measure(&mut self, group: Group, rows: &[&'static Row]) {
        let folder = self.folder.join(format!("{group:?}").to_lowercase());
        let pair = |bench: &Bench, size| {
            let start =
                |at: usize, name| Cluster::start(&bench.programs[at], &folder.join(name), size, &bench.stop);
            Ok::<_, String>([start(0, "ours")?, start(1, "theirs")?])
        };
        let result = match group {
            Group::Requests => pair(self, 1).and_then(|mut pair| self.requests(&mut pair, rows)),
            Group::ThreeMembers => pair(self, 3).and_then(|mut pair| self.requests(&mut pair, rows)),
            Group::Keys => pair(self, 1).and_then(|mut pair| self.keys(&mut pair, rows)),
            Group::Values => pair(self, 1).and_then(|mut pair| self.values(&mut pair, rows)),
            Group::Learners => self.learners(&folder).and_then(|values| self.add_named(rows, values)),
            Group::Kubernetes => self.kubernetes(&folder).and_then(|values| self.add_named(rows, values)),
            Group::Storage(megabytes) => self
                .storage(&folder, megabytes, rows.iter().any(|row| row.name.ends_with("-volume")))
                .and_then(|mut values| {
                    rows.iter().try_for_each(|row| {
                        let measure =
                            row.name.split_once('-').and_then(|(_, measure)| values.remove(measure));
                        self.add(row, Ok(measure.unwrap_or_default()))
                    })
                }),
            Group::Failover(fault, rtt_ms) => self.failover(&folder, fault, rtt_ms).and_then(|mut values| {
                let mut take = |name: &'static str| Some((name, values.remove(name.rsplit_once('-')?.1)?));
                self.add_named(rows, rows.iter().filter_map(|row| take(row.name)).collect())
            }),
            Group::Stalls => rows.iter().try_for_each(|row| self.add(row, self.stall(&folder, row))),
            Group::Limited => self.limited(&folder).and_then(|values| self.add_named(rows, values)),
            Group::Full => rows.iter().try_for_each(|row| self.add(row, self.full(&folder, row))),
        };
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

    /// Adds the selected rows of those that were measured together.
    fn add_named(&mut self, rows: &[&'static Row], mut values: BTreeMap<&str, Values>) -> Result<(), String> {
        rows.iter().try_for_each(|row| self.add(row, Ok(values.remove(row.name).unwrap_or_default())))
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
        let is_ours_only = |row: &&Row| row.name == "compaction-1000";
        for cluster in &pair[..if rows.iter().all(is_ours_only) { 1 } else { 2 }] {
            self.generator.run(cluster, &format!("{FILL} fill=0..{keys}"))?;
        }
        for &row in rows {
            let values = match row.name {
                "keys-range" => self.rounds(pair, |cluster| {
                    self.generator.run(cluster, &format!("{} keys={keys}", load_of(row)))?.number("server-us")
                }),
                "compaction" => self.rounds(pair, |cluster| self.during_compaction(cluster, BESIDE, keys)),
                "compaction-1000" => self.own_rounds(|| self.during_compaction(&pair[0], BESIDE_1000, keys)),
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
    fn during_compaction(&self, cluster: &Cluster, load: &str, keys: u32) -> Result<f64, String> {
        // The compaction's work depends on the superseded versions, not on the number of requests that made them.
        self.generator.run(cluster, &format!("batch clients=8 fill=0..{}", keys / 5 / BATCH_KEYS))?;
        cluster.wait_idle()?;
        let output = self.beside(cluster, &format!("{load} keys={keys}"), || cluster.compact())?;
        Ok(output.number("disturbed-p99")? / output.number("p99")?)
    }

    /// Measures only our server.
    fn own_rounds(&self, measure: impl Fn() -> Result<f64, String>) -> Result<Values, String> {
        Ok(Values {
            ours: (0..self.rounds).map(|_| measure()).collect::<Result<_, _>>()?,
            theirs: Vec::new(),
        })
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
        while_marked(&marker, work)?;
        self.generator.end(load)
    }
}

/// The file `marker` exists during the work, for the load generator's `disturbed`.
pub fn while_marked(
    marker: &std::path::Path,
    work: impl FnOnce() -> Result<(), String>,
) -> Result<(), String> {
    std::fs::write(marker, "").map_err(|error| error.to_string())?;
    let worked = work();
    std::fs::remove_file(marker).map_err(|error| error.to_string())?;
    worked
}
