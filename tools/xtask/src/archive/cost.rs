//! The cost of an archive for a member, with a store that is healthy, slow or dead. Reports figures and judges none.

use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use super::proxy::{Health, Proxy};
use super::{Bench, s3};
use crate::bench::cluster::Cluster;
use crate::bench::generator::Generator;

const STORES: [(&str, Option<Health>); 4] = [
    ("none", None),
    ("healthy", Some(Health::Healthy)),
    ("slow", Some(Health::Slow)),
    ("dead", Some(Health::Dead)),
];
const ROUNDS: usize = 5;
/// It lasts longer than an interval of the archive.
const FULL_LOAD: &str = "put connections=10 clients=100 keys=10000 seconds=6";
/// About a hundred puts per second.
const LIGHT_LOAD: &str = "put value=1000 keys=10000 pause-us=9000 seconds=30";

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

pub fn run(bench: &Bench, load: PathBuf) -> Result<(), String> {
    let generator = Generator { program: load, stop: bench.stop.clone() };
    let mut members = Vec::new();
    for (name, health) in STORES {
        let cluster = match health {
            Some(health) => start(bench, name, &Proxy::start(&bench.s3()?.address, health)?)?,
            None => Cluster::start(&bench.etcd, &bench.folder.0.join(name), 1, &bench.stop)?,
        };
        members.push((name, cluster, Vec::new()));
    }
    for _ in 0..ROUNDS {
        for (_, cluster, rounds) in &mut members {
            let results = generator.run(cluster, FULL_LOAD)?;
            rounds.push([results.number("server-us")?, results.number("p50")?, results.number("p99")?]);
            cluster.compact()?;
        }
    }
    println!(
        "store     CPU us per put   p50 us   p99 us   memory MB   (medians of {ROUNDS} rounds; memory when idle again)"
    );
    for (name, cluster, rounds) in members {
        let [cpu, p50, p99] = [0, 1, 2].map(|at| median(rounds.iter().map(|round| round[at]).collect()));
        cluster.settle()?;
        println!("{name:8} {cpu:15.1} {p50:8.0} {p99:8.0} {:11.0}", cluster.memory()?.1);
    }
    traffic(bench, &generator)
}

fn start(bench: &Bench, name: &str, proxy: &Proxy) -> Result<Cluster, String> {
    bench.cluster(name, 1, &format!("s3://{}/{name}", s3::BUCKET), &proxy.address, &[])
}

/// Prints the requests and bytes that reach the store, under a light load and without one.
fn traffic(bench: &Bench, generator: &Generator) -> Result<(), String> {
    let proxy = Proxy::start(&bench.s3()?.address, Health::Healthy)?;
    let cluster = start(bench, "traffic", &proxy)?;
    // The first full copy and the entries of the start are uploaded by then.
    let rest = || bench.stop.sleep(Duration::from_secs(7));
    let counts =
        || [&proxy.counts.requests, &proxy.counts.uploaded].map(|count| count.swap(0, Relaxed) as f64);
    rest()?;
    counts();
    let begun = Instant::now();
    let puts = generator.run(&cluster, LIGHT_LOAD)?.number("count")?;
    let seconds = begun.elapsed().as_secs_f64();
    rest()?;
    let [requests, bytes] = counts().map(|count| count * 3600.0 / seconds);
    let rate = puts / seconds;
    println!(
        "{rate:.0} puts of 1,000 bytes per second: {requests:.0} requests and {:.1} MB per hour",
        bytes / 1e6
    );
    rest()?;
    println!("without puts: {} requests in 7 s", counts()[0]);
    Ok(())
}
