//! The network of the pods and of `etcdutl pods`.
use bytes::Bytes;
use detcd_driver::startup::BootstrapRole;
use detcd_pods::{Network, Reply};
use detcd_runtime_tokio::peer::{self, Dialer};
use detcd_runtime_tokio::transport::dns::Resolver;
use std::time::{Duration, Instant};

use crate::urls;

#[derive(Clone)]
pub struct PeerNetwork {
    pub dialer: Dialer,
    pub started: Instant,
    /// A name that resolves whenever DNS works.
    pub known_host: Option<String>,
}

impl Network for PeerNetwork {
    fn now(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    async fn sleep(&self, ms: u64) {
        tokio::time::sleep(Duration::from_millis(ms)).await;
    }

    async fn post(&self, url: &str, body: Bytes, wait_ms: u64) -> Result<Reply, String> {
        if let Some(json) = peer::pods::call(url, body, &self.dialer, Duration::from_millis(wait_ms)).await? {
            return Ok(Reply::Json(json));
        }
        let remote = peer::member_list(url, BootstrapRole::Founder, &self.dialer).await;
        Ok(Reply::Unmanaged(remote.ok_or("no member list")?.members))
    }

    async fn is_unknown(&self, url: &str) -> bool {
        let Some((known, (host, _))) = self.known_host.as_ref().zip(urls::split(urls::authority(url))) else {
            return false;
        };
        let resolver = Resolver::from_system();
        resolver.addresses(known).await.is_ok()
            && resolver.addresses(host).await.is_err_and(|error| error.ends_with("no such host"))
    }
}
