//! Snapshot streams between the member and the scripted peer: broken, resumed, overtaken, damaged and oversized.
use super::{
    bench::{self, Bench, MEMBER, PEER},
    data::{self, Directory, Writes},
    peer::{TERM, message},
};
use bytes::Bytes;
use detcd_core::{
    MemoryBudget, Span,
    checkpoint::{Checksummer, Checksums, LogPosition, MemberFiles, snap},
    replica::RESTART_FOR_SNAPSHOT,
};
use detcd_driver::{
    Net as _, PeerCall, PeerResponse, Runtime as _, StreamFailed, observe::meters::Direction,
    runtime::pipe::pipe,
};
use detcd_proto::raftpb::{Message, MessageType};
use detcd_runtime_sim::{Rng, founder};
use detcd_testkit::{
    origin::try_load,
    property::{Context, same},
    shared::Shared,
};
use std::ops::Range;

/// The index of every snapshot from the peer.
pub const INDEX: u64 = 20;

#[derive(Clone)]
pub struct Snapshot {
    message: Message,
    image: Bytes,
    writes: Writes,
    heap_bytes: u64,
    piece_bytes: usize,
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
        Snapshot {
            message,
            image,
            writes,
            heap_bytes: view.heap_usage().index_bytes,
            piece_bytes: usize::MAX,
        }
    }

    /// Its streams pause after each piece of this size.
    pub fn in_pieces(&self, piece_bytes: usize) -> Snapshot {
        Snapshot { piece_bytes, ..self.clone() }
    }

    /// Streams a part of the image and pauses. Then the stream breaks, unless the image is complete. True if it was acked.
    fn stream(
        &self,
        bench: &Bench,
        part: Range<usize>,
        pause_ms: u64,
    ) -> impl Future<Output = bool> + Send + use<> {
        let (Snapshot { message, image, piece_bytes, .. }, sim, (mut writer, body)) =
            (self.clone(), bench.peer.sim(), pipe(1));
        let (skipped, handle) = (data::checksums(&image[..part.start]).image_prefix(), sim.handle().clone());
        sim.handle().spawn(async move {
            for piece in image[part.clone()].chunks(piece_bytes) {
                if writer.push(image.slice_ref(piece)).await.is_err() {
                    return;
                }
                handle.sleep(Span::millis(pause_ms).as_nanos()).await;
            }
            if part.end == image.len() {
                writer.finish();
            }
        });
        let script = bench.peer.script.clone();
        async move {
            let result = sim.net().stream_to(message, skipped, body).await;
            if let Err(StreamFailed::Refused(reason)) = &result {
                script.lock().refusals.push(reason.clone());
            }
            result.is_ok()
        }
    }

    /// Begins a stream in the background, and returns halfway through its first pause. The flag shows its end.
    async fn begin_stream(&self, bench: &Bench, len: usize, pause_ms: u64) -> Shared<bool> {
        let has_ended = Shared::new(false);
        let (stream, flag) = (self.stream(bench, 0..len, pause_ms), has_ended.clone());
        bench.stage.handle.spawn(async move {
            stream.await;
            *flag.lock() = true;
        });
        bench.stage.sleep_ms(pause_ms / 2).await;
        has_ended
    }

    pub async fn send_from(&self, bench: &Bench, offset: usize) -> Result<bool, String> {
        bench.call("a snapshot's ack", self.stream(bench, offset..self.image.len(), 0)).await
    }

    /// Sends a prefix, and returns the length that the member claims to hold.
    async fn send_prefix(&self, bench: &Bench, len: usize) -> Result<usize, String> {
        let pause_ms = 30 + len as u64 / 4096;
        ensure!(
            !bench.call("a broken stream", self.stream(bench, 0..len, pause_ms)).await?,
            "a broken stream is acked"
        );
        self.held_bytes(bench).await
    }

    async fn held_bytes(&self, bench: &Bench) -> Result<usize, String> {
        let (node, deadline) = (bench.node(), bench.stage.handle.now() + Span::millis(200).as_nanos());
        let query = async move { node.serve_peer_call(PeerCall::Draft { term: TERM, index: INDEX }).await };
        let response = bench.call("checksums", query).await?;
        ensure!(bench.stage.handle.now() < deadline, "a request for checksums waits for a stream");
        let Ok(PeerResponse::Draft(held)) = response else { return Ok(0) };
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
            let names = bench.disk(|disk| disk.list(snap::SNAP_DIR));
            let is_partial =
                names.contains(&snap::image_name(INDEX)) && !names.contains(&snap::file_name(TERM, INDEX));
            ensure!(
                !is_partial || bench.has_failed("remove") || bench.has_failed("list"),
                "a refused image stays"
            );
            let refusal = bench.peer.script.lock().refusals.pop();
            ensure!(
                refusal.iter().all(|reason| reason.starts_with("failed to")),
                "a refusal has no reason: {refusal:?}"
            );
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
        let meter = bench.node().meters().snapshots(Direction::Incoming, founder(PEER).id);
        let logged = [bench.logged("received and saved"), bench.logged("failed to save incoming"), 0];
        same(
            "complete, failed and open streams",
            [&meter.succeeded, &meter.failed, &meter.inflight].map(|count| count.get() as usize),
            logged,
        )?;
        same("bytes of a partial snapshot", self.held_bytes(bench).await?, 0)?;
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

    bench.writes.check(&try_load(&image)?.view)?;
    Ok(prefix.len())
}

