//! Snapshot streams between the member and the scripted peer: broken, resumed, overtaken, damaged and oversized.
use super::{
    bench::{self, Bench, MEMBER},
    damage::Damage,
    data::{self, BACKEND, Directory, Files, Writes},
    peer::{TERM, message},
};
use crate::{check::scenarios::Context, world::origin::try_load};
use bytes::Bytes;
use detcd_core::{
    MemoryBudget, Span,
    checkpoint::{Checksums, LogPosition, MemberFiles, snap},
    replica::RESTART_FOR_SNAPSHOT,
};
use detcd_driver::{Net as _, PeerCall, PeerResponse, Runtime as _, runtime::pipe::pipe};
use detcd_proto::raftpb::{Message, MessageType};
use detcd_runtime_sim::Rng;
use std::ops::Range;

/// The index of every snapshot from the peer.
const INDEX: u64 = 20;

#[derive(Clone)]
pub struct Snapshot {
    message: Message,
    image: Bytes,
    writes: Writes,
    heap_bytes: u64,
}

impl Snapshot {
    /// `skew` is how far the image's index is ahead of the message's. etcd's images can lag.
    pub fn new(writes: Writes, skew: i64) -> Snapshot {
        let MemberFiles { view, log_position, .. } = writes.restore(2);
        let position = LogPosition { index: INDEX, term: TERM, ..log_position };
        let message = Message {
            snapshot: Some(snap::message(&view, &position)),
            ..message(MessageType::MsgSnap, TERM)
        };
        let image = data::image(&view, &LogPosition { index: INDEX.saturating_add_signed(skew), ..position });
        Snapshot { message, image, writes, heap_bytes: view.heap_usage().index_bytes }
    }

    /// Streams a part of the image and pauses. Then the stream breaks, unless the image is complete. True if it was acked.
    fn stream(
        &self,
        bench: &Bench,
        part: Range<usize>,
        pause_ms: u64,
    ) -> impl Future<Output = bool> + Send + use<> {
        let (Snapshot { message, image, .. }, sim, (writer, body)) =
            (self.clone(), bench.peer.sim(), pipe(1));
        let (skipped, handle) = (data::checksums(&image[..part.start]).image_prefix(), sim.handle().clone());
        sim.handle().spawn(async move {
            let is_complete = writer.push(image.slice(part.clone())).await.is_ok() && part.end == image.len();
            handle.sleep(Span::millis(pause_ms).as_nanos()).await;
            if is_complete {
                writer.finish();
            }
        });
        async move { sim.net().stream_to(message, skipped, body).await.is_ok() }
    }

    async fn send_from(&self, bench: &Bench, offset: usize) -> Result<bool, String> {
        bench.call("a snapshot's ack", self.stream(bench, offset..self.image.len(), 0)).await
    }

    /// Sends a prefix, and returns the length that the member claims to hold.
    async fn send_prefix(&self, bench: &Bench, len: usize) -> Result<usize, String> {
        let pause_ms = 30 + len as u64 / 4096;
        ensure!(
            !bench.call("a broken stream", self.stream(bench, 0..len, pause_ms)).await?,
            "a broken stream is acked"
        );
        let node = bench.node();
        let query = async move { node.serve_peer_call(PeerCall::Draft { term: TERM, index: INDEX }).await };
        let Ok(PeerResponse::Draft(held)) = bench.call("checksums", query).await? else { return Ok(0) };
        let len = held.image_len() as usize;
        ensure!(held == data::checksums(&self.image[..len]), "the checksums of a partial snapshot are wrong");
        Ok(len)
    }

    /// Breaks and resumes a stream, then retries until the snapshot is installed.
    pub async fn deliver(&self, bench: &mut Bench) -> Result<(), String> {
        let mut held = self.send_prefix(bench, 1000).await?;
        for _ in 0..8 {
            if self.send_from(bench, std::mem::take(&mut held)).await? {
                return self.check_installed(bench).await;
            }
            bench.stage.sleep_ms(500).await;
        }
        Err("the member keeps refusing a snapshot".into())
    }

    pub fn is_applied(bench: &Bench) -> bool {
        bench.node().latest().raft_status.applied == INDEX
    }

