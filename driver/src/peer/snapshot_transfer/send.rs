//! Streams a checkpoint from this member's disk to a peer, or the image of a view.
use crate::{
    Disk, File, Level, Net, PeerCall, PeerResponse, Runtime, StreamFailed,
    budget::Budgets,
    observe::meters::{Direction, Meters},
    runtime::{
        pipe::{PipeWriter, pipe},
        with_timeout,
    },
    storage::checkpoint_files as files,
    sync::{latch::Latch, mailbox::Mailbox},
};
use bytes::{Buf as _, Bytes};
use detcd_core::{
    Input, Limits, Line, MemberId, SnapshotSendResult, Span, View,
    checkpoint::{Checksummer, Checksums, Image, ImagePrefix, LogPosition, snap},
};
use detcd_proto::raftpb::{Message, Snapshot, SnapshotMetadata};
use std::{
    collections::VecDeque,
    future::{Future, poll_fn},
    io,
    pin::pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::Poll,
};

/// Longest pause between two chunks of a snapshot.
const PAUSE_MAX: Span = Span::millis(20);

pub enum SenderCommand {
    Send {
        to: MemberId,
        message: Box<Message>,
        view: Option<Box<View>>,
    },
    /// A snapshot transfer has finished or failed, which frees its slot.
    Done,
}

#[derive(Clone)]
pub struct Sender<R: Runtime> {
    pub rt: R,
    pub work: Mailbox<SenderCommand>,
    pub inbox: Mailbox<Input>,
    pub stopping: Latch,
    pub meters: Arc<Meters>,
    pub limits: Limits,
    pub budgets: Arc<Budgets>,
}

enum SendError {
    /// The checkpoint on this disk is damaged or unreadable.
    Unreadable(String),
    Broken(String),
}

impl From<io::Error> for SendError {
    fn from(error: io::Error) -> SendError {
        SendError::Unreadable(error.to_string())
    }
}

/// The rest of an image.
enum Source<F> {
    File { file: F, checksums: Checksums, offset: u64 },
    View { image: Box<Image>, buffered: Bytes },
}

/// A snapshot that is ready to be sent, without the prefix that its receiver already has.
struct Outgoing<F> {
    snapshot: Snapshot,
    bytes: u64,
    skipped: ImagePrefix,
    source: Source<F>,
}

impl<F: File> Source<F> {
    /// The next block, or at most `bytes_max` of a view's image. Empty at the end.
    async fn next(&mut self, bytes_max: usize) -> Result<Bytes, SendError> {
        match self {
            Source::File { checksums, offset, .. } if *offset == checksums.image_len() => Ok(Bytes::new()),
            Source::File { file, checksums, offset } => {
                let block = (*offset / Checksums::BLOCK_BYTES as u64) as usize;
                let (start, length) = checksums.block_extent(block);
                let mut bytes = file.read_at(start, length).await?;
                if !checksums.is_block_valid(block, &bytes) {
                    return Err(SendError::Unreadable(format!(
                        "wrong checksum of the block at byte {start}"
                    )));
                }
                bytes.advance((*offset - start) as usize);
                *offset += bytes.len() as u64;
                Ok(bytes)
            }
            Source::View { image, buffered } => {
                let mut pages = Vec::new();
                if buffered.is_empty() && image.write_next(bytes_max, &mut pages) {
                    *buffered = pages.into();
                }
                Ok(buffered.split_to(bytes_max.min(buffered.len())))
            }
        }
    }
}

impl<R: Runtime> Sender<R> {
    pub async fn run(self) {
        let (mut batch, mut waiting, mut in_flight) = (Vec::new(), VecDeque::new(), 0);
        while self.work.recv_batch(&mut batch, 1).await {
            for work in batch.drain(..) {
                match work {
                    SenderCommand::Send { to, message, view } => waiting.push_back((to, message, view)),
                    SenderCommand::Done => in_flight -= 1,
                }
            }
            while in_flight < self.limits.snapshots_sent
                && let Some((to, message, view)) = waiting.pop_front()
            {
                in_flight += 1;
                let sender = self.clone();
                self.rt.spawn_pinned("checkpoint-sender", async move {
                    sender.send(to, *message, view).await;
                    sender.work.push_completion(SenderCommand::Done);
                });
            }
        }
    }

