//! Receives snapshots into temporary files, one at a time: a new stream supersedes the current stream unless its term
//! is older. The partial file of a broken stream is kept for a while, so that the next stream can resume it.
use super::{ReceivedSnapshot, ReceivedSnapshots, temporary_path};
use crate::{
    Disk, File, InboundSnapshot, Level, Net, Runtime,
    budget::Budgets,
    observe::meters::{Direction, Meters},
    runtime::{
        pipe::{BrokenPipe, PipeReader},
        with_timeout,
    },
    storage::wal_writer::is_disk_full,
    sync::{latch::Latch, lock, mailbox::Mailbox},
};
use detcd_core::{
    Input, Limits, Line, MemberId, Span,
    checkpoint::{Checksummer, Checksums, ImagePrefix},
};
use detcd_proto::raftpb::Message;
use std::{
    io,
    sync::{Arc, Mutex, atomic::Ordering::Relaxed},
};

// Not in `Limits` (2 constants): a simulated run outlasts it.
/// How long to wait for an aborted stream to stop. It may be blocked in an fsync.
const ABORT_TIMEOUT: Span = Span::secs(1);
const POLL_INTERVAL: Span = Span::millis(20);

#[derive(Clone)]
pub struct Receiver<R: Runtime> {
    pub rt: R,
    pub inbox: Mailbox<Input>,
    pub stopping: Latch,
    pub meters: Arc<Meters>,
    pub budgets: Arc<Budgets>,
    pub received_snapshots: ReceivedSnapshots,
    pub me: MemberId,
    pub bytes_max: u64,
    pub limits: Limits,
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
    partial: Option<PartialSnapshot>,
}

/// The prefix of a snapshot that was received before its stream broke. `number` identifies the temporary file.
struct PartialSnapshot {
    number: u64,
    id: SnapshotId,
    checksummer: Checksummer,
}

/// The term and index of a snapshot.
type SnapshotId = (u64, u64);

impl InboundStreams {
    /// Registers a stream sent in `term`. Returns its number, the latch that aborts it, and any partial snapshot of an
    /// earlier stream. Returns `None` if a stream of a newer term was already seen.
    fn begin(&self, term: u64, id: SnapshotId) -> Option<(u64, Latch, Option<PartialSnapshot>)> {
        let mut latest = lock(&self.0);
        if term < latest.term {
            return None;
        }
        (latest.number, latest.term) = (latest.number + 1, term);
        let aborted = Latch::default();
        latest.in_flight = Some((id, aborted.clone()));
        Some((latest.number, aborted, latest.partial.take()))
    }

    fn mark_ended(&self, number: u64) {
        let mut latest = lock(&self.0);
        if latest.number == number {
            latest.in_flight = None;
        }
    }

    fn is_latest(&self, number: u64) -> bool {
        lock(&self.0).number == number
    }

    /// Keeps a partial snapshot for resumption. Returns false if a newer stream has started.
    fn keep_partial(&self, partial: PartialSnapshot) -> bool {
        let mut latest = lock(&self.0);
        let is_latest = latest.number == partial.number;
        if is_latest {
            latest.partial = Some(partial);
        }
        is_latest
    }

    /// Discards the partial snapshot of stream `number`. Returns whether it was still kept.
    fn discard_partial(&self, number: u64) -> bool {
        lock(&self.0).partial.take_if(|partial| partial.number == number).is_some()
    }

    /// The checksums of the received prefix of snapshot `id`. The requesting peer is about to send that snapshot, so a
    /// stream that still carries it has lost its sender and is aborted.
    pub async fn partial_checksums<R: Runtime>(&self, rt: &R, id: SnapshotId) -> Option<Checksums> {
        let deadline = rt.now() + ABORT_TIMEOUT;
        loop {
            {
                let latest = lock(&self.0);
                if let Some(partial) = latest.partial.as_ref().filter(|partial| partial.id == id) {
                    return Some(partial.checksummer.clone().finish());
                }
                latest.in_flight.as_ref().filter(|(in_flight_id, _)| *in_flight_id == id)?.1.open();
            }
            // Not simulated: an aborted stream that is still in flight after `ABORT_TIMEOUT`.
            if rt.now() >= deadline {
                return None;
            }
            rt.sleep_until(rt.now() + POLL_INTERVAL).await;
        }
    }
}

enum ReceiveError {
    /// The stream broke. A later stream can resume the transfer.
    Broken(&'static str),
    DiskFull(io::Error),
    Other(String),
}

impl From<io::Error> for ReceiveError {
    fn from(error: io::Error) -> ReceiveError {
        if is_disk_full(&error) {
            ReceiveError::DiskFull(error)
        } else {
            ReceiveError::Other(error.to_string())
        }
    }
}

impl<R: Runtime> Receiver<R> {
    pub async fn run(self) {
        while let Some(inbound) = self.stopping.run_until_open(self.rt.net().next_stream()).await {
            let receiver = self.clone();
            self.rt.spawn_pinned("checkpoint-receiver", async move { receiver.receive(inbound).await });
        }
    }

