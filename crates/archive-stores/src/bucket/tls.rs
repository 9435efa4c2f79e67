//! Verifies a store's certificate. Go's rules supplement rustls's, which refuse a self-signed certificate with `CA:TRUE`.
use super::settings::{Settings, read_file};
use detcd_go_x509::{Certificate, Purpose, Roots};
use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{self, WebPkiSupportedAlgorithms, aws_lc_rs::default_provider},
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject as _},
    server::ParsedCertificate,
};
use std::{path::Path, sync::Arc};

#[derive(Debug)]
pub struct Verifier {
    roots: RootCertStore,
    go_roots: Roots,
    algorithms: WebPkiSupportedAlgorithms,
}

fn parse_pem(text: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let certificates = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    certificates
        .ok()
        .filter(|all| !all.is_empty())
        .ok_or_else(|| "it has no certificate in PEM format".to_owned())
}

impl Verifier {
    pub fn new(settings: &Settings, cacert: Option<&Path>) -> Result<Verifier, String> {
        let variable = |suffix| settings.variables.iter().find(|(name, _)| name.ends_with(suffix));
        let mut cas = rustls_native_certs::load_native_certs().certs;
        if cas.is_empty() {
            // The container image has no trust store.
            cas = webpki_root_certs::TLS_SERVER_ROOT_CERTS.to_vec();
        }
        if variable("_DISABLE_SYSTEM_CERTIFICATES").is_some_and(|(name, _)| settings.is_enabled(name)) {
            cas.clear();
        }
        let bundle = settings.get("AWS_CA_BUNDLE").map(Path::new);
        for (setting, path) in [("--archive-cacert (etcdutl: --cacert)", cacert), ("AWS_CA_BUNDLE", bundle)] {
            let Some(path) = path else { continue };
            let read = read_file(path).and_then(|text| parse_pem(&text));
            cas.extend(read.map_err(|why| format!("{setting} {}: {why}", path.display()))?);
        }
        if let Some((name, text)) = variable("_PROXY_CA_CERTIFICATE") {
            cas.extend(parse_pem(text).map_err(|why| format!("{name}: {why}"))?);
        }
        let (mut roots, mut go_roots) = (RootCertStore::empty(), Roots::default());
        cas.iter().filter_map(|der| Certificate::parse(der).ok()).for_each(|ca| go_roots.add(ca));
        roots.add_parsable_certificates(cas);
        Ok(Verifier { roots, go_roots, algorithms: default_provider().signature_verification_algorithms })
    }

    pub fn client_config(self: Arc<Self>, protocols: &[&str]) -> Result<ClientConfig, Error> {
        let mut config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(self)
            .with_no_client_auth();
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
        Ok(config)
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let by_rustls = ParsedCertificate::try_from(leaf).and_then(|leaf| {
            verify_server_cert_signed_by_trust_anchor(
                &leaf,
                &self.roots,
                intermediates,
                now,
                self.algorithms.all,
            )?;
            verify_server_name(&leaf, name)
        });
        if by_rustls.is_err() {
            let chain: Vec<&[u8]> = [leaf].into_iter().chain(intermediates).map(AsRef::as_ref).collect();
            let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
            detcd_go_x509::verify(&chain, &self.go_roots, Purpose::Server, Some(&name.to_str()), now)
                .map_err(|error| Error::General(error.0))?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cloud;

    #[test]
    fn a_self_signed_certificate_needs_trust_and_the_right_name() {
        let [trusted, other] = [(); 2].map(|()| {
            let mut params = rcgen::CertificateParams::new(["store".to_owned()]).unwrap();
            params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap()
        });
        let path = std::env::temp_dir().join(format!("detcd-store-ca-{}", std::process::id()));
        std::fs::write(&path, trusted.pem()).unwrap();
        let settings = Settings::new(Cloud::S3, [("AWS_CA_BUNDLE".into(), path.clone().into())].into_iter());
        let verifier = Verifier::new(&settings.unwrap(), None).unwrap();
        std::fs::remove_file(path).unwrap();
        for (certificate, name, is_valid) in
            [(&trusted, "store", true), (&trusted, "x", false), (&other, "store", false)]
        {
            let verdict = verifier.verify_server_cert(
                certificate.der(),
                &[],
                &name.try_into().unwrap(),
                &[],
                UnixTime::now(),
            );
            assert_eq!(verdict.is_ok(), is_valid, "{verdict:?}");
        }
    }
}
