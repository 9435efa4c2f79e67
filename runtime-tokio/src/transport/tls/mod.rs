//! TLS for clients and for peers, on rustls with aws-lc-rs.
//!
//! [`Tls`] holds the configuration for either client or peer traffic (`--cert-file` and related flags), as last loaded
//! from its files. A reload affects only new connections.
mod accept;
mod ciphers;
mod client;
mod error;
mod files;
mod issue;
mod san;
mod sni;
#[cfg(test)]
mod tests;
mod verify;

pub use accept::Security;
pub use ciphers::{CipherSuites, TlsVersions, is_known_suite};
pub use client::{Client, ClientFiles};
pub use error::go_error_message;
pub use issue::{SelfSignedFiles, ensure_self_signed};

use crate::process::reload::{Expiry, Reload, Reloadable};
use detcd_go_x509::{Certificate, Purpose};
use rustls::{
    ClientConfig, ServerConfig,
    crypto::{CryptoProvider, aws_lc_rs},
    pki_types::CertificateDer,
    server::WebPkiClientVerifier,
    sign::{CertifiedKey, SingleCertAndKey},
};
use std::{collections::BTreeSet, path::PathBuf, sync::Arc};
use verify::{AllowedNames, Verifier};

pub(crate) use sni::SniFilter;

/// The labels of peer and client traffic in log messages.
pub const PEER: &str = "peer";
pub const CLIENT: &str = "client";

/// The TLS settings for either client or peer traffic. An empty path means unset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    pub cert_file: String,
    pub key_file: String,
    /// The certificate to present on outgoing connections instead of `cert_file`.
    pub client_cert_file: String,
    pub client_key_file: String,
    /// The trusted CA bundle. If it is set, clients must present a certificate, as in etcd.
    pub trusted_ca_file: String,
    pub client_cert_auth: bool,
    pub crl_file: String,
    pub allowed_cns: Vec<String>,
    pub allowed_hostnames: Vec<String>,
    /// Whether a client's IP address must match a SAN of its certificate.
    pub checks_client_address: bool,
    /// Whether the certificate comes from auto-TLS. If so, other members' certificates cannot be verified.
    pub is_self_signed: bool,
    pub suites: CipherSuites,
    pub versions: TlsVersions,
}

/// The reloadable TLS configuration for either client or peer traffic.
pub struct Tls {
    /// The traffic that this configuration secures: [`PEER`] or [`CLIENT`].
    side: &'static str,
    /// A copy of [`Settings::checks_client_address`].
    checks_client_address: bool,
    current: Reloadable<LoadedConfig, String>,
}

struct LoadedConfig {
    server: Arc<ServerConfig>,
    /// Verifies clients. `None` if they need no certificate.
    client_verifier: Option<Arc<Verifier>>,
    /// The configuration for outgoing connections. An error if servers cannot be verified because the OS has no trusted
    /// CAs.
    client: Result<Arc<ClientConfig>, String>,
    /// The serial numbers of revoked certificates.
    revoked_serials: BTreeSet<Vec<u8>>,
    expiries: Vec<Expiry>,
}

impl Tls {
    /// Loads the TLS files for `side`, which is [`PEER`] or [`CLIENT`]. Error messages are meant for the operator.
    pub fn open(side: &'static str, settings: Settings) -> Result<Arc<Tls>, String> {
        let configured = [
            &settings.cert_file,
            &settings.key_file,
            &settings.client_cert_file,
            &settings.client_key_file,
            &settings.trusted_ca_file,
            &settings.crl_file,
        ];
        let files = configured.into_iter().filter(|name| !name.is_empty()).map(PathBuf::from).collect();
        let checks_client_address = settings.checks_client_address;
        let current = Reloadable::open(files, move || LoadedConfig::read(side, &settings))?;
        Ok(Arc::new(Tls { side, checks_client_address, current }))
    }

    /// The client for connections that this member opens.
    pub fn client(&self) -> Result<Client, String> {
        self.current.current().client.clone().map(Client::new)
    }
}

impl Reload for Tls {
    fn reload(&self, is_forced: bool) {
        self.current.reload_and_log(is_forced, &format!("the TLS files for {} traffic", self.side));
    }

    fn expiries(&self) -> Vec<Expiry> {
        self.current.current().expiries.clone()
    }
}

