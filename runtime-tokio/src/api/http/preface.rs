//! Tells HTTP/2 from HTTP/1 by the first bytes of a connection.
//!
//! hyper-util's `auto` server does that too, but with upgrades it can neither be restricted to one version nor limit the
//! wait, and it has its own type of HTTP/1 settings.
use detcd_h2_authority::PREFACE;
use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

/// A connection that replays the bytes consumed to detect its HTTP version.
pub struct SniffedConnection<C> {
    connection: C,
    replay_bytes: Vec<u8>,
    pub is_http2: bool,
}

/// Reads until the HTTP version is known. Fails if the connection closes first.
pub async fn sniff<C: AsyncRead + Unpin>(mut connection: C) -> io::Result<SniffedConnection<C>> {
    let (mut first, mut count) = ([0; PREFACE.len()], 0);
    while count < PREFACE.len() && PREFACE.starts_with(&first[..count]) {
        match connection.read(&mut first[count..]).await? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            bytes_read => count += bytes_read,
        }
    }
    Ok(SniffedConnection { connection, replay_bytes: first[..count].to_vec(), is_http2: first == PREFACE })
}

impl<C: AsyncRead + Unpin> AsyncRead for SniffedConnection<C> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.replay_bytes.is_empty() {
            return Pin::new(&mut self.connection).poll_read(context, buffer);
        }
        let count = self.replay_bytes.len().min(buffer.remaining());
        buffer.put_slice(self.replay_bytes.drain(..count).as_slice());
        Poll::Ready(Ok(()))
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for SniffedConnection<C> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_version_is_found_wherever_a_read_ends() {
        let http2 = [PREFACE, b"frames"].concat();
        for (bytes, is_http2) in [(&http2[..], true), (b"POST / HTTP/1.1\r\n\r\n", false)] {
            for split_at in 0..bytes.len() {
                let (first, rest) = bytes.split_at(split_at);
                let mut sniffed = sniff(first.chain(rest)).await.unwrap();
                let mut read = Vec::new();
                sniffed.read_to_end(&mut read).await.unwrap();
                assert_eq!((sniffed.is_http2, &read[..]), (is_http2, bytes));
            }
        }
        assert!(sniff(&PREFACE[..5]).await.is_err());
    }
}
