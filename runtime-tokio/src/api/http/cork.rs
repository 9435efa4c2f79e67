//! Coalesces the writes from one poll of a connection into one system call.
//!
//! h2 writes and flushes each DATA frame of 1 KiB or more separately. This layer buffers the frames until
//! [`Cork::drive`] has finished polling the connection. Large frames go straight to the kernel, which coalesces them
//! into packets. Connections other than HTTP/2 pass through unchanged.
use super::time_slice;
use crate::transport::socket::CoalescingWrite;
use detcd_h2_authority::PREFACE;
use std::{
    future::{Future, poll_fn},
    io::{self, IoSlice},
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard},
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Maximum number of bytes in a connection's write buffer.
const BUFFERED_BYTES_MAX: usize = 64 * 1024;
/// Frames of at least this length bypass the buffer: copying them costs more than a system call.
const UNBUFFERED_BYTES_MIN: usize = 8 * 1024;
/// The capacity of the buffer that an idle connection keeps, in bytes.
const IDLE_BUFFER_CAPACITY: usize = 2048;
/// Maximum number of slices in one vectored write.
const IO_SLICES_MAX: usize = 8;

/// A connection whose writes are buffered until its [`Cork`] flushes them.
#[derive(Debug)]
pub struct CorkedConnection<C>(Arc<Mutex<CorkState<C>>>);

/// The handle that flushes a [`CorkedConnection`]'s write buffer.
#[derive(Debug)]
pub struct Cork<C>(Arc<Mutex<CorkState<C>>>);

#[derive(Debug)]
struct CorkState<C> {
    connection: C,
    buffered: Vec<u8>,
    /// The number of bytes of `buffered` that are already written.
    bytes_sent: usize,
    /// Whether the kernel may be holding back a partial last packet.
    has_partial_packet: bool,
    /// Whether the client speaks HTTP/2; `None` until its first bytes arrive.
    is_http2: Option<bool>,
    /// Whether this poll of the connection has read, and has written a large frame.
    has_read: bool,
    has_written: bool,
}

pub fn cork<C>(connection: C) -> (CorkedConnection<C>, Cork<C>) {
    let inner = CorkState {
        connection,
        buffered: Vec::new(),
        bytes_sent: 0,
        has_partial_packet: false,
        is_http2: None,
        has_read: false,
        has_written: false,
    };
    let shared = Arc::new(Mutex::new(inner));
    (CorkedConnection(shared.clone()), Cork(shared))
}

fn lock<C>(inner: &Mutex<CorkState<C>>) -> MutexGuard<'_, CorkState<C>> {
    inner.lock().expect("nothing panics while it holds this lock")
}

impl<C: CoalescingWrite + Unpin> Cork<C> {
    /// Drives the connection future, and flushes the write buffer after each poll.
    pub async fn drive<F: Future>(&self, mut connection: Pin<&mut F>) -> F::Output {
        poll_fn(|context| {
            let polled = connection.as_mut().poll(context);
            let mut inner = lock(&self.0);
            (inner.has_read, inner.has_written) = (false, false);
            if let Poll::Ready(Err(_)) = inner.poll_flush_buffer(context) {
                // The error is not lost: the next read or write of the connection fails too.
                inner.clear();
            }
            polled
        })
        .await
    }
}

/// Interrupts a poll whose time slice is over. Each poll may read and write once, so that it makes progress.
fn poll_time_slice(has_run: &mut bool, context: &mut Context<'_>) -> Poll<()> {
    if std::mem::replace(has_run, true) && time_slice::is_over() {
        context.waker().wake_by_ref();
        return Poll::Pending;
    }
    Poll::Ready(())
}

impl<C> CorkState<C> {
    fn clear(&mut self) {
        self.bytes_sent = 0;
        self.has_partial_packet = false;
        self.buffered.clear();
        self.buffered.shrink_to(IDLE_BUFFER_CAPACITY);
    }
}

