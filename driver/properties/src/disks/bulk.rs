//! Large files share the disk with the WAL: their writers fsync neither too rarely nor too often, and yield to a stop.
use super::{
    bench::{self, Bench, MEMBER},
    data::{self, BACKEND, Directory, Writes},
    transfers::Snapshot,
};
use detcd_core::{DiskBudget, Span, checkpoint::Checksums, wal::SegmentName};
use detcd_proto::etcdserverpb::CompactionRequest;
use detcd_runtime_sim::{Latency, Rng, disk::path_pattern, observer};
use detcd_testkit::{
    property::{Context, same},
    shared::Shared,
    wal::FOLDER,
};
use std::collections::BTreeMap;

const PAGE: usize = 4096;
const PUTS: usize = 160;
const IMAGE: &str = "tmp.*.snap.db";
const SPILL: &str = "tmp.spill";

/// The appends between two fsyncs.
#[derive(Clone, Debug, Default)]
struct Burst {
    appends: Vec<usize>,
    begun_at: u64,
    synced_at: Option<u64>,
}

#[derive(Clone, Default)]
struct Bursts(Shared<BTreeMap<String, Vec<Burst>>>);

observer! {
    impl Observer for Bursts (&mut self, world) {
        Appending { name, bytes, .. } => {
            let mut files = self.0.lock();
            let bursts = files.entry(name.to_owned()).or_default();
            match bursts.last_mut().filter(|burst| burst.synced_at.is_none()) {
                Some(burst) => burst.appends.push(bytes.len()),
                None => bursts.push(Burst { appends: vec![bytes.len()], begun_at: world.now(), synced_at: None }),
            }
        }
        Synced { name, .. } => {
            if let Some(burst) = self.0.lock().get_mut(name).and_then(|bursts| bursts.last_mut()) {
                burst.synced_at = Some(world.now());
            }
        }
    }
}

impl Bursts {
    /// The bursts of the first file with this pattern.
    fn of(&self, pattern: &str) -> Vec<Burst> {
        let files = self.0.lock();
        files
            .iter()
            .find(|(path, _)| path_pattern(path).ends_with(pattern))
            .map_or(Vec::new(), |(_, bursts)| bursts.clone())
    }

    fn appends(&self, pattern: &str) -> usize {
        self.of(pattern).iter().map(|burst| burst.appends.len()).sum()
    }

    /// Each burst but the last has reached the limit, and none exceeds it by much more than a chunk.
    fn check_bytes(&self, pattern: &str, limit: usize) -> Result<(), String> {
        let sizes = Vec::from_iter(self.of(pattern).iter().map(|burst| burst.appends.iter().sum::<usize>()));
        let is_paced = sizes.iter().rev().skip(1).all(|size| *size >= limit)
            && sizes.iter().all(|size| *size <= limit + 4 * PAGE);
        ensure!(
            is_paced && sizes.len() > 1,
            "{pattern} is fsynced after {sizes:?} bytes, and the limit is {limit}"
        );
        Ok(())
    }
}

pub fn play(context: &mut Context) -> Result<(), String> {
    let part = context.rng.below(8);
    bench::run(context, if part == 0 { 2 } else { 1 }, async move |bench, rng| {
        let (bursts, limit, writes) =
            (Bursts::default(), 2 * PAGE + rng.index(3 * PAGE), Writes::generate(PUTS, 900));
        bench.stage.handle.enter(|world| world.add_observer(bursts.clone()));
        bench.config.with(|config| {
            config.segment_bytes = 1 << 20;
            let limits = &mut config.limits;
            (limits.checkpoint_piece_bytes, limits.checkpoint_pieces_synced) = (PAGE, 1 + rng.index(2));
            (limits.snapshot_synced_bytes, limits.checkpoint_read_bytes, config.disk) = (limit, limit, None);
        });
        match part {
            0 => {
                bench.reset(&Directory::restored(2));
                bench.boot().await?;
                let snapshot = Snapshot::new(writes, 0).in_pieces(PAGE);
                ensure!(snapshot.send_from(bench, 0).await?, "a snapshot is refused");
                bursts.check_bytes("tmp.received.*", limit)
            }
            1 => verify_blocks(bench, rng).await,
            2 | 3 => {
                bench.has_mmap = rng.below(4) > 0;
                spill(bench, &bursts, limit, part == 3).await
            }
            _ => {
                bench.reset(&Directory::restored_with(writes, 1));
                match part {
                    4 => interrupt_checkpoint(bench, &bursts, rng).await,
                    5 => urgent_checkpoint(bench, &bursts).await,
                    _ => checkpoint_and_stop(bench, &bursts, limit, part == 7).await,
                }
            }
        }
    })
}

