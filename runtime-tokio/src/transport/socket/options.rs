//! The options of every TCP connection, accepted or dialled.
use socket2::{SockRef, TcpKeepalive};
use std::{io, net::IpAddr, os::fd::AsFd, time::Duration};

/// Go's defaults for the interval and count of TCP keepalive probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
const KEEPALIVE_PROBES: u32 = 9;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SocketOptions {
    /// Idle time before the first TCP keepalive probe.
    pub keepalive_idle: Duration,
    /// `TCP_USER_TIMEOUT`: maximum time for sent data to stay unacknowledged.
    pub user_timeout: Option<Duration>,
    /// The source address of a dialled connection.
    pub source: Option<IpAddr>,
    /// `SO_REUSEPORT` of a listener.
    pub reuse_port: bool,
}

impl SocketOptions {
    /// The options of etcd's `transport` package.
    pub const DEFAULT: SocketOptions = SocketOptions {
        keepalive_idle: Duration::from_secs(30),
        user_timeout: None,
        source: None,
        reuse_port: false,
    };
    /// The options of `etcd gateway`, which uses Go's default keepalive idle time.
    pub const GATEWAY: SocketOptions =
        SocketOptions { keepalive_idle: Duration::from_secs(15), ..SocketOptions::DEFAULT };

    /// Applies the options to a socket. On Linux, accepted connections inherit their listener's options.
    pub fn apply(&self, socket: &impl AsFd) -> io::Result<()> {
        let socket = SockRef::from(socket);
        socket.set_tcp_nodelay(true)?;
        let keepalive = TcpKeepalive::new().with_time(self.keepalive_idle).with_interval(KEEPALIVE_INTERVAL);
        socket.set_tcp_keepalive(&keepalive.with_retries(KEEPALIVE_PROBES))?;
        self.user_timeout
            .map_or(Ok(()), |timeout| detcd_platform::set_tcp_user_timeout(socket.as_fd(), timeout))
    }
}
