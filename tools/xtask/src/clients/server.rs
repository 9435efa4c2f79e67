//! A single member on free loopback ports and a Unix socket, with its own data directory.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use detcd_loadgen::unused_port;

use super::certificates::Certificates;
use super::process::last_line;
use crate::Failure;

/// Maximum time to start or stop.
const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub struct Server {
    child: Child,
    endpoint: String,
    /// Where it answers /health and /metrics without TLS.
    metrics: String,
    socket: PathBuf,
    data: PathBuf,
}

impl Server {
    /// With `certificates`, clients need TLS and one of them.
    pub fn start(
        etcd: &Path,
        scratch: &Path,
        certificates: Option<&Certificates>,
    ) -> Result<Server, Failure> {
        let data = scratch.join("data");
        if data.exists() {
            std::fs::remove_dir_all(&data)?;
        }
        std::fs::create_dir_all(&data)?;
        let address = || unused_port().map(|port| format!("127.0.0.1:{port}"));
        let (client, peer, metrics) = (address()?, address()?, address()?);
        let (http, unix) = if certificates.is_some() { ("https", "unixs") } else { ("http", "unix") };
        let (client_url, peer_url) = (format!("{http}://{client}"), format!("http://{peer}"));
        // The path of a socket is limited to about 100 bytes, so it is not in `scratch`.
        let socket = std::env::temp_dir().join(format!("clients-{}.sock", std::process::id()));
        let log = scratch.join("server.log");
        let file = File::create(&log)?;
        let mut command = Command::new(etcd);
        command
            .args(["--name", "one", "--data-dir"])
            .arg(data.join("one.etcd"))
            .arg(format!("--listen-client-urls={client_url},{unix}://{}", socket.display()))
            .args(["--advertise-client-urls", &client_url])
            .args(["--listen-peer-urls", &peer_url, "--initial-advertise-peer-urls", &peer_url])
            .arg(format!("--initial-cluster=one={peer_url}"))
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file);
        if let Some(certificates) = certificates {
            command.args(certificates.flags()).arg(format!("--listen-metrics-urls=http://{metrics}"));
        }
        let child = command.spawn().map_err(|error| Failure::new(format!("{}: {error}", etcd.display())))?;
        let metrics = if certificates.is_some() { metrics } else { client.clone() };
        let mut server = Server { child, endpoint: client, metrics, socket, data };
        let start = Instant::now();
        while !server.is_healthy() {
            if let Some(status) = server.child.try_wait()? {
                return Err(Failure::new(format!("the server exited with {status}: {}", last_line(&log))));
            }
            if start.elapsed() > TIMEOUT {
                return Err(Failure::new(format!("the server does not become healthy: {}", last_line(&log))));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(server)
    }

    /// Host and port for clients.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// The Unix socket for clients.
    pub fn socket(&self) -> &Path {
        &self.socket
    }

    /// Stops the server with SIGTERM. Returns whether it was still running.
    pub fn stop(mut self) -> Result<bool, Failure> {
        if self.child.try_wait()?.is_some() {
            return Ok(false);
        }
        let sent = Command::new("kill").arg(self.child.id().to_string()).status()?;
        if !sent.success() {
            return Err(Failure::new("the server cannot be signalled"));
        }
        let start = Instant::now();
        while self.child.try_wait()?.is_none() {
            if start.elapsed() > TIMEOUT {
                return Err(Failure::new("the server does not exit after SIGTERM"));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(true)
    }

    /// Number of calls since the start, by `service/method`.
    pub fn calls(&self) -> Result<BTreeMap<String, u64>, Failure> {
        Ok(super::calls::parse(&self.get("/metrics")?))
    }

    fn is_healthy(&self) -> bool {
        self.get("/health").is_ok_and(|response| response.starts_with("HTTP/1.1 200 "))
    }

    /// Returns the response with its headers.
    fn get(&self, path: &str) -> std::io::Result<String> {
        let mut stream = TcpStream::connect(&self.metrics)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        write!(stream, "GET {path} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n\r\n", self.metrics)?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if !matches!(self.child.try_wait(), Ok(Some(_)))
            && let Err(error) = self.child.kill().and_then(|()| self.child.wait())
        {
            eprintln!("the server (process {}) is still running: {error}", self.child.id());
        }
        if let Err(error) = std::fs::remove_dir_all(&self.data) {
            eprintln!("{}: {error}", self.data.display());
        }
    }
}