    async fn check_installed(&self, bench: &mut Bench) -> Result<(), String> {
        bench.until("the installation", async || Snapshot::is_applied(bench)).await?;
        bench.writes = self.writes.clone();
        ensure!(
            bench.node().meters().snapshots_applying.get() == 0,
            "an installed snapshot counts as being applied"
        );
        let name = snap::file_name(TERM, INDEX);
        let is_durable =
            bench.disk(|disk| disk.durable(snap::SNAP_DIR).any(|(path, _)| path.ends_with(&name)));
        ensure!(is_durable, "{name} of an installed snapshot is not durable");
        self.writes.check(&bench.node().latest().view)
    }
}

/// Lets the member lead and send its checkpoint to the peer, which holds `partial`. Returns the bytes that it skipped.
pub async fn fetch(bench: &Bench, partial: &[u8]) -> Result<usize, String> {
    let script = &bench.peer.script;
    script.with(|script| (script.follows_at, script.partial) = (Some(0), Some(data::checksums(partial))));
    bench.until("a snapshot from the member", async || script.lock().received.is_some()).await?;
    let (skipped, rest) = script.lock().received.take().unwrap_or_default();
    let prefix = &partial[..partial.len().min(skipped.bytes as usize)];
    ensure!(data::checksums(prefix).image_prefix() == skipped, "the member skips bytes that the peer lacks");
    let image = [prefix, &rest].concat();
    let is_stored = bench.disk(|disk| disk.cached(snap::SNAP_DIR).any(|(_, bytes)| bytes == image));
    ensure!(is_stored, "the member sends an image that it does not have");
    bench.writes.check(&try_load(&image)?.view)?;
    Ok(prefix.len())
}

pub fn play(context: &mut Context) -> Result<(), String> {
    let is_large = context.rng.below(3) == 0;
    bench::run(context, 2, async move |bench, rng| {
        let restored = Directory::restored(2);
        if is_large {
            bench.has_mmap = false;
            return resume_at_block(bench, &restored, rng).await;
        }
        exceed_memory(bench, &restored).await?;
        bench.has_mmap = rng.coin();
        refuse_bad_streams(bench, &restored, rng).await?;
        send_damaged_checkpoints(bench, &restored, rng).await
    })
}

async fn refuse_bad_streams(bench: &mut Bench, restored: &Directory, rng: &mut Rng) -> Result<(), String> {
    bench.reset(restored);
    bench.boot().await?;
    let writes = Writes::generate(3 + rng.index(4), 100);
    let good = Snapshot::new(writes.clone(), -i64::from(rng.coin()));
    let cut = 1 + rng.index(good.image.len() / 2);
    let with_image = |image: Vec<u8>| Snapshot { image: image.into(), ..good.clone() };
    let with_message = |message| Snapshot { message, ..good.clone() };
    let bad = [
        ("a truncated image", with_image(good.image[..cut].to_vec())),
        ("zeroed pages", with_image([&good.image[..8192], &vec![0; good.image.len() - 8192]].concat())),
        ("an image ahead of its message", Snapshot::new(writes, 1)),
        ("no metadata", with_message(message(MessageType::MsgSnap, TERM))),
        ("an old term", with_message(Message { term: TERM - 1, ..good.message.clone() })),
    ];
    for (what, snapshot) in bad {
        ensure!(!snapshot.send_from(bench, 0).await?, "a snapshot with {what} is acked");
    }
    Snapshot::new(Writes::generate(2, 100), 0).send_from(bench, 0).await?;
    for (prefix, offset) in [(&good, cut + 1), (&with_image(vec![7; cut + 1]), cut)] {
        prefix.send_prefix(bench, cut).await?;
        ensure!(!good.send_from(bench, offset).await?, "a stream resumes after bytes that the member lacks");
    }
    bench.check_no_temporary_file().await?;
    ensure!(bench.node().latest().raft_status.applied < INDEX, "a bad snapshot is installed");

    // A stream that breaks after it was overtaken must not replace the newer partial file.
    let overtaken = good.stream(bench, 0..cut / 2 + 1, 200);
    bench.stage.handle.spawn(async move {
        overtaken.await;
    });
    bench.stage.sleep_ms(100).await;
    let held = good.send_prefix(bench, cut).await?;
    bench.stage.sleep_ms(200).await;
    ensure!(held == cut && good.send_from(bench, cut).await?, "a stream does not resume at byte {cut}");
    bench.stage.count("snapshot-streams: resumed");
    good.check_installed(bench).await?;
    ensure!(good.send_from(bench, 0).await?, "a repeated snapshot is not acked");
    bench.check_no_temporary_file().await?;
    bench.check_durability().await
}

