//! The cost of storing data, with both servers under the same write rate.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use detcd_test_cluster::Process;

use super::Folder;
use super::cluster::{Cluster, memory_of};
use super::groups::{Bench, while_marked};
use super::kubernetes::device_written_bytes;
use super::limits::{quoted, write_script};
use super::table::Values;

const VALUE_BYTES: u32 = 6000;
/// Puts per second. If the other server takes fewer, ours gets as many. Below half, the rows fail.
const RATE: u32 = 1000;
const CLIENTS: u32 = 20;
const HOT_KEYS: u32 = 1000;
const COMPACTION_SECONDS: u32 = 10;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

/// The cost of a load of puts and compactions.
struct Overwrites {
    /// The puts per second that the server took.
    rate: u32,
    written_per_byte: f64,
    cpu_us: f64,
    p99_ms: f64,
    quiet_p99_ms: f64,
}

impl Bench {
    /// Returns the values by the row's name without its size. There is one round, because it takes minutes.
    pub fn storage(
        &self,
        directory: &Path,
        megabytes: u32,
        has_volume_row: bool,
    ) -> Result<BTreeMap<String, Values>, String> {
        let keys = megabytes * if self.is_quick { 100_000 } else { 1_000_000 } / VALUE_BYTES;
        let mut rates = [RATE, RATE, RATE / 5];
        let mut theirs = self.storage_of(&self.programs[1], directory, keys, &mut rates)?;
        let their_rates = rates;
        let mut ours = self.storage_of(&self.programs[0], directory, keys, &mut rates)?;
        let text = format!(
            "puts per second, hot, uniform and one client: {rates:?}, the other server {their_rates:?}"
        );
        let is_slow = rates[..2].iter().any(|rate| *rate < RATE / 2);
        if is_slow || rates.iter().zip(their_rates).any(|(ours, theirs)| *ours < theirs * 9 / 10) {
            return Err(text);
        }
        println!("{text}");
        if has_volume_row {
            // etcd does not adapt to its disk, so it needs its peak.
            let peaks = theirs.iter().filter(|(name, _)| name.ends_with("-disk"));
            theirs.push(("volume".to_owned(), peaks.map(|(_, peak)| *peak).fold(0.0, f64::max)));
            ours.push(("volume".to_owned(), self.smallest_volume(directory, keys)?));
        }
        let pairs = ours.into_iter().zip(theirs);
        Ok(pairs
            .map(|((name, ours), (_, theirs))| (name, Values { ours: vec![ours], theirs: vec![theirs] }))
            .collect())
    }

    fn filled(&self, etcd: &Path, directory: &Path, keys: u32) -> Result<Cluster, String> {
        let cluster = Cluster::start(etcd, directory, 1, &self.stop)?;
        self.generator
            .run(&cluster, &format!("put connections=4 clients=100 value={VALUE_BYTES} fill=0..{keys}"))?;
        cluster.wait_idle().map(|()| cluster)
    }

