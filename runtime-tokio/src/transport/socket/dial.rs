//! The dialer of every outgoing connection. It races the addresses of a host (Happy Eyeballs, RFC 8305).
use super::{SocketOptions, Stream, address, go_error_message};
use crate::transport::dns::Resolver;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    path::Path,
    time::Duration,
};
use tokio::{
    net::{TcpSocket, TcpStream, UnixStream},
    sync::{Semaphore, SemaphorePermit},
    time::{sleep, timeout},
};

/// The head start of an address before the next address is tried too. Go has the same delay between the two families.
const ATTEMPT_DELAY: Duration = Duration::from_millis(300);
/// Minimum timeout of the connection attempt to one address, as in Go.
const ATTEMPT_TIMEOUT_MIN: Duration = Duration::from_secs(2);

/// Permits for a dial's additional concurrent attempts, so that the descriptor budget can count one socket per dial.
static EXTRA_SOCKETS: Semaphore = Semaphore::const_new(8);

/// Connects to `host:port`. `wait_max` includes the DNS lookup; a slower lookup continues, and the next dial gets its
/// result. Error messages match Go's.
pub async fn dial(authority: &str, wait_max: Duration, options: SocketOptions) -> io::Result<TcpStream> {
    let (host, port) =
        address::parse(authority).map_err(|reason| io::Error::other(format!("dial tcp: {reason}")))?;
    let mut is_resolved = false;
    let dialling = async {
        // As in Go, an empty host and the IPv6 wildcard also reach a local IPv4 listener.
        let mut addresses = match host {
            "" | "::" => vec![(Ipv6Addr::LOCALHOST, 0).into(), (Ipv4Addr::LOCALHOST, 0).into()],
            _ => (Resolver::from_system().addresses(host).await)
                .map_err(|reason| io::Error::other(format!("dial tcp: {reason}")))?,
        };
        is_resolved = true;
        addresses.iter_mut().for_each(|address| address.set_port(port));
        race_addresses(addresses, wait_max, options).await
    };
    timeout(wait_max, dialling).await.unwrap_or_else(|_| {
        let step = if is_resolved { format!(" {authority}") } else { format!(": lookup {host}") };
        Err(io::Error::new(io::ErrorKind::TimedOut, format!("dial tcp{step}: i/o timeout")))
    })
}

pub async fn dial_unix(path: &Path) -> io::Result<Stream> {
    match UnixStream::connect(path).await {
        Ok(stream) => Ok(Stream::Unix(stream, None)),
        Err(error) => Err(dial_error(format_args!("unix {}", path.display()), &error)),
    }
}

/// Returns the first connection that is established, or else the first error.
pub(super) async fn race_addresses(
    addresses: Vec<SocketAddr>,
    wait_max: Duration,
    options: SocketOptions,
) -> io::Result<TcpStream> {
    let is_reachable = |to: &SocketAddr| options.source.is_none_or(|source| source.is_ipv4() == to.is_ipv4());
    let addresses =
        interleave_families(addresses.into_iter().map(address::to_canonical).filter(is_reachable).collect());
    let time_per_address = wait_max / u32::try_from(addresses.len()).unwrap_or(u32::MAX).max(1);
    let attempt = |to: SocketAddr, is_last: bool, permit: Option<SemaphorePermit<'static>>| async move {
        let limit = if is_last { wait_max } else { time_per_address.max(ATTEMPT_TIMEOUT_MIN) };
        let connected = timeout(limit, connect(to, options)).await;
        drop(permit);
        match connected {
            Ok(connected) => connected.map_err(|error| dial_error(format_args!("tcp {to}"), &error)),
            Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, format!("dial tcp {to}: i/o timeout"))),
        }
    };
    let (mut untried, mut attempts) = (addresses.into_iter(), FuturesUnordered::new());
    let (mut first_error, mut delay) = (None, ATTEMPT_DELAY);
    loop {
        if attempts.is_empty() {
            let Some(to) = untried.next() else { break };
            attempts.push(attempt(to, untried.len() == 0, None));
            delay = ATTEMPT_DELAY;
        }
        let next_attempt = async move {
            sleep(delay).await;
            EXTRA_SOCKETS.acquire().await.ok()
        };
        tokio::select! {
            biased;
            Some(ended) = attempts.next() => match ended {
                Ok(stream) => return Ok(stream),
                Err(error) => {
                    first_error.get_or_insert(error);
                    delay = Duration::ZERO;
                }
            },
            permit = next_attempt, if untried.len() > 0 => {
                attempts.extend(untried.next().map(|to| attempt(to, untried.len() == 0, permit)));
                delay = ATTEMPT_DELAY;
            }
        }
    }
    Err(first_error.unwrap_or_else(|| io::Error::other("dial tcp: no suitable address found")))
}

/// Alternates IPv4 and IPv6 addresses, starting with the family of the first address.
pub(super) fn interleave_families(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let is_ipv4_first = addresses.first().is_some_and(SocketAddr::is_ipv4);
    let (leading, other): (Vec<_>, Vec<_>) =
        addresses.into_iter().partition(|to| to.is_ipv4() == is_ipv4_first);
    let mut ranked: Vec<_> = leading.into_iter().enumerate().chain(other.into_iter().enumerate()).collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, to)| to).collect()
}

async fn connect(to: SocketAddr, options: SocketOptions) -> io::Result<TcpStream> {
    let socket = if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if let Some(source) = options.source {
        socket.bind((source, 0).into())?;
    }
    let stream = socket.connect(to).await?;
    // Without a listener, the kernel can pick the target port as the source port and connect the socket to itself. That
    // connection would keep the member from binding its port.
    if stream.local_addr()? == stream.peer_addr()? {
        return Err(rustix::io::Errno::CONNREFUSED.into());
    }
    options.apply(&stream)?;
    Ok(stream)
}

fn dial_error(target: std::fmt::Arguments<'_>, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("dial {target}: connect: {}", go_error_message(error)))
}
