//! Connects to the trace collector, directly or through a proxy set in the environment, with or without TLS.
use crate::{
    Running,
    transport::{
        client_tls::ClientTls,
        forward_proxy::Proxies,
        socket::{self, Options, Stream},
        tls::{ClientFiles, go_text},
    },
};
use http::Uri;
use hyper_util::rt::TokioIo;
use std::{
    io,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
    time::Duration,
};
use tonic::{
    codegen::Service,
    transport::{Channel, Endpoint},
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// gRPC's default port, used if the address has no port.
const PORT: u16 = 443;

#[derive(Clone)]
pub struct Route {
    endpoint: Endpoint,
    /// The collector's host and port.
    address: String,
    files: Option<ClientFiles>,
    /// The TLS client. It is loaded lazily, so that unreadable tracing certificates cannot keep a member from starting.
    tls: Arc<OnceLock<ClientTls>>,
}

impl Route {
    /// Connections use TLS if `tls_files` is set.
    pub fn new(address: &str, files: Option<ClientFiles>) -> Result<Route, String> {
        let invalid = |why: &dyn std::fmt::Display| format!("invalid collector address {address:?}: {why}");
        let scheme = if files.is_some() { "https" } else { "http" };
        let endpoint =
            Endpoint::from_shared(format!("{scheme}://{address}")).map_err(|error| invalid(&error))?;
        let authority = endpoint.uri().authority().ok_or_else(|| invalid(&"it has no host"))?;
        let address = format!("{}:{}", authority.host(), authority.port_u16().unwrap_or(PORT));
        let endpoint = endpoint.connect_timeout(CONNECT_TIMEOUT);
        Ok(Route { endpoint, address, files, tls: Arc::default() })
    }

    /// Returns a channel that connects on first use and reconnects automatically.
    pub fn channel(&self) -> Channel {
        self.endpoint.connect_with_connector_lazy(self.clone())
    }

    async fn open(self) -> io::Result<TokioIo<Stream>> {
        let stream = match Proxies::of_environment().for_secure(&self.address) {
            Some(proxy) => proxy.tunnel_for_grpc(&self.address, CONNECT_TIMEOUT, Options::DEFAULT).await?,
            None => {
                socket::dial(&socket::unescape_zone(&self.address), CONNECT_TIMEOUT, Options::DEFAULT).await?
            }
        };
        let stream = Stream::Tcp(stream);
        let Some(files) = &self.files else { return Ok(TokioIo::new(stream)) };
        let tls = match self.tls.get() {
            Some(tls) => tls,
            None => {
                let tls = ClientTls::open(files).map_err(io::Error::other)?;
                self.tls.get_or_init(|| tls)
            }
        };
        let secured = tls.connect(&self.address, &["h2"], stream).await;
        Ok(TokioIo::new(secured.map_err(|error| io::Error::other(go_text(&error)))?))
    }
}

impl Service<Uri> for Route {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = Running<io::Result<TokioIo<Stream>>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        Box::pin(self.clone().open())
    }
}
