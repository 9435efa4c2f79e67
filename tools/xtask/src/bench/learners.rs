//! Reads and watchers on three voters, and on the same with two learners that serve them.

use std::collections::BTreeMap;
use std::path::Path;

use super::cluster::Cluster;
use super::generator::FILL;
use super::groups::Bench;
use super::table::Values;

const WATCHERS: usize = 10_000;
const PER_STREAM: usize = 50;
/// Linearizable gets in flight.
const READERS: usize = 120;
/// Ten changes a second of the key that all watchers watch.
const WRITER: &str = "put keys=1 pause-us=100000 seconds=600";
const KEYS: u32 = 100_000;

impl Bench {
    /// "Ours" is the cluster with learners, which take all reads and watchers. Without them, the voters share these.
    pub fn learners(&self, folder: &Path) -> Result<BTreeMap<&'static str, Values>, String> {
        let start = |name| {
            let flags = ["--feature-gates=LearnerReads=true", "--max-learners=2"];
            let cluster =
                Cluster::start_with(&self.programs[0], &folder.join(name), 3, &flags, &[], &self.stop)?;
            self.generator.run(&cluster, &format!("{FILL} fill=0..{KEYS}")).map(|_| cluster)
        };
        let (mut with, without) = (start("with")?, start("without")?);
        with.add_learner()?;
        with.add_learner()?;
        let mut rows: BTreeMap<&str, Values> = BTreeMap::new();
        for _ in 0..self.rounds {
            let ours = self.serve(&with, &with.clients()[3..])?;
            let theirs = self.serve(&without, &without.clients())?;
            for (at, name) in
                ["learners-reads", "learners-leader", "learners-per-read"].into_iter().enumerate()
            {
                let values = rows.entry(name).or_default();
                values.ours.push(ours[at]);
                values.theirs.push(theirs[at]);
            }
        }
        Ok(rows)
    }

    /// Reads per second, the leader's share of a core in percent, and its CPU time per read.
    fn serve(&self, cluster: &Cluster, addresses: &[String]) -> Result<[f64; 3], String> {
        cluster.wait_idle()?;
        let leader = cluster.leader()?;
        let at =
            cluster.clients().iter().position(|client| client == leader).ok_or("the leader is no member")?;
        let begin_each = |load: &dyn Fn(usize) -> String| {
            let begin = |(nth, address): (usize, &String)| {
                self.generator.begin_at(address, &load(nth), &[cluster.processes()[at]])
            };
            addresses.iter().enumerate().map(begin).collect::<Result<Vec<_>, String>>()
        };
        let share = |all: usize, nth: usize| (all + nth) / addresses.len();
        let _writer = self.generator.begin(cluster, WRITER)?;
        let listeners = begin_each(&|nth| {
            let streams = share(WATCHERS / PER_STREAM, nth);
            format!("listen connections=4 clients={streams} per-stream={PER_STREAM} seconds=6")
        })?;
        self.stop.sleep(std::time::Duration::from_secs(1))?;
        let readers = begin_each(&|nth| {
            format!("get connections=4 clients={} keys={KEYS} seconds=4", share(READERS, nth))
        })?;
        let (mut reads, mut leader_share) = (0.0, 0.0);
        for reader in readers {
            let output = self.generator.end(reader)?;
            let rate = output.number("count")? / output.number("seconds")?;
            // Each load has measured the same process.
            (reads, leader_share) = (reads + rate, rate * output.number("server-us")? / 1e6);
        }
        for listener in listeners {
            if self.generator.end(listener)?.number("count")? == 0.0 {
                return Err("watchers got no event".to_owned());
            }
        }
        Ok([reads, 100.0 * leader_share, 1e6 * leader_share / reads])
    }
}
