//! The load of a Kubernetes API server: paced transactions and ranges over TLS, with a watch per resource.

mod connection;
mod profile;

use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::time::Instant;
use tokio_rustls::TlsConnector;

use crate::{Report, cpu_seconds};
use connection::Connection;
use profile::{CONNECTIONS, Objects, WATCHES};

type Fallible<T> = Result<T, Box<dyn Error>>;

pub struct ApiServer {
    /// Host and port of each member.
    pub addresses: Vec<String>,
    /// A directory with `ca.pem`, `client.pem` and `client-key.pem`.
    pub certificates: PathBuf,
    /// Requests per second, to all members together.
    pub rate: u32,
    pub time: Duration,
    /// The processes whose CPU time is measured.
    pub processes: Vec<u32>,
}

impl ApiServer {
    /// Fills an empty cluster, then measures. A wrong response or a missing watch event is an error.
    pub fn run(&self) -> Result<Report, String> {
        if self.rate == 0 || !(1..=5).contains(&self.addresses.len()) {
            return Err("the load needs a rate above 0, and 1 to 5 members".to_owned());
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime
            .map_err(|error| error.to_string())?
            .block_on(self.measure())
            .map_err(|error| error.to_string())
    }

    async fn measure(&self) -> Fallible<Report> {
        let members = self.addresses.len();
        let mut connections = self.connect().await?;
        try_join_all(connections.iter_mut().map(Connection::fill)).await?;
        for (resource, connections) in connections.chunks_mut(members).enumerate().take(WATCHES) {
            connections[resource % members].watch().await?;
        }

        let (server, client) = (cpu_seconds(&self.processes), cpu_seconds(&[std::process::id()]));
        let (start, rate) = (Instant::now(), f64::from(self.rate) / members as f64);
        try_join_all(connections.iter_mut().map(|it| it.send_paced(rate, start, start + self.time))).await?;
        for (resource, connections) in connections.chunks_mut(members).enumerate().take(WATCHES) {
            let writes = connections.iter().map(|connection| connection.writes).sum();
            connections[resource % members].expect_events(writes).await?;
        }
        let mut latencies = Vec::from_iter(connections.iter().flat_map(|it| &it.latencies).copied());
        latencies.sort_unstable();
        Ok(Report {
            count: latencies.len() as u64,
            seconds: start.elapsed().as_secs_f64(),
            server_cpu_seconds: cpu_seconds(&self.processes) - server,
            client_cpu_seconds: cpu_seconds(&[std::process::id()]) - client,
            latencies,
            ..Report::default()
        })
    }

    /// An API server has a client per resource, and each client connects to every member.
    async fn connect(&self) -> Fallible<Vec<Connection>> {
        let tls = self
            .tls()
            .map_err(|error| format!("certificates in {}: {error}", self.certificates.display()))?;
        let mut connections = Vec::new();
        for resource in 0..CONNECTIONS {
            for (member, address) in self.addresses.iter().enumerate() {
                let opened =
                    Connection::open(&tls, address, Objects::new(resource, member, self.addresses.len()))
                        .await;
                connections.push(opened.map_err(|error| format!("{address}: {error}"))?);
            }
        }
        Ok(connections)
    }

    fn tls(&self) -> Fallible<TlsConnector> {
        let certificate = |name| CertificateDer::from_pem_file(self.certificates.join(name));
        let mut roots = rustls::RootCertStore::empty();
        roots.add(certificate("ca.pem")?)?;
        let key = PrivateKeyDer::from_pem_file(self.certificates.join("client-key.pem"))?;
        let mut config =
            rustls::ClientConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
                .with_safe_default_protocol_versions()?
                .with_root_certificates(roots)
                .with_client_auth_cert(vec![certificate("client.pem")?], key)?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config).into())
    }
}
