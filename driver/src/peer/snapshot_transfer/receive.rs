//! Receives snapshots into temporary files, one at a time: a new stream supersedes the current stream unless its term
//! is older. The partial file of a broken stream is kept for a while, so that the next stream can resume it.
use super::{PIECE_TIMEOUT, ReceivedSnapshot, ReceivedSnapshots, temporary_path};
use crate::{
    Disk, File, Inbound, Level, Net, Runtime,
    observe::meters::{Direction, Meters},
    runtime::{
        pipe::{Broken, PipeOut},
        within,
    },
    sync::{latch::Latch, mailbox::Mailbox},
};
use detcd_core::{
    Input, Line, MemberId, Span,
    checkpoint::{Beginning, Summing, Sums},
};
use detcd_proto::raftpb::Message;
use std::{
    io,
    sync::{Arc, Mutex, MutexGuard},
};

/// How long the partial file of a broken stream is kept.
const PARTIAL_TTL: Span = Span::secs(600);
/// How long to wait for an aborted stream to stop. It may be blocked in an fsync.
const ABORT_TIMEOUT: Span = Span::secs(1);
const POLL_INTERVAL: Span = Span::millis(20);

#[derive(Clone)]
pub struct Receiver<R: Runtime> {
    pub rt: R,
    pub inbox: Mailbox<Input>,
    pub stopping: Latch,
    pub meters: Arc<Meters>,
    pub received_snapshots: ReceivedSnapshots,
    pub me: MemberId,
    pub bytes_max: u64,
    /// Bytes to write between two fsyncs of the snapshot file.
    pub synced_bytes: u64,
    pub inbound_streams: InboundStreams,
}

/// Shared state of the latest inbound snapshot stream.
#[derive(Clone, Default)]
pub struct InboundStreams(Arc<Mutex<LatestStream>>);

#[derive(Default)]
struct LatestStream {
    /// The sequence number of the latest stream.
    number: u64,
    term: u64,
    /// The snapshot that the latest stream carries, and the latch that aborts it.
    in_flight: Option<(SnapshotId, Latch)>,
    partial: Option<Partial>,
}

/// The prefix of a snapshot that was received before its stream broke. `number` identifies the temporary file.
struct Partial {
    number: u64,
    id: SnapshotId,
    summing: Summing,
}

/// The term and index of a snapshot.
type SnapshotId = (u64, u64);

impl InboundStreams {
    /// Registers a stream sent in `term`. Returns its number, the latch that aborts it, and any partial snapshot of an
    /// earlier stream. Returns `None` if a stream of a newer term was already seen.
    fn begin(&self, term: u64, id: SnapshotId) -> Option<(u64, Latch, Option<Partial>)> {
        let mut latest = self.lock();
        if term < latest.term {
            return None;
        }
        (latest.number, latest.term) = (latest.number + 1, term);
        let aborted = Latch::default();
        latest.in_flight = Some((id, aborted.clone()));
        Some((latest.number, aborted, latest.partial.take()))
    }

    fn ended(&self, number: u64) {
        let mut latest = self.lock();
        if latest.number == number {
            latest.in_flight = None;
        }
    }

    fn is_latest(&self, number: u64) -> bool {
        self.lock().number == number
    }

    /// Keeps a partial snapshot for resumption. Returns false if a newer stream has started.
    fn keep(&self, partial: Partial) -> bool {
        let mut latest = self.lock();
        let is_latest = latest.number == partial.number;
        if is_latest {
            latest.partial = Some(partial);
        }
        is_latest
    }

    /// Discards the partial snapshot of stream `number`. Returns whether it was still kept.
    fn forget(&self, number: u64) -> bool {
        self.lock().partial.take_if(|partial| partial.number == number).is_some()
    }

    /// The checksums of the received prefix of snapshot `id`. The requesting peer is about to send that snapshot, so a
    /// stream that still carries it has lost its sender and is aborted.
    pub async fn partial_sums<R: Runtime>(&self, rt: &R, id: SnapshotId) -> Option<Sums> {
        let deadline = rt.now() + ABORT_TIMEOUT;
        loop {
            {
                let latest = self.lock();
                if let Some(partial) = latest.partial.as_ref().filter(|partial| partial.id == id) {
                    return Some(partial.summing.clone().finish());
                }
                latest.in_flight.as_ref().filter(|(brought, _)| *brought == id)?.1.open();
            }
            if rt.now() >= deadline {
                return None;
            }
            rt.sleep_until(rt.now() + POLL_INTERVAL).await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, LatestStream> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }
}

enum Failed {
    /// The stream broke. A later stream can resume the transfer.
    Broken(&'static str),
    Other(String),
}

impl From<io::Error> for Failed {
    fn from(error: io::Error) -> Failed {
        Failed::Other(error.to_string())
    }
}

impl<R: Runtime> Receiver<R> {
    pub async fn run(self) {
        while let Some(inbound) = self.stopping.or_open(self.rt.net().next_stream()).await {
            let receiver = self.clone();
            self.rt.spawn_pinned("checkpoint-receiver", async move { receiver.receive(inbound).await });
        }
    }

