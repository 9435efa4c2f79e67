//! A cluster of member processes, each behind proxies for clients and peers.

use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use detcd_test_cluster::{Server, Signal, unused_port};

use super::links::{Links, Proxy};
use crate::etcd::{Address, Certificates, log_tail};
use crate::util::at_path;

/// A member that does not stop within this time is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// Attempts to start a member whose port another process has taken.
const STARTS_MAX: u32 = 5;
/// A member normally exits within this time if its port is taken.
const FAILED_START: Duration = Duration::from_millis(300);
/// The text in etcd's log when a port is taken.
pub const PORT_TAKEN: &str = "address already in use";
/// The directory for the members' recordings.
pub const RECORDINGS: &str = "recordings";

pub struct Cluster {
    program: PathBuf,
    folder: PathBuf,
    pub links: Links,
    slots: Vec<Slot>,
    certificates: Option<Certificates>,
    records: bool,
}

/// Settings that only some clusters have.
#[derive(Default)]
pub struct Settings<'a> {
    /// Overrides the data location of some members, by member index.
    pub disks: &'a [(usize, PathBuf)],
    /// Certificates for mutual TLS with clients and peers.
    pub certificates: Option<Certificates>,
    /// The advertised client ports, if they differ from the proxies' ports.
    pub advertised: &'a [u16],
    /// The members run with `--record`, which only this project's etcd has.
    pub records: bool,
    /// Whether links between members always stay open, so that their proxies need not identify the caller.
    pub has_no_partitions: bool,
}

/// A position in the cluster. A replacement member inherits the slot and its ports.
struct Slot {
    /// The number of earlier members in this slot.
    predecessors: u32,
    /// The location of the member's data, if it is not the run's directory.
    disk: Option<PathBuf>,
    client: Proxy,
    /// The advertised client port, if it differs from the port of `client`.
    advertised: Option<u16>,
    peer: Proxy,
    state: State,
    initial_cluster: InitialCluster,
}

#[derive(Clone)]
struct InitialCluster {
    cluster: String,
    is_new: bool,
}

enum State {
    /// `port` is the member's own client port, behind the proxy.
    Up {
        server: Server,
        port: u16,
    },
    Down,
}

impl Cluster {
    /// Starts new members. Logs and data go to `folder`.
    pub async fn start(
        program: &Path,
        folder: &Path,
        members: usize,
        seed: u64,
        settings: Settings<'_>,
    ) -> Result<Cluster, String> {
        let Settings { disks, certificates, advertised, records, has_no_partitions } = settings;
        let links = Links::new(members, seed);
        let mut slots = Vec::new();
        for member in 0..members {
            let no_port = |error: std::io::Error| format!("no free port: {error}");
            slots.push(Slot {
                predecessors: 0,
                disk: disks.iter().find(|(owner, _)| *owner == member).map(|(_, disk)| disk.clone()),
                client: links.proxy(member, false).await.map_err(no_port)?,
                advertised: advertised.get(member).copied(),
                peer: links.proxy(member, !has_no_partitions).await.map_err(no_port)?,
                state: State::Down,
                initial_cluster: InitialCluster { cluster: String::new(), is_new: true },
            });
        }
        let (program, folder) = (program.to_owned(), folder.to_owned());
        let mut cluster = Cluster { program, folder, links, slots, certificates, records };
        let all: Vec<usize> = (0..members).collect();
        let founders = cluster.initial_cluster(&all);
        for member in all {
            cluster.slots[member].initial_cluster.cluster.clone_from(&founders);
            cluster.spawn(member, &[])?;
        }
        tokio::time::sleep(FAILED_START).await;
        for member in 0..members {
            if cluster.ended(member).is_some() {
                cluster.start_member(member).await?;
            }
        }
        Ok(cluster)
    }

    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// The client address of each member: its proxy.
    pub fn addresses(&self) -> Vec<Address> {
        self.slots.iter().map(|slot| self.address(slot.client.port)).collect()
    }

    fn address(&self, port: u16) -> Address {
        let client = self.certificates.as_ref().map(|certificates| certificates.client.clone());
        Address::new(format!("127.0.0.1:{port}"), client)
    }

    fn url(&self, port: u16) -> String {
        self.address(port).url()
    }

    /// The member's own client address, for administration while the proxy's links are broken.
    pub fn direct_address(&self, member: usize) -> Option<Address> {
        match &self.slots[member].state {
            State::Up { port, .. } => Some(self.address(*port)),
            State::Down => None,
        }
    }

    pub fn name(&self, member: usize) -> String {
        match self.slots[member].predecessors {
            0 => format!("m{}", member + 1),
            earlier => format!("m{}-{}", member + 1, earlier + 1),
        }
    }

    pub fn peer_url(&self, member: usize) -> String {
        self.url(self.slots[member].peer.port)
    }

    pub fn data(&self, member: usize) -> PathBuf {
        let folder = self.slots[member].disk.as_ref().unwrap_or(&self.folder);
        folder.join(format!("{}.etcd", self.name(member)))
    }

    pub fn log(&self, member: usize) -> PathBuf {
        self.folder.join(format!("{}.log", self.name(member)))
    }

    /// The directory of a member's recording.
    fn recording(&self, member: usize) -> PathBuf {
        self.folder.join(RECORDINGS).join(self.name(member))
    }

