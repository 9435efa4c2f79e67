//! Shared by streaming calls: a response stream fed by a task, and the conditions that end it early.
use super::{Api, admission, status};
use crate::Tokio;
use detcd_core::ClientError;
use detcd_driver::Node;
use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{sync::mpsc, time::sleep};
use tonic::{Request, Status, codegen::tokio_stream::Stream};

/// Maximum number of small responses that are buffered per stream.
pub const BUFFERED_RESPONSES_MAX: usize = 16;
/// A stream that requires a leader is closed after this many consecutive checks find none.
const LEADERLESS_CHECKS_MAX: u32 = 3;

/// A response stream; ends when its sender is dropped.
pub struct ReplyStream<T>(mpsc::Receiver<Result<T, Status>>);

pub type ReplySender<T> = mpsc::Sender<Result<T, Status>>;

pub fn reply_stream<T>(buffered_max: usize) -> (ReplySender<T>, ReplyStream<T>) {
    let (sender, receiver) = mpsc::channel(buffered_max);
    (sender, ReplyStream(receiver))
}

/// Spawns `producer` and streams what it sends, buffering at most `buffered_max` responses. An error from `producer` or
/// `interrupted` ends the stream.
pub fn spawn_stream<T: Send + 'static, F: Future<Output = Option<Status>> + Send + 'static>(
    buffered_max: usize,
    producer: impl FnOnce(ReplySender<T>) -> F,
    interrupted: impl Future<Output = Status> + Send + 'static,
) -> ReplyStream<T> {
    let (sender, responses) = reply_stream(buffered_max);
    let producer = producer(sender.clone());
    tokio::spawn(async move {
        let error = tokio::select! {
            error = producer => error,
            error = interrupted => Some(error),
            () = sender.closed() => None,
        };
        if let Some(error) = error {
            // The send fails if the client has disconnected.
            sender.send(Err(error)).await.ok();
        }
    });
    responses
}

/// Like [`spawn_stream`], but streams the results of `next` until it returns `None`. `next` runs on a worker.
pub fn stream_chunks<T: Send + 'static>(
    buffered_max: usize,
    mut next: impl FnMut() -> Option<T> + Send + 'static,
    interrupted: impl Future<Output = Status> + Send + 'static,
) -> ReplyStream<T> {
    let producer = |sender: ReplySender<T>| {
        crate::process::workers::run(async move {
            loop {
                // Waiting for single slots would cost two wake-ups for each chunk.
                for slot in sender.reserve_many(buffered_max.div_ceil(2)).await.ok()? {
                    slot.send(Ok(next()?));
                }
                tokio::task::yield_now().await;
            }
        })
    };
    spawn_stream(buffered_max, producer, interrupted)
}

impl<T> Stream for ReplyStream<T> {
    type Item = Result<T, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_recv(context)
    }
}

impl Api {
    /// Resolves with the error that must end a long-lived stream: the member stops, or a client that requires a leader has
    /// had none for three election timeouts.
    pub fn interrupted<T>(&self, request: &Request<T>) -> impl Future<Output = Status> + Send + 'static {
        self.interrupted_with(request, ClientError::Stopped)
    }

    /// Like [`Api::interrupted`], for a call that may have written a key: shutdown yields `Timeout`, since the write's
    /// outcome is unknown.
    pub fn interrupted_write<T>(
        &self,
        request: &Request<T>,
    ) -> impl Future<Output = Status> + Send + 'static {
        self.interrupted_with(request, ClientError::Timeout)
    }

    fn interrupted_with<T>(
        &self,
        request: &Request<T>,
        shutdown_error: ClientError,
    ) -> impl Future<Output = Status> + Send + 'static {
        let leader = admission::requires_leader(request.metadata().as_ref()).then(|| self.node.clone());
        let mut stopping = self.stopping.clone();
        async move {
            tokio::select! {
                () = stopping.wait_for_drain() => status(shutdown_error),
                () = wait_for_leader_loss(leader) => status(ClientError::NoLeader),
            }
        }
    }
}

async fn wait_for_leader_loss(node: Option<Node<Tokio>>) {
    let Some(node) = node else { return std::future::pending().await };
    let check_interval = Duration::from_nanos(node.config().election_timeout.as_nanos());
    let mut leaderless_checks = 0;
    while leaderless_checks < LEADERLESS_CHECKS_MAX {
        sleep(check_interval).await;
        leaderless_checks = if node.require_leader().is_ok() { 0 } else { leaderless_checks + 1 };
    }
}
