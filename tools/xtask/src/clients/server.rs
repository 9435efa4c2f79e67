//! A single member on free loopback ports and a Unix socket, with its own data directory.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use detcd_test_cluster::{Signal, unused_address};

use super::certificates::Certificates;
use crate::Failure;
use crate::bench::{Stop, cluster::http};

/// Maximum time to start or stop.
const TIMEOUT: Duration = Duration::from_secs(30);

pub struct Server {
    member: detcd_test_cluster::Server,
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
        let (http, unix) = if certificates.is_some() { ("https", "unixs") } else { ("http", "unix") };
        let (client_url, peer_url) =
            (format!("{http}://{}", unused_address()?), format!("http://{}", unused_address()?));
        let mut member = detcd_test_cluster::Server::member(etcd, &data, "one", &client_url, &peer_url);
        // The path of a socket is limited to about 100 bytes, so it is not in `scratch`.
        let socket = std::env::temp_dir().join(format!("clients-{}.sock", std::process::id()));
        member.set("listen-client-urls", &format!("{client_url},{unix}://{}", socket.display()));
        member.log = scratch.join("server.log");
        File::create(&member.log)?;
        let mut metrics = member.client.clone();
        if let Some(certificates) = certificates {
            metrics = unused_address()?;
            member.args.extend(certificates.flags());
            member.set("listen-metrics-urls", &format!("http://{metrics}"));
        }
        member.start()?;
        member.wait_ready(TIMEOUT, |_| Ok(get(&metrics, "/health").is_ok()))?;
        Ok(Server { member, metrics, socket, data })
    }

    /// Host and port for clients.
    pub fn endpoint(&self) -> &str {
        &self.member.client
    }

    /// The Unix socket for clients.
    pub fn socket(&self) -> &Path {
        &self.socket
    }

    /// Stops the server with SIGTERM. Returns whether it was still running.
    pub fn stop(mut self) -> Result<bool, Failure> {
        let was_running = self.member.exit_status().is_none();
        self.member.signal(Signal::TERM)?;
        self.member.wait_exit(TIMEOUT)?;
        Ok(was_running)
    }

    /// Number of calls since the start, by `service/method`.
    pub fn calls(&self) -> Result<BTreeMap<String, u64>, Failure> {
        Ok(super::calls::parse(&get(&self.metrics, "/metrics")?))
    }
}

fn get(address: &str, path: &str) -> Result<String, String> {
    http(&Stop::default(), address, "GET", path, "")
}

impl Drop for Server {
    fn drop(&mut self) {
        self.member.kill();
        if let Err(error) = std::fs::remove_dir_all(&self.data) {
            eprintln!("{}: {error}", self.data.display());
        }
    }
}
