//! A bounded byte stream between a driver task and a runtime task. The reader can distinguish a clean end from a broken
//! pipe, and responds with an [`Ack`].
use bytes::Bytes;
use detcd_core::ClientError;
use std::{
    collections::VecDeque,
    future::poll_fn,
    sync::{Arc, Mutex, MutexGuard},
    task::{Context, Poll, Waker},
};

/// The other half of the pipe was dropped before the end of the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokenPipe;

/// The write half of a pipe. Dropping it breaks the stream; [`PipeWriter::finish`] closes it cleanly.
pub struct PipeWriter(Arc<Pipe>);

/// The read half of a pipe. Dropping it makes further writes fail.
pub struct PipeReader(Arc<Pipe>);

struct Pipe {
    chunks_max: usize,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    chunks: VecDeque<Bytes>,
    is_ended: bool,
    is_broken: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

/// Creates a pipe that buffers at most `chunks_max` chunks.
pub fn pipe(chunks_max: usize) -> (PipeWriter, PipeReader) {
    let pipe = Arc::new(Pipe { chunks_max: chunks_max.max(1), inner: Mutex::default() });
    (PipeWriter(pipe.clone()), PipeReader(pipe))
}

impl Pipe {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("nothing panics while it holds this lock")
    }

    /// Runs `update` under the lock, then wakes the waker that it returns outside the lock.
    fn update<T>(&self, update: impl FnOnce(&mut Inner) -> (T, Option<Waker>)) -> T {
        let (value, waker) = update(&mut self.lock());
        if let Some(waker) = waker {
            waker.wake();
        }
        value
    }
}

impl PipeWriter {
    /// Writes a chunk, waiting while the pipe is full.
    pub async fn push(&self, chunk: Bytes) -> Result<(), BrokenPipe> {
        let mut chunk = Some(chunk);
        poll_fn(|cx| {
            self.0.update(|inner| {
                if inner.is_broken {
                    (Poll::Ready(Err(BrokenPipe)), None)
                } else if inner.chunks.len() >= self.0.chunks_max {
                    inner.writer = Some(cx.waker().clone());
                    (Poll::Pending, None)
                } else {
                    inner.chunks.extend(chunk.take());
                    (Poll::Ready(Ok(())), inner.reader.take())
                }
            })
        })
        .await
    }

    pub fn finish(self) {
        self.0.update(|inner| {
            inner.is_ended = true;
            ((), inner.reader.take())
        });
    }
}

impl Drop for PipeWriter {
    fn drop(&mut self) {
        self.0.update(|inner| {
            inner.is_broken |= !inner.is_ended;
            ((), inner.reader.take())
        });
    }
}

impl PipeReader {
    /// The next chunk, or `None` at the end. Buffered chunks are delivered before a broken pipe is reported.
    pub async fn pull(&mut self) -> Result<Option<Bytes>, BrokenPipe> {
        poll_fn(|cx| self.poll_pull(cx)).await
    }

    pub fn poll_pull(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, BrokenPipe>> {
        self.0.update(|inner| {
            if let Some(chunk) = inner.chunks.pop_front() {
                (Poll::Ready(Ok(Some(chunk))), inner.writer.take())
            } else if inner.is_broken {
                (Poll::Ready(Err(BrokenPipe)), None)
            } else if inner.is_ended {
                (Poll::Ready(Ok(None)), None)
            } else {
                inner.reader = Some(cx.waker().clone());
                (Poll::Pending, None)
            }
        })
    }
}

impl Drop for PipeReader {
    fn drop(&mut self) {
        self.0.update(|inner| {
            inner.is_broken = true;
            ((), inner.writer.take())
        });
    }
}

/// The reader's one-shot acknowledgement of a stream. Dropping it rejects the stream.
pub struct Ack(PipeWriter);

pub struct AckReceiver(PipeReader);

pub fn ack() -> (Ack, AckReceiver) {
    let (writer, reader) = pipe(1);
    (Ack(writer), AckReceiver(reader))
}

impl Ack {
    /// Accepts the stream, or rejects it with a one-line reason.
    pub async fn send(self, result: Result<(), String>) {
        if let Err(reason) = result {
            // The stream's sender may have stopped waiting for the ack.
            self.0.push(Bytes::from(reason)).await.ok();
        }
        self.0.finish();
    }
}

impl AckReceiver {
    pub async fn recv(mut self) -> Result<(), String> {
        match self.0.pull().await {
            Ok(None) => Ok(()),
            Ok(Some(reason)) => Err(String::from_utf8_lossy(&reason).into_owned()),
            Err(BrokenPipe) => Err(ClientError::Stopped.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{future::Future, pin::pin};

    fn poll_once<T>(future: impl Future<Output = T>) -> Poll<T> {
        pin!(future).poll(&mut Context::from_waker(Waker::noop()))
    }

    const FIRST_CHUNK: Bytes = Bytes::from_static(b"one");
    const SECOND_CHUNK: Bytes = Bytes::from_static(b"two");

    #[test]
    fn chunks_arrive_in_order_and_finish_closes_cleanly() {
        let (writer, mut reader) = pipe(1);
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
        let (writer, mut reader) = pipe(9);
        assert_eq!(poll_once(writer.push(FIRST_CHUNK)), Poll::Ready(Ok(())));
        drop(writer);
        assert_eq!(
            poll_once(reader.pull()),
            Poll::Ready(Ok(Some(FIRST_CHUNK))),
            "what came before is not lost"
        );
        assert_eq!(poll_once(reader.pull()), Poll::Ready(Err(BrokenPipe)));
        let (writer, reader) = pipe(9);
        drop(reader);
        assert_eq!(poll_once(writer.push(FIRST_CHUNK)), Poll::Ready(Err(BrokenPipe)));
    }

    #[test]
    fn an_ack_arrives_and_a_dropped_one_is_an_error() {
        for (sent, received) in [(Ok(()), Ok(())), (Err("no".to_string()), Err("no".to_string()))] {
            let (ack, receiver) = ack();
            assert_eq!(poll_once(ack.send(sent)), Poll::Ready(()));
            assert_eq!(poll_once(receiver.recv()), Poll::Ready(received));
        }
        let (ack, receiver) = ack();
        drop(ack);
        assert_eq!(poll_once(receiver.recv()), Poll::Ready(Err("etcdserver: server stopped".to_string())));
    }
}