fn millis(ms: u64) -> Latency {
    Latency::new(1000 * ms, 1, 0, 1)
}

async fn checkpoint_and_stop(
    bench: &mut Bench,
    bursts: &Bursts,
    limit: usize,
    is_slow: bool,
) -> Result<(), String> {
    let (sync_ms, chunks) =
        (if is_slow { 20 } else { 2 }, bench.config.lock().limits.checkpoint_pieces_synced);
    bench.boot().await?;
    bench.disk(|disk| disk.knobs.sync = millis(sync_ms));
    bench.write_until("a checkpoint", |bench| bench.logged("saved snapshot") > 0).await?;
    let image = bursts.of(IMAGE);
    ensure!(image.len() > 2, "a checkpoint has the bursts {image:?}");
    for (number, pair) in image.windows(2).enumerate() {
        // A hard disk's fsync is slow however little it writes.
        same("chunks per fsync", pair[0].appends.len(), chunks << if is_slow { number.min(3) } else { 0 })?;
        same(
            "the pause after an fsync in ms",
            (pair[1].begun_at - pair[0].synced_at.unwrap_or(0)) / 1_000_000,
            sync_ms.min(5),
        )?;
    }
    bench.stage.sleep_ms(1000).await;
    // One hiccup is no reason to give the shutdown copy up.
    let until = bench.stage.handle.now() + Span::millis(1200).as_nanos();
    bench.disk(|disk| disk.knobs.stuck_until_ns = until);
    bench.stop().await?;
    ensure!(bench.durable_backend().is_some(), "{BACKEND} is empty after a stop");
    bursts.check_bytes("tmp.db", limit)
}

/// After a large compaction the files exceed their bound, so the checkpoint that frees them is not throttled.
async fn urgent_checkpoint(bench: &mut Bench, bursts: &Bursts) -> Result<(), String> {
    bench.config.with(|config| {
        (config.snapshot_count, config.limits.checkpoint_pieces_synced) = (1000, 1);
        config.disk = Some(DiskBudget { floor: 10_000, reserve: 1000 });
    });
    bench.boot().await?;
    bench.write(1).await?;
    let (node, request) = (bench.node(), CompactionRequest { revision: PUTS as i64 * 2 / 3, physical: true });
    bench.stage.sleep_ms(500).await;
    bursts.0.lock().clear();
    bench
        .call("a compaction", async move { node.compact(request).await })
        .await?
        .map_err(|error| error.to_string())?;
    bench.until("a checkpoint", async || bursts.appends(".snap") > 0).await?;
    same("the fsyncs of an urgent checkpoint", bursts.of(IMAGE).len(), 2)
}

/// Neither a stop nor the purge of a filling disk waits for a slow checkpoint.
async fn interrupt_checkpoint(bench: &mut Bench, bursts: &Bursts, rng: &mut Rng) -> Result<(), String> {
    bench.config.with(|config| {
        config.limits.checkpoint_pieces_synced = *rng.pick(&[1, 100]);
        (config.disk, config.segment_bytes) =
            (Some(DiskBudget { floor: 1 << 20, reserve: 1000 }), PAGE as u64);
    });
    // Each of the first puts fills a segment.
    bench.value_bytes = PAGE;
    bench.boot().await?;
    bench.write_until("a checkpoint", |bench| bench.logged("saved snapshot") > 0).await?;
    bursts.0.lock().clear();
    bench.value_bytes = 4;
    bench.disk(|disk| disk.knobs.append = millis(100));
    write_until_begun(bench, bursts, IMAGE).await?;
    bench.disk(|disk| disk.space.foreign = disk.free_bytes().unwrap_or(0) - 1600 * PUTS as u64);
    for path in [data::image_path(1), format!("{FOLDER}/{}", SegmentName::default())] {
        bench.until("a purge", async || !bench.disk(|disk| disk.exists(&path))).await?;
    }
    ensure!(bursts.appends(".sums") == 0, "a purge waits for a checkpoint");
    check_stop_interrupts(bench, bursts, IMAGE).await
}

