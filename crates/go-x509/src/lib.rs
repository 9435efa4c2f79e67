//! Certificates, read and verified with the rules of Go's `crypto/x509`, because etcd accepts what Go accepts. Errors have
//! Go's texts.
//!
//! `der` → `time`, `name`, `key`, `uri`, `network` → `constraints`, `policy` → `extensions` → `certificate` → `host`,
//! `chain`. The tests compare generated chains with Go.
//!
//! This crate is internal to detcd, and its interface can change.
#![forbid(unsafe_code)]

mod certificate;
mod chain;
mod constraints;
pub mod der;
mod extensions;
mod host;
mod key;
mod mailbox;
mod name;
mod network;
mod pem;
mod policy;
mod quote;
mod revocation;
mod time;
mod uri;

pub use certificate::Certificate;
pub use key::{Hash, Scheme};
pub use pem::{Block, blocks};
pub use revocation::revoked_serials;

use std::fmt;

/// The role of the side that shows a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Client,
    Server,
}

/// Why a certificate is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error(pub String);

impl Error {
    const UNKNOWN_ISSUER: &str = "x509: certificate signed by unknown authority";
    const NOT_NOW: &str = "x509: certificate has expired or is not yet valid";

    pub fn new(text: &str) -> Error {
        Error(text.to_string())
    }

    pub fn is_unknown_issuer(&self) -> bool {
        self.0.contains(Error::UNKNOWN_ISSUER)
    }

    /// Whether the certificate is refused only because of the time.
    pub fn is_expired(&self) -> bool {
        self.0.contains(Error::NOT_NOW) && !self.is_unknown_issuer()
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Error {}

/// The trusted certificates.
#[derive(Clone, Debug, Default)]
pub struct Roots(chain::Pool);

impl Roots {
    /// Reads a file in PEM, whose blocks can have any label. One that is no certificate makes the file invalid, as in etcd.
    pub fn from_pem(text: &[u8]) -> Result<Roots, Error> {
        let mut roots = Roots::default();
        for block in blocks(text) {
            roots.add(Certificate::parse(&block.content)?);
        }
        Ok(roots)
    }

    pub fn add(&mut self, certificate: Certificate) {
        self.0.add(certificate);
    }

    pub fn certificates(&self) -> &[Certificate] {
        self.0.certificates()
    }
}

/// Verifies the chain that a client or server has shown, its own certificate first, and returns that one. `name`: the host
/// that a client has dialled. `now`: seconds since 1970.
pub fn verify(
    shown: &[&[u8]],
    roots: &Roots,
    purpose: Purpose,
    name: Option<&str>,
    now: i64,
) -> Result<Certificate, Error> {
    let (parsed, keys, side) = match purpose {
        Purpose::Client => {
            ("client certificate", "client certificate contains an unsupported public key of type", "client")
        }
        Purpose::Server => (
            "certificate from server",
            "server's certificate contains an unsupported type of public key:",
            "server",
        ),
    };
    let parse = |der: &&[u8]| {
        let failed = |error| Error(format!("tls: failed to parse {parsed}: {error}"));
        let certificate = Certificate::parse(der).map_err(failed)?;
        match certificate.has_long_key() {
            true => Err(Error(format!(
                "tls: {side} sent certificate containing RSA key larger than {} bits",
                key::RSA_BITS_MAX
            ))),
            false => Ok(certificate),
        }
    };
    let mut shown = shown.iter().map(parse).collect::<Result<Vec<_>, _>>()?.into_iter();
    let leaf = shown.next().ok_or_else(|| Error(format!("tls: {side} didn't provide a certificate")))?;
    let mut others = chain::Pool::default();
    shown.for_each(|certificate| others.add(certificate));
    chain::verify(&leaf, &others, roots, purpose, name, now)
        .map_err(|error| Error(format!("tls: failed to verify certificate: {error}")))?;
    match &leaf.public_key {
        Some(key) if key.can_sign() => Ok(leaf),
        key => {
            let kind = match key {
                None => "<nil>",
                Some(key::PublicKey::P224) => "*ecdsa.PublicKey on P-224",
                Some(key) => key.go_type(),
            };
            Err(Error(format!("tls: {keys} {kind}")))
        }
    }
}