/// An image of several checksum blocks resumes after the last common block, in both directions.
async fn resume_at_block(bench: &mut Bench, restored: &Directory, rng: &mut Rng) -> Result<(), String> {
    const BLOCK: usize = Checksums::BLOCK_BYTES;
    bench.reset(restored);
    bench.boot().await?;
    let (snapshot, cut) = (Snapshot::new(Writes::generate(7, BLOCK / 7), 0), BLOCK + 1 + rng.index(4096));
    snapshot.send_prefix(bench, cut).await?;
    ensure!(snapshot.send_from(bench, BLOCK).await?, "a stream does not resume at a block");
    snapshot.check_installed(bench).await?;
    let mut partial = snapshot.image[..cut].to_vec();
    partial[cut - 1] ^= 1;
    ensure!(fetch(bench, &partial).await? == BLOCK, "the member does not skip exactly the common block");
    Ok(())
}

/// Raises the memory limit step by step: the member refuses to start, refuses the snapshot, restarts for it, installs it.
async fn exceed_memory(bench: &mut Bench, restored: &Directory) -> Result<(), String> {
    let (snapshot, ample) = (Snapshot::new(Writes::generate(8, 100), 0), bench.config.lock().memory);
    let (mut limit, mut outcomes) = (snapshot.heap_bytes / 4, Vec::new());
    while outcomes.last() != Some(&3) {
        ensure!(outcomes.len() < 40, "no memory limit suffices for a snapshot");
        limit += limit / 6;
        bench.config.lock().memory = ample.map(|ample| MemoryBudget { limit, state: limit / 4 * 3, ..ample });
        bench.reset(restored);
        if let Err(why) = bench.boot().await {
            ensure!(why.contains("memory") && bench.directory().files == restored.files, "{why}");
            outcomes.push(0);
        } else if snapshot.send_from(bench, 0).await == Ok(false) && bench.halt().is_none() {
            outcomes.push(1);
        } else if let Err(why) = snapshot.check_installed(bench).await {
            ensure!(why.contains(RESTART_FOR_SNAPSHOT), "{why}");
            bench.stage.handle.enter(|world| world.lose_power(MEMBER));
            bench.boot().await?;
            snapshot.check_installed(bench).await?;
            outcomes.push(2);
        } else {
            outcomes.push(3);
        }
    }
    bench.config.lock().memory = ample;
    outcomes.dedup();
    ensure!(outcomes == [0, 1, 2, 3], "growing memory limits have the outcomes {outcomes:?}");
    Ok(())
}

/// A leader that finds its checkpoint damaged writes it again from memory.
async fn send_damaged_checkpoints(
    bench: &mut Bench,
    restored: &Directory,
    rng: &mut Rng,
) -> Result<(), String> {
    let other = Snapshot::new(Writes::default(), 0);
    let others = [
        (".snap", snap::encode(&other.message.snapshot.unwrap_or_default())),
        (".snap.db.sums", data::checksums(&other.image).encode()),
        (".snap.db", other.image.to_vec()),
    ];
    for (suffix, other) in &others {
        for damage in [Damage::Replaced, *rng.pick(&Damage::ALL)] {
            bench.reset(restored);
            bench.boot().await?;
            let directory = bench.directory();
            let path = directory.paths(suffix).pop().ok_or("a restored member has no checkpoint")?;
            let damaged = damage.apply(&directory.files[&path], other, rng);
            bench.disk(|disk| {
                disk.remove(&path);
                disk.fill(Files::from_iter(damaged.map(|bytes| (path.clone(), bytes))));
            });
            let checked = async {
                let held = rng.index(8192);
                let skipped = fetch(bench, &restored.files[BACKEND][..held]).await?;
                ensure!(skipped == held, "the member skips {skipped} bytes, and the peer has {held}");
                ensure!(bench.logged("failed to send") > 0, "the damage is not reported");
                bench.check_durability().await
            };
            checked.await.map_err(|why| format!("{why} ({damage:?} {path})"))?;
        }
    }
    Ok(())
}