    async fn receive(&self, inbound: InboundSnapshot) {
        let InboundSnapshot { message, skipped, mut body, ack } = inbound;
        let Some(snapshot) = &message.snapshot else {
            return ack.send(Err("the message speaks of no snapshot".to_string()));
        };
        let id = (snapshot.metadata.term, snapshot.metadata.index);
        let (from, started_at) = (MemberId(message.from), self.rt.now());
        let Some((number, aborted, partial)) = self.inbound_streams.begin(message.term, id) else {
            return ack.send(Err("a snapshot of a newer term came before".to_string()));
        };
        let line = self.log_line("receiving database snapshot", &message);
        self.rt.log(Level::Info, line.with("skipped-bytes", skipped.bytes));
        let meter = self.meters.snapshots(Direction::Incoming, from);
        meter.inflight.add(1);
        let mut checksummer = Checksummer::default();
        let saved = async {
            let mut file = self.open_file(number, id, skipped, partial, &mut checksummer).await?;
            self.save(number, &mut file, &mut checksummer, &mut body, &aborted).await
        };
        let saved = self.stopping.run_until_open(saved).await;
        meter.inflight.sub(1);
        let failed = match saved {
            // The member is stopping. The next start removes the file.
            // Not simulated: a graceful stop while a snapshot is being received.
            None => return,
            Some(Ok(())) => {
                self.inbound_streams.mark_ended(number);
                meter.succeeded.add(1);
                meter.durations.observe(self.rt.now() - started_at);
                let checksums = checksummer.finish();
                let bytes = checksums.image_len();
                let line = self.log_line("received and saved database snapshot", &message);
                self.rt.log(Level::Info, line.with("incoming-snapshot-size-bytes", bytes));
                self.received_snapshots.put(number, ReceivedSnapshot { checksums, ack });
                let message = Box::new(message);
                return self.inbox.push_completion(Input::CheckpointArrived { from, message, draft: number });
            }
            Some(Err(failed)) => failed,
        };
        meter.failed.add(1);
        let (reason, is_kept) = match failed {
            ReceiveError::Broken(reason) => (
                reason.to_string(),
                self.inbound_streams.keep_partial(PartialSnapshot { number, id, checksummer }),
            ),
            ReceiveError::DiskFull(error) => {
                self.budgets.is_snapshot_refused.store(true, Relaxed);
                (error.to_string(), false)
            }
            ReceiveError::Other(reason) => (reason, false),
        };
        self.inbound_streams.mark_ended(number);
        let line = self.log_line("failed to save incoming database snapshot", &message);
        self.rt.log(Level::Warn, line.with_text("error", &reason));
        ack.send(Err(format!("failed to save KV snapshot ({reason})")));
        // Unblock the sender, which may still be waiting for space in the pipe.
        drop(body);
        if is_kept {
            let expired = self.rt.sleep_until(self.rt.now() + self.limits.snapshots.partial_ttl);
            if self.stopping.run_until_open(expired).await.is_none()
                || !self.inbound_streams.discard_partial(number)
            {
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
        skipped: ImagePrefix,
        partial: Option<PartialSnapshot>,
        checksummer: &mut Checksummer,
    ) -> Result<<R::Disk as Disk>::File, ReceiveError> {
        let (disk, path) = (self.rt.disk(), temporary_path(number));
        if let Some(mut partial) = partial {
            let is_same = partial.id == id
                && partial.checksummer.rewind_to(skipped.bytes)
                && partial.checksummer.clone().finish().image_prefix() == skipped;
            if is_same && skipped.bytes > 0 {
                if let Err(error) = disk.rename(&temporary_path(partial.number), &path).await {
                    self.remove(partial.number).await;
                    return Err(error.into());
                }
                *checksummer = partial.checksummer;
            } else {
                self.remove(partial.number).await;
            }
        }
        if checksummer.bytes_fed() != skipped.bytes {
            return Err(ReceiveError::Other(format!("its first {} bytes are not here", skipped.bytes)));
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
        checksummer: &mut Checksummer,
        body: &mut PipeReader,
        aborted: &Latch,
    ) -> Result<(), ReceiveError> {
        let mut synced = checksummer.bytes_fed();
        loop {
            let chunk = with_timeout(
                &self.rt,
                self.limits.snapshots.piece_timeout,
                aborted.run_until_open(body.pull()),
            )
            .await;
            let chunk = chunk.ok_or(ReceiveError::Broken("i/o timeout"))?;
            let chunk = chunk.ok_or(ReceiveError::Broken("the snapshot is sent anew"))?;
            let Some(chunk) = chunk.map_err(|BrokenPipe| ReceiveError::Broken("unexpected EOF"))? else {
                break;
            };
            if checksummer.bytes_fed() + chunk.len() as u64 > self.bytes_max {
                return Err(ReceiveError::Other(format!("it is longer than {} bytes", self.bytes_max)));
            }
            if !self.inbound_streams.is_latest(number) {
                return Err(ReceiveError::Other("another snapshot came after".to_string()));
            }
            file.append(chunk.clone()).await?;
            checksummer.feed(&chunk);
            if checksummer.bytes_fed() - synced >= self.limits.snapshots.synced_bytes as u64 {
                file.sync().await?;
                synced = checksummer.bytes_fed();
            } else if checksummer.bytes_fed() % (self.limits.snapshots.piece_bytes as u64)
                < chunk.len() as u64
            {
                // The disk works while the next piece arrives.
                file.start_writeback();
            }
        }
        file.sync().await?;
        Ok(())
    }

    async fn remove(&self, number: u64) {
        // The file may not exist, and the next start removes any leftover.
        self.rt.disk().remove(&temporary_path(number)).await.ok();
    }

    fn log_line(&self, summary: &'static str, message: &Message) -> Line {
        let index = message.snapshot.as_ref().map_or(0, |snapshot| snapshot.metadata.index);
        Line::new(summary)
            .with("local-member-id", self.me)
            .with("remote-snapshot-sender-id", MemberId(message.from))
            .with("incoming-snapshot-index", index)
    }
}
