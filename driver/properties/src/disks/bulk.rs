//! Large files share the disk with the WAL: their writers fsync neither too rarely nor too often.
use super::{
    bench::{self, Bench},
    data::{self, BACKEND, Directory, Writes},
    transfers::Snapshot,
};
use detcd_core::checkpoint::Checksums;
use detcd_runtime_sim::{Rng, disk::path_pattern, observer};
use detcd_testkit::{property::Context, shared::Shared};
use std::collections::BTreeMap;

const PAGE: usize = 4096;
const PUTS: usize = 160;

/// The bytes between two fsyncs, by the pattern of the file's name.
#[derive(Clone, Default)]
struct Bursts(Shared<BTreeMap<String, Vec<usize>>>);

observer! {
    impl Observer for Bursts (&mut self, _) {
        Appending { name, bytes, .. } => { self.add(name, bytes.len()) }
        PagesWritten { name, .. } => { self.add(name, PAGE) }
        Synced { name, .. } => { self.0.lock().entry(path_pattern(name)).or_default().push(0) }
    }
}

impl Bursts {
    fn add(&self, name: &str, bytes: usize) {
        self.0
            .lock()
            .entry(path_pattern(name))
            .or_insert(vec![0])
            .last_mut()
            .into_iter()
            .for_each(|last| *last += bytes);
    }

    fn of(&self, pattern: &str) -> Vec<usize> {
        self.0.lock()[pattern].clone()
    }

    /// The bursts of the stream reach the limit, and none exceeds it by much more than a chunk.
    fn check_bytes(&self, pattern: &str, limit: usize) -> Result<(), String> {
        let sizes = self.of(pattern);
        let is_paced = sizes[..sizes.len() / 2].iter().all(|size| *size >= limit)
            && sizes.iter().all(|size| *size <= limit + 4 * PAGE);
        ensure!(
            is_paced && sizes.len() > 1,
            "{pattern} is fsynced after {sizes:?} bytes, and the limit is {limit}"
        );
        Ok(())
    }
}

pub fn play(context: &mut Context) -> Result<(), String> {
    let part = context.rng.below(3);
    bench::run(context, if part == 0 { 2 } else { 1 }, async move |bench, rng| {
        let (bursts, limit, writes) =
            (Bursts::default(), 2 * PAGE + rng.index(3 * PAGE), Writes::generate(PUTS, 900));
        bench.stage.handle.enter(|world| world.add_observer(bursts.clone()));
        bench.config.with(|config| {
            config.segment_bytes = 1 << 20;
            let limits = &mut config.limits;
            (limits.backend.piece_bytes, limits.backend.pieces_synced) = (PAGE, 1 + rng.index(2));
            (limits.snapshots.synced_bytes, limits.backend.read_bytes, config.disk) = (limit, limit, None);
        });
        match part {
            0 => {
                bench.reset(&Directory::restored(2));
                bench.boot().await?;
                let snapshot = Snapshot::new(writes, 0).in_pieces(PAGE);
                ensure!(snapshot.send_from(bench, 0).await?, "a snapshot is refused");
                bursts.check_bytes("member/snap/tmp.received.*", limit)
            }
            1 => verify_blocks(bench, rng).await,
            _ => commit(bench, &bursts).await,
        }
    })
}

async fn commit(bench: &mut Bench, bursts: &Bursts) -> Result<(), String> {
    bench.value_bytes = 40 * PAGE;
    bench.reset(&Directory::default());
    bench.boot().await?;
    bench.write(1).await?;
    bench
        .until("cold values", async || bench.node().latest().view.keyspace.hot_records().count() == 0)
        .await?;
    let (mappings, update) = (bench.inject(None).random_mappings, bench.node().latest());
    ensure!(!mappings.is_empty(), "cold values are read with readahead");
    let sizes = bursts.of(BACKEND);
    ensure!(
        sizes.iter().all(|size| *size <= 6 * PAGE) && sizes.iter().any(|size| *size > 2 * PAGE),
        "a commit is fsynced after {sizes:?} bytes"
    );
    bench.writes.check(&update.view)
}

/// Each block of an image of an earlier release is verified, even if it holds only free pages.
async fn verify_blocks(bench: &mut Bench, rng: &mut Rng) -> Result<(), String> {
    let (mut directory, path) = (Directory::restored(1), data::image_path(1));
    let (mut image, used) =
        (vec![0; Checksums::BLOCK_BYTES + PAGE], directory.files.remove(BACKEND).unwrap_or_default());
    image[..used.len()].copy_from_slice(&used);
    directory.files.extend(data::with_checksums(&path, image));
    bench.has_mmap = rng.coin();
    bench.reset(&directory);
    bench.boot().await?;

    for at in [Checksums::BLOCK_BYTES - 1, Checksums::BLOCK_BYTES] {
        bench.reset(&directory);
        bench.disk(|disk| disk.damage(&path, at - 1, &[0, 1]));
        ensure!(
            bench.boot().await.is_err_and(|why| why.contains("wrong checksum")),
            "damage at byte {at} goes unnoticed"
        );
    }
    Ok(())
}
