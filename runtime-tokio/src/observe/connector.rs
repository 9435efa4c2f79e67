//! Connects to the trace collector, directly or through a proxy set in the environment, with or without TLS.
use crate::{
    BoxedFuture,
    transport::{
        client_tls::ClientTls,
        forward_proxy::Proxies,
        socket::{self, SocketOptions, Stream},
        tls::{ClientFiles, go_error_message},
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
const DEFAULT_PORT: u16 = 443;

#[derive(Clone)]
pub struct CollectorConnector {
    endpoint: Endpoint,
    /// The collector's host and port.
    address: String,
    tls_files: Option<ClientFiles>,
    /// The TLS client. It is loaded lazily, so that unreadable tracing certificates cannot keep a member from starting.
    tls: Arc<OnceLock<ClientTls>>,
}

impl CollectorConnector {
    /// Connections use TLS if `tls_files` is set.
    pub fn new(address: &str, tls_files: Option<ClientFiles>) -> Result<CollectorConnector, String> {
        let invalid =
            |reason: &dyn std::fmt::Display| format!("invalid collector address {address:?}: {reason}");
        let scheme = if tls_files.is_some() { "https" } else { "http" };
        let endpoint =
            Endpoint::from_shared(format!("{scheme}://{address}")).map_err(|error| invalid(&error))?;
        let authority = endpoint.uri().authority().ok_or_else(|| invalid(&"it has no host"))?;
        let address = format!("{}:{}", authority.host(), authority.port_u16().unwrap_or(DEFAULT_PORT));
        let endpoint = endpoint.connect_timeout(CONNECT_TIMEOUT);
        Ok(CollectorConnector { endpoint, address, tls_files, tls: Arc::default() })
    }

    /// Returns a channel that connects on first use and reconnects automatically.
    pub fn channel(&self) -> Channel {
        self.endpoint.connect_with_connector_lazy(self.clone())
    }

    async fn open(self) -> io::Result<TokioIo<Stream>> {
        let stream = match Proxies::from_env().for_https(&self.address) {
            Some(proxy) => {
                proxy.tunnel_for_grpc(&self.address, CONNECT_TIMEOUT, SocketOptions::DEFAULT).await?
            }
            None => {
                socket::dial(&socket::unescape_zone(&self.address), CONNECT_TIMEOUT, SocketOptions::DEFAULT)
                    .await?
            }
        };
        let stream = Stream::Tcp(stream);
        let Some(tls_files) = &self.tls_files else { return Ok(TokioIo::new(stream)) };
        let tls = match self.tls.get() {
            Some(tls) => tls,
            None => {
                let tls = ClientTls::open(tls_files).map_err(io::Error::other)?;
                self.tls.get_or_init(|| tls)
            }
        };
        let tls_stream = tls.connect(&self.address, &["h2"], stream).await;
        Ok(TokioIo::new(tls_stream.map_err(|error| io::Error::other(go_error_message(&error)))?))
    }
}

impl Service<Uri> for CollectorConnector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = BoxedFuture<io::Result<TokioIo<Stream>>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        Box::pin(self.clone().open())
    }
}
