//! TCP and Unix sockets behind one type, with or without TLS.
//!
//! Every listener and every outgoing connection is made here, so that each of Go's defaults is set in one place.
mod address;
mod budget;
mod dial;
mod limiter;
mod listen;
mod options;
#[cfg(test)]
mod tests;

pub use address::{parse_ip, split_host_port, unescape_zone, without_zone};
pub use budget::{ConnectionBudget, RESERVED_FDS_MIN, descriptor_limit};
pub use dial::{dial, dial_unix};
pub use limiter::{ConnectionSlot, PortKind, SlotHandle};
pub use listen::{Listener, bind, listen_address};
pub use options::SocketOptions;

use crate::transport::tls::SniFilter;
use std::{
    io,
    net::{IpAddr, SocketAddr},
    os::fd::AsFd as _,
    path::PathBuf,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, Interest, ReadBuf},
    net::{TcpStream, UnixStream},
};
use tokio_rustls::TlsStream;

/// Parses a Unix socket URL, such as `unix:///run/etcd.sock` or `unix://name:1`. Returns the path, and whether the
/// scheme is `unixs` (TLS). `None` for other schemes.
pub fn unix_path(url: &str) -> Option<(PathBuf, bool)> {
    let (scheme, rest) = url.split_once(':')?;
    let is_secure = scheme.eq_ignore_ascii_case("unixs");
    if !is_secure && !scheme.eq_ignore_ascii_case("unix") {
        return None;
    }
    let rest = rest.strip_prefix("//").unwrap_or(rest);
    let path = rest.split(['?', '#']).next().unwrap_or_default();
    Some((crate::transport::percent::decode(path).into_owned().into(), is_secure))
}

/// Formats an OS error as Go does: in lowercase, without the error number.
pub(crate) fn go_error_message(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or_default().to_lowercase()
}

#[derive(Debug)]
pub enum Stream {
    Tcp(TcpStream),
    /// A TCP connection from a [`Listener`].
    Accepted(TcpStream, ConnectionSlot),
    Unix(UnixStream, Option<ConnectionSlot>),
    Tls(Box<TlsConnection>),
}

/// A connection with TLS.
#[derive(Debug)]
pub struct TlsConnection {
    stream: TlsStream<SniFilter<Stream>>,
    /// The common name in the client's verified certificate.
    common_name: Option<Arc<str>>,
    offers_http1: bool,
}

/// A connection that is being moved from one reactor to another.
#[derive(Debug)]
pub enum DetachedStream {
    Tcp(std::net::TcpStream, ConnectionSlot),
    Unix(std::os::unix::net::UnixStream, Option<ConnectionSlot>),
}

impl Stream {
    pub fn tls(
        stream: TlsStream<SniFilter<Stream>>,
        common_name: Option<Arc<str>>,
        offers_http1: bool,
    ) -> Stream {
        Stream::Tls(Box::new(TlsConnection { stream, common_name, offers_http1 }))
    }

    /// Whether the client has offered HTTP/1.1 in its TLS handshake, which no gRPC client does.
    pub fn offers_http1(&self) -> bool {
        matches!(self, Stream::Tls(secured) if secured.offers_http1)
    }

    /// Deregisters a newly accepted connection from its reactor, so that it can move to another reactor.
    pub fn detach(self) -> io::Result<DetachedStream> {
        match self {
            Stream::Accepted(stream, slot) => Ok(DetachedStream::Tcp(stream.into_std()?, slot)),
            Stream::Unix(stream, slot) => Ok(DetachedStream::Unix(stream.into_std()?, slot)),
            Stream::Tcp(_) | Stream::Tls(_) => Err(io::Error::other("this connection stays on its reactor")),
        }
    }

    pub fn slot(&self) -> SlotHandle {
        match self {
            Stream::Accepted(_, slot) | Stream::Unix(_, Some(slot)) => slot.handle(),
            Stream::Tcp(_) | Stream::Unix(_, None) => SlotHandle::default(),
            Stream::Tls(secured) => secured.stream.get_ref().0.stream.slot(),
        }
    }

    /// The client's address, with its port.
    pub fn client_address(&self) -> Option<SocketAddr> {
        match self {
            Stream::Tcp(stream) | Stream::Accepted(stream, _) => {
                stream.peer_addr().ok().map(address::to_canonical)
            }
            Stream::Unix(..) => None,
            Stream::Tls(secured) => secured.stream.get_ref().0.stream.client_address(),
        }
    }