    async fn send(&self, to: MemberId, message: Message, view: Option<Box<View>>) {
        let Some(Snapshot { metadata, .. }) = &message.snapshot else { return };
        let (index, begun) = (metadata.index, self.rt.now());
        let meter = self.meters.snapshots(Direction::Outgoing, to);
        meter.inflight.add(1);
        let sent = self.stopping.run_until_open(self.stream(to, message, view)).await;
        meter.inflight.sub(1);
        let shipment = match sent {
            // The member is stopping.
            None => return,
            Some(Ok(bytes)) => {
                meter.succeeded.add(1);
                meter.durations.observe(self.rt.now() - begun);
                self.rt.log(
                    Level::Info,
                    Line::new("sent database snapshot")
                        .with("snapshot-index", index)
                        .with("remote-peer-id", to)
                        .with("bytes", bytes),
                );
                SnapshotSendResult::Complete
            }
            Some(Err(failed)) => {
                meter.failed.add(1);
                let (reason, shipment) = match failed {
                    SendError::Unreadable(reason) => (reason, SnapshotSendResult::Unreadable),
                    SendError::Broken(reason) => (reason, SnapshotSendResult::Failed),
                };
                self.rt.log(
                    Level::Warn,
                    Line::new("failed to send database snapshot")
                        .with("snapshot-index", index)
                        .with("remote-peer-id", to)
                        .with_text("error", &reason),
                );
                shipment
            }
        };
        self.inbox.push_completion(Input::CheckpointSent { to, index, shipment });
    }

    async fn prepare_file(
        &self,
        to: MemberId,
        requested: &SnapshotMetadata,
    ) -> Result<Outgoing<<R::Disk as Disk>::File>, SendError> {
        let (index, term) = (requested.index, requested.term);
        let snapshot = snap::decode(&self.read(&files::snap(term, index)).await?)
            .map_err(|damage| SendError::Unreadable(damage.to_string()))?;
        if (snapshot.metadata.index, snapshot.metadata.term) != (index, term) {
            return Err(SendError::Unreadable("it stands at another place in the log".to_string()));
        }
        let checksums = Checksums::decode(&self.read(&files::checksums_path(index)).await?)
            .ok_or_else(|| SendError::Unreadable("its sums are damaged".to_string()))?;
        let mut image = self.open(&files::image_path(index)).await?;
        let bytes = checksums.image_len();

        let skipped = self.prefix_held_by(to, requested, &checksums, &mut image).await?;
        Ok(Outgoing {
            snapshot,
            bytes,
            skipped,
            source: Source::File { file: image, checksums, offset: skipped.bytes },
        })
    }

    /// Equal states have equal images, so a transfer resumes if no entry was applied since the last attempt.
    async fn prepare_view(
        &self,
        to: MemberId,
        requested: &SnapshotMetadata,
        view: View,
    ) -> Result<Outgoing<<R::Disk as Disk>::File>, SendError> {
        let SnapshotMetadata { conf_state, index, term } = requested.clone();
        let position = LogPosition { index, term, conf_state };
        let whole = || {
            let image = Box::new(Image::new(view.clone(), &position));
            Outgoing {
                snapshot: snap::message(&view, &position),
                bytes: image.len(),
                skipped: ImagePrefix::default(),
                source: Source::View { image, buffered: Bytes::new() },
            }
        };
        let (mut outgoing, mut prefix) = (whole(), Checksummer::default());
        let Some(held) = self.checksums_held_by(to, requested).await else { return Ok(outgoing) };
        while let left @ 1.. = held.image_len().min(outgoing.bytes) - prefix.bytes_fed() {
            prefix.feed(
                &outgoing.source.next(left.min(self.limits.snapshot_piece_bytes as u64) as usize).await?,
            );
        }
        outgoing.skipped = prefix.finish().image_prefix();
        Ok(if outgoing.skipped == held.image_prefix() { outgoing } else { whole() })
    }

    /// Streams the checkpoint that `message` refers to. Returns the image's size in bytes.
    async fn stream(
        &self,
        to: MemberId,
        mut message: Message,
        view: Option<Box<View>>,
    ) -> Result<u64, SendError> {
        let requested = message.snapshot.take().map(|snapshot| snapshot.metadata).unwrap_or_default();
        let index = requested.index;
        let Outgoing { snapshot, bytes, skipped, source } = match view {
            Some(view) => self.prepare_view(to, &requested, *view).await?,
            None => self.prepare_file(to, &requested).await?,
        };
        self.rt.log(
            Level::Info,
            Line::new("sending database snapshot")
                .with("snapshot-index", index)
                .with("remote-peer-id", to)
                .with("bytes", bytes)
                .with("skipped-bytes", skipped.bytes),
        );
        message.snapshot = Some(Snapshot { metadata: requested, ..snapshot });

        let (pipe_writer, body) = pipe(self.limits.snapshot_pieces_ahead);
        let mut stream = pin!(self.rt.net().stream_to(message, skipped, body));
        let mut feed = pin!(self.read_into_pipe(source, index, pipe_writer));
        poll_fn(|cx| {
            // Poll the reader first: if both it and the stream fail, the disk error is the root cause.
            if let Poll::Ready(failed) = feed.as_mut().poll(cx) {
                return Poll::Ready(Err(failed));
            }
            stream.as_mut().poll(cx).map(|result| match result {
                Ok(()) => Ok(bytes),
                Err(StreamFailed::Refused(reason)) => Err(SendError::Broken(reason)),
                Err(StreamFailed::Broken) => Err(SendError::Broken("the connection broke".to_string())),
            })
        })
        .await
    }

