//! Streams the image of a view to a peer.
use crate::{
    Level, Net, PeerCall, PeerResponse, Runtime, StreamFailed,
    budget::Budgets,
    observe::meters::{Direction, Meters},
    runtime::{
        pipe::{PipeWriter, pipe},
        with_timeout,
    },
    sync::{latch::Latch, mailbox::Mailbox},
};
use bytes::Bytes;
use detcd_core::{
    Input, Limits, Line, MemberId, SnapshotSendResult, Span, View,
    checkpoint::{Checksummer, Checksums, Image, ImagePrefix, LogPosition, snap},
};
use detcd_proto::raftpb::Message;
use std::{
    collections::VecDeque,
    future::{Future, poll_fn},
    pin::pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::Poll,
};

// Not in `Limits`: a simulated run outlasts it.
/// Longest pause between two chunks of a snapshot.
const PAUSE_MAX: Span = Span::millis(20);

pub enum SenderCommand {
    Send {
        to: MemberId,
        message: Box<Message>,
        view: Option<Box<View>>,
    },
    /// A snapshot transfer has finished or failed, which frees its slot.
    Done {
        index: u64,
        is_complete: bool,
    },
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

/// The rest of an image.
struct Source {
    image: Image,
    buffered: Bytes,
}

impl Source {
    fn new(view: &View, position: &LogPosition) -> Source {
        Source { image: Image::new(view.clone(), position), buffered: Bytes::new() }
    }

    /// Empty at the end.
    fn next(&mut self, bytes_max: usize) -> Bytes {
        let mut pages = Vec::new();
        if self.buffered.is_empty() && self.image.write_next(bytes_max, &mut pages) {
            self.buffered = pages.into();
        }
        self.buffered.split_to(bytes_max.min(self.buffered.len()))
    }
}

impl<R: Runtime> Sender<R> {
    pub async fn run(self) {
        let (mut batch, mut waiting, mut in_flight) = (Vec::new(), VecDeque::new(), 0);
        // The newest snapshot and its index. It outlives a failed transfer, which can resume only with the same state.
        let (mut kept, mut expiry): (Option<(u64, Box<View>)>, _) = (None, self.rt.now());
        let lifetime = self.limits.snapshots.partial_ttl.min(self.limits.snapshots.piece_timeout);
        while self
            .work
            .recv_until(
                &self.rt,
                kept.as_ref().map(|_| self.rt.now() + lifetime.min(Span::secs(1))),
                &mut batch,
                1,
            )
            .await
        {
            kept.take_if(|_| {
                in_flight == 0 && self.rt.now() >= expiry || self.budgets.needs_pinned_space.load(Relaxed)
            });
            match batch.pop() {
                Some(SenderCommand::Send { to, message, view }) => {
                    let index = message.snapshot.as_ref().map_or(0, |snapshot| snapshot.metadata.index);
                    kept = view.map(|view| (index, view)).or(kept);
                    waiting.retain(|(peer, _, _, _)| *peer != to);
                    match kept.clone().filter(|(kept_index, _)| *kept_index == index) {
                        Some((_, view)) => waiting.push_back((to, index, message, view)),
                        None => self.inbox.push_completion(Input::CheckpointSent {
                            to,
                            index,
                            shipment: SnapshotSendResult::Unreadable,
                        }),
                    }
                }
                Some(SenderCommand::Done { index, is_complete }) => {
                    (in_flight, expiry) = (in_flight - 1, self.rt.now() + lifetime);
                    kept.take_if(|(kept_index, _)| is_complete && *kept_index == index);
                }
                None => {}
            }
            while in_flight < self.limits.snapshots.sent
                && let Some((to, index, message, view)) = waiting.pop_front()
            {
                in_flight += 1;
                let sender = self.clone();
                self.rt.spawn_pinned("checkpoint-sender", async move {
                    sender.send(to, index, *message, *view).await
                });
            }
        }
    }

    async fn send(&self, to: MemberId, index: u64, message: Message, view: View) {
        let begun = self.rt.now();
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
            Some(Err(reason)) => {
                meter.failed.add(1);
                self.rt.log(
                    Level::Warn,
                    Line::new("failed to send database snapshot")
                        .with("snapshot-index", index)
                        .with("remote-peer-id", to)
                        .with_text("error", &reason),
                );
                SnapshotSendResult::Failed
            }
        };
        self.work.push_completion(SenderCommand::Done {
            index,
            is_complete: shipment == SnapshotSendResult::Complete,
        });
        self.inbox.push_completion(Input::CheckpointSent { to, index, shipment });
    }

