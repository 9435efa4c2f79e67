//! Reads certificates, keys and CRLs. Error messages match Go's where Go has an equivalent.
use detcd_go_x509::{Certificate, Roots, blocks, revoked_serials};
use rustls::{
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer},
    sign::SigningKey,
};
use std::{collections::BTreeSet, fs, sync::Arc};

/// The UTF-8 BOM, which Windows editors put at the start of a file.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

fn read(file: &str) -> Result<Vec<u8>, String> {
    let content = fs::read(file)
        .map_err(|error| format!("open {file}: {}", crate::transport::socket::go_error_message(&error)))?;
    Ok(content.strip_prefix(BYTE_ORDER_MARK).map(<[u8]>::to_vec).unwrap_or(content))
}

/// Reads a PEM certificate chain. Fails if the file has no certificate.
pub fn cert_chain(file: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let cert_chain: Vec<_> = blocks(&read(file)?)
        .into_iter()
        .filter(|block| block.label == "CERTIFICATE")
        .map(|block| CertificateDer::from(block.content))
        .collect();
    match cert_chain.is_empty() {
        true => Err(format!("tls: failed to find any PEM data in certificate input: {file}")),
        false => Ok(cert_chain),
    }
}

/// Reads a CA bundle. Fails if the file has no certificate.
pub fn read_ca_bundle(file: &str) -> Result<Roots, String> {
    let roots = Roots::from_pem(&read(file)?).map_err(|error| format!("{file}: {error}"))?;
    match roots.certificates().is_empty() {
        true => Err(format!("tls: failed to find any PEM data in certificate input: {file}")),
        false => Ok(roots),
    }
}

/// Loads the trusted CAs of the operating system, or of `SSL_CERT_FILE` and `SSL_CERT_DIR`.
pub fn load_system_cas() -> Result<Arc<Roots>, String> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = Roots::default();
    found.certs.iter().filter_map(|der| Certificate::parse(der).ok()).for_each(|ca| roots.add(ca));
    match found.errors.first() {
        Some(error) if roots.certificates().is_empty() => {
            Err(format!("x509: failed to load system roots: {error}"))
        }
        _ => Ok(Arc::new(roots)),
    }
}

/// Reads a private key. Tries PKCS #8, PKCS #1 and SEC1, because the PEM label does not reliably give the format.
pub fn read_private_key(provider: &CryptoProvider, file: &str) -> Result<Arc<dyn SigningKey>, String> {
    let content = read(file)?;
    let is_key = |label: &str| label == "PRIVATE KEY" || label.ends_with(" PRIVATE KEY");
    let found = blocks(&content).into_iter().find(|block| is_key(&block.label)).map(|block| block.content);
    let forms = |der: Vec<u8>| {
        let (pkcs1, sec1) = (PrivatePkcs1KeyDer::from(der.clone()), PrivateSec1KeyDer::from(der.clone()));
        [PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(der)), pkcs1.into(), sec1.into()]
    };
    let key = found.and_then(|der| {
        forms(der).into_iter().find_map(|form| provider.key_provider.load_private_key(form).ok())
    });
    key.ok_or_else(|| {
        let text = String::from_utf8_lossy(&content);
        let reason = if text.contains("ENCRYPTED") {
            "failed to parse private key: it is encrypted, and needs to be stored without a password"
        } else if text.contains("-----BEGIN ") {
            "failed to parse private key"
        } else {
            "failed to find any PEM data in key input"
        };
        format!("tls: {reason}: {file}")
    })
}

/// Reads the serial numbers from a CRL in DER or PEM. Like etcd, does not verify the CRL's signature: the operator
/// supplies the file.
pub fn read_revoked_serials(file: &str) -> Result<BTreeSet<Vec<u8>>, String> {
    let content = read(file)?;
    let lists: Vec<_> = blocks(&content).into_iter().map(|block| block.content).collect();
    let lists = if lists.is_empty() { vec![content] } else { lists };
    let mut serials = BTreeSet::new();
    for list in lists {
        let found = revoked_serials(&list);
        serials.extend(found.map_err(|error| format!("{file}: invalid revocation list: {error}"))?);
    }
    Ok(serials)
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_test_cluster::TempDir;
    use rustls::crypto::aws_lc_rs;

    #[test]
    fn an_encrypted_key_has_a_clear_error() {
        let dir = TempDir::new("key");
        let file = dir.path().join("tls.key");
        let pem = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nMAA=\n-----END ENCRYPTED PRIVATE KEY-----\n";
        fs::write(&file, pem).unwrap();
        let error =
            read_private_key(&aws_lc_rs::default_provider(), &file.display().to_string()).unwrap_err();
        assert!(error.contains("it is encrypted"), "{error}");
    }
}