    /// The first tmpfs, in MB, on which our member takes the fill and both loads. Each is a tenth larger than the last.
    fn smallest_volume(&self, parent: &Path, keys: u32) -> Result<f64, String> {
        let (launcher, mut result) = (parent.join("launch"), Ok(0.0));
        let mut bytes = u64::from(keys + RATE * COMPACTION_SECONDS) * u64::from(VALUE_BYTES);
        for _ in 0..10 {
            bytes += bytes / 10;
            let directory = Folder::create(parent.join("round"))?;
            let (volume, etcd) = (quoted(&directory.0), quoted(&self.programs[0]));
            let mount = format!(r#"mount -t tmpfs -o size={bytes} tmpfs "$0" && exec "$@""#);
            write_script(&launcher, &format!(r#"exec unshare -Urm sh -c '{mount}' {volume} {etcd} "$@""#))?;
            result = self.filled(&launcher, &directory.0, keys).and_then(|cluster| {
                for keys in [HOT_KEYS, keys] {
                    let Overwrites { rate, .. } = self.overwrite(&cluster, keys, CLIENTS, RATE)?;
                    if rate < RATE * 9 / 10 {
                        return Err(format!("only {rate} puts per second"));
                    }
                }
                Ok(bytes as f64 / 1e6)
            });
            let Err(why) = &result else { break };
            self.stop.check()?;
            println!("a volume of {} MB does not work: {why}", bytes / 1_000_000);
        }
        result
    }

    fn storage_of(
        &self,
        etcd: &Path,
        parent: &Path,
        keys: u32,
        [hot_rate, uniform_rate, single_rate]: &mut [u32; 3],
    ) -> Result<Vec<(String, f64)>, String> {
        let directory = Folder::create(parent.join("round"))?;
        let mut cluster = self.filled(etcd, &directory.0, keys)?;
        let (mut values, mut quiet_p99) = (Vec::new(), f64::INFINITY);
        for (load, keys, rate) in [("hot", HOT_KEYS, hot_rate), ("uniform", keys, uniform_rate)] {
            let (cost, heap, disk) =
                with_peaks(&mut cluster, |cluster| self.overwrite(cluster, keys, CLIENTS, *rate))?;
            // Beside a sweep that never rests, only stalls look quiet.
            (*rate, quiet_p99) = (cost.rate, quiet_p99.min(cost.quiet_p99_ms));
            let measures = [
                ("written", cost.written_per_byte),
                ("cpu", cost.cpu_us),
                ("p99", cost.p99_ms),
                ("commits", cost.p99_ms / quiet_p99),
                ("heap", heap),
                ("disk", disk),
            ];
            values.extend(measures.map(|(name, value)| (format!("{load}-{name}"), value)));
            if load == "hot" {
                // A server that falls behind shares fsyncs among clients, and so writes less. With one client, neither can.
                let single = self.overwrite(&cluster, keys, 1, *single_rate)?;
                *single_rate = single.rate;
                values.push(("single-written".to_owned(), single.written_per_byte));
            }
        }
        cluster.kill_all();
        cluster.spawn_all()?;
        let (start, heap, _) = with_peaks(&mut cluster, |cluster| milliseconds(|| cluster.wait_healthy()))?;
        cluster.wait_idle()?;
        let snapshot = self.save_snapshot(&cluster, &directory.0)?;
        let stop = milliseconds(|| cluster.terminate())?;
        cluster.start_again()?;
        cluster.wait_idle()?;
        // Without writes, etcd's learner sometimes never becomes healthy.
        let _writes = self.generator.begin(&cluster, &format!("put keys={HOT_KEYS} rate=200 seconds=600"))?;
        let join = milliseconds(|| cluster.add_learner())?;
        let measures =
            [("start", start), ("start-heap", heap), ("snapshot", snapshot), ("stop", stop), ("join", join)];
        values.extend(measures.map(|(name, value)| (name.to_owned(), value)));
        Ok(values)
    }

    fn overwrite(&self, cluster: &Cluster, keys: u32, clients: u32, rate: u32) -> Result<Overwrites, String> {
        let written = || device_written_bytes(cluster.data()).map_or_else(|| cluster.dirtied_bytes(), Ok);
        let (periods, before, start) = (if self.is_quick { 2 } else { 4 }, written()?, Instant::now());
        let seconds = periods * COMPACTION_SECONDS;
        let load = format!(
            "put connections={clients} clients={clients} value={VALUE_BYTES} keys={keys} rate={rate} seconds={seconds}"
        );
        let mut load = self.generator.command(cluster.leader()?, &load, &cluster.processes());
        let marker = self.folder.join("busy");
        load.arg(format!("member={}/member", cluster.data().display()));
        let load = Process::start(load.arg(format!("disturbed={}", marker.display())))?;
        let revision = || {
            let response = cluster.call(cluster.leader()?, "kv/range", r#"{"key":"AA=="}"#)?;
            let revision = response["header"]["revision"].as_str().and_then(|text| text.parse::<f64>().ok());
            revision.ok_or_else(|| "a response has no revision".to_owned())
        };
        let first = revision()?;
        let compacted =
            (1..=periods).take_while(|_| start.elapsed().as_secs() < seconds.into()).try_for_each(|period| {
                self.stop.sleep(
                    Duration::from_secs((period * COMPACTION_SECONDS).into()).saturating_sub(start.elapsed()),
                )?;
                while_marked(&marker, || cluster.compact())
            });
        // A failed load also fails the next compaction.
        let output = self.generator.end(load)?;
        compacted?;
        let puts = revision()? - first;
        Ok(Overwrites {
            rate: rate.min((output.number("count")? / output.number("seconds")?).ceil() as u32),
            written_per_byte: (written()? - before) / puts / f64::from(VALUE_BYTES),
            cpu_us: output.number("server-us")?,
            p99_ms: output.number("disturbed-p99")? / 1e3,
            quiet_p99_ms: output.number("p99")? / 1e3,
        })
    }

    /// Both servers have the same client: the `etcdctl` beside the other etcd.
    fn save_snapshot(&self, cluster: &Cluster, parent: &Path) -> Result<f64, String> {
        let directory = Folder::create(parent.join("snapshot"))?;
        let mut command = Command::new(self.programs[1].with_file_name("etcdctl"));
        command.args(["--endpoints", &cluster.endpoints(), "snapshot", "save"]).arg(directory.0.join("db"));
        command.stdout(Stdio::null()).stderr(Stdio::null());
        milliseconds(|| {
            let status = self.stop.wait_for(&mut Process::start(&mut command)?)?;
            status.success().then_some(()).ok_or_else(|| format!("etcdctl snapshot save: {status}"))
        })
    }
}

fn milliseconds<T>(work: impl FnOnce() -> Result<T, String>) -> Result<f64, String> {
    let start = Instant::now();
    work().map(|_| start.elapsed().as_secs_f64() * 1e3)
}

/// Also returns the peak heap and the peak disk usage of the first member during `work`, in MB.
fn with_peaks<T>(
    cluster: &mut Cluster,
    work: impl FnOnce(&mut Cluster) -> Result<T, String>,
) -> Result<(T, f64, f64), String> {
    let (process, data, (working, done)) =
        (cluster.processes()[0], cluster.data().to_owned(), channel::<()>());
    let sampler = std::thread::spawn(move || {
        let (mut heap, mut disk, mut is_last) = (0.0, 0, false);
        while !is_last {
            is_last = done.recv_timeout(SAMPLE_INTERVAL) != Err(RecvTimeoutError::Timeout);
            (heap, disk) = (memory_of(process)?.1.max(heap), allocated_bytes(&data).max(disk));
        }
        Ok::<_, String>((heap, disk as f64 / 1e6))
    });
    let result = work(cluster)?;
    drop(working);
    let (heap, disk) = sampler.join().expect("the sampler does not panic")?;
    Ok((result, heap, disk))
}

fn allocated_bytes(path: &Path) -> u64 {
    let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    path.metadata().map_or(0, |metadata| metadata.blocks() * 512)
        + entries.map(|entry| allocated_bytes(&entry.path())).sum::<u64>()
}