impl<C: CoalescingWrite + Unpin> CorkState<C> {
    fn poll_flush_buffer(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut sent = Poll::Ready(());
        while !self.buffered.is_empty() && sent.is_ready() {
            sent = self.poll_write(context, &[])?.map(|_| ());
        }
        // Flush the partial packet even while the socket is full: the kernel frees space only when the client acks
        // bytes, and it may be holding back all of them.
        if std::mem::take(&mut self.has_partial_packet) {
            self.connection.flush_coalesced()?;
        }
        sent.map(Ok)
    }

    /// Writes the buffered bytes followed by `slices`. Returns the number of bytes written from `slices`.
    fn poll_write(&mut self, context: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let buffered = self.buffered.get(self.bytes_sent..).unwrap_or_default();
        let mut all = [IoSlice::new(&[]); IO_SLICES_MAX];
        let parts = std::iter::once(buffered).chain(slices.iter().map(|slice| &slice[..]));
        for (slot, part) in all.iter_mut().zip(parts) {
            *slot = IoSlice::new(part);
        }
        // Empty `slices` mean the final flush of this poll, so the kernel must not hold anything back.
        let has_partial_packet = !slices.is_empty() && self.connection.can_coalesce();
        let written = if has_partial_packet {
            self.connection.poll_send_more(context, &all)
        } else {
            Pin::new(&mut self.connection).poll_write_vectored(context, &all)
        };
        let written = ready!(written)?;
        if written == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        match written.checked_sub(buffered.len()) {
            Some(written) => {
                self.clear();
                self.has_partial_packet = has_partial_packet;
                Poll::Ready(Ok(written))
            }
            None => {
                self.bytes_sent += written;
                Poll::Ready(Ok(0))
            }
        }
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for CorkedConnection<C> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut inner = lock(&self.0);
        ready!(poll_time_slice(&mut inner.has_read, context));
        let before = buffer.filled().len();
        ready!(Pin::new(&mut inner.connection).poll_read(context, buffer))?;
        if inner.is_http2.is_none() {
            inner.is_http2 =
                buffer.filled().get(before..).map(|first_bytes| first_bytes.starts_with(PREFACE));
        }
        Poll::Ready(Ok(()))
    }
}