    /// The address that the client connected to.
    pub fn server_address(&self) -> Option<SocketAddr> {
        match self {
            Stream::Tcp(stream) | Stream::Accepted(stream, _) => {
                stream.local_addr().ok().map(address::to_canonical)
            }
            Stream::Unix(..) => None,
            Stream::Tls(secured) => secured.stream.get_ref().0.stream.server_address(),
        }
    }

    pub fn client_ip(&self) -> Option<IpAddr> {
        self.client_address().map(|address| address.ip())
    }

    pub fn is_secure(&self) -> bool {
        matches!(self, Stream::Tls(_))
    }

    /// The common name in the client's verified certificate.
    pub fn common_name(&self) -> Option<Arc<str>> {
        match self {
            Stream::Tcp(_) | Stream::Accepted(..) | Stream::Unix(..) => None,
            Stream::Tls(secured) => secured.common_name.clone(),
        }
    }

    /// Peeks at the connection's first byte and compares it with `first`. Always true for Unix sockets, which cannot be
    /// peeked at.
    pub async fn begins_with(&self, first: u8) -> io::Result<bool> {
        let (Stream::Tcp(stream) | Stream::Accepted(stream, _)) = self else { return Ok(true) };
        let mut byte = [0];
        match stream.peek(&mut byte).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(byte == [first]),
        }
    }
}

impl DetachedStream {
    /// Registers the connection with the current reactor.
    pub fn attach(self) -> io::Result<Stream> {
        Ok(match self {
            DetachedStream::Tcp(stream, slot) => Stream::Accepted(TcpStream::from_std(stream)?, slot),
            DetachedStream::Unix(stream, slot) => Stream::Unix(UnixStream::from_std(stream)?, slot),
        })
    }
}

macro_rules! delegate {
    ($stream:expr, $call:ident $(, $argument:expr)*) => {
        match $stream.get_mut() {
            Stream::Tcp(stream) | Stream::Accepted(stream, _) => Pin::new(stream).$call($($argument),*),
            Stream::Unix(stream, _) => Pin::new(stream).$call($($argument),*),
            Stream::Tls(secured) => Pin::new(&mut secured.stream).$call($($argument),*),
        }
    };
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = ready!(delegate!(self.as_mut(), poll_read, context, buffer));
        if let Stream::Accepted(_, slot) | Stream::Unix(_, Some(slot)) = self.get_mut() {
            slot.note_read();
        }
        Poll::Ready(read)
    }
}

/// A connection that can coalesce several consecutive writes into full packets (`MSG_MORE`).
pub trait CoalescingWrite: AsyncWrite {
    /// Whether the kernel coalesces this connection's writes into full packets.
    fn can_coalesce(&self) -> bool;

    /// Writes bytes with a hint that more follow. The kernel sends full packets and holds back the remainder.
    fn poll_send_more(
        &mut self,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>>;

    /// Flushes the partial packet that the kernel holds back.
    fn flush_coalesced(&mut self) -> io::Result<()>;
}

impl CoalescingWrite for Stream {
    fn can_coalesce(&self) -> bool {
        detcd_platform::COALESCES_SENDS && matches!(self, Stream::Tcp(_) | Stream::Accepted(..))
    }

    fn poll_send_more(
        &mut self,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let (Stream::Tcp(stream) | Stream::Accepted(stream, _)) = self else {
            return Pin::new(self).poll_write_vectored(context, slices);
        };
        loop {
            ready!(stream.poll_write_ready(context))?;
            let sent =
                stream.try_io(Interest::WRITABLE, || detcd_platform::send_more(stream.as_fd(), slices));
            match sent {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                sent => return Poll::Ready(sent),
            }
        }
    }

    fn flush_coalesced(&mut self) -> io::Result<()> {
        match self {
            // Setting `TCP_NODELAY` makes Linux flush pending data, even if the option was already set.
            Stream::Tcp(stream) | Stream::Accepted(stream, _) => stream.set_nodelay(true),
            Stream::Unix(..) | Stream::Tls(_) => Ok(()),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        delegate!(self, poll_write, context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        delegate!(self, poll_write_vectored, context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self, poll_flush, context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self, poll_shutdown, context)
    }
}
