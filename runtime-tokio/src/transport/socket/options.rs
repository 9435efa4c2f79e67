//! The options of every TCP connection, accepted or dialled.
use socket2::{SockRef, TcpKeepalive};
use std::{io, net::IpAddr, os::fd::AsFd, time::Duration};

/// Go's defaults for the probes that follow the idle time.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
const KEEPALIVE_PROBES: u32 = 9;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Idle time before the first TCP keepalive probe.
    pub keepalive_idle: Duration,
    /// `TCP_USER_TIMEOUT`: maximum time for sent data to stay unacknowledged.
    pub user_timeout: Option<Duration>,
    /// The source address of a dialled connection.
    pub source: Option<IpAddr>,
    /// `SO_REUSEPORT` of a listener.
    pub reuse_port: bool,
}

impl Options {
    /// The options of etcd's `transport` package.
    pub const DEFAULT: Options = Options {
        keepalive_idle: Duration::from_secs(30),
        user_timeout: None,
        source: None,
        reuse_port: false,
    };
    /// `etcd gateway` has Go's idle time.
    pub const GATEWAY: Options = Options { keepalive_idle: Duration::from_secs(15), ..Options::DEFAULT };

    /// Sets the options of a connection. Linux copies those of a listener to the connections that it accepts.
    pub fn apply(&self, socket: &impl AsFd) -> io::Result<()> {
        let socket = SockRef::from(socket);
        socket.set_tcp_nodelay(true)?;
        let keepalive = TcpKeepalive::new().with_time(self.keepalive_idle).with_interval(KEEPALIVE_INTERVAL);
        socket.set_tcp_keepalive(&keepalive.with_retries(KEEPALIVE_PROBES))?;
        self.user_timeout
            .map_or(Ok(()), |timeout| detcd_platform::set_tcp_user_timeout(socket.as_fd(), timeout))
    }
}
