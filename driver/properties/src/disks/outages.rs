//! Faults of the whole disk that outlast the process: it is slow, stuck, full or unmounted.
use super::{
    bench::Bench,
    data::{self, Directory, Writes},
};
use detcd_core::{ClientError, Span};
use detcd_runtime_sim::{Latency, Rng, disk::Knobs};
use detcd_testkit::property::same;

pub async fn check(bench: &mut Bench, rng: &mut Rng) -> Result<(), String> {
    let (healthy, timeout) = (bench.disk(|disk| disk.knobs.clone()), bench.config.lock().request_timeout());
    let slack = Span::secs(1);
    bench.config.with(|config| {
        (config.limits.backend.piece_bytes, config.limits.snapshots.synced_bytes) = (4096, 1);
        // The WAL writer alone must notice a full disk.
        (config.disk, config.memory) = (None, None);
    });
    let directory = Directory::restored_with(Writes::generate(60, 2000), 1);
    let outages = [
        ("slow", Knobs { sync: Latency::new(900_000, 1_000_000, 0, 1), ..healthy.clone() }, timeout + slack),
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
            check_full(bench).await?;
        }
        let deadline = bench.stage.handle.now() + stop_max.as_nanos();
        bench.stop().await?;
        ensure!(bench.stage.handle.now() <= deadline, "a {outage} disk delays the stop");
        ensure!(
            outage != "stuck" || bench.logged("the last commit") == 1,
            "a stop without its commit does not warn"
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

/// While a WAL write waits for space, further writes are refused, and the log says so once a minute.
async fn check_full(bench: &mut Bench) -> Result<(), String> {
    let (since, node) = (bench.stage.handle.now(), bench.node());
    bench.put().await?;
    ensure!(node.is_disk_full(), "a full disk is not reported");
    let refused = bench.call("a put", async move { node.put(data::put(0, 4)).await }).await?;
    same("a put to a full disk", refused.err(), Some(ClientError::NoSpace))?;
    for (secs, lines) in [(58, 1), (65, 2)] {
        bench.stage.handle.sleep_until(since + Span::secs(secs).as_nanos()).await;
        same(format!("log lines after {secs} s of a full disk"), bench.logged("waits for space"), lines)?;
    }
    Ok(())
}
