//! Cipher suites and protocol versions, by the names that etcd takes.
use super::sni;
use rustls::{
    ALL_VERSIONS, SupportedCipherSuite, SupportedProtocolVersion,
    crypto::{CryptoProvider, SupportedKxGroup, aws_lc_rs, aws_lc_rs::kx_group},
    version::{TLS12, TLS13},
};

/// Suites that etcd accepts and rustls does not offer: they use CBC or RC4, or lack forward secrecy.
const UNSUPPORTED_SUITES: &[&str] = &[
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_RSA_WITH_RC4_128_SHA",
];

/// The groups for key exchange, in Go's order. rustls prefers P-384, which costs a client on OpenSSL several milliseconds, and
/// another round trip in TLS 1.3.
static KEY_EXCHANGE_GROUPS: [&dyn SupportedKxGroup; 5] = [
    kx_group::X25519MLKEM768,
    kx_group::SECP256R1MLKEM768,
    kx_group::X25519,
    kx_group::SECP256R1,
    kx_group::SECP384R1,
];

/// The suite's name as registered at IANA.
fn name(suite: &SupportedCipherSuite) -> String {
    let name = suite.suite().as_str().unwrap_or_default();
    name.replace("TLS13_", "TLS_")
}

/// Whether `configured` names `suite`. The legacy ChaCha20 names without `_SHA256` match too.
fn matches_suite(configured: &str, suite: &SupportedCipherSuite) -> bool {
    let name = name(suite);
    configured == name
        || (configured.ends_with("CHACHA20_POLY1305") && format!("{configured}_SHA256") == name)
}

/// Whether etcd accepts this cipher suite name.
pub fn is_known_suite(configured: &str) -> bool {
    UNSUPPORTED_SUITES.contains(&configured)
        || aws_lc_rs::ALL_CIPHER_SUITES.iter().any(|suite| matches_suite(configured, suite))
}

/// The enabled TLS 1.2 cipher suites by name; empty enables all. TLS 1.3 suites are always enabled, as in Go.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CipherSuites(pub Vec<String>);

impl CipherSuites {
    /// The configured suites that rustls does not support, and that therefore have no effect.
    pub fn unsupported_names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str).filter(|configured| UNSUPPORTED_SUITES.contains(configured))
    }

    /// A provider with these suites. Their order of preference is rustls's, whatever the order of the names.
    pub fn provider(&self) -> CryptoProvider {
        let mut provider = aws_lc_rs::default_provider();
        provider.kx_groups = KEY_EXCHANGE_GROUPS.to_vec();
        if !self.0.is_empty() {
            let all = std::mem::take(&mut provider.cipher_suites);
            let (tls13_suites, tls12_suites): (Vec<_>, Vec<_>) =
                all.into_iter().partition(|suite| suite.tls13().is_some());
            let chosen = tls12_suites
                .into_iter()
                .filter(|suite| self.0.iter().any(|configured| matches_suite(configured, suite)));
            provider.cipher_suites = tls13_suites.into_iter().chain(chosen).collect();
        }
        sni::with_sni_restoring_hashes(provider)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TlsVersions {
    #[default]
    All,
    Tls12Only,
    Tls13Only,
}

static TLS12_ONLY: [&SupportedProtocolVersion; 1] = [&TLS12];
static TLS13_ONLY: [&SupportedProtocolVersion; 1] = [&TLS13];

impl TlsVersions {
    pub fn list(self) -> &'static [&'static SupportedProtocolVersion] {
        match self {
            TlsVersions::All => ALL_VERSIONS,
            TlsVersions::Tls12Only => &TLS12_ONLY,
            TlsVersions::Tls13Only => &TLS13_ONLY,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suites_have_the_names_that_etcd_takes() {
        for known in [
            "TLS_AES_128_GCM_SHA256",
            "TLS_CHACHA20_POLY1305_SHA256",
            "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
            "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
            "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305",
            "TLS_RSA_WITH_AES_128_CBC_SHA",
        ] {
            assert!(is_known_suite(known), "{known}");
        }
        for unknown in
            ["", "ECDHE-RSA-AES128-GCM-SHA256", "TLS_ECDHE_RSA_WITH_AES_128_GCM", "tls_aes_128_gcm_sha256"]
        {
            assert!(!is_known_suite(unknown), "{unknown}");
        }
    }

    #[test]
    fn every_client_finds_a_group_cheaper_than_p384() {
        let groups = CipherSuites::default().provider().kx_groups;
        let groups: Vec<_> = groups.iter().map(|group| group.name()).collect();
        use rustls::NamedGroup::{X25519, X25519MLKEM768, secp256r1, secp256r1MLKEM768, secp384r1};
        assert_eq!(groups, [X25519MLKEM768, secp256r1MLKEM768, X25519, secp256r1, secp384r1]);
    }

    #[test]
    fn a_suite_list_restricts_only_tls_1_2() {
        let configured = ["TLS_RSA_WITH_RC4_128_SHA", "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305"];
        let suites = CipherSuites(configured.map(str::to_string).to_vec());
        let offered: Vec<String> = suites.provider().cipher_suites.iter().map(name).collect();
        assert_eq!(
            offered,
            [
                "TLS_AES_256_GCM_SHA384",
                "TLS_AES_128_GCM_SHA256",
                "TLS_CHACHA20_POLY1305_SHA256",
                "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256"
            ]
        );
        assert_eq!(suites.unsupported_names().collect::<Vec<_>>(), ["TLS_RSA_WITH_RC4_128_SHA"]);
    }
}