    async fn receive(&self, inbound: Inbound) {
        let Inbound { message, skipped, mut body, ack } = inbound;
        let Some(snapshot) = &message.snapshot else {
            return ack.send(Err("the message speaks of no snapshot".to_string())).await;
        };
        let id = (snapshot.metadata.term, snapshot.metadata.index);
        let (from, begun) = (MemberId(message.from), self.rt.now());
        let Some((number, aborted, partial)) = self.inbound_streams.begin(message.term, id) else {
            return ack.send(Err("a snapshot of a newer term came before".to_string())).await;
        };
        let line = self.line("receiving database snapshot", &message);
        self.rt.log(Level::Info, line.with("skipped-bytes", skipped.bytes));
        let meter = self.meters.snapshots(Direction::From, from);
        meter.inflight.add(1);
        let mut summing = Summing::default();
        let saved = async {
            let mut file = self.open_file(number, id, skipped, partial, &mut summing).await?;
            self.save(number, &mut file, &mut summing, &mut body, &aborted).await
        };
        let saved = self.stopping.or_open(saved).await;
        meter.inflight.sub(1);
        let failed = match saved {
            // The member is stopping. The next start removes the file.
            None => return,
            Some(Ok(())) => {
                self.inbound_streams.ended(number);
                meter.succeeded.add(1);
                meter.durations.observe(self.rt.now() - begun);
                let sums = summing.finish();
                let bytes = sums.image_len();
                let line = self.line("received and saved database snapshot", &message);
                self.rt.log(Level::Info, line.with("incoming-snapshot-size-bytes", bytes));
                self.received_snapshots.put(number, ReceivedSnapshot { bytes, sums, ack });
                let message = Box::new(message);
                return self.inbox.push_completion(Input::CheckpointArrived { from, message, draft: number });
            }
            Some(Err(failed)) => failed,
        };
        meter.failed.add(1);
        let (why, is_kept) = match failed {
            Failed::Broken(why) => {
                (why.to_string(), self.inbound_streams.keep(Partial { number, id, summing }))
            }
            Failed::Other(why) => (why, false),
        };
        self.inbound_streams.ended(number);
        let line = self.line("failed to save incoming database snapshot", &message);
        self.rt.log(Level::Warn, line.text("error", &why));
        ack.send(Err(format!("failed to save KV snapshot ({why})"))).await;
        // Unblock the sender, which may still be waiting for space in the pipe.
        drop(body);
        if is_kept {
            let expired = self.rt.sleep_until(self.rt.now() + PARTIAL_TTL);
            if self.stopping.or_open(expired).await.is_none() || !self.inbound_streams.forget(number) {
                return;
            }
        }
        self.remove(number).await;
    }

    /// Opens the temporary file for a stream. A resumed transfer reuses the partial file, which must hold exactly the
    /// prefix that the sender skipped.
    async fn open_file(
        &self,
        number: u64,
        id: SnapshotId,
        skipped: Beginning,
        partial: Option<Partial>,
        summing: &mut Summing,
    ) -> Result<<R::Disk as Disk>::File, Failed> {
        let (disk, path) = (self.rt.disk(), temporary_path(number));
        if let Some(mut partial) = partial {
            let is_same = partial.id == id
                && partial.summing.back_to(skipped.bytes)
                && partial.summing.clone().finish().beginning() == skipped;
            if is_same && skipped.bytes > 0 {
                disk.rename(&temporary_path(partial.number), &path).await?;
                *summing = partial.summing;
            } else {
                self.remove(partial.number).await;
            }
        }
        if summing.fed() != skipped.bytes {
            return Err(Failed::Other(format!("its first {} bytes are not here", skipped.bytes)));
        }
        let mut file = disk.open(&path).await?;
        file.truncate(skipped.bytes).await?;
        Ok(file)
    }

    /// Writes the stream to the file and fsyncs it.
    async fn save(
        &self,
        number: u64,
        file: &mut <R::Disk as Disk>::File,
        summing: &mut Summing,
        body: &mut PipeOut,
        aborted: &Latch,
    ) -> Result<(), Failed> {
        let mut synced = summing.fed();
        loop {
            let piece = within(&self.rt, PIECE_TIMEOUT, aborted.or_open(body.pull())).await;
            let piece = piece.ok_or(Failed::Broken("i/o timeout"))?;
            let piece = piece.ok_or(Failed::Broken("the snapshot is sent anew"))?;
            let Some(piece) = piece.map_err(|Broken| Failed::Broken("unexpected EOF"))? else { break };
            if summing.fed() + piece.len() as u64 > self.bytes_max {
                return Err(Failed::Other(format!("it is longer than {} bytes", self.bytes_max)));
            }
            if !self.inbound_streams.is_latest(number) {
                return Err(Failed::Other("another snapshot came after".to_string()));
            }
            file.append(piece.clone()).await?;
            summing.feed(&piece);
            if summing.fed() - synced >= self.synced_bytes {
                file.sync().await?;
                synced = summing.fed();
            }
        }
        file.sync().await?;
        Ok(())
    }

    async fn remove(&self, number: u64) {
        // The file may not exist, and the next start removes any leftover.
        self.rt.disk().remove(&temporary_path(number)).await.ok();
    }

    fn line(&self, what: &'static str, message: &Message) -> Line {
        let index = message.snapshot.as_ref().map_or(0, |snapshot| snapshot.metadata.index);
        Line::new(what)
            .with("local-member-id", self.me)
            .with("remote-snapshot-sender-id", MemberId(message.from))
            .with("incoming-snapshot-index", index)
    }
}
