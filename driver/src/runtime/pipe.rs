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
pub struct Broken;

/// The write half of a pipe. Dropping it breaks the stream; [`PipeWriter::finish`] closes it cleanly.
pub struct PipeIn(Arc<Pipe>);

/// The read half of a pipe. Dropping it makes further writes fail.
pub struct PipeOut(Arc<Pipe>);

struct Pipe {
    pieces_max: usize,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    pieces: VecDeque<Bytes>,
    is_ended: bool,
    is_broken: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

/// Creates a pipe that buffers at most `chunks_max` chunks.
pub fn pipe(pieces_max: usize) -> (PipeIn, PipeOut) {
    let pipe = Arc::new(Pipe { pieces_max: pieces_max.max(1), inner: Mutex::default() });
    (PipeIn(pipe.clone()), PipeOut(pipe))
}

impl Pipe {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("nothing panics while it holds this lock")
    }

    /// Runs `update` under the lock, then wakes the waker that it returns outside the lock.
    fn change<T>(&self, change: impl FnOnce(&mut Inner) -> (T, Option<Waker>)) -> T {
        let (value, waker) = change(&mut self.lock());
        if let Some(waker) = waker {
            waker.wake();
        }
        value
    }
}

impl PipeIn {
    /// Writes a chunk, waiting while the pipe is full.
    pub async fn push(&self, piece: Bytes) -> Result<(), Broken> {
        let mut piece = Some(piece);
        poll_fn(|cx| {
            self.0.change(|inner| {
                if inner.is_broken {
                    (Poll::Ready(Err(Broken)), None)
                } else if inner.pieces.len() >= self.0.pieces_max {
                    inner.writer = Some(cx.waker().clone());
                    (Poll::Pending, None)
                } else {
                    inner.pieces.extend(piece.take());
                    (Poll::Ready(Ok(())), inner.reader.take())
                }
            })
        })
        .await
    }

    pub fn end(self) {
        self.0.change(|inner| {
            inner.is_ended = true;
            ((), inner.reader.take())
        });
    }
}

impl Drop for PipeIn {
    fn drop(&mut self) {
        self.0.change(|inner| {
            inner.is_broken |= !inner.is_ended;
            ((), inner.reader.take())
        });
    }
}

impl PipeOut {
    /// The next chunk, or `None` at the end. Buffered chunks are delivered before a broken pipe is reported.
    pub async fn pull(&mut self) -> Result<Option<Bytes>, Broken> {
        poll_fn(|cx| self.poll_pull(cx)).await
    }

    pub fn poll_pull(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Broken>> {
        self.0.change(|inner| {
            if let Some(piece) = inner.pieces.pop_front() {
                (Poll::Ready(Ok(Some(piece))), inner.writer.take())
            } else if inner.is_broken {
                (Poll::Ready(Err(Broken)), None)
            } else if inner.is_ended {
                (Poll::Ready(Ok(None)), None)
            } else {
                inner.reader = Some(cx.waker().clone());
                (Poll::Pending, None)
            }
        })
    }
}

impl Drop for PipeOut {
    fn drop(&mut self) {
        self.0.change(|inner| {
            inner.is_broken = true;
            ((), inner.writer.take())
        });
    }
}

/// The reader's one-shot acknowledgement of a stream. Dropping it rejects the stream.
pub struct Ack(PipeIn);

pub struct AckReceiver(PipeOut);

pub fn ack() -> (Ack, AckReceiver) {
    let (tell, told) = pipe(1);
    (Ack(tell), AckReceiver(told))
}

impl Ack {
    /// Accepts the stream, or rejects it with a one-line reason.
    pub async fn send(self, result: Result<(), String>) {
        if let Err(why) = result {
            // The stream's sender may have stopped waiting for the ack.
            self.0.push(Bytes::from(why)).await.ok();
        }
        self.0.end();
    }
}

impl AckReceiver {
    pub async fn recv(mut self) -> Result<(), String> {
        match self.0.pull().await {
            Ok(None) => Ok(()),
            Ok(Some(why)) => Err(String::from_utf8_lossy(&why).into_owned()),
            Err(Broken) => Err(ClientError::Stopped.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{future::Future, pin::pin};

    fn now<T>(future: impl Future<Output = T>) -> Poll<T> {
        pin!(future).poll(&mut Context::from_waker(Waker::noop()))
    }

    const ONE: Bytes = Bytes::from_static(b"one");
    const TWO: Bytes = Bytes::from_static(b"two");

    #[test]
    fn pieces_arrive_in_order_and_an_end_is_no_break() {
        let (tell, mut told) = pipe(1);
        assert_eq!(now(told.pull()), Poll::Pending);
        assert_eq!(now(tell.push(ONE)), Poll::Ready(Ok(())));
        assert_eq!(now(tell.push(TWO)), Poll::Pending, "it is full");
        assert_eq!(now(told.pull()), Poll::Ready(Ok(Some(ONE))));
        assert_eq!(now(tell.push(TWO)), Poll::Ready(Ok(())));
        tell.end();
        assert_eq!(now(told.pull()), Poll::Ready(Ok(Some(TWO))));
        assert_eq!(now(told.pull()), Poll::Ready(Ok(None)));
    }

    #[test]
    fn dropping_one_side_breaks_the_stream_for_the_other() {
        let (tell, mut told) = pipe(9);
        assert_eq!(now(tell.push(ONE)), Poll::Ready(Ok(())));
        drop(tell);
        assert_eq!(now(told.pull()), Poll::Ready(Ok(Some(ONE))), "what came before is not lost");
        assert_eq!(now(told.pull()), Poll::Ready(Err(Broken)));
        let (tell, told) = pipe(9);
        drop(told);
        assert_eq!(now(tell.push(ONE)), Poll::Ready(Err(Broken)));
    }

    #[test]
    fn an_ack_arrives_and_a_dropped_one_is_an_error() {
        for (said, heard) in [(Ok(()), Ok(())), (Err("no".to_string()), Err("no".to_string()))] {
            let (ack, receiver) = ack();
            assert_eq!(now(ack.send(said)), Poll::Ready(()));
            assert_eq!(now(receiver.recv()), Poll::Ready(heard));
        }
        let (ack, receiver) = ack();
        drop(ack);
        assert_eq!(now(receiver.recv()), Poll::Ready(Err("etcdserver: server stopped".to_string())));
    }
}
