//! Streams a checkpoint from this member's disk to a peer.
use super::PIECE_TIMEOUT;
use crate::{
    Disk, File, Level, Net, PeerAnswer, PeerCall, Runtime, StreamFailed,
    budget::Budgets,
    observe::meters::{Direction, Meters},
    runtime::{
        pipe::{PipeIn, pipe},
        within,
    },
    storage::checkpoint_files as files,
    sync::{latch::Latch, mailbox::Mailbox},
};
use bytes::Buf as _;
use detcd_core::{
    Input, Limits, Line, MemberId, Shipment, Span,
    checkpoint::{Beginning, Sums, snap},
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

/// How long the peer may take to install a complete snapshot.
const ACK_TIMEOUT: Span = Span::secs(300);
/// How long to wait for the checksums of the peer's partial snapshot. Without a response, the whole image is sent.
const PARTIAL_TIMEOUT: Span = Span::secs(2);
/// Longest pause between two chunks of a snapshot.
const PAUSE_MAX: Span = Span::millis(20);

pub enum Outgoing {
    Send {
        to: MemberId,
        message: Box<Message>,
    },
    /// A snapshot transfer has finished or failed, which frees its slot.
    Done,
}

#[derive(Clone)]
pub struct Sender<R: Runtime> {
    pub rt: R,
    pub work: Mailbox<Outgoing>,
    pub inbox: Mailbox<Input>,
    pub stopping: Latch,
    pub meters: Arc<Meters>,
    pub limits: Limits,
    pub budgets: Arc<Budgets>,
}

enum Failed {
    /// The checkpoint on this disk is damaged or unreadable.
    Unreadable(String),
    Broken(String),
}

impl From<io::Error> for Failed {
    fn from(error: io::Error) -> Failed {
        Failed::Unreadable(error.to_string())
    }
}

impl<R: Runtime> Sender<R> {
    pub async fn run(self) {
        let (mut batch, mut waiting, mut in_flight) = (Vec::new(), VecDeque::new(), 0);
        while self.work.recv_batch(&mut batch, 1).await {
            for work in batch.drain(..) {
                match work {
                    Outgoing::Send { to, message } => waiting.push_back((to, message)),
                    Outgoing::Done => in_flight -= 1,
                }
            }
            while in_flight < self.limits.snapshots_sent
                && let Some((to, message)) = waiting.pop_front()
            {
                in_flight += 1;
                let sender = self.clone();
                self.rt.spawn_pinned("checkpoint-sender", async move {
                    sender.send(to, *message).await;
                    sender.work.push_completion(Outgoing::Done);
                });
            }
        }
    }

    async fn send(&self, to: MemberId, message: Message) {
        let Some(Snapshot { metadata, .. }) = &message.snapshot else { return };
        let (index, begun) = (metadata.index, self.rt.now());
        let meter = self.meters.snapshots(Direction::To, to);
        meter.inflight.add(1);
        let sent = self.stopping.or_open(self.stream(to, message)).await;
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
                Shipment::Complete
            }
            Some(Err(failed)) => {
                meter.failed.add(1);
                let (why, shipment) = match failed {
                    Failed::Unreadable(why) => (why, Shipment::Unreadable),
                    Failed::Broken(why) => (why, Shipment::Failed),
                };
                self.rt.log(
                    Level::Warn,
                    Line::new("failed to send database snapshot")
                        .with("snapshot-index", index)
                        .with("remote-peer-id", to)
                        .text("error", &why),
                );
                shipment
            }
        };
        self.inbox.push_completion(Input::CheckpointSent { to, index, shipment });
    }

    /// Streams the checkpoint that `message` refers to. Returns the image's size in bytes.
    async fn stream(&self, to: MemberId, mut message: Message) -> Result<u64, Failed> {
        let asked = message.snapshot.take().map(|snapshot| snapshot.metadata).unwrap_or_default();
        let (index, term) = (asked.index, asked.term);
        let snapshot = snap::decode(&self.read(&files::snap(term, index)).await?)
            .map_err(|damage| Failed::Unreadable(damage.to_string()))?;
        if (snapshot.metadata.index, snapshot.metadata.term) != (index, term) {
            return Err(Failed::Unreadable("it stands at another place in the log".to_string()));
        }
        let sums = Sums::decode(&self.read(&files::sums(index)).await?)
            .ok_or_else(|| Failed::Unreadable("its sums are damaged".to_string()))?;
        let mut image = self.open(&files::image(index)).await?;
        let bytes = sums.image_len();
        let skipped = self.held_by(to, &asked, &sums, &mut image).await?;
        self.rt.log(
            Level::Info,
            Line::new("sending database snapshot")
                .with("snapshot-index", index)
                .with("remote-peer-id", to)
                .with("bytes", bytes)
                .with("skipped-bytes", skipped.bytes),
        );
        message.snapshot = Some(Snapshot { metadata: asked, ..snapshot });

        let (tell, body) = pipe(self.limits.snapshot_pieces_ahead);
        let mut stream = pin!(self.rt.net().stream_to(message, skipped, body));
        let mut feed = pin!(self.feed(image, index, &sums, skipped.bytes, tell));
        poll_fn(|cx| {
            // Poll the reader first: if both it and the stream fail, the disk error is the root cause.
            if let Poll::Ready(failed) = feed.as_mut().poll(cx) {
                return Poll::Ready(Err(failed));
            }
            stream.as_mut().poll(cx).map(|word| match word {
                Ok(()) => Ok(bytes),
                Err(StreamFailed::Refused(why)) => Err(Failed::Broken(why)),
                Err(StreamFailed::Broken) => Err(Failed::Broken("the connection broke".to_string())),
            })
        })
        .await
    }

    /// The prefix of the image that the peer kept from a broken stream and that need not be sent again.
    async fn held_by(
        &self,
        to: MemberId,
        asked: &SnapshotMetadata,
        sums: &Sums,
        image: &mut <R::Disk as Disk>::File,
    ) -> Result<Beginning, Failed> {
        let call = PeerCall::Draft { term: asked.term, index: asked.index };
        let answer = within(&self.rt, PARTIAL_TIMEOUT, self.rt.net().call(to, call)).await;
        let Some(Ok(PeerAnswer::Draft(draft))) = answer else { return Ok(Beginning::default()) };
        let block = sums.common_blocks(&draft);
        let (offset, length) = sums.place(block);
        let begun = draft.place(block).1;
        if (1..=length).contains(&begun) {
            let bytes = image.read_at(offset, length).await?;
            if bytes.get(..begun).is_some_and(|bytes| draft.is_sound(block, bytes)) {
                return Ok(draft.beginning());
            }
        }
        Ok(sums.of_first(block).beginning())
    }

    /// Reads the image into the pipe. Returns only on failure: success is the peer's acknowledgement.
    async fn feed(
        &self,
        mut image: <R::Disk as Disk>::File,
        index: u64,
        sums: &Sums,
        skipped: u64,
        tell: PipeIn,
    ) -> Failed {
        let first = usize::try_from(skipped / Sums::BLOCK as u64).expect("it lies within the image");
        for block in first..sums.blocks() {
            let (offset, length) = sums.place(block);
            let mut bytes = match image.read_at(offset, length).await {
                Ok(bytes) => bytes,
                Err(error) => return error.into(),
            };
            if !sums.is_sound(block, &bytes) {
                return Failed::Unreadable(format!("wrong checksum of the block at byte {offset}"));
            }
            bytes.advance(usize::try_from(skipped.saturating_sub(offset)).expect("it lies within a block"));
            while !bytes.is_empty() {
                if index < self.budgets.releases_below.load(Relaxed) {
                    return Failed::Broken("the disk needs the space of this checkpoint".to_string());
                }
                let piece = bytes.split_to(bytes.len().min(self.limits.snapshot_piece_bytes));
                let begun = self.rt.now();
                match within(&self.rt, PIECE_TIMEOUT, tell.push(piece)).await {
                    Some(Ok(())) => {}
                    // The stream broke. Its own future reports the reason.
                    Some(Err(_)) => return std::future::pending().await,
                    None => return Failed::Broken("the peer takes nothing".to_string()),
                }
                // Leave the link free half of the time, so that heartbeats get through.
                let now = self.rt.now();
                self.rt.sleep_until(now + (now - begun).min(PAUSE_MAX)).await;
            }
        }
        tell.end();
        self.rt.sleep_until(self.rt.now() + ACK_TIMEOUT).await;
        Failed::Broken("the peer does not say what it made of it".to_string())
    }

    async fn open(&self, path: &str) -> Result<<R::Disk as Disk>::File, Failed> {
        let (disk, name) = (self.rt.disk(), path.rsplit('/').next().unwrap_or(path));
        // Check first, because `Disk::open` would create a missing file.
        if !disk.list(files::FOLDER).await?.iter().any(|known| known == name) {
            return Err(Failed::Unreadable(format!("{path} is missing")));
        }
        Ok(disk.open(path).await?)
    }

    async fn read(&self, path: &str) -> Result<bytes::Bytes, Failed> {
        let mut file = self.open(path).await?;
        let length = usize::try_from(file.len().await?)
            .map_err(|_| Failed::Unreadable(format!("{path} is too long to be read")))?;
        Ok(file.read_at(0, length).await?)
    }
}
