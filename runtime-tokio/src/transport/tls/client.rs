//! The client side of a TLS connection.
use super::{
    certified_key,
    ciphers::{CipherSuites, TlsVersions},
    files,
    sni::SniFilter,
    verify::{AllowedNames, Verifier, handshake},
};
use crate::transport::socket::Stream;
use detcd_go_x509::{Purpose, Roots};
use rustls::{
    ClientConfig, ProtocolVersion,
    client::Resumption,
    crypto::CryptoProvider,
    pki_types::{IpAddr, Ipv4Addr, ServerName},
    sign::{CertifiedKey, SingleCertAndKey},
};
use std::{io, sync::Arc, time::Duration};
use tokio::{io::AsyncReadExt as _, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};

/// Maximum wait for the server's first record after a TLS 1.3 handshake. A server without session tickets may send
/// none.
const ACCEPTANCE_TIMEOUT: Duration = Duration::from_secs(1);

/// How a client verifies server certificates.
pub enum ServerVerification {
    Skip,
    /// Trust the operating system's CAs.
    SystemRoots,
    CustomRoots(Arc<Roots>),
}

/// The paths of a client's TLS files. An empty path means unset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientFiles {
    pub cert: String,
    pub key: String,
    /// The trusted CA bundle. If unset, the operating system's CAs are trusted.
    pub cacert: String,
    /// Accept every server certificate.
    pub skip_verify: bool,
}

/// Opens TLS connections. Cheap to clone; clones share their configuration.
#[derive(Clone, Debug)]
pub struct Client(Arc<ClientConfig>);

impl Client {
    pub(super) fn new(config: Arc<ClientConfig>) -> Client {
        Client(config)
    }

    /// Loads the TLS files. Error messages match etcd's client.
    pub fn open(files: &ClientFiles) -> Result<Client, String> {
        let provider = Arc::new(CipherSuites::default().provider());
        let client_cert = match (files.cert.as_str(), files.key.as_str()) {
            ("", "") => None,
            (cert, key) if cert.is_empty() || key.is_empty() => {
                return Err(format!("KeyFile and CertFile must both be present[key: {key}, cert: {cert}]"));
            }
            (cert, key) => Some(certified_key(&provider, cert, key)?),
        };
        let verify = match files.cacert.as_str() {
            _ if files.skip_verify => ServerVerification::Skip,
            "" => ServerVerification::SystemRoots,
            file => ServerVerification::CustomRoots(Arc::new(files::read_ca_bundle(file)?)),
        };
        Ok(Client(Arc::new(config(
            &provider,
            TlsVersions::All,
            verify,
            Arc::new(AllowedNames::All),
            client_cert,
        )?)))
    }

    /// Performs the TLS handshake with `authority`, a host with an optional port. `protocols` is the ALPN list, in
    /// order of preference.
    pub async fn connect(&self, authority: &str, protocols: &[&str], stream: Stream) -> io::Result<Stream> {
        let name = server_name(authority);
        let protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        let connector = TlsConnector::from(self.0.clone());
        let connected = async {
            let connector = connector.with_alpn(protocols);
            let mut stream = connector.connect(sni_name(name), SniFilter::outgoing(stream)).await?;
            wait_for_server_acceptance(&mut stream).await?;
            Ok(Stream::tls(stream.into(), None, false))
        };
        handshake(Some(name), connected).await
    }
}

/// Waits until the server has verified this client, which in TLS 1.3 happens after the client's handshake completes.
/// Otherwise a rejection would surface in the first request, with a timing-dependent error.
async fn wait_for_server_acceptance(stream: &mut TlsStream<SniFilter<Stream>>) -> io::Result<()> {
    let (socket, session) = stream.get_mut();
    if session.protocol_version() != Some(ProtocolVersion::TLSv1_3) {
        return Ok(());
    }
    let mut record = [0; 1024];
    // A server sends session tickets if it accepts the client, and an alert if not.
    let count = match timeout(ACCEPTANCE_TIMEOUT, socket.read(&mut record)).await {
        Ok(count) => count?,
        Err(_) => return Ok(()),
    };
    if count == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let mut unread = &record[..count];
    while !unread.is_empty() {
        session.read_tls(&mut unread)?;
        session.process_new_packets().map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    }
    Ok(())
}

/// The name that a server's certificate must contain.
fn server_name(authority: &str) -> &str {
    let host = match authority.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, _port)) => host,
        None if authority.matches(':').count() == 1 => authority.split(':').next().unwrap_or_default(),
        None => authority,
    };
    // A zone such as %eth0 belongs to the address, not to the name.
    host.split('%').next().unwrap_or_default()
}

/// The server name for SNI. IP addresses and invalid host names are not sent.
fn sni_name(name: &str) -> ServerName<'static> {
    let no_sni = ServerName::IpAddress(IpAddr::V4(Ipv4Addr::from([0; 4])));
    ServerName::try_from(name.to_string()).unwrap_or(no_sni)
}

pub fn config(
    provider: &Arc<CryptoProvider>,
    versions: TlsVersions,
    verify: ServerVerification,
    allowed: Arc<AllowedNames>,
    client_cert: Option<Arc<CertifiedKey>>,
) -> Result<ClientConfig, String> {
    let roots = match verify {
        ServerVerification::Skip => None,
        ServerVerification::SystemRoots => Some(files::load_system_cas()?),
        ServerVerification::CustomRoots(roots) => Some(roots),
    };
    if roots.as_ref().is_some_and(|roots| roots.certificates().is_empty()) {
        return Err("x509: the system has no certificate authorities; name a file with them".to_string());
    }
    let verifier = Verifier::new(Purpose::Server, roots, allowed, provider);
    let config = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(versions.list())
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match client_cert {
        None => config.with_no_client_auth(),
        Some(client_cert) => config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(client_cert))),
    };
    // Disable resumption, like Go's client: a resumed session would not verify the server again.
    config.resumption = Resumption::disabled();
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_name_is_the_host_of_the_endpoint() {
        for (authority, name) in [
            ("etcd-0.etcd:2379", "etcd-0.etcd"),
            ("localhost", "localhost"),
            ("10.0.0.1:2379", "10.0.0.1"),
            ("[::1]:2379", "::1"),
            ("::1", "::1"),
            ("[fe80::1%eth0]:1", "fe80::1"),
        ] {
            assert_eq!(server_name(authority), name);
        }
    }
}
