//! The network of a run: a proxy in front of every port, and a link state for each direction between two endpoints.
//!
//! It needs no privileges. A proxy finds out which member has dialled by looking for the process that owns the socket.
//! Each direction of a connection has its own link state, so partitions can be one-way. Bytes that are held back arrive
//! later, like packets that TCP retransmits.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU16, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::rng::Rng;
use crate::util::Locked as _;

/// The state of a link in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Link {
    #[default]
    Open,
    /// Delays every chunk.
    Slow(Duration),
    /// Loses this percentage of chunks, which arrive after a retransmission.
    Lossy(u64),
    /// Holds everything back, without an error.
    Stalled,
    /// Closes existing and new connections.
    Cut,
}

/// The retransmission timeout of TCP, which doubles for the next attempt.
const RETRANSMISSION_TIMEOUT: Duration = Duration::from_millis(200);
const CHUNK_BYTES: usize = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Endpoint {
    Member(usize),
    Clients,
}

/// Link states by direction. Links that are not listed are open.
#[derive(Clone, Debug, Default)]
pub struct LinkTable {
    links: Vec<(Endpoint, Endpoint, Link)>,
}

impl LinkTable {
    /// Sets the state of the link in one direction.
    pub fn set(&mut self, from: Endpoint, to: Endpoint, link: Link) {
        self.links.push((from, to, link));
    }

    pub fn between(&self, from: Endpoint, to: Endpoint) -> Link {
        let found = self.links.iter().rev().find(|(f, t, _)| (*f, *t) == (from, to));
        found.map_or(Link::Open, |(.., link)| *link)
    }
}

/// All proxies of a run.
pub struct Links {
    table: watch::Sender<LinkTable>,
    /// Process IDs by member; 0 while a member is down.
    processes: Arc<Vec<AtomicU32>>,
    seed: Mutex<Rng>,
}

/// A port that forwards to a member's port.
pub struct Proxy {
    pub port: u16,
    /// The member's port, which changes with every start.
    target: Arc<AtomicU16>,
}

impl Proxy {
    pub fn forward_to(&self, port: u16) {
        self.target.store(port, Ordering::Relaxed);
    }
}

impl Links {
    pub fn new(members: usize, seed: u64) -> Links {
        let processes = Arc::new((0..members).map(|_| AtomicU32::new(0)).collect());
        Links { table: watch::Sender::new(LinkTable::default()), processes, seed: Mutex::new(Rng::new(seed)) }
    }

    pub fn process(&self, member: usize, pid: u32) {
        self.processes[member].store(pid, Ordering::Relaxed);
    }

    pub fn change(&self, table: LinkTable) {
        self.table.send_replace(table);
    }

    /// Opens a proxy in front of a member. Unless `for_peers` is set, all callers count as clients.
    pub async fn proxy(&self, member: usize, for_peers: bool) -> std::io::Result<Proxy> {
        let target = Arc::new(AtomicU16::new(0));
        let (table, processes, leads_to) = (self.table.subscribe(), self.processes.clone(), target.clone());
        let mut rng = Rng::new(self.seed.locked().below(u64::MAX));
        let port = listen(ANY_PORT, move |caller| {
            let from = if for_peers {
                // Unknown processes count as clients.
                owner(&caller, &processes).map_or(Endpoint::Clients, Endpoint::Member)
            } else {
                Endpoint::Clients
            };
            let target = leads_to.load(Ordering::Relaxed);
            let to = Endpoint::Member(member);
            let directions = [(from, to), (to, from)].map(|(from, to)| Direction {
                from,
                to,
                table: table.clone(),
                rng: Rng::new(rng.below(u64::MAX)),
            });
            tokio::spawn(forward(caller, target, directions));
        })
        .await?;
        Ok(Proxy { port, target })
    }
}

/// A free port on loopback.
pub const ANY_PORT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// Opens a port and returns its number. `accepted` gets each connection.
pub async fn listen(
    at: SocketAddr,
    mut accepted: impl FnMut(TcpStream) + Send + 'static,
) -> std::io::Result<u16> {
    let listener = TcpListener::bind(at).await?;
    let port = listener.local_addr()?.port();
    tokio::spawn(async move {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => accepted(stream),
                // `accept` fails if no file descriptor is free, or if the caller has already disconnected.
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    });
    Ok(port)
}

/// One direction of a connection.
struct Direction {
    from: Endpoint,
    to: Endpoint,
    table: watch::Receiver<LinkTable>,
    rng: Rng,
}