/// Writes without a pause, so that most of the file is still to come.
async fn write_until_begun(bench: &mut Bench, bursts: &Bursts, pattern: &str) -> Result<(), String> {
    for _ in 0..60 {
        bench.put().await?;
        if bursts.appends(pattern) > 0 {
            return Ok(());
        }
    }
    Err(format!("{pattern} is not written under load"))
}

async fn check_stop_interrupts(bench: &mut Bench, bursts: &Bursts, pattern: &str) -> Result<(), String> {
    let before = bursts.appends(pattern);
    bench.stop().await?;
    bench.stage.sleep_ms(2000).await;
    ensure!(bursts.appends(pattern) <= before + 1, "{pattern} is written on during a stop");
    Ok(())
}

async fn spill(bench: &mut Bench, bursts: &Bursts, limit: usize, stops: bool) -> Result<(), String> {
    bench.config.with(|config| {
        config.snapshot_count = 1000;
        config.memory.iter_mut().for_each(|memory| memory.hot = 5 * limit as u64);
    });
    bench.value_bytes = 2 * PAGE;
    bench.reset(&Directory::default());
    bench.boot().await?;
    if !bench.has_mmap {
        bench.write(16).await?;
        return same("appends to a spill file that cannot be mmapped", bursts.appends(SPILL), 0);
    }
    bench.disk(|disk| disk.knobs.sync = millis(10));
    write_until_begun(bench, bursts, SPILL).await?;
    if stops {
        return check_stop_interrupts(bench, bursts, SPILL).await;
    }
    bench
        .until("cold values", async || bench.node().latest().view.keyspace.hot_records().count() <= 2)
        .await?;
    let (mappings, update) = (bench.inject(None).random_mappings, bench.node().latest());
    let oldest = update.view.keyspace.get(&data::put(0, 0).key, 2).ok_or("the first put is lost")?;
    ensure!(
        mappings.iter().any(|mapping| mapping.as_ptr_range().contains(&oldest.value().as_ptr())),
        "cold values are read with readahead"
    );
    bench.writes.check(&bench.node().latest().view)?;
    bursts.check_bytes(SPILL, limit)
}

/// Each block of an image is read and verified once, even if it holds only free pages.
async fn verify_blocks(bench: &mut Bench, rng: &mut Rng) -> Result<(), String> {
    let (mut directory, path) = (Directory::restored(1), data::image_path(1));
    let (mut image, used) =
        (vec![0; Checksums::BLOCK_BYTES + PAGE], directory.files.remove(BACKEND).unwrap_or_default());
    image[..used.len()].copy_from_slice(&used);
    directory.files.extend(data::with_checksums(&path, image));
    bench.has_mmap = rng.coin();
    bench.reset(&directory);
    bench.boot().await?;
    let calls = bench.inject(None).calls;
    let reads = calls.iter().filter(|call| call.method == "read_at" && call.path == path_pattern(&path));
    same("reads of an image of two blocks", reads.count(), 2)?;
    for at in [Checksums::BLOCK_BYTES - 1, Checksums::BLOCK_BYTES] {
        bench.stage.handle.enter(|world| world.lose_power(MEMBER));
        bench.disk(|disk| disk.damage(&path, at - 1, &[0, 1]));
        ensure!(
            bench.boot().await.is_err_and(|why| why.contains("wrong checksum")),
            "damage at byte {at} goes unnoticed"
        );
    }
    Ok(())
}
