//! Verifies the certificates of clients and servers.
use super::sni;
use crate::process::seeded_bugs;
use detcd_go_x509::{Certificate, Hash, Purpose, Roots, Scheme};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerMisbehaved, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::CryptoProvider,
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use std::{cell::RefCell, io, sync::Arc};

/// The names that a certificate must have: `--client-cert-allowed-hostname` and the similar flags.
#[derive(Debug)]
pub enum AllowedNames {
    All,
    CommonNames(Vec<String>),
    Hostnames(Vec<String>),
}

impl AllowedNames {
    pub fn new(common_names: &[String], hostnames: &[String]) -> Result<AllowedNames, String> {
        match (common_names, hostnames) {
            ([], []) => Ok(AllowedNames::All),
            (names, []) => Ok(AllowedNames::CommonNames(names.to_vec())),
            ([], names) => Ok(AllowedNames::Hostnames(names.to_vec())),
            (cns, names) => Err(format!(
                "AllowedCNs and AllowedHostnames are mutually exclusive (cns={cns:?}, hostnames={names:?})"
            )),
        }
    }

    fn permits(&self, certificate: &Certificate) -> bool {
        match self {
            _ if seeded_bugs::allows_every_name() => true,
            AllowedNames::All => true,
            AllowedNames::CommonNames(names) => names.contains(&certificate.common_name),
            AllowedNames::Hostnames(names) => {
                names.iter().any(|name| certificate.verify_hostname(name).is_ok())
            }
        }
    }
}

/// Per-handshake state that rustls cannot carry: the dialled name, which need not be a valid host name, and the reason
/// why a certificate was rejected.
#[derive(Default)]
struct HandshakeContext {
    name: Option<String>,
    rejection_reason: Option<String>,
}

tokio::task_local! {
    static HANDSHAKE: RefCell<HandshakeContext>;
}

/// Runs a handshake. If it fails because of the other side's certificate, its error says why. `name`: the host that a client
/// has dialled.
pub async fn handshake<T>(name: Option<&str>, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let handshake = HandshakeContext { name: name.map(str::to_string), rejection_reason: None };
    let work = async {
        let done = work.await;
        let rejection_reason = HANDSHAKE.with(|handshake| handshake.borrow_mut().rejection_reason.take());
        done.map_err(|error| rejection_reason.map_or(error, io::Error::other))
    };
    HANDSHAKE.scope(RefCell::new(handshake), work).await
}

/// Stores the rejection reason for the current handshake, and returns the rustls error that selects the TLS alert.
fn record_rejection(reason: String, alert: CertificateError) -> Error {
    // Tests may call the verifier outside a `HANDSHAKE` scope.
    HANDSHAKE.try_with(|handshake| handshake.borrow_mut().rejection_reason = Some(reason)).ok();
    Error::InvalidCertificate(alert)
}

#[derive(Debug)]
pub struct Verifier {
    purpose: Purpose,
    /// The trusted CAs; `None` accepts every certificate.
    roots: Option<Arc<Roots>>,
    allowed_names: Arc<AllowedNames>,
    schemes: Vec<SignatureScheme>,
    /// The subjects of the trusted CAs, sent so that a client with several certificates can choose.
    ca_subjects: Vec<DistinguishedName>,
}

impl Verifier {
    pub fn new(
        purpose: Purpose,
        roots: Option<Arc<Roots>>,
        allowed_names: Arc<AllowedNames>,
        provider: &CryptoProvider,
    ) -> Verifier {
        let schemes = provider.signature_verification_algorithms.supported_schemes();
        let cas = roots.iter().flat_map(|roots| roots.certificates());
        let ca_subjects = cas.map(|ca| ca.subject.clone().into()).collect();
        Verifier { purpose, roots, allowed_names, schemes, ca_subjects }
    }