/// Forwards bytes until either side closes or the link is cut.
async fn forward(mut caller: TcpStream, target: u16, [there, back]: [Direction; 2]) {
    if there.is_cut() || back.is_cut() {
        return;
    }
    let Ok(mut member) = TcpStream::connect(("127.0.0.1", target)).await else { return };
    // Without this, Nagle's algorithm would delay small messages.
    caller.set_nodelay(true).ok();
    member.set_nodelay(true).ok();
    let (from_caller, to_caller) = caller.split();
    let (from_member, to_member) = member.split();
    tokio::select! {
        () = there.pump(from_caller, to_member) => {}
        () = back.pump(from_member, to_caller) => {}
    }
}

impl Direction {
    fn link(&self) -> Link {
        self.table.borrow().between(self.from, self.to)
    }

    fn is_cut(&self) -> bool {
        self.link() == Link::Cut
    }

    async fn pump(mut self, mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) {
        let mut chunk = vec![0; CHUNK_BYTES];
        loop {
            let read = tokio::select! {
                read = from.read(&mut chunk) => read,
                changed = self.table.changed() => {
                    if changed.is_err() || self.is_cut() {
                        return;
                    }
                    continue;
                }
            };
            let Ok(read @ 1..) = read else { return };
            if !self.passes().await || to.write_all(&chunk[..read]).await.is_err() {
                return;
            }
        }
    }

    /// Waits as long as the link state demands. Returns false if the connection is cut.
    async fn passes(&mut self) -> bool {
        loop {
            self.table.mark_unchanged();
            let wait = match self.link() {
                Link::Open => return true,
                Link::Cut => return false,
                Link::Slow(span) => Some(span),
                Link::Lossy(percent) if self.rng.percent(percent) => {
                    Some(RETRANSMISSION_TIMEOUT * if self.rng.percent(percent) { 3 } else { 1 })
                }
                Link::Lossy(_) => return true,
                Link::Stalled => None,
            };
            // A new link state applies immediately.
            let changed = match wait {
                None => self.table.changed().await,
                Some(span) => match tokio::time::timeout(span, self.table.changed()).await {
                    Ok(changed) => changed,
                    Err(_) => return true,
                },
            };
            if changed.is_err() {
                return false;
            }
        }
    }
}

/// The member whose process has made this connection.
fn owner(caller: &TcpStream, processes: &[AtomicU32]) -> Option<usize> {
    let socket = detcd_platform::LocalSocket::find(caller.peer_addr().ok()?, caller.local_addr().ok()?)?;
    processes.iter().position(|process| socket.is_open_in(process.load(Ordering::Relaxed)))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn echo() -> u16 {
        let echo = |mut caller: TcpStream| {
            tokio::spawn(async move {
                let (mut from, mut to) = caller.split();
                tokio::io::copy(&mut from, &mut to).await.ok();
            });
        };
        listen(ANY_PORT, echo).await.unwrap()
    }

    fn table(from: Endpoint, to: Endpoint, link: Link) -> LinkTable {
        let mut table = LinkTable::default();
        table.set(from, to, link);
        table
    }

    #[tokio::test]
    async fn a_stalled_link_delays_bytes_and_a_cut_one_closes_connections() {
        let links = Links::new(2, 1);
        // The test process stands for the first member.
        links.process(0, std::process::id());
        let proxy = links.proxy(1, true).await.unwrap();
        proxy.forward_to(echo().await);
        let (one, two) = (Endpoint::Member(0), Endpoint::Member(1));
        let mut socket = TcpStream::connect(("127.0.0.1", proxy.port)).await.unwrap();
        let mut echoed = [0; 2];
        socket.write_all(b"hi").await.unwrap();
        socket.read_exact(&mut echoed).await.unwrap();

        links.change(table(two, one, Link::Stalled));
        socket.write_all(b"ho").await.unwrap();
        let waited = tokio::time::timeout(Duration::from_millis(100), socket.read_exact(&mut echoed)).await;
        assert!(waited.is_err(), "the answer is held");
        links.change(table(one, Endpoint::Clients, Link::Cut));
        socket.read_exact(&mut echoed).await.unwrap();
        assert_eq!(&echoed, b"ho", "and nothing is lost; other links are others' business");

        links.change(table(one, two, Link::Cut));
        assert!(matches!(socket.read(&mut echoed).await, Ok(0) | Err(_)));
        let mut again = TcpStream::connect(("127.0.0.1", proxy.port)).await.unwrap();
        assert!(matches!(again.read(&mut echoed).await, Ok(0) | Err(_)));
    }
}
