//! The listener of every port: binds as Go's `net.Listen` does, and accepts within the descriptor budget.
use super::{
    SocketOptions, Stream, address, budget, go_error_message,
    limiter::{ConnectionLimiter, PortKind},
};
use crate::transport::dns::Resolver;
use socket2::{Domain, Socket, Type};
use std::{
    fmt, fs, io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    net::{TcpListener, UnixListener, UnixSocket},
    time::sleep,
};

/// The listen backlog. The kernel caps it at `net.core.somaxconn`, the value that Go uses.
const BACKLOG: i32 = i32::MAX;
/// Backoff after a failed accept, as in Go's HTTP server.
const ACCEPT_BACKOFF_MIN: Duration = Duration::from_millis(5);
const ACCEPT_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Resolves `host:port` to the address to bind, blocking the thread. An empty host is the wildcard. As in Go, IPv4 is
/// preferred. Error messages match Go's.
pub fn listen_address(authority: &str) -> Result<SocketAddr, String> {
    let (host, port) = address::parse(authority)?;
    let found = Resolver::from_system().addresses_blocking(if host.is_empty() { "0.0.0.0" } else { host })?;
    let first = found.into_iter().map(address::to_canonical).min_by_key(SocketAddr::is_ipv6);
    let mut address = first.expect("a lookup without addresses fails");
    address.set_port(port);
    Ok(address)
}

/// Binds a TCP socket. Error messages match Go's.
///
/// `0.0.0.0` and `[::]` are dual-stack, unless one of the process's `listen_addresses` has the same port in the other
/// address family.
pub fn bind(
    address: SocketAddr,
    listen_addresses: &[SocketAddr],
    options: SocketOptions,
) -> Result<std::net::TcpListener, String> {
    let is_conflicting =
        |other: &SocketAddr| other.port() == address.port() && other.is_ipv4() != address.is_ipv4();
    let is_dual_stack = address.ip().is_unspecified()
        && (address.port() == 0 || !listen_addresses.iter().any(is_conflicting));
    let bound = create_socket(address, is_dual_stack, |domain| Socket::new(domain, Type::STREAM, None))
        .and_then(|(socket, address)| {
            socket.set_nonblocking(true)?;
            // Permits a restart while old connections are in TIME_WAIT. Go always sets it.
            socket.set_reuse_address(true)?;
            if options.reuse_port {
                socket.set_reuse_port(true)?;
            }
            options.apply(&socket)?;
            socket.bind(&address.into())?;
            socket.listen(BACKLOG)?;
            Ok(socket.into())
        });
    bound.map_err(|error| format!("listen tcp {address}: bind: {}", go_error_message(&error)))
}

/// Creates the socket, and returns it with the address to bind.
pub(super) fn create_socket(
    address: SocketAddr,
    is_dual_stack: bool,
    create: impl Fn(Domain) -> io::Result<Socket>,
) -> io::Result<(Socket, SocketAddr)> {
    // `IPV6_V6ONLY` is always set, because its default is the sysctl `net.ipv6.bindv6only`.
    let ipv6 =
        |is_v6_only| create(Domain::IPV6).and_then(|socket| socket.set_only_v6(is_v6_only).map(|()| socket));
    match address {
        _ if is_dual_stack => match ipv6(false) {
            Ok(socket) => Ok((socket, (Ipv6Addr::UNSPECIFIED, address.port()).into())),
            // The kernel has no IPv6, or a sandbox forbids it.
            Err(_) => Ok((create(Domain::IPV4)?, (Ipv4Addr::UNSPECIFIED, address.port()).into())),
        },
        SocketAddr::V4(_) => Ok((create(Domain::IPV4)?, address)),
        SocketAddr::V6(_) => Ok((ipv6(true)?, address)),
    }
}

#[derive(Debug)]
pub struct Listener {
    socket: ListenSocket,
    pub(super) limiter: Arc<ConnectionLimiter>,
}

#[derive(Debug)]
enum ListenSocket {
    Tcp(TcpListener),
    // Field order matters: the file is removed before the socket closes, so no other file can have reused its inode.
    Unix(SocketFile, UnixListener),
}

