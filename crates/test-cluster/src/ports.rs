//! Ports for servers under test.
use socket2::{Domain, Socket, Type};
use std::{
    io::{Error, ErrorKind, Result},
    net::SocketAddr,
    ops::Range,
    sync::atomic::{AtomicU16, Ordering::Relaxed},
};

/// Ports below the ephemeral range, where no outgoing connection can take a port before its server listens or restarts.
const PORTS: Range<u16> = 10_000..30_000;

/// Processes that start together have neighbouring IDs, and look for ports this far apart.
const STRIDE: u16 = 7_919;

/// A loopback port that no program uses. Each call returns a different port.
pub fn unused_port() -> Result<u16> {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let begin = (std::process::id() as u16).wrapping_mul(STRIDE);
    let candidate = || {
        let number = begin.wrapping_add(NEXT.fetch_add(1, Relaxed));
        PORTS.start + number % (PORTS.end - PORTS.start)
    };
    let is_unused = |port: &u16| probe(*port).is_ok();
    std::iter::repeat_with(candidate).take(PORTS.len()).find(is_unused).ok_or_else(|| {
        let why = format!("all ports from {} to {} are in use", PORTS.start, PORTS.end - 1);
        Error::new(ErrorKind::AddrInUse, why)
    })
}

/// Binds without listening. A child that another thread spawns keeps the socket until its `exec`, and a listener would
/// block the port for that long.
fn probe(port: u16) -> Result<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&SocketAddr::from(([127, 0, 0, 1], port)).into()).map(|()| socket)
}

/// `127.0.0.1:PORT` with an [`unused_port`].
pub fn unused_address() -> crate::Result<String> {
    unused_port().map(|port| format!("127.0.0.1:{port}")).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[cfg(target_os = "linux")]
    #[test]
    fn a_probe_that_a_child_has_inherited_blocks_no_server() {
        let port = unused_port().unwrap();
        let _inherited = probe(port).unwrap();
        let _server = TcpListener::bind(("127.0.0.1", port)).unwrap();
        assert!(probe(port).is_err());
    }

    #[test]
    fn ports_in_use_are_left_out() {
        let ports = [(); 3].map(|()| unused_port().unwrap());
        let _held = ports.map(|port| TcpListener::bind(("127.0.0.1", port)).unwrap());
        for port in PORTS.map(|_| unused_port().unwrap()) {
            assert!(PORTS.contains(&port) && !ports.contains(&port), "{port}");
        }
    }
}
