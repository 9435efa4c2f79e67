//! TCP and Unix sockets behind one type, with or without TLS.
use crate::tls::Greeted;
use rustix::net::{self, SendAncillaryBuffer, SendFlags};
use std::{
    fmt, fs, io,
    net::{IpAddr, SocketAddr},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, Interest, ReadBuf},
    net::{TcpListener, TcpStream, UnixListener, UnixSocket, UnixStream},
};
use tokio_rustls::TlsStream;

/// The path in the URL of a Unix socket, `unix:///run/etcd.sock` or `unix://name:1`, and whether it is `unixs`, with TLS.
/// `None` for another scheme.
pub fn unix_path(url: &str) -> Option<(PathBuf, bool)> {
    let (scheme, rest) = url.split_once(':')?;
    let is_secure = scheme.eq_ignore_ascii_case("unixs");
    if !is_secure && !scheme.eq_ignore_ascii_case("unix") {
        return None;
    }
    let rest = rest.strip_prefix("//").unwrap_or(rest);
    let path = rest.split(['?', '#']).next().unwrap_or_default();
    Some((crate::percent::decode(path).into_owned().into(), is_secure))
}

/// A socket's file, removed on drop unless another process has replaced it.
#[derive(Debug)]
pub struct SocketFile {
    path: PathBuf,
    /// Device and inode.
    identity: Option<(u64, u64)>,
}

fn identity(path: &Path) -> Option<(u64, u64)> {
    fs::symlink_metadata(path).ok().map(|file| (file.dev(), file.ino()))
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if self.identity.is_some() && identity(&self.path) == self.identity {
            // The next start replaces a file that cannot be removed now.
            fs::remove_file(&self.path).ok();
        }
    }
}

/// The system's error text in Go's form.
pub(crate) fn go_text(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or_default().to_lowercase()
}

#[derive(Debug)]
pub enum Listener {
    Tcp(TcpListener),
    // The fields are dropped in this order: while the socket is open, no other file can reuse the inode.
    Unix(SocketFile, UnixListener),
}

impl From<TcpListener> for Listener {
    fn from(listener: TcpListener) -> Listener {
        Listener::Tcp(listener)
    }
}

impl fmt::Display for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Listener::Tcp(listener) => write!(f, "{}", listener.local_addr().map_err(|_| fmt::Error)?),
            Listener::Unix(file, _) => write!(f, "{}", file.path.display()),
        }
    }
}

impl Listener {
    /// Replaces an existing file, as etcd does: a killed process leaves its socket behind. Errors have Go's texts.
    pub fn unix(path: &Path, backlog: u32) -> Result<Listener, String> {
        let place = path.display();
        let removed = fs::remove_file(path).or_else(|error| match error.kind() {
            io::ErrorKind::NotFound => Ok(()),
            // Container engines create an empty folder for a missing mount source.
            _ if path.is_dir() => fs::remove_dir(path),
            _ => Err(error),
        });
        removed.map_err(|error| format!("remove {place}: {}", go_text(&error)))?;
        let bound = UnixSocket::new_stream().and_then(|socket| {
            socket.bind(path)?;
            socket.listen(backlog)
        });
        let listener = bound.map_err(|error| format!("listen unix {place}: bind: {}", go_text(&error)))?;
        Ok(Listener::Unix(SocketFile { path: path.to_path_buf(), identity: identity(path) }, listener))
    }

    pub fn address(&self) -> Option<SocketAddr> {
        match self {
            Listener::Tcp(listener) => listener.local_addr().ok(),
            Listener::Unix(..) => None,
        }
    }

    pub async fn accept(&self) -> io::Result<Stream> {
        Ok(match self {
            Listener::Tcp(listener) => {
                let (stream, _) = listener.accept().await?;
                stream.set_nodelay(true)?;
                Stream::Tcp(stream)
            }
            Listener::Unix(_, listener) => Stream::Unix(listener.accept().await?.0),
        })
    }
}

#[derive(Debug)]
pub enum Stream {
    Tcp(TcpStream),
    Unix(UnixStream),
    Tls(Box<Secured>),
}

/// A connection with TLS.
#[derive(Debug)]
pub struct Secured {
    stream: TlsStream<Greeted<Stream>>,
    /// The common name in the client's verified certificate.
    common_name: Option<Arc<str>>,
}

/// A connection that is being moved from one reactor to another.
#[derive(Debug)]
pub enum Detached {
    Tcp(std::net::TcpStream),
    Unix(std::os::unix::net::UnixStream),
}

impl Stream {
    pub fn tls(stream: TlsStream<Greeted<Stream>>, common_name: Option<Arc<str>>) -> Stream {
        Stream::Tls(Box::new(Secured { stream, common_name }))
    }

    /// Prepares a new connection for another reactor.
    pub fn detach(self) -> io::Result<Detached> {
        match self {
            Stream::Tcp(stream) => Ok(Detached::Tcp(stream.into_std()?)),
            Stream::Unix(stream) => Ok(Detached::Unix(stream.into_std()?)),
            Stream::Tls(_) => Err(io::Error::other("a connection with TLS stays on its reactor")),
        }
    }