impl<C: CoalescingWrite + Unpin> AsyncWrite for CorkedConnection<C> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut inner = lock(&self.0);
        if inner.is_http2 != Some(true) {
            return Pin::new(&mut inner.connection).poll_write_vectored(context, slices);
        }
        let len = slices.iter().map(|slice| slice.len()).sum::<usize>();
        if len >= UNBUFFERED_BYTES_MIN {
            ready!(poll_time_slice(&mut inner.has_written, context));
        }
        let is_direct = len >= UNBUFFERED_BYTES_MIN && inner.connection.can_coalesce();
        while is_direct || (len > 0 && inner.buffered.len() + len > BUFFERED_BYTES_MAX) {
            let written = ready!(inner.poll_write(context, slices))?;
            if written > 0 {
                return Poll::Ready(Ok(written));
            }
        }
        if len > IDLE_BUFFER_CAPACITY && inner.buffered.capacity() < BUFFERED_BYTES_MAX {
            // Large frames tend to come in runs, so grow the buffer to its full size in one step.
            let additional = BUFFERED_BYTES_MAX - inner.buffered.len();
            inner.buffered.reserve_exact(additional);
        }
        slices.iter().for_each(|slice| inner.buffered.extend_from_slice(slice));
        Poll::Ready(Ok(len))
    }

    fn is_write_vectored(&self) -> bool {
        lock(&self.0).connection.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Leave the write buffer alone: `Cork::drive` flushes it after this poll.
        Pin::new(&mut lock(&self.0).connection).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = lock(&self.0);
        ready!(inner.poll_flush_buffer(context))?;
        Pin::new(&mut inner.connection).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    /// A mock socket that yields `first_bytes` when read, and accepts at most `write_bytes_max` bytes per write.
    #[derive(Debug)]
    struct MockSocket {
        first_bytes: &'static [u8],
        write_bytes_max: usize,
        joins_parts: bool,
        write_calls: Vec<Vec<u8>>,
        /// Whether the last write was corked, and so still needs a flush.
        has_partial_packet: bool,
    }

    impl CoalescingWrite for MockSocket {
        fn can_coalesce(&self) -> bool {
            self.joins_parts
        }

        fn poll_send_more(
            &mut self,
            context: &mut Context<'_>,
            slices: &[IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            let written = Pin::new(&mut *self).poll_write_vectored(context, slices);
            self.has_partial_packet = true;
            written
        }

        fn flush_coalesced(&mut self) -> io::Result<()> {
            assert!(std::mem::take(&mut self.has_partial_packet), "a call without need");
            Ok(())
        }
    }

    impl AsyncRead for MockSocket {
        fn poll_read(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            buffer: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            buffer.put_slice(std::mem::take(&mut self.first_bytes));
            Poll::Ready(Ok(()))
        }
    }

    impl AsyncWrite for MockSocket {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            let accepted_bytes = &bytes[..self.write_bytes_max.min(bytes.len())];
            self.write_calls.push(accepted_bytes.to_vec());
            self.has_partial_packet = false;
            Poll::Ready(Ok(accepted_bytes.len()))
        }

        fn poll_write_vectored(
            self: Pin<&mut Self>,
            context: &mut Context<'_>,
            slices: &[IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            let all = slices.iter().flat_map(|slice| slice.to_vec()).collect::<Vec<u8>>();
            self.poll_write(context, &all)
        }

        fn is_write_vectored(&self) -> bool {
            true
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    /// Writes frames of the lengths `lens` in one poll, and returns the size of each resulting system call.
    async fn write_calls(
        first_bytes: &'static [u8],
        write_bytes_max: usize,
        joins_parts: bool,
        lens: &[usize],
    ) -> Vec<usize> {
        let client = MockSocket {
            first_bytes,
            write_bytes_max,
            joins_parts,
            write_calls: Vec::new(),
            has_partial_packet: false,
        };
        let (mut corked, cork) = cork(client);
        let connection = pin!(async move {
            let mut sent = Vec::new();
            corked.read_exact(&mut vec![0; first_bytes.len()]).await.unwrap();
            for (number, len) in lens.iter().enumerate() {
                let frame = vec![number as u8; *len];
                corked.write_all(&frame).await.unwrap();
                corked.flush().await.unwrap();
                sent.extend(frame);
            }
            sent
        });
        let sent = cork.drive(connection).await;
        assert!(!lock(&cork.0).connection.has_partial_packet, "nothing stays in the system");
        let write_calls = std::mem::take(&mut lock(&cork.0).connection.write_calls);
        assert!(write_calls.concat() == sent, "all bytes arrive in order");
        write_calls.iter().map(Vec::len).collect()
    }

    #[tokio::test]
    async fn frames_of_one_poll_are_sent_together() {
        for joins_parts in [false, true] {
            assert_eq!(write_calls(PREFACE, usize::MAX, joins_parts, &[300; 100]).await, [30_000]);
            assert_eq!(write_calls(PREFACE, 10_000, joins_parts, &[300; 50]).await, [10_000, 5_000]);
            assert_eq!(write_calls(PREFACE, usize::MAX, joins_parts, &[100, 200_000]).await, [200_100]);
            assert_eq!(
                write_calls(b"GET / HTTP/1.1\r\n", usize::MAX, joins_parts, &[300; 3]).await,
                [300; 3]
            );
        }
        // The frame that would overflow the buffer is sent together with the buffered frames.
        assert_eq!(write_calls(PREFACE, usize::MAX, false, &[16_384; 6]).await, [5 * 16_384, 16_384]);
    }

    #[tokio::test]
    async fn large_frames_are_not_copied_if_the_kernel_coalesces_them() {
        assert_eq!(write_calls(PREFACE, usize::MAX, true, &[16_384; 3]).await, [16_384; 3]);
        assert_eq!(write_calls(PREFACE, usize::MAX, true, &[300, 16_384, 300]).await, [16_684, 300]);
        assert_eq!(write_calls(PREFACE, 10_000, true, &[16_384]).await, [10_000, 6_384]);
    }
}
