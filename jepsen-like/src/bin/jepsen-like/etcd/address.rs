//! Server addresses, and plain or TLS connections to them.

use std::fmt;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use clap::Args;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject as _};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tonic::codegen::http::{Uri, uri::Authority};
use tonic::codegen::{BoxFuture, Service};

use crate::util::at_path;

/// TLS files for servers that are already running, as in etcdctl.
#[derive(Args, Clone, Debug, Default)]
pub struct ClientFiles {
    /// The CA bundle for servers at https://
    #[arg(long, value_name = "FILE")]
    pub cacert: Option<PathBuf>,
    /// The client certificate for servers at https://
    #[arg(long, value_name = "FILE", requires = "key")]
    pub cert: Option<PathBuf>,
    /// The private key of --cert
    #[arg(long, value_name = "FILE", requires = "cert")]
    pub key: Option<PathBuf>,
}

impl ClientFiles {
    pub fn open(&self) -> Result<ClientTls, String> {
        let cacert = self.cacert.as_ref().ok_or("servers at https:// need --cacert")?;
        let mut roots = RootCertStore::empty();
        for authority in certificates(cacert)? {
            roots.add(authority).map_err(at_path(cacert))?;
        }
        let config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .with_root_certificates(roots);
        let config = match (&self.cert, &self.key) {
            (Some(cert), Some(key)) => {
                let own = PrivateKeyDer::from_pem_file(key)
                    .map_err(|error| file_error(key, "private key", error))?;
                config
                    .with_client_auth_cert(certificates(cert)?, own)
                    .map_err(|error| format!("{} with {}: {error}", cert.display(), key.display()))?
            }
            _ => config.with_no_client_auth(),
        };
        Ok(ClientTls(TlsConnector::from(Arc::new(config))))
    }
}

fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let found = CertificateDer::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    match found {
        Ok(found) if found.is_empty() => Err(file_error(file, "certificate", pem::Error::NoItemsFound)),
        found => found.map_err(|error| file_error(file, "certificate", error)),
    }
}

fn file_error(file: &Path, kind: &str, error: pem::Error) -> String {
    match error {
        pem::Error::Io(error) => format!("{}: {error}", file.display()),
        pem::Error::NoItemsFound => format!("{}: no {kind} in PEM", file.display()),
        error => format!("{}: {error}", file.display()),
    }
}

/// The certificates of a client.
#[derive(Clone)]
pub struct ClientTls(TlsConnector);

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientTls")
    }
}

/// Host and port of a server.
#[derive(Clone, Debug)]
pub struct Address {
    authority: String,
    tls: Option<ClientTls>,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.authority)
    }
}

pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

pub type Stream = TokioIo<Box<dyn Duplex>>;

/// The ALPN names of the protocols.
pub const HTTP1: &str = "http/1.1";
const HTTP2: &str = "h2";

impl Address {
    /// An address like `127.0.0.1:2379`; without `tls`, connections are plain.
    pub fn new(authority: impl Into<String>, tls: Option<ClientTls>) -> Address {
        Address { authority: authority.into(), tls }
    }

    pub fn url(&self) -> String {
        format!("{}://{}", if self.tls.is_some() { "https" } else { "http" }, self.authority)
    }

    /// Opens a connection. With TLS, `protocol` is offered by ALPN.
    pub async fn dial(&self, protocol: &str) -> std::io::Result<Stream> {
        let socket = TcpStream::connect(&self.authority).await?;
        socket.set_nodelay(true)?;
        let Some(ClientTls(connector)) = &self.tls else { return Ok(TokioIo::new(Box::new(socket))) };
        let protocols = vec![protocol.as_bytes().to_vec()];
        let socket = connector.with_alpn(protocols).connect(self.server_name()?, socket).await?;
        Ok(TokioIo::new(Box::new(socket)))
    }

    /// The name that the server's certificate must contain.
    fn server_name(&self) -> std::io::Result<ServerName<'static>> {
        let authority: Authority = self.authority.parse().map_err(std::io::Error::other)?;
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        ServerName::try_from(host).map_err(std::io::Error::other)
    }
}

/// The connector for tonic's gRPC channels.
impl Service<Uri> for Address {
    type Response = Stream;
    type Error = std::io::Error;
    type Future = BoxFuture<Stream, std::io::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let address = self.clone();
        Pin::from(Box::new(async move { address.dial(HTTP2).await }))
    }
}
