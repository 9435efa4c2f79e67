//! The endpoints to start with: those in the DNS records of a domain, or those of the flags.
use crate::dns::srv;
use detcd_runtime_tokio::transport::{
    socket::{self, SocketOptions},
    tls::{self, ClientFiles},
};
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, clap::Args)]
pub struct DiscoveryArgs {
    /// Take the endpoints from this domain's DNS SRV records
    #[arg(long, value_name = "DOMAIN", default_value = "")]
    discovery_srv: String,
    /// Suffix of the SRV service, as in _etcd-client-NAME._tcp
    #[arg(long, value_name = "NAME", default_value = "")]
    discovery_srv_name: String,
    /// Keep discovered endpoints that lack TLS or are unreachable
    #[arg(long)]
    insecure_discovery: bool,
    /// The members to forward to, separated by commas
    #[arg(long, value_name = "ENDPOINTS", default_value = "127.0.0.1:2379", value_delimiter = ',')]
    endpoints: Vec<String>,
}

impl DiscoveryArgs {
    /// Finds the endpoints. `ca_file`: the authorities of the discovered endpoints, or empty.
    pub async fn endpoints(&self, ca_file: &str) -> Result<Vec<String>, String> {
        let given = || {
            let words = self.endpoints.iter().map(|endpoint| endpoint.trim());
            words.filter(|endpoint| !endpoint.is_empty()).map(str::to_owned).collect()
        };
        let domain = self.discovery_srv.as_str();
        if domain.is_empty() {
            return Ok(given());
        }
        let endpoints = srv::clients(domain, &self.discovery_srv_name).await?;
        tracing::info!("srv-server" = domain, ?endpoints, "discovered cluster from SRV");
        if self.insecure_discovery {
            return Ok(if endpoints.is_empty() { given() } else { endpoints });
        }
        tracing::info!("srv-server" = domain, ?endpoints, "validating discovered SRV endpoints");
        let (endpoints, errors) = secure(endpoints, ca_file).await;
        match errors.is_empty() {
            true => {
                tracing::info!("srv-server" = domain, ?endpoints, "using validated discovered SRV endpoints")
            }
            false => {
                let error = errors.join(",");
                tracing::warn!(
                    "srv-server" = domain,
                    ?endpoints,
                    error,
                    "failed to validate discovered endpoints"
                );
            }
        }
        Ok(if endpoints.is_empty() { given() } else { endpoints })
    }
}

/// The endpoints with TLS that accept connections, and the errors of the others.
async fn secure(all: Vec<String>, ca_file: &str) -> (Vec<String>, Vec<String>) {
    let files = ClientFiles { cacert: ca_file.to_owned(), ..ClientFiles::default() };
    if !ca_file.is_empty()
        && let Err(error) = tls::Client::open(&files)
    {
        return (Vec::new(), vec![error]);
    }
    let (mut endpoints, mut errors) = (Vec::new(), Vec::new());
    for endpoint in all {
        let Some(address) = endpoint.strip_prefix("https://") else {
            errors.push(format!("{endpoint:?} is insecure"));
            continue;
        };
        match socket::dial(address, CONNECT_TIMEOUT, SocketOptions::DEFAULT).await {
            Ok(_) => endpoints.push(endpoint),
            Err(error) => errors.push(format!("{endpoint:?} failed to dial ({error})")),
        }
    }
    (endpoints, errors)
}
