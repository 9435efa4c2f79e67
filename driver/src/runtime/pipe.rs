//! A bounded byte stream between a driver task and a runtime task. The reader can distinguish a clean end from a broken
//! pipe, and responds with an [`Ack`].
use bytes::Bytes;
use detcd_core::ClientError;
use futures_channel::{mpsc, oneshot};
use futures_util::StreamExt as _;
use std::{
    future::poll_fn,
    task::{Context, Poll, ready},
};

/// The other half of the pipe was dropped before the end of the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokenPipe;

/// The write half of a pipe. Dropping it breaks the stream; [`PipeWriter::finish`] closes it cleanly, by sending `None`.
pub struct PipeWriter(mpsc::Sender<Option<Bytes>>);

/// The read half of a pipe. Dropping it makes further writes fail.
pub struct PipeReader(Option<mpsc::Receiver<Option<Bytes>>>);

/// Creates a pipe that buffers at most `chunks_max` chunks.
pub fn pipe(chunks_max: usize) -> (PipeWriter, PipeReader) {
    // Each sender has one more slot of its own.
    let (sender, receiver) = mpsc::channel(chunks_max.saturating_sub(1));
    (PipeWriter(sender), PipeReader(Some(receiver)))
}

impl PipeWriter {
    /// Writes a chunk, waiting while the pipe is full.
    pub async fn push(&mut self, chunk: Bytes) -> Result<(), BrokenPipe> {
        let room = poll_fn(|cx| self.0.poll_ready(cx)).await;
        room.and_then(|()| self.0.start_send(Some(chunk))).map_err(|_| BrokenPipe)
    }

    pub fn finish(self) {
        // A new sender always has room, so this fails only without a reader.
        self.0.clone().try_send(None).ok();
    }
}

impl PipeReader {
    /// The next chunk, or `None` at the end. Buffered chunks are delivered before a broken pipe is reported.
    pub async fn pull(&mut self) -> Result<Option<Bytes>, BrokenPipe> {
        poll_fn(|cx| self.poll_pull(cx)).await
    }

    pub fn poll_pull(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, BrokenPipe>> {
        let Some(receiver) = &mut self.0 else { return Poll::Ready(Ok(None)) };
        let chunk = ready!(receiver.poll_next_unpin(cx)).ok_or(BrokenPipe)?;
        self.0.take_if(|_| chunk.is_none());
        Poll::Ready(Ok(chunk))
    }
}

/// The reader's one-shot acknowledgement of a stream. Dropping it rejects the stream.
pub struct Ack(oneshot::Sender<Result<(), String>>);

pub fn ack() -> (Ack, impl Future<Output = Result<(), String>> + Send) {
    let (sender, receiver) = oneshot::channel();
    (Ack(sender), async { receiver.await.unwrap_or_else(|_| Err(ClientError::Stopped.to_string())) })
}

impl Ack {
    /// Accepts the stream, or rejects it with a one-line reason.
    pub fn send(self, result: Result<(), String>) {
        // The stream's sender may have stopped waiting for the ack.
        self.0.send(result).ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{pin::pin, task::Waker};

    fn poll_once<T>(future: impl Future<Output = T>) -> Poll<T> {
        pin!(future).poll(&mut Context::from_waker(Waker::noop()))
    }

    const FIRST_CHUNK: Bytes = Bytes::from_static(b"one");
    const SECOND_CHUNK: Bytes = Bytes::from_static(b"two");

    #[test]
    fn chunks_arrive_in_order_and_finish_closes_cleanly() {
        let (mut writer, mut reader) = pipe(1);
        assert_eq!(poll_once(reader.pull()), Poll::Pending);
        assert_eq!(poll_once(writer.push(FIRST_CHUNK)), Poll::Ready(Ok(())));
        assert_eq!(poll_once(writer.push(SECOND_CHUNK)), Poll::Pending, "it is full");
        assert_eq!(poll_once(reader.pull()), Poll::Ready(Ok(Some(FIRST_CHUNK))));
        assert_eq!(poll_once(writer.push(SECOND_CHUNK)), Poll::Ready(Ok(())));
        writer.finish();
        assert_eq!(poll_once(reader.pull()), Poll::Ready(Ok(Some(SECOND_CHUNK))));
        assert_eq!(poll_once(reader.pull()), Poll::Ready(Ok(None)));
    }

    #[test]
    fn dropping_one_side_breaks_the_stream_for_the_other() {
        let (mut writer, mut reader) = pipe(9);
        assert_eq!(poll_once(writer.push(FIRST_CHUNK)), Poll::Ready(Ok(())));
        drop(writer);
        assert_eq!(
            poll_once(reader.pull()),
            Poll::Ready(Ok(Some(FIRST_CHUNK))),
            "what came before is not lost"
        );
        assert_eq!(poll_once(reader.pull()), Poll::Ready(Err(BrokenPipe)));
        let (mut writer, reader) = pipe(9);
        drop(reader);
        assert_eq!(poll_once(writer.push(FIRST_CHUNK)), Poll::Ready(Err(BrokenPipe)));
    }

    #[test]
    fn an_ack_arrives_and_a_dropped_one_is_an_error() {
        for (sent, received) in [(Ok(()), Ok(())), (Err("no".to_string()), Err("no".to_string()))] {
            let (ack, receiver) = ack();
            ack.send(sent);
            assert_eq!(poll_once(receiver), Poll::Ready(received));
        }
        let (ack, receiver) = ack();
        drop(ack);
        assert_eq!(poll_once(receiver), Poll::Ready(Err("etcdserver: server stopped".to_string())));
    }
}