pub fn play(context: &mut Context) -> Result<(), String> {
    let is_large = context.rng.below(3) == 0;
    if !is_large {
        bench::run(context, 4, async |bench, rng| send_to_stalled_peers(bench, 1 + rng.index(2)).await)?;
    }
    bench::run(context, 2, async move |bench, rng| {
        let restored = Directory::restored(2);
        if is_large {
            bench.has_mmap = false;
            return resume_at_block(bench, &restored, rng).await;
        }
        exceed_memory(bench, &restored).await?;
        bench.has_mmap = rng.coin();
        refuse_bad_streams(bench, &restored, rng).await
    })
}

async fn refuse_bad_streams(bench: &mut Bench, restored: &Directory, rng: &mut Rng) -> Result<(), String> {
    bench.config.lock().limits.snapshots.partial_ttl = Span::secs(2);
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
    bench.stage.sleep_ms(10).await;
    same("refused resumptions", (bench.logged("bytes are not here"), good.held_bytes(bench).await?), (2, 0))?;
    // A new sender takes over from a stream that hangs.
    good.begin_stream(bench, cut, 1000).await;
    same("bytes of a hanging stream", good.held_bytes(bench).await?, cut)?;
    let has_ended = good.in_pieces(1000).begin_stream(bench, good.image.len(), 100).await;
    good.held_bytes(bench).await?;
    bench.stage.sleep_ms(500).await;
    ensure!(*has_ended.lock(), "the sender of an aborted stream stays blocked");
    // An overtaken stream ends with its next piece, and a partial file expires.
    good.in_pieces(good.image.len() / 2).begin_stream(bench, good.image.len(), 200).await;
    good.send_prefix(bench, cut).await?;
    bench.check_no_temporary_file().await?;
    ensure!(bench.node().latest().raft_status.applied < INDEX, "a bad snapshot is installed");

    // A stream that breaks after it was overtaken must not replace the newer partial file.
    good.begin_stream(bench, cut / 2 + 1, 200).await;
    let held = good.send_prefix(bench, cut).await?;
    bench.stage.sleep_ms(200).await;
    ensure!(held == cut && good.send_from(bench, cut).await?, "a stream does not resume at byte {cut}");
    bench.stage.count("snapshot-streams: resumed");
    good.check_installed(bench).await?;
    ensure!(good.send_from(bench, 0).await?, "a repeated snapshot is not acked");
    bench.check_no_temporary_file().await?;
    bench.check_durability().await
}

/// Transfers beyond the limit wait, until a peer that never acks times out.
async fn send_to_stalled_peers(bench: &mut Bench, limit: usize) -> Result<(), String> {
    bench.config.with(|config| {
        (config.limits.snapshots.sent, config.limits.snapshots.install_timeout) = (limit, Span::secs(2))
    });
    bench.reset(&Directory::restored(4));
    bench.peer.script.with(|script| (script.follows_at, script.is_stalled) = (Some(0), true));
    bench.boot().await?;
    let begun = || bench.logged("sending database snapshot");
    bench.until("a snapshot", async || begun() > 0).await?;
    bench.stage.sleep_ms(1000).await;
    same("concurrent transfers", begun(), limit)?;
    bench.until("the next transfer", async || begun() > limit).await
}

/// An image of several checksum blocks resumes after the last common block.
async fn resume_at_block(bench: &mut Bench, restored: &Directory, rng: &mut Rng) -> Result<(), String> {
    const BLOCK: usize = Checksums::BLOCK_BYTES;
    bench.reset(restored);
    bench.boot().await?;
    let (snapshot, cut) = (Snapshot::new(Writes::generate(7, BLOCK / 7), 0), BLOCK + 1 + rng.index(4096));
    snapshot.send_prefix(bench, cut).await?;
    ensure!(snapshot.send_from(bench, BLOCK).await?, "a stream does not resume at a block");
    snapshot.check_installed(bench).await?;
    let mut checksummer = Checksummer::default();
    checksummer.feed(&snapshot.image[..cut]);
    for (len, can_rewind) in [(2 * BLOCK, false), (BLOCK - 1, false), (0, true)] {
        same(format!("checksums rewind to byte {len}"), checksummer.rewind_to(len as u64), can_rewind)?;
    }
    same("rewound checksums", checksummer.finish(), data::checksums(&[]))?;
    let (mut partial, is_other_state) = (snapshot.image[..cut].to_vec(), rng.coin());
    partial[0] ^= u8::from(is_other_state);
    same(
        "the bytes that the member skips",
        fetch(bench, &partial).await?,
        if is_other_state { 0 } else { cut },
    )
}

/// Raises the memory limit step by step: the member refuses to start, refuses the snapshot, restarts for it, installs it.
async fn exceed_memory(bench: &mut Bench, restored: &Directory) -> Result<(), String> {
    let (snapshot, ample) = (Snapshot::new(Writes::generate(16, 100), 0), bench.config.lock().memory);
    let (mut limit, mut outcomes) = (snapshot.heap_bytes / 8, Vec::new());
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