    async fn checksums_held_by(&self, to: MemberId, requested: &SnapshotMetadata) -> Option<Checksums> {
        let call = PeerCall::Draft { term: requested.term, index: requested.index };
        let timeout = Span::millis(self.limits.snapshot_resume_timeout_ms as u64);
        match with_timeout(&self.rt, timeout, self.rt.net().call(to, call)).await {
            Some(Ok(PeerResponse::Draft(checksums))) => Some(checksums),
            _ => None,
        }
    }

    /// The prefix of the image that the peer kept from a broken stream and that need not be sent again.
    async fn prefix_held_by(
        &self,
        to: MemberId,
        requested: &SnapshotMetadata,
        checksums: &Checksums,
        image: &mut <R::Disk as Disk>::File,
    ) -> Result<ImagePrefix, SendError> {
        let Some(peer_checksums) = self.checksums_held_by(to, requested).await else {
            return Ok(ImagePrefix::default());
        };
        let block = checksums.common_blocks(&peer_checksums);
        let (offset, length) = checksums.block_extent(block);
        let begun = peer_checksums.block_extent(block).1;
        if (1..=length).contains(&begun) {
            let bytes = image.read_at(offset, length).await?;
            if bytes.get(..begun).is_some_and(|bytes| peer_checksums.is_block_valid(block, bytes)) {
                return Ok(peer_checksums.image_prefix());
            }
        }
        Ok(checksums.first_blocks(block).image_prefix())
    }

    /// Reads the image into the pipe. Returns only on failure: success is the peer's acknowledgement.
    async fn read_into_pipe(
        &self,
        mut source: Source<impl File>,
        index: u64,
        pipe_writer: PipeWriter,
    ) -> SendError {
        loop {
            let mut bytes = match source.next(self.limits.snapshot_piece_bytes).await {
                Ok(bytes) if bytes.is_empty() => break,
                Ok(bytes) => bytes,
                Err(error) => return error,
            };
            while !bytes.is_empty() {
                if index < self.budgets.release_checkpoints_below.load(Relaxed) {
                    return SendError::Broken("the disk needs the space of this checkpoint".to_string());
                }
                let chunk = bytes.split_to(bytes.len().min(self.limits.snapshot_piece_bytes));
                let begun = self.rt.now();
                match with_timeout(
                    &self.rt,
                    Span::millis(self.limits.snapshot_piece_timeout_ms as u64),
                    pipe_writer.push(chunk),
                )
                .await
                {
                    Some(Ok(())) => {}
                    // The stream broke. Its own future reports the reason.
                    Some(Err(_)) => return std::future::pending().await,
                    None => return SendError::Broken("the peer takes nothing".to_string()),
                }
                // Leave the link free half of the time, so that heartbeats get through.
                let now = self.rt.now();
                self.rt.sleep_until(now + (now - begun).min(PAUSE_MAX)).await;
            }
        }
        // The installation can take minutes, and the source pins memory or disk space.
        drop(source);
        pipe_writer.finish();
        self.rt
            .sleep_until(self.rt.now() + Span::millis(self.limits.snapshot_install_timeout_ms as u64))
            .await;
        SendError::Broken("the peer does not say what it made of it".to_string())
    }

    async fn open(&self, path: &str) -> Result<<R::Disk as Disk>::File, SendError> {
        let (disk, name) = (self.rt.disk(), path.rsplit('/').next().unwrap_or(path));
        // Check first, because `Disk::open` would create a missing file.
        if !disk.list(files::SNAP_DIR).await?.iter().any(|known| known == name) {
            return Err(SendError::Unreadable(format!("{path} is missing")));
        }
        Ok(disk.open(path).await?)
    }

    async fn read(&self, path: &str) -> Result<Bytes, SendError> {
        let mut file = self.open(path).await?;
        let length = usize::try_from(file.len().await?)
            .map_err(|_| SendError::Unreadable(format!("{path} is too long to be read")))?;
        Ok(file.read_at(0, length).await?)
    }
}
