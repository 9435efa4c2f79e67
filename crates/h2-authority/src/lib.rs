//! Accepts gRPC clients that send an invalid `:authority`.
//!
//! Some gRPC libraries send the name of their target: a list of addresses, an escaped path, a whole URL. The HTTP/2
//! library accepts only RFC 3986, so this layer overwrites an invalid value in place before the library sees it. [`value`]
//! explains why the rest of the connection stays valid.
//!
//! Internal to detcd: the server and the proxy of `jepsen-like serve` use it, and its interface can change.
mod parser;
mod value;

use parser::Parser;
use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The first bytes that a client of HTTP/2 sends.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Maximum number of bytes held back while a value is incomplete. A longer value is passed on as it is, which bounds the
/// memory of a client that never ends it.
const HELD_BYTES_MAX: usize = 16 * 1024;
const READ_BYTES: usize = 4096;

/// A client's connection with valid `:authority` headers.
#[derive(Debug)]
pub struct LenientAuthority<C> {
    connection: C,
    parser: Parser,
    /// Bytes that were read and not yet passed on.
    held: Vec<u8>,
    /// The number of held bytes that can be passed on.
    free: usize,
}

impl<C> LenientAuthority<C> {
    pub fn new(connection: C) -> LenientAuthority<C> {
        LenientAuthority { connection, parser: Parser::default(), held: Vec::new(), free: 0 }
    }

    fn pass_on(&mut self, buffer: &mut ReadBuf<'_>) {
        let count = self.free.min(buffer.remaining());
        buffer.put_slice(self.held.get(..count).unwrap_or_default());
        self.held.drain(..count);
        self.free -= count;
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for LenientAuthority<C> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.held.is_empty() {
            let before = buffer.filled().len();
            ready!(Pin::new(&mut this.connection).poll_read(context, buffer))?;
            let read = buffer.filled_mut().get_mut(before..).unwrap_or_default();
            let free = this.parser.repair(read, true);
            this.held.extend_from_slice(read.get(free..).unwrap_or_default());
            buffer.set_filled(before + free);
            if free > 0 || this.held.is_empty() {
                return Poll::Ready(Ok(()));
            }
        }
        while this.free == 0 {
            let mut waits = this.held.len() < HELD_BYTES_MAX;
            if waits {
                let mut bytes = [0; READ_BYTES];
                let mut more = ReadBuf::new(&mut bytes);
                ready!(Pin::new(&mut this.connection).poll_read(context, &mut more))?;
                this.held.extend_from_slice(more.filled());
                // No more bytes can follow the end of the connection.
                waits = !more.filled().is_empty();
            }
            this.free = this.parser.repair(&mut this.held, waits);
        }
        this.pass_on(buffer);
        Poll::Ready(Ok(()))
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for LenientAuthority<C> {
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
mod tests;