    /// The client's address, with its port.
    pub fn client_address(&self) -> Option<SocketAddr> {
        match self {
            Stream::Tcp(stream) => stream.peer_addr().ok(),
            Stream::Unix(_) => None,
            Stream::Tls(secured) => secured.stream.get_ref().0.stream.client_address(),
        }
    }

    /// The address that the client connected to.
    pub fn server_address(&self) -> Option<SocketAddr> {
        match self {
            Stream::Tcp(stream) => stream.local_addr().ok(),
            Stream::Unix(_) => None,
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
            Stream::Tcp(_) | Stream::Unix(_) => None,
            Stream::Tls(secured) => secured.common_name.clone(),
        }
    }

    /// Waits for the first byte, and leaves it unread. Returns true for Unix sockets, which cannot be peeked at.
    pub async fn begins_with(&self, first: u8) -> io::Result<bool> {
        let Stream::Tcp(stream) = self else { return Ok(true) };
        let mut byte = [0];
        match stream.peek(&mut byte).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(byte == [first]),
        }
    }
}

impl Detached {
    /// Registers the connection with the current reactor.
    pub fn attach(self) -> io::Result<Stream> {
        Ok(match self {
            Detached::Tcp(stream) => Stream::Tcp(TcpStream::from_std(stream)?),
            Detached::Unix(stream) => Stream::Unix(UnixStream::from_std(stream)?),
        })
    }
}

macro_rules! pass_on {
    ($stream:expr, $call:ident $(, $argument:expr)*) => {
        match $stream.get_mut() {
            Stream::Tcp(stream) => Pin::new(stream).$call($($argument),*),
            Stream::Unix(stream) => Pin::new(stream).$call($($argument),*),
            Stream::Tls(secured) => Pin::new(&mut secured.stream).$call($($argument),*),
        }
    };
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        pass_on!(self, poll_read, context, buffer)
    }
}

/// A connection to which the bytes of one turn can be written in several parts.
pub trait SendParts: AsyncWrite {
    /// Whether the kernel joins the parts into full packets.
    fn joins_parts(&self) -> bool;

    /// Writes bytes that others follow in this turn. The kernel sends full packets and holds back the rest.
    fn poll_send_part(
        &mut self,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>>;

    /// Sends the rest that the kernel holds back.
    fn send_rest(&mut self) -> io::Result<()>;
}

impl SendParts for Stream {
    fn joins_parts(&self) -> bool {
        matches!(self, Stream::Tcp(_))
    }

    fn poll_send_part(
        &mut self,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Stream::Tcp(stream) = self else { return Pin::new(self).poll_write_vectored(context, slices) };
        loop {
            ready!(stream.poll_write_ready(context))?;
            let sent = stream.try_io(Interest::WRITABLE, || {
                let mut nothing = SendAncillaryBuffer::default();
                Ok(net::sendmsg(&*stream, slices, &mut nothing, SendFlags::MORE | SendFlags::NOSIGNAL)?)
            });
            match sent {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                sent => return Poll::Ready(sent),
            }
        }
    }

    fn send_rest(&mut self) -> io::Result<()> {
        match self {
            // Linux sends what it has kept when this is set, even if it was set before.
            Stream::Tcp(stream) => stream.set_nodelay(true),
            Stream::Unix(_) | Stream::Tls(_) => Ok(()),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        pass_on!(self, poll_write, context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        pass_on!(self, poll_write_vectored, context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        pass_on!(self, poll_flush, context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        pass_on!(self, poll_shutdown, context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unix_urls_are_parsed_as_in_etcd() {
        for (url, file) in [
            ("unix:///run/etcd.sock", "/run/etcd.sock"),
            ("UNIX:///run/etcd.sock", "/run/etcd.sock"),
            ("unix:/run/etcd.sock", "/run/etcd.sock"),
            ("unix://localhost:2379", "localhost:2379"),
            ("unix://a/b", "a/b"),
            ("unix:a.sock", "a.sock"),
            ("unix:///a%20b?x#y", "/a b"),
        ] {
            assert_eq!(unix_path(url), Some((file.into(), false)), "{url}");
        }
        assert_eq!(unix_path("http://unix:1"), None);
        assert_eq!(unix_path("unixs:///a"), Some(("/a".into(), true)));
    }

    #[tokio::test]
    async fn a_socket_replaces_an_old_file_and_removes_only_its_own() {
        let folder = crate::testing::Folder::new("sockets");
        let path = folder.path().join("a.sock");
        fs::write(&path, "left").unwrap();
        let first = Listener::unix(&path, 1).unwrap();
        let second = Listener::unix(&path, 1).unwrap();
        drop(first);
        UnixStream::connect(&path).await.unwrap();
        drop(second);
        assert!(!path.exists());

        fs::create_dir(&path).unwrap();
        drop(Listener::unix(&path, 1).unwrap());
        fs::create_dir_all(path.join("b")).unwrap();
        let why = format!("remove {}: directory not empty", path.display());
        assert_eq!(Listener::unix(&path, 1).unwrap_err(), why);
        let lost = folder.path().join("none/a.sock");
        let why = format!("listen unix {}: bind: no such file or directory", lost.display());
        assert_eq!(Listener::unix(&lost, 1).unwrap_err(), why);
    }
}
