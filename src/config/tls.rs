//! The TLS flags. Errors and log lines have etcd's texts.
use super::{Settings, Values};
use crate::{go::quote, urls};
use detcd_runtime_tokio::{
    process::reload::Reload,
    transport::tls::{self, CipherSuites, TlsVersions, ensure_self_signed, is_known_suite},
};
use std::{path::Path, sync::Arc};

/// The TLS flags for clients and for peers.
#[derive(Clone, Debug)]
pub struct Tls {
    pub client: tls::Settings,
    pub peer: tls::Settings,
    is_client_generated: bool,
    is_peer_generated: bool,
    validity_years: u32,
}

/// The certificates of a running member; `None` for a side without TLS.
#[derive(Clone, Default)]
pub struct Certificates {
    pub client: Option<Arc<tls::Tls>>,
    pub peer: Option<Arc<tls::Tls>>,
}

impl Tls {
    pub fn from_values(values: &Values) -> Result<Tls, String> {
        let versions = versions(values.text("tls-min-version"), values.text("tls-max-version"))?;
        let suites = CipherSuites(values.words("cipher-suites"));
        if versions == TlsVersions::Tls13Only && !suites.0.is_empty() {
            return Err("cipher suites cannot be configured when only TLS1.3 is enabled".to_string());
        }
        if let Some(unknown) = suites.0.iter().find(|name| !is_known_suite(name)) {
            return Err(format!("unexpected TLS cipher suite {}", quote(unknown.as_bytes())));
        }
        let text = |name| values.text(name).to_string();
        let client = tls::Settings {
            cert_file: text("cert-file"),
            key_file: text("key-file"),
            client_cert_file: text("client-cert-file"),
            client_key_file: text("client-key-file"),
            trusted_ca_file: text("trusted-ca-file"),
            client_cert_auth: values.switch("client-cert-auth"),
            crl_file: text("client-crl-file"),
            allowed_cns: values.words("client-cert-allowed-cn"),
            allowed_hostnames: values.words("client-cert-allowed-hostname"),
            checks_client_address: false,
            is_self_signed: false,
            suites: suites.clone(),
            versions,
        };
        let peer = tls::Settings {
            cert_file: text("peer-cert-file"),
            key_file: text("peer-key-file"),
            client_cert_file: text("peer-client-cert-file"),
            client_key_file: text("peer-client-key-file"),
            trusted_ca_file: text("peer-trusted-ca-file"),
            client_cert_auth: values.switch("peer-client-cert-auth"),
            crl_file: text("peer-crl-file"),
            allowed_cns: values.words("peer-cert-allowed-cn"),
            allowed_hostnames: values.words("peer-cert-allowed-hostname"),
            checks_client_address: !values.switch("peer-skip-client-san-verification"),
            is_self_signed: false,
            suites,
            versions,
        };
        Ok(Tls {
            client,
            peer,
            is_client_generated: values.switch("auto-tls"),
            is_peer_generated: values.switch("peer-auto-tls"),
            validity_years: values.small("self-signed-cert-validity"),
        })
    }
}

pub fn versions(min: &str, max: &str) -> Result<TlsVersions, String> {
    for given in [min, max] {
        if !["", "TLS1.2", "TLS1.3"].contains(&given) {
            let given = quote(given.as_bytes());
            return Err(format!("unexpected TLS version {given} (must be one of: TLS1.2, TLS1.3)"));
        }
    }
    match (min, max) {
        ("TLS1.3", "TLS1.2") => Err(format!("min version ({min}) is greater than max version ({max})")),
        ("TLS1.3", _) => Ok(TlsVersions::Tls13Only),
        (_, "TLS1.2") => Ok(TlsVersions::Tls12Only),
        _ => Ok(TlsVersions::All),
    }
}

impl Certificates {
    /// Reads the certificates of both sides, or generates them.
    pub fn open(settings: &Settings) -> Result<Certificates, String> {
        let Tls { client, peer, is_client_generated, is_peer_generated, validity_years } = &settings.tls;
        let for_clients = [&settings.listen_client_urls[..], &settings.listen_client_http_urls[..]].concat();
        let open = |side, given: &tls::Settings, is_generated, urls: &[String]| {
            let mut given = given.clone();
            if is_generated && !given.cert_file.is_empty() {
                tracing::warn!("ignoring {side} auto TLS since certs given");
            } else if is_generated {
                let folder = settings.data_dir.join("fixtures").join(side);
                given = generated(&folder, urls, *validity_years, given)?;
            }
            if given.cert_file.is_empty() && given.key_file.is_empty() {
                return Ok(None);
            }
            log_start(side, &given);
            tls::Tls::open(side, given).map(Some)
        };
        let peer = open(tls::PEER, peer, *is_peer_generated, &settings.listen_peer_urls)?;
        let client = open(tls::CLIENT, client, *is_client_generated, &for_clients)?;
        Ok(Certificates { client, peer })
    }

    /// The certificates whose files can change.
    pub fn reloads(&self) -> Vec<Arc<dyn Reload>> {
        let both = [&self.client, &self.peer].into_iter().flatten();
        both.map(|tls| tls.clone() as Arc<dyn Reload>).collect()
    }
}

/// The settings with a generated certificate, which is kept in the data directory.
fn generated(
    folder: &Path,
    urls: &[String],
    validity_years: u32,
    given: tls::Settings,
) -> Result<tls::Settings, String> {
    let hosts = urls.iter().filter_map(|url| urls::split(urls::authority(url)));
    let hosts: Vec<String> = hosts.map(|(host, _)| host.to_string()).collect();
    let files = ensure_self_signed(folder, &hosts, validity_years)?;
    let text = |path: &Path| path.display().to_string();
    Ok(tls::Settings {
        cert_file: text(&files.cert),
        key_file: text(&files.key),
        is_self_signed: true,
        suites: given.suites,
        versions: given.versions,
        ..tls::Settings::default()
    })
}

/// Formats the settings as etcd does for the log field `tls-info`.
pub fn info(settings: &tls::Settings) -> String {
    let tls::Settings { cert_file, key_file, client_cert_file, client_key_file, .. } = settings;
    let tls::Settings { trusted_ca_file, client_cert_auth, crl_file, .. } = settings;
    format!(
        "cert = {cert_file}, key = {key_file}, client-cert={client_cert_file}, client-key={client_key_file}, \
         trusted-ca = {trusted_ca_file}, client-cert-auth = {client_cert_auth}, crl-file = {crl_file}"
    )
}

fn log_start(side: &str, settings: &tls::Settings) {
    let suites = &settings.suites;
    tracing::info!(
        "tls-info" = info(settings),
        "cipher-suites" = ?suites.0,
        "starting with {side} TLS"
    );
    for name in suites.unsupported_names() {
        tracing::warn!("cipher-suite" = name, "this cipher suite is outdated and not offered");
    }
}