    fn initial_cluster(&self, members: &[usize]) -> String {
        let one = |&member: &usize| format!("{}={}", self.name(member), self.peer_url(member));
        members.iter().map(one).collect::<Vec<_>>().join(",")
    }

    /// Starts a member that is down, without waiting until it serves.
    pub async fn start_member(&mut self, member: usize) -> Result<(), String> {
        self.start_with(member, &[]).await
    }

    /// Like [`Cluster::start_member`], with additional environment variables.
    pub async fn start_with(&mut self, member: usize, environment: &[(&str, String)]) -> Result<(), String> {
        let mut tries = 1;
        loop {
            self.spawn(member, environment)?;
            tokio::time::sleep(FAILED_START).await;
            match self.ended(member) {
                Some(_) if tries < STARTS_MAX && log_tail(&self.log(member)).contains(PORT_TAKEN) => {
                    tries += 1;
                }
                Some(status)
                    if self.slots[member].initial_cluster.is_new
                        && !self.data(member).join("member").exists() =>
                {
                    return Err(format!(
                        "{} ended with {status}:\n{}",
                        self.program.display(),
                        log_tail(&self.log(member))
                    ));
                }
                _ => return Ok(()),
            }
        }
    }

    fn spawn(&mut self, member: usize, environment: &[(&str, String)]) -> Result<(), String> {
        let port = || unused_port().map_err(|error| format!("no port: {error}"));
        let (client, peer) = (port()?, port()?);
        let slot = &self.slots[member];
        let mut server = Server::member(
            &self.program,
            &self.folder,
            &self.name(member),
            &self.url(client),
            &self.url(peer),
        );
        server.set("data-dir", &self.data(member).to_string_lossy());
        server.set("advertise-client-urls", &self.url(slot.advertised.unwrap_or(slot.client.port)));
        server.set("initial-advertise-peer-urls", &self.peer_url(member));
        server.set("initial-cluster", &slot.initial_cluster.cluster);
        server.set("initial-cluster-state", if slot.initial_cluster.is_new { "new" } else { "existing" });
        server.args.extend(self.certificates.iter().flat_map(Certificates::flags));
        server.args.extend(self.records.then(|| format!("--record={}", self.recording(member).display())));
        // Low enough for a few snapshots in a run of a minute.
        server.flag("--snapshot-count=2000");
        server.env.extend(environment.iter().map(|(name, value)| (name.to_string(), value.clone())));
        server.is_detached = true;
        server.start()?;
        self.links.process(member, server.pid().unwrap_or(0));
        let slot = &mut self.slots[member];
        slot.client.forward_to(client);
        slot.peer.forward_to(peer);
        slot.state = State::Up { server, port: client };
        Ok(())
    }

    /// The exit status of a member that has exited on its own.
    pub fn ended(&mut self, member: usize) -> Option<ExitStatus> {
        match &mut self.slots[member].state {
            State::Up { server, .. } => server.exit_status(),
            State::Down => None,
        }
    }

    /// Sends SIGKILL.
    pub async fn kill(&mut self, member: usize) -> Result<(), String> {
        self.signal(member, Signal::KILL)?;
        self.wait_exit(member).await;
        self.slots[member].state = State::Down;
        self.links.process(member, 0);
        Ok(())
    }

    /// Sends SIGTERM and waits for the member to exit.
    pub async fn stop(&mut self, member: usize) -> Result<(), String> {
        self.signal(member, Signal::TERM)?;
        // After the timeout the member is killed, as service managers do.
        self.wait_exit(member).await;
        self.kill(member).await
    }

    /// Polls, because the proxies of the other members share this thread.
    async fn wait_exit(&mut self, member: usize) {
        let State::Up { server, .. } = &mut self.slots[member].state else { return };
        let start = Instant::now();
        while server.exit_status().is_none() && start.elapsed() < STOP_TIMEOUT {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    pub fn pause(&mut self, member: usize) -> Result<(), String> {
        self.signal(member, Signal::STOP)
    }

    pub fn resume(&mut self, member: usize) -> Result<(), String> {
        self.signal(member, Signal::CONT)
    }

    fn signal(&mut self, member: usize, signal: Signal) -> Result<(), String> {
        let State::Up { server, .. } = &mut self.slots[member].state else { return Ok(()) };
        server.signal(signal)
    }

    /// Prepares the slot for a new, empty member. The old member must be down; its data is deleted.
    pub fn replace(&mut self, member: usize) -> Result<(), String> {
        let data = self.data(member);
        std::fs::remove_dir_all(&data).map_err(at_path(&data))?;
        self.slots[member].predecessors += 1;
        let all: Vec<usize> = (0..self.len()).collect();
        self.slots[member].initial_cluster =
            InitialCluster { cluster: self.initial_cluster(&all), is_new: false };
        Ok(())
    }

    /// Kills all members and returns their data directories.
    pub async fn end(mut self) -> Result<Vec<PathBuf>, String> {
        for member in 0..self.len() {
            self.kill(member).await?;
        }
        Ok((0..self.len()).map(|member| self.data(member)).collect())
    }

    /// Polls `condition` until it holds. Returns false after `timeout`.
    pub async fn until(
        &mut self,
        timeout: Duration,
        mut condition: impl AsyncFnMut(&mut Cluster) -> bool,
    ) -> bool {
        let start = Instant::now();
        while !condition(self).await {
            if start.elapsed() > timeout {
                return false;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        true
    }
}
