//! Kills the leader again and again while the store fails, and compares the archive with what clients were told.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::proxy::{Health, Proxy};
use super::writers::{self, Put, WRITERS};
use super::{Bench, now_us, rfc3339, s3};
use crate::bench::cluster::Cluster;

const KILL_INTERVAL: Duration = Duration::from_secs(20);
/// A killed member stays down until the others have elected a leader.
const DOWN_TIME: Duration = Duration::from_secs(3);
/// Two intervals of the archive, and time to repeat an upload.
const UPLOAD_TIME: Duration = Duration::from_secs(15);
const MOMENTS: usize = 20;
/// A new leader may have got an entry this long after its client got the answer.
const LAG_US_MAX: u64 = 100_000;

/// A random number below `bound`.
pub fn random(bound: u64) -> u64 {
    RandomState::new().hash_one(bound) % bound
}

pub fn run(bench: &Bench, minutes: u64) -> Result<(), String> {
    let (proxy, url) =
        (Proxy::start(&bench.s3()?.address, Health::Failing)?, format!("s3://{}/kills", s3::BUCKET));
    let mut cluster = bench.cluster("kills", 3, &url, &proxy.address, &["--auto-compaction-retention=1m"])?;
    while bench.archive(&proxy.address, &["list", &url]).is_err() {
        bench.stop.sleep(Duration::from_millis(500))?;
    }
    let (members, ended, begun_us) = (cluster.clients(), AtomicBool::new(false), now_us());
    let (kills, puts) = thread::scope(|scope| {
        let write = |writer| {
            let (members, ended) = (&members, &ended);
            scope.spawn(move || writers::write(writer, members, ended, &bench.stop))
        };
        let writers: Vec<_> = (0..WRITERS).map(write).collect();
        let kills = kill_leaders(bench, &mut cluster, Duration::from_secs(60 * minutes));
        ended.store(true, Relaxed);
        let puts = writers.into_iter().flat_map(|writer| writer.join().expect("a writer does not panic"));
        (kills, puts.collect::<Vec<Put>>())
    });
    let (kills, ended_us) = (kills?, now_us());
    bench.stop.sleep(UPLOAD_TIME)?;
    drop(cluster);
    let answered = puts.iter().filter(|put| put.answer.is_some()).count();
    let (requests, failed) = (proxy.counts.requests.load(Relaxed), proxy.counts.failed.load(Relaxed));
    println!(
        "{kills} leaders killed, {answered} puts answered; the store failed {failed} of {requests} requests"
    );
    let per_hour = |count: u64| count as f64 * 3.6e9 / (ended_us - begun_us) as f64;
    let megabytes = per_hour(proxy.counts.uploaded.load(Relaxed)) / 1e6;
    println!(
        "per hour: {:.0} puts, {:.0} requests, {megabytes:.0} MB",
        per_hour(answered as u64),
        per_hour(requests)
    );

    print!("{}", bench.archive(&proxy.address, &["verify", &url])?.0);
    let (listed, _) = bench.archive(&proxy.address, &["list", &url, "-w", "json"])?;
    let listed: Value = serde_json::from_str(&listed).map_err(|error| error.to_string())?;
    if listed[0]["restorable"].as_array().map(Vec::len) != Some(1) {
        return Err(format!("the archive has a gap: {listed}"));
    }
    let mut moments: Vec<u64> =
        (0..MOMENTS).map(|_| (begun_us + random(ended_us - begun_us)) / 1000).collect();
    moments.sort_unstable();
    // The last moment must have every put.
    moments.push(now_us() / 1000);
    compare_moments(bench, (&url, &proxy), &moments, &puts)
}

/// Returns the number of kills.
fn kill_leaders(bench: &Bench, cluster: &mut Cluster, time: Duration) -> Result<u32, String> {
    let (begun, mut kills) = (Instant::now(), 0);
    while KILL_INTERVAL * (kills + 1) <= time {
        kills += 1;
        bench.stop.sleep((KILL_INTERVAL * kills).saturating_sub(begun.elapsed()))?;
        cluster.kill_leader(DOWN_TIME)?;
    }
    Ok(kills)
}

fn compare_moments(
    bench: &Bench,
    (url, proxy): (&str, &Proxy),
    moments: &[u64],
    puts: &[Put],
) -> Result<(), String> {
    let mut reader = Cluster::start(&bench.reader, &bench.folder.0.join("reader"), 1, &bench.stop)?;
    let (snapshot, mut exact) = (bench.folder.0.join("restored.db"), 0);
    for &at_ms in moments {
        let time = rfc3339(at_ms)?;
        let (_, warnings) =
            bench.archive(&proxy.address, &["restore", url, &snapshot.to_string_lossy(), "--time", &time])?;
        reader.kill_all();
        bench.serve(&mut reader, &snapshot, &["--keep-revisions"])?;
        let range = reader.call(&reader.clients()[0], "kv/range", r#"{"key":"AA==","range_end":"AA=="}"#)?;
        match writers::compare(puts, at_ms * 1000, &range).map_err(|why| format!("at {time}: {why}"))? {
            None => exact += 1,
            Some(us) if us <= LAG_US_MAX => {
                println!("at {time}: a put that was answered {us} us before is missing")
            }
            Some(us) => {
                return Err(format!(
                    "at {time}: a put that was answered {us} us before is missing. {warnings}"
                ));
            }
        }
    }
    let count = moments.len();
    println!(
        "{count} restored states ({MOMENTS} random times and the end) are right; {exact} have every put answered by then"
    );
    Ok(())
}