/// Wraps a socket that a test has bound as a client port listener.
impl From<TcpListener> for Listener {
    fn from(listener: TcpListener) -> Listener {
        SocketOptions::DEFAULT.apply(&listener).expect("a TCP socket has these options");
        Listener { socket: ListenSocket::Tcp(listener), limiter: budget::limiter(PortKind::Client) }
    }
}

impl fmt::Display for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.socket {
            ListenSocket::Tcp(listener) => write!(f, "{}", listener.local_addr().map_err(|_| fmt::Error)?),
            ListenSocket::Unix(file, _) => write!(f, "{}", file.path.display()),
        }
    }
}

impl Listener {
    /// Registers a socket from [`bind`] with the current reactor.
    pub fn tcp(socket: std::net::TcpListener, port: PortKind) -> Result<Listener, String> {
        let registered = socket.set_nonblocking(true).and_then(|()| TcpListener::from_std(socket));
        let socket = ListenSocket::Tcp(registered.map_err(|error| error.to_string())?);
        Ok(Listener { socket, limiter: budget::limiter(port) })
    }

    /// Binds a Unix socket. Like etcd, replaces an existing file, which a killed process may have left. Error messages
    /// match Go's.
    pub fn unix(path: &Path, port: PortKind) -> Result<Listener, String> {
        let display_path = path.display();
        let removed = fs::remove_file(path).or_else(|error| match error.kind() {
            io::ErrorKind::NotFound => Ok(()),
            // Container engines create an empty directory for a missing mount source.
            _ if path.is_dir() => fs::remove_dir(path),
            _ => Err(error),
        });
        removed.map_err(|error| format!("remove {display_path}: {}", go_error_message(&error)))?;
        let bound = UnixSocket::new_stream().and_then(|socket| {
            socket.bind(path)?;
            socket.listen(BACKLOG.unsigned_abs())
        });
        let listener = bound
            .map_err(|error| format!("listen unix {display_path}: bind: {}", go_error_message(&error)))?;
        let file = SocketFile { path: path.to_path_buf(), file_id: file_id(path) };
        Ok(Listener { socket: ListenSocket::Unix(file, listener), limiter: budget::limiter(port) })
    }

    pub fn address(&self) -> Option<SocketAddr> {
        match &self.socket {
            ListenSocket::Tcp(listener) => listener.local_addr().ok(),
            ListenSocket::Unix(..) => None,
        }
    }

    /// Returns the next connection, once the port has a free slot. The caller must serve it within
    /// [`until_evicted`](super::SlotHandle::until_evicted).
    pub async fn accept(&self) -> Stream {
        let mut backoff = ACCEPT_BACKOFF_MIN;
        loop {
            match self.accept_once().await {
                Ok(stream) => return stream,
                // The client disconnected while it was in the listen backlog.
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    let (port, error) = (self.limiter.port().name(), go_error_message(&error));
                    crate::warn_throttled!(port, address = %self, error, "cannot accept a connection");
                    sleep(backoff).await;
                    backoff = (backoff * 2).min(ACCEPT_BACKOFF_MAX);
                }
            }
        }
    }

    /// Accepts before acquiring a slot, so that an eviction happens only when a new connection is really waiting.
    async fn accept_once(&self) -> io::Result<Stream> {
        Ok(match &self.socket {
            ListenSocket::Tcp(listener) => {
                let (stream, source) = listener.accept().await?;
                Stream::Accepted(stream, self.limiter.take(Some(source.ip())).await)
            }
            ListenSocket::Unix(_, listener) => {
                Stream::Unix(listener.accept().await?.0, Some(self.limiter.take(None).await))
            }
        })
    }
}

/// A socket's file, removed on drop unless another process has replaced it.
#[derive(Debug)]
struct SocketFile {
    path: PathBuf,
    /// The socket file's device and inode numbers.
    file_id: Option<(u64, u64)>,
}

fn file_id(path: &Path) -> Option<(u64, u64)> {
    fs::symlink_metadata(path).ok().map(|file| (file.dev(), file.ino()))
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if self.file_id.is_some() && file_id(&self.path) == self.file_id {
            // The next start replaces a file that cannot be removed now.
            fs::remove_file(&self.path).ok();
        }
    }
}
