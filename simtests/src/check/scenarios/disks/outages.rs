//! Faults of the whole disk that outlast the process: it is slow, stuck, full or unmounted.
use super::{
    bench::Bench,
    data::{Directory, Writes},
};
use detcd_core::Span;
use detcd_runtime_sim::{Latency, Rng, disk::Knobs};

pub async fn check(bench: &mut Bench, rng: &mut Rng) -> Result<(), String> {
    let (healthy, timeout) = (bench.disk(|disk| disk.knobs.clone()), bench.config.lock().request_timeout());
    let slack = Span::secs(1);
    bench.config.with(|config| {
        (config.limits.checkpoint_piece_bytes, config.limits.snapshot_synced_bytes) = (4096, 1);
    });
    let directory = Directory::restored_with(Writes::generate(60, 2000), 1);
    let outages = [
        // The member foresees that it would miss the deadline.
        (
            "slow",
            Knobs { sync: Latency::new(900_000, 1_000_000, 0, 1), ..healthy.clone() },
            Span(timeout.0 - slack.0),
        ),
        ("stuck", Knobs { stuck_until_ns: u64::MAX / 2, ..healthy.clone() }, timeout + slack),
        ("full", Knobs { full: true, ..healthy.clone() }, timeout + slack),
    ];
    for (outage, knobs, stop_max) in outages {
        bench.reset(&directory);
        bench.boot().await?;
        bench.write(1 + rng.index(3)).await?;
        bench.stage.sleep_ms(500).await;
        bench.disk(|disk| disk.knobs = knobs.clone());
        if knobs.full {
            bench.put().await?;
            ensure!(
                bench.node().is_disk_full() && bench.logged("waits for space") == 1,
                "a full disk is not reported once"
            );
        }
        let deadline = bench.stage.handle.now() + stop_max.as_nanos();
        bench.stop().await?;
        ensure!(bench.stage.handle.now() <= deadline, "a {outage} disk delays the stop");
        ensure!(
            bench.logged("db stays empty") == 1,
            "a stop on a {outage} disk does not warn of the empty db"
        );
        bench.disk(|disk| disk.knobs = healthy.clone());
        bench.check_durability().await?;
    }
    bench.stage.sleep_ms(500).await;
    for path in bench.directory().files.keys() {
        bench.disk(|disk| disk.remove(path));
    }
    let halts = bench.write(8).await.is_err_and(|why| why.contains("has gone"));
    ensure!(
        halts && bench.directory().paths(".wal").is_empty(),
        "the member begins a new WAL in a deleted directory"
    );
    Ok(())
}
