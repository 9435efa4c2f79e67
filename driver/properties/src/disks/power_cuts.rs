//! Cuts the power between the disk calls of a migration, of commits, and of the shrinking after a compaction.
//!
//! A short WAL would hide a broken backend, so the next start must not need a fallback either.

use super::{
    bench::{self, Bench, ELECTION_MS, Life, MEMBER},
    data::{self, BACKEND, Directory},
};
use detcd_core::checkpoint::snap::SNAP_DIR;
use detcd_proto::etcdserverpb::CompactionRequest;
use detcd_runtime_sim::{World, observer};
use detcd_testkit::{property::Context, shared::Shared};

const CUT: &str = "the power is cut";

/// Has the number of changes to the snap directory until the cut.
struct Countdown(Shared<u64>, Shared<Life>);

observer! {
    impl Observer for Countdown (&mut self, world) {
        PagesWritten { name, .. } => { self.step(name, world) }
        Synced { name, .. } => { self.step(name, world) }
        Renamed { name, .. } => { self.step(name, world) }
        Removed { name, .. } => { self.step(name, world) }
    }
}

impl Countdown {
    fn step(&self, name: &str, world: &mut World) {
        if name.starts_with(SNAP_DIR)
            && self.0.with(|left| std::mem::replace(left, left.saturating_sub(1))) == 1
        {
            let life = self.1.clone();
            world.after(1, move |world| {
                world.lose_power(MEMBER);
                life.lock().halt = Some(CUT.into());
            });
        }
    }
}

pub fn play(context: &mut Context) -> Result<(), String> {
    bench::run(context, 1, async |bench, rng| {
        // As an earlier release leaves it.
        let (mut directory, left) = (Directory::restored(1), Shared::new(0));
        let image = directory.files.insert(BACKEND.into(), Vec::new()).unwrap_or_default();
        directory.files.extend(data::with_checksums(&data::image_path(1), image));
        bench.stage.handle.enter(|world| world.add_observer(Countdown(left.clone(), bench.life.clone())));
        bench.config.with(|config| (config.segment_bytes, config.disk) = (1 << 20, None));
        bench.value_bytes = *rng.pick(&[1_000, 6_000, 10_000]);
        let mut step = 0;
        loop {
            step += rng.between(1, 10);
            *left.lock() = step;
            bench.reset(&directory);
            let result = work(bench).await;
            if bench.halt().as_deref() != Some(CUT) {
                return result;
            }
            bench.check_durability().await.map_err(|why| format!("after a cut at step {step}: {why}"))?;
            ensure!(bench.logged("failed to read") == 0, "a cut at step {step} leaves a broken backend");
        }
    })
}

async fn work(bench: &mut Bench) -> Result<(), String> {
    bench.boot().await?;
    bench.write(16).await?;
    let (node, revision) = (bench.node(), *bench.writes.0.keys().nth_back(4).ok_or("puts are missing")?);
    bench.writes.0.retain(|written_at, _| *written_at >= revision);
    let compaction = async move {
        node.compact(CompactionRequest { revision, physical: true }).await?;
        node.defragment().await
    };
    bench.call("a compaction", compaction).await?.map_err(|error| error.to_string())?;
    let (handle, end) = (&bench.stage.handle, bench.stage.handle.now() + 8 * ELECTION_MS * 1_000_000);
    bench.until("the upkeep", async || handle.now() > end).await?;
    bench.write(2).await?;
    bench.stop().await
}