impl LoadedConfig {
    fn read(side: &str, settings: &Settings) -> Result<LoadedConfig, String> {
        let Settings { cert_file, key_file, client_cert_file, client_key_file, .. } = settings;
        if cert_file.is_empty() || key_file.is_empty() {
            return Err(format!(
                "KeyFile and CertFile must both be present[key: {key_file}, cert: {cert_file}]"
            ));
        }
        if client_cert_file.is_empty() != client_key_file.is_empty() {
            return Err(format!(
                "ClientKeyFile and ClientCertFile must both be present or both absent: key: {client_key_file}, cert: {client_cert_file}]"
            ));
        }
        let provider = Arc::new(settings.suites.provider());
        let own_cert = certified_key(&provider, cert_file, key_file)?;
        let client_cert = match client_cert_file.is_empty() {
            true => own_cert.clone(),
            false => certified_key(&provider, client_cert_file, client_key_file)?,
        };
        let trust = match settings.trusted_ca_file.as_str() {
            "" => None,
            file => Some(Arc::new(files::read_ca_bundle(file)?)),
        };
        let revoked_serials = match settings.crl_file.as_str() {
            "" => BTreeSet::new(),
            file => files::read_revoked_serials(file)?,
        };
        let mut expiries =
            vec![Expiry { file: cert_file.clone(), at_secs: earliest_expiry(&parse_chain(&own_cert.cert)) }];
        if !client_cert_file.is_empty() {
            let at_secs = earliest_expiry(&parse_chain(&client_cert.cert));
            expiries.push(Expiry { file: client_cert_file.clone(), at_secs });
        }
        if let Some(trust) = &trust {
            let at_secs = earliest_expiry(trust.certificates());
            expiries.push(Expiry { file: settings.trusted_ca_file.clone(), at_secs });
        }
        let allowed = Arc::new(AllowedNames::new(&settings.allowed_cns, &settings.allowed_hostnames)?);
        let client_verifier = match &trust {
            None if settings.client_cert_auth => Some(files::load_system_cas()?),
            configured => configured.clone(),
        };
        let client_verifier = client_verifier
            .map(|roots| Arc::new(Verifier::new(Purpose::Client, Some(roots), allowed.clone(), &provider)));
        let mut server = server_config(settings, &provider, own_cert, client_verifier.clone())?;
        // Members talk HTTP/1.1; gRPC clients require h2.
        let protocols: &[&str] = if side == PEER { &["http/1.1"] } else { &["h2", "http/1.1"] };
        server.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        let trust = match settings.is_self_signed {
            true => client::ServerVerification::Skip,
            false => {
                trust.map_or(client::ServerVerification::SystemRoots, client::ServerVerification::CustomRoots)
            }
        };
        let client =
            client::config(&provider, settings.versions, trust, allowed, Some(client_cert)).map(Arc::new);
        Ok(LoadedConfig { server: Arc::new(server), client_verifier, client, revoked_serials, expiries })
    }
}

fn parse_chain(chain: &[CertificateDer<'_>]) -> Vec<Certificate> {
    chain.iter().filter_map(|der| Certificate::parse(der).ok()).collect()
}

/// The earliest expiry of `certificates`, in seconds since the Unix epoch; 0 if there are none.
fn earliest_expiry(certificates: &[Certificate]) -> u64 {
    let ends =
        certificates.iter().map(|certificate| u64::try_from(certificate.not_after).unwrap_or_default());
    ends.min().unwrap_or_default()
}

fn server_config(
    settings: &Settings,
    provider: &Arc<CryptoProvider>,
    own_cert: Arc<CertifiedKey>,
    clients: Option<Arc<Verifier>>,
) -> Result<ServerConfig, String> {
    let text = |error: rustls::Error| error.to_string();
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(settings.versions.list())
        .map_err(text)?;
    let builder = match clients {
        None => builder.with_client_cert_verifier(WebPkiClientVerifier::no_client_auth()),
        Some(verifier) => builder.with_client_cert_verifier(verifier),
    };
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(own_cert)));
    config.ticketer = aws_lc_rs::Ticketer::new().map_err(text)?;
    Ok(config)
}

/// The common name in the first certificate of a file; empty if it has none.
pub fn common_name(file: &str) -> Result<String, String> {
    let own_cert = Certificate::parse(&files::cert_chain(file)?[0]).map_err(|error| error.to_string())?;
    Ok(own_cert.common_name)
}

fn certified_key(provider: &CryptoProvider, cert: &str, key: &str) -> Result<Arc<CertifiedKey>, String> {
    let chain = files::cert_chain(cert)?;
    let own_cert = Certificate::parse(&chain[0]).map_err(|error| format!("{cert}: {error}"))?;
    let signing = files::read_private_key(provider, key)?;
    match signing.public_key().is_none_or(|info| *info == *own_cert.public_key_info) {
        true => Ok(Arc::new(CertifiedKey::new(chain, signing))),
        false => Err("tls: private key does not match public key".to_string()),
    }
}
