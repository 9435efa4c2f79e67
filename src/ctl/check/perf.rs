//! `check perf`: whether the cluster sustains a rate of writes for a minute.

use std::time::{Duration, Instant};

use clap::Args;
use tokio::sync::mpsc::Sender;
use tokio::time::sleep;

use super::load::{Load, Report};
use super::{CheckArgs, Cluster};
use crate::cli::{Exit, write_out};
use crate::ctl::context::Context;

const PREFIX: &str = "/etcdctl-check-perf/";

const AFTER_HELP: &str = "\
Writes keys of 256 and values of 1,024 bytes for one minute, and deletes them afterwards:
  s    150 writes per second from 50 clients
  m    1,000 from 200
  l    8,000 from 500
  xl   15,000 from 1,000

Passes if throughput exceeds 90 % of that rate, no write takes longer than 0.5 s, and the standard deviation is at most \
0.1 s. Otherwise the exit code is 1.";

/// Tests whether the cluster sustains a fixed rate of writes
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP, mut_arg("prefix", |arg| arg.required(false).default_value(PREFIX)))]
pub struct PerfArgs {
    #[command(flatten)]
    args: CheckArgs,
}

#[derive(Clone, Copy, Debug)]
struct Model {
    writes_per_second: u32,
    clients: usize,
}

const MODELS: [Model; 4] = [
    Model { writes_per_second: 150, clients: 50 },
    Model { writes_per_second: 1000, clients: 200 },
    Model { writes_per_second: 8000, clients: 500 },
    Model { writes_per_second: 15000, clients: 1000 },
];

const DURATION: Duration = Duration::from_secs(60);
const TICK: Duration = Duration::from_millis(1);

impl PerfArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let Model { writes_per_second, clients } = self.args.model(MODELS)?;
        let settings = context.options()?.settings;
        let mut cluster = Cluster::open(&settings, &self.args, "'").await?;
        let load = Load { prefix: self.args.prefix.clone(), clients, key_len: 256, value_len: 1024 };
        let report = load
            .run(&settings, async |numbers| {
                tokio::select! {
                    () = sleep(DURATION) => {}
                    () = feed(numbers, writes_per_second) => {}
                    // An interrupted check still deletes its keys.
                    _ = tokio::signal::ctrl_c() => {}
                }
            })
            .await?;
        match cluster.delete_keys().await {
            Ok(revision) => cluster.compact(revision).await?,
            Err(error) => {
                let text = format!("FAIL: Cleanup failed during key deletion: ERROR({error})\n");
                write_out(text.as_bytes())?;
            }
        }
        cluster.defragment().await?;
        let (text, has_passed) = verdict(&report, writes_per_second);
        write_out(text.as_bytes())?;
        if has_passed { Ok(()) } else { Err(Exit::silent(1)) }
    }
}

/// Sends numbers at a steady rate.
async fn feed(numbers: Sender<u64>, per_second: u32) {
    let (begin, mut pace) = (Instant::now(), Pace::new(per_second));
    let mut number = 0;
    loop {
        for _ in 0..pace.due(begin.elapsed()) {
            if numbers.send(number).await.is_err() {
                return;
            }
            number += 1;
        }
        sleep(TICK).await;
    }
}

/// Limits the rate of writes. It catches up after a late timer, but not after a long pause.
struct Pace {
    per_second: f64,
    due: f64,
    counted_to: Duration,
}

impl Pace {
    const CATCH_UP: f64 = 0.02;

    fn new(per_second: u32) -> Pace {
        Pace { per_second: per_second.into(), due: 1.0, counted_to: Duration::ZERO }
    }

    /// The number of writes to make now. `now`: the time since the check began.
    fn due(&mut self, now: Duration) -> u64 {
        let passed = now.saturating_sub(self.counted_to).as_secs_f64();
        self.counted_to = now;
        self.due = (self.due + passed * self.per_second).min((Pace::CATCH_UP * self.per_second).max(1.0));
        let due = self.due.floor();
        self.due -= due;
        due as u64
    }
}

/// The lines that scripts read, and whether the check has passed.
fn verdict(report: &Report, writes_per_second: u32) -> (String, bool) {
    let (rate, slowest, deviation) = (report.rate(), report.slowest(), report.deviation());
    let mut text = report.failures();
    let mut has_passed = text.is_empty();
    let mut judge = |fails: bool, bad: String, good: String| {
        text += &if fails { bad } else { good };
        has_passed &= !fails;
    };
    let writes = rate as i64 + 1;
    judge(
        rate / f64::from(writes_per_second) <= 0.9,
        format!("FAIL: Throughput too low: {writes} writes/s\n"),
        format!("PASS: Throughput is {writes} writes/s\n"),
    );
    judge(
        slowest > 0.5,
        format!("Slowest request took too long: {slowest:.6}s\n"),
        format!("PASS: Slowest request took {slowest:.6}s\n"),
    );
    judge(
        deviation > 0.1,
        format!("Stddev too high: {deviation:.6}s\n"),
        format!("PASS: Stddev is {deviation:.6}s\n"),
    );
    text += if has_passed { "PASS\n" } else { "FAIL\n" };
    (text, has_passed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(latencies_ms: &[u64], took_ms: u64) -> Report {
        let latencies = latencies_ms.iter().copied().map(Duration::from_millis).collect();
        Report { latencies, took: Duration::from_millis(took_ms), ..Default::default() }
    }

    #[test]
    fn the_verdict_has_etcdctls_lines_and_thresholds() {
        let passed = "PASS: Throughput is 10 writes/s\nPASS: Slowest request took 0.500000s\nPASS: Stddev is 0.000000s\n\
                      PASS\n";
        assert_eq!(verdict(&report(&[500; 91], 10_000), 10), (passed.to_owned(), true));
        let failed = "FAIL: Throughput too low: 10 writes/s\nSlowest request took too long: 0.701000s\n\
                      Stddev too high: 0.350500s\nFAIL\n";
        assert_eq!(verdict(&report(&[0, 701], 222), 10_000), (failed.to_owned(), false));
        let edge = verdict(&report(&[1; 90], 10_000), 10);
        assert!(edge.0.starts_with("FAIL: Throughput too low: 10 writes/s\n") && !edge.1, "{edge:?}");
        let errors = [("full".to_owned(), 1)].into();
        let (text, has_passed) = verdict(&Report { errors, ..report(&[1; 100], 10_000) }, 10);
        assert!(
            text.starts_with("FAIL: too many errors\nFAIL: ERROR(full) -> 1\nPASS: ") && !has_passed,
            "{text}"
        );
    }

    #[test]
    fn writes_keep_their_pace_and_a_pause_is_not_made_up_for() {
        for per_second in [150, 15_000] {
            let mut pace = Pace::new(per_second);
            // The timer fires a little late, each time differently.
            let made: u64 =
                (0..2000).map(|tick| pace.due(Duration::from_micros(tick * 1000 + tick % 7 * 90))).sum();
            assert!(made.abs_diff(2 * u64::from(per_second)) <= u64::from(per_second) / 500 + 1, "{made}");
            assert!(pace.due(Duration::from_secs(60)) <= u64::from(per_second) / 50 + 1);
        }
    }
}