    /// Verifies a certificate chain, leaf first, and returns the leaf. `now` is in seconds since the Unix epoch.
    pub fn check(&self, chain: &[&[u8]], name: Option<&str>, now: i64) -> Result<Certificate, Error> {
        let refuse = |error: detcd_go_x509::Error| {
            let alert = match self.purpose {
                Purpose::Client if error.is_unknown_issuer() => CertificateError::UnknownIssuer,
                Purpose::Client if error.is_expired() => CertificateError::Expired,
                _ => CertificateError::BadEncoding,
            };
            record_rejection(error.0, alert)
        };
        let (leaf, is_verified) = match &self.roots {
            Some(roots) => {
                (detcd_go_x509::verify(chain, roots, self.purpose, name, now).map_err(refuse)?, true)
            }
            None => (Certificate::parse(chain.first().unwrap_or(&&[][..])).map_err(refuse)?, false),
        };
        // As in etcd, only a verified certificate can match the allowed names.
        match matches!(*self.allowed_names, AllowedNames::All)
            || is_verified && self.allowed_names.permits(&leaf)
        {
            true => Ok(leaf),
            false => {
                let reason = "client certificate authentication failed".to_string();
                Err(record_rejection(reason, CertificateError::NotValidForName))
            }
        }
    }

    fn check_chain(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let chain: Vec<&[u8]> = [leaf].into_iter().chain(intermediates).map(AsRef::as_ref).collect();
        let name = HANDSHAKE.try_with(|handshake| handshake.borrow().name.clone()).ok().flatten();
        self.check(&chain, name.as_deref(), i64::try_from(now.as_secs()).unwrap_or(i64::MAX)).map(drop)
    }

    fn check_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
        is_tls13: bool,
    ) -> Result<HandshakeSignatureValid, Error> {
        let scheme = match signed.scheme {
            SignatureScheme::RSA_PKCS1_SHA256 if !is_tls13 => Scheme::Rsa(Hash::Sha256),
            SignatureScheme::RSA_PKCS1_SHA384 if !is_tls13 => Scheme::Rsa(Hash::Sha384),
            SignatureScheme::RSA_PKCS1_SHA512 if !is_tls13 => Scheme::Rsa(Hash::Sha512),
            SignatureScheme::RSA_PSS_SHA256 => Scheme::RsaPss(Hash::Sha256),
            SignatureScheme::RSA_PSS_SHA384 => Scheme::RsaPss(Hash::Sha384),
            SignatureScheme::RSA_PSS_SHA512 => Scheme::RsaPss(Hash::Sha512),
            SignatureScheme::ECDSA_NISTP256_SHA256 => Scheme::Ecdsa(Hash::Sha256),
            SignatureScheme::ECDSA_NISTP384_SHA384 => Scheme::Ecdsa(Hash::Sha384),
            SignatureScheme::ECDSA_NISTP521_SHA512 => Scheme::Ecdsa(Hash::Sha512),
            SignatureScheme::ED25519 => Scheme::Ed25519,
            _ => return Err(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme.into()),
        };
        let side = match self.purpose {
            Purpose::Client => "client",
            Purpose::Server => "server",
        };
        let verified = Certificate::parse(certificate).and_then(|certificate| {
            certificate.verify_signature(scheme, &sni::with_original_sni(message), signed.signature())
        });
        verified.map(|()| HandshakeSignatureValid::assertion()).map_err(|error| {
            let reason = format!("tls: invalid signature by the {side} certificate: {error}");
            record_rejection(reason, CertificateError::BadSignature)
        })
    }
}

macro_rules! impl_signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.check_signature(message, certificate, signed, false)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.check_signature(message, certificate, signed, true)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.schemes.clone()
        }
    };
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.ca_subjects
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check_chain(leaf, intermediates, now).map(|()| ClientCertVerified::assertion())
    }

    impl_signature_methods!();
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _usable_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check_chain(leaf, intermediates, now).map(|()| ServerCertVerified::assertion())
    }

    impl_signature_methods!();
}

#[cfg(test)]
mod tests;
