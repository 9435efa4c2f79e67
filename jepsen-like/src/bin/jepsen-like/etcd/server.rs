//! Single-member servers, either spawned on loopback or already running. Spawned servers have the same settings, except
//! for their ports.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum as _};
use detcd_test_cluster::log_tail;
use tokio::process::Command;

use super::address::{Address, ClientFiles, HTTP1};
use super::certificates::Certificates;
use super::fetch::{self, Version};
use super::rpc::Connection;
use crate::util::at_path;

const START_TIMEOUT: Duration = Duration::from_secs(30);
const STARTS_MAX: u32 = 3;
const READY_POLL: Duration = Duration::from_millis(20);

/// Advertised addresses, the same for all servers since member IDs derive from the peer address. They are never
/// dialled.
pub const PEER_ADDRESS: &str = "127.0.0.1:2380";
const CLIENT_ADDRESS: &str = "127.0.0.1:2379";

#[derive(Clone, Debug)]
pub enum Target {
    /// A program to start, each time with an empty data directory.
    Program {
        path: PathBuf,
        /// Whether the server is started with mutual TLS.
        tls: bool,
    },
    /// A running server.
    Address(Address),
}

/// How to connect to the servers
#[derive(Args, Clone, Debug, Default)]
pub struct TlsArgs {
    /// Start the servers with mutual TLS, with certificates generated for the run
    #[arg(long)]
    pub tls: bool,
    #[command(flatten)]
    pub files: ClientFiles,
}

/// A minor version of etcd, as in 3.7.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release(pub u32, pub u32);

impl Release {
    /// The version that follows `prefix` in `text`.
    pub fn parse(text: &str, prefix: &str) -> Option<Release> {
        let mut numbers = text.split_once(prefix)?.1.split('.').map(|number| number.parse().ok());
        Some(Release(numbers.next()??, numbers.next()??))
    }
}

impl Target {
    /// A version to fetch, `http://HOST:PORT`, `https://HOST:PORT`, or the path of a program.
    pub fn parse(text: &str, tls: &TlsArgs) -> Result<Target, String> {
        if let Ok(version) = Version::from_str(text, false) {
            let path = fetch::fetch(version, &fetch::default_directory())?.join("etcd");
            return Ok(Target::Program { path, tls: tls.tls });
        }
        let (address, client) = match text.split_once("://") {
            Some(("http", address)) => (address, None),
            Some(("https", address)) => (address, Some(tls.files.open()?)),
            _ => return Ok(Target::Program { path: text.into(), tls: tls.tls }),
        };
        Ok(Target::Address(Address::new(address.trim_end_matches('/'), client)))
    }

    /// The version of etcd that the server reports.
    pub async fn release(&self) -> Result<Release, String> {
        let (text, prefix, name) = match self {
            Target::Program { path, .. } => {
                let output = Command::new(path).arg("--version").output().await;
                let output = output.map_err(at_path(path))?;
                let text = String::from_utf8_lossy(&output.stdout).into_owned();
                (text, "etcd Version: ", path.display().to_string())
            }
            Target::Address(address) => {
                let text =
                    http_get(address, "/version").await.map_err(|error| format!("{address}: {error}"))?;
                (text, r#""etcdserver":""#, address.to_string())
            }
        };
        Release::parse(&text, prefix).ok_or_else(|| format!("{name} does not say its version: {text:?}"))
    }
}

pub struct Server {
    address: Address,
    pub connection: Connection,
    /// `None` for a server that was already running.
    member: Option<detcd_test_cluster::Server>,
}

impl Server {
    /// Starts the program with its data in `folder`, or connects to the address.
    pub async fn open(target: &Target, folder: &Path) -> Result<Server, String> {
        match target {
            Target::Address(address) => Server::connect(address).await,
            Target::Program { path, tls } => {
                let mut tries = 1;
                loop {
                    match Server::start(path, folder, *tls).await {
                        // Another process may have taken one of the server's ports.
                        Err(_) if tries < STARTS_MAX => tries += 1,
                        result => return result,
                    }
                }
            }
        }
    }

    /// A running server. Dropping the handle leaves it running.
    pub async fn connect(address: &Address) -> Result<Server, String> {
        let connection = Connection::connect(address).await?;
        Ok(Server { address: address.clone(), connection, member: None })
    }

    pub fn address(&self) -> &Address {
        &self.address
    }

    async fn start(program: &Path, folder: &Path, tls: bool) -> Result<Server, String> {
        if folder.exists() {
            std::fs::remove_dir_all(folder).map_err(at_path(folder))?;
        }
        std::fs::create_dir_all(folder).map_err(at_path(folder))?;
        let certificates = tls.then(|| Certificates::issue(&folder.join("tls"))).transpose()?;
        let scheme = if tls { "https" } else { "http" };
        let peer_url = format!("{scheme}://{PEER_ADDRESS}");
        let mut member = detcd_test_cluster::Server::on_loopback(program, folder, "default", scheme)?;
        member.set("data-dir", &folder.join("data").to_string_lossy());
        member.set("advertise-client-urls", &format!("{scheme}://{CLIENT_ADDRESS}"));
        member.set("initial-advertise-peer-urls", &peer_url);
        member.set("initial-cluster", &format!("default={peer_url}"));
        // At the default cost a login takes 70 ms.
        member.flag("--bcrypt-cost=4");
        member.args.extend(certificates.iter().flat_map(Certificates::flags));
        // detcd would disarm an alarm after five seconds, between two slow calls. etcd ignores the variable.
        member.env.push(("ETCD_AUTO_DISARM_NOSPACE".into(), "false".into()));
        (member.log, member.clears_env, member.is_detached) = (folder.join("log"), true, true);
        member.start()?;
        let address =
            Address::new(member.client.clone(), certificates.map(|certificates| certificates.client));
        let begin = Instant::now();
        loop {
            member.check_running()?;
            if is_ready(&address).await {
                let connection = Connection::connect(&address).await?;
                return Ok(Server { address, connection, member: Some(member) });
            }
            if begin.elapsed() > START_TIMEOUT {
                return Err(member.failure("does not serve"));
            }
            tokio::time::sleep(READY_POLL).await;
        }
    }

    /// The exit status and the log's tail, if the server was spawned here and has exited.
    pub fn exit_report(&mut self) -> Option<String> {
        let member = self.member.as_mut()?;
        let status = member.exit_status()?;
        Some(format!("the server ended with {status}:\n{}", log_tail(&member.log)))
    }
}

/// The raw response to a GET, including the status line and headers.
pub async fn http_get(address: &Address, path: &str) -> std::io::Result<String> {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let mut socket = address.dial(HTTP1).await?.into_inner();
    // HTTP/1.0 has no chunked responses.
    let request = format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n");
    socket.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    socket.read_to_string(&mut answer).await?;
    Ok(answer)
}

/// Whether the member reports the cluster version. By then it has committed the version, its last write of startup.
async fn is_ready(address: &Address) -> bool {
    let answer = tokio::time::timeout(Duration::from_secs(1), http_get(address, "/version")).await;
    answer
        .is_ok_and(|answer| answer.is_ok_and(|text| text.contains("200 OK") && !text.contains("not_decided")))
}

/// The default directory for temporary server data: tmpfs where available, since etcd calls fsync for every write.
pub fn temp_directory() -> PathBuf {
    let memory = PathBuf::from("/dev/shm");
    if memory.is_dir() { memory } else { std::env::temp_dir() }
}
