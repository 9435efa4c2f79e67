//! The server side of a TLS connection.
use super::{Tls, error::go_error_message, san, sni::SniFilter, verify::handshake};
use crate::{process::clock, transport::socket::Stream, warn_throttled};
use detcd_go_x509::Certificate;
use rustls::{HandshakeKind, server::Acceptor};
use std::{io, sync::Arc, time::Duration};
use tokio::{io::AsyncReadExt as _, time::timeout};
use tokio_rustls::LazyConfigAcceptor;

/// Maximum time for a handshake, as in etcd.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The first byte of every TLS connection.
const HANDSHAKE_RECORD: u8 = 22;

/// Whether a listener speaks TLS.
#[derive(Clone)]
pub enum Security {
    Plain,
    Tls(Arc<Tls>),
    /// An address with an `http://` and an `https://` URL: the first byte of a connection decides.
    PlainOrTls(Arc<Tls>),
}

/// The identity that a client presented during its handshake, logged if it is rejected.
#[derive(Default)]
struct PresentedIdentity {
    server_name: String,
    /// The client's verified leaf certificate.
    certificate: Option<Certificate>,
}

impl Security {
    /// Performs the TLS handshake on an accepted connection, if it needs TLS. Logs a rejection and returns `None`.
    pub async fn secure(&self, mut stream: Stream) -> Option<Stream> {
        let (tls, is_optional) = match self {
            Security::Plain => return Some(stream),
            Security::Tls(tls) => (tls, false),
            Security::PlainOrTls(tls) => (tls, true),
        };
        let address = stream.client_address().map_or_else(|| "@".to_string(), |address| address.to_string());
        let mut identity = PresentedIdentity::default();
        let handshake = async {
            // Wait for the first byte, so that an idle connection allocates no TLS state.
            match stream.begins_with(HANDSHAKE_RECORD).await {
                Ok(true) => tls.accept(stream, &mut identity).await,
                Ok(false) if is_optional => Ok(stream),
                // Like etcd, send no TLS alert to a plaintext client, which would not understand it. Read its request
                // first: closing with unread data would reset the connection.
                Ok(false) => {
                    let _request = stream.read(&mut [0; 512]).await;
                    Err("tls: first record does not look like a TLS handshake".to_string())
                }
                Err(error) => Err(go_error_message(&error)),
            }
        };
        let secured =
            timeout(HANDSHAKE_TIMEOUT, handshake).await.unwrap_or_else(|_| Err("i/o timeout".to_string()));
        secured.inspect_err(|error| log_rejection(tls.side, &address, &identity, error)).ok()
    }

    /// The listener's TLS configuration; `None` for a plaintext listener.
    pub fn tls(&self) -> Option<&Arc<Tls>> {
        match self {
            Security::Plain => None,
            Security::Tls(tls) | Security::PlainOrTls(tls) => Some(tls),
        }
    }
}

/// Logs a rejected connection in etcd's format. A bare EOF is logged at debug level, because TCP health checks cause
/// it.
fn log_rejection(
    side: &str,
    address: &str,
    PresentedIdentity { server_name, certificate }: &PresentedIdentity,
    error: &str,
) {
    let certificate = certificate.as_ref();
    let addresses =
        certificate.map(|leaf| leaf.addresses.iter().map(ToString::to_string).collect::<Vec<_>>());
    macro_rules! log_with {
        ($($log:ident)::+) => {
            $($log)::+!(
                "remote-addr" = address,
                "server-name" = server_name,
                "ip-addresses" = addresses.as_ref().map(tracing::field::debug),
                "dns-names" = certificate.map(|leaf| tracing::field::debug(&leaf.dns_names)),
                error,
                "rejected connection on {side} endpoint"
            )
        };
    }
    if error == "EOF" { log_with!(tracing::debug) } else { log_with!(warn_throttled) }
}

impl Tls {
    async fn accept(&self, stream: Stream, identity: &mut PresentedIdentity) -> Result<Stream, String> {
        let current = self.current.current();
        let address = stream.client_ip();
        let mut offers_http1 = false;
        let accepted = handshake(None, async {
            let hello = LazyConfigAcceptor::new(Acceptor::default(), SniFilter::incoming(stream)).await?;
            identity.server_name = hello.client_hello().server_name().unwrap_or_default().to_string();
            offers_http1 =
                hello.client_hello().alpn().is_some_and(|mut names| names.any(|name| name == b"http/1.1"));
            let stream = hello.into_stream(current.server.clone()).await?;
            let session = stream.get_ref().1;
            let chain = session.peer_certificates().unwrap_or_default();
            let chain: Vec<&[u8]> = chain.iter().map(AsRef::as_ref).collect();
            // rustls skips certificate verification for a resumed session, so verify the client's chain here.
            if let (Some(clients), false, Some(HandshakeKind::Resumed)) =
                (&current.client_verifier, chain.is_empty(), session.handshake_kind())
            {
                let now = clock::wall_nanos() / 1_000_000_000;
                clients.check(&chain, None, now as i64).map_err(io::Error::other)?;
            }
            let chain = chain.into_iter().map(Certificate::parse).collect::<Result<Vec<_>, _>>();
            Ok((chain.map_err(io::Error::other)?, stream))
        });
        let (chain, stream) = accepted.await.map_err(|error| go_error_message(&error))?;
        identity.certificate = chain.first().cloned();
        if let Some(revoked) =
            chain.iter().find(|certificate| current.revoked_serials.contains(&certificate.serial))
        {
            let serial: String = revoked.serial.iter().map(|byte| format!("{byte:02x}")).collect();
            return Err(format!("transport: certificate serial {serial} revoked"));
        }
        if self.checks_client_address
            && let (Some(leaf), Some(address)) = (chain.first(), address)
        {
            san::check(leaf, address).await?;
        }
        let common_name = chain.first().map(|leaf| leaf.common_name.as_str().into());
        Ok(Stream::tls(stream.into(), common_name, offers_http1))
    }
}