    /// The image without the prefix that the peer has kept from a broken transfer. Equal states have equal images.
    async fn resume(&self, to: MemberId, view: View, position: &LogPosition) -> (Source, ImagePrefix) {
        let (mut source, mut prefix) = (Source::new(&view, position), Checksummer::default());
        let Some(held) = self.checksums_held_by(to, position).await else {
            return (source, ImagePrefix::default());
        };
        while let left @ 1.. = held.image_len().min(source.image.len()) - prefix.bytes_fed() {
            prefix.feed(&source.next(left.min(self.limits.snapshots.piece_bytes as u64) as usize));
        }
        let skipped = prefix.finish().image_prefix();
        if skipped == held.image_prefix() {
            (source, skipped)
        } else {
            // Not simulated: a prefix on the peer that differs from this image.
            (Source::new(&view, position), ImagePrefix::default())
        }
    }

    /// Returns the image's size in bytes.
    async fn stream(&self, to: MemberId, mut message: Message, view: View) -> Result<u64, String> {
        let position = LogPosition::from(message.snapshot.take().unwrap_or_default().metadata);
        message.snapshot = Some(snap::message(&view, &position));
        let (source, skipped) = self.resume(to, view, &position).await;
        let (index, bytes) = (position.index, source.image.len());
        self.rt.log(
            Level::Info,
            Line::new("sending database snapshot")
                .with("snapshot-index", index)
                .with("remote-peer-id", to)
                .with("bytes", bytes)
                .with("skipped-bytes", skipped.bytes),
        );

        // One chunk is encoded while another is sent.
        let (pipe_writer, body) = pipe(2);
        let mut stream = pin!(self.rt.net().stream_to(message, skipped, body));
        let mut feed = pin!(self.read_into_pipe(source, pipe_writer));
        poll_fn(|cx| {
            // Poll the reader first: if both it and the stream fail, it has the root cause.
            if let Poll::Ready(failed) = feed.as_mut().poll(cx) {
                return Poll::Ready(Err(failed));
            }
            stream.as_mut().poll(cx).map(|result| match result {
                Ok(()) => Ok(bytes),
                Err(StreamFailed::Refused(reason)) => Err(reason),
                Err(StreamFailed::Broken) => Err("the connection broke".to_string()),
            })
        })
        .await
    }

    async fn checksums_held_by(&self, to: MemberId, requested: &LogPosition) -> Option<Checksums> {
        let call = PeerCall::Draft { term: requested.term, index: requested.index };
        let timeout = self.limits.snapshots.resume_timeout;
        match with_timeout(&self.rt, timeout, self.rt.net().call(to, call)).await {
            Some(Ok(PeerResponse::Draft(checksums))) => Some(checksums),
            _ => None,
        }
    }

    /// Reads the image into the pipe. Returns only on failure: success is the peer's acknowledgement.
    async fn read_into_pipe(&self, mut source: Source, mut pipe_writer: PipeWriter) -> String {
        while let chunk = source.next(self.limits.snapshots.piece_bytes)
            && !chunk.is_empty()
        {
            if self.budgets.needs_pinned_space.load(Relaxed) {
                return "the disk needs the space of this snapshot".to_string();
            }
            let begun = self.rt.now();
            match with_timeout(&self.rt, self.limits.snapshots.piece_timeout, pipe_writer.push(chunk)).await {
                Some(Ok(())) => {}
                // The stream broke. Its own future reports the reason.
                // Not simulated: a push to a pipe whose reader is gone.
                Some(Err(_)) => return std::future::pending().await,
                None => return "the peer takes nothing".to_string(),
            }
            // Leave the link free half of the time, so that heartbeats get through. Timers would round a shorter wait up
            // to a millisecond, and so throttle a fast link.
            let now = self.rt.now();
            self.rt.sleep_until(now + Span::millis((now - begun).as_millis()).min(PAUSE_MAX)).await;
        }
        // The installation can take minutes, and the source pins memory or disk space.
        drop(source);
        pipe_writer.finish();
        self.rt.sleep_until(self.rt.now() + self.limits.snapshots.install_timeout).await;
        "the peer does not say what it made of it".to_string()
    }
}
