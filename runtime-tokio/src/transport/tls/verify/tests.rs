use super::*;
use crate::transport::tls::{ciphers::CipherSuites, go_error_message};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    date_time_ymd,
};

/// The verification time of these tests: 2027-01-15, in seconds since the Unix epoch.
const NOW: i64 = 1_800_000_000;

const UNKNOWN_CA_ERROR: &str = "x509: certificate signed by unknown authority";
const KEY_USAGE_ERROR: &str = "x509: certificate specifies an incompatible key usage";

/// A certificate with its key.
struct CertWithKey {
    params: CertificateParams,
    key: KeyPair,
    der: CertificateDer<'static>,
}

/// Issues a certificate that is valid from 2020 to 2040. It is self-signed if `issuer` is `None`.
fn issue(
    name: &str,
    issuer: Option<&CertWithKey>,
    change: impl FnOnce(&mut CertificateParams),
) -> CertWithKey {
    let mut params = CertificateParams::new(vec!["localhost".to_string()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    (params.not_before, params.not_after) = (date_time_ymd(2020, 1, 1), date_time_ymd(2040, 1, 1));
    change(&mut params);
    let key = KeyPair::generate().unwrap();
    let issued = match issuer {
        None => params.self_signed(&key),
        Some(issuer) => params.signed_by(&key, &Issuer::from_params(&issuer.params, &issuer.key)),
    };
    let der = issued.unwrap().der().clone();
    CertWithKey { params, key, der }
}

fn mark_as_ca(params: &mut CertificateParams) {
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
}

fn restrict_usage(purpose: ExtendedKeyUsagePurpose) -> impl FnOnce(&mut CertificateParams) {
    move |params| params.extended_key_usages = vec![purpose]
}

fn verifier(purpose: Purpose, trusted: &[&CertificateDer<'static>], allowed: AllowedNames) -> Verifier {
    let mut roots = Roots::default();
    trusted.iter().for_each(|der| roots.add(Certificate::parse(der).unwrap()));
    Verifier::new(purpose, Some(Arc::new(roots)), Arc::new(allowed), &CipherSuites::default().provider())
}

/// The reason why `verifier` rejects `chain`; empty if it accepts the chain.
async fn rejection_reason(verifier: &Verifier, chain: &[&CertWithKey]) -> String {
    let chain: Vec<&[u8]> = chain.iter().map(|cert| &*cert.der).collect();
    let checked = async { verifier.check(&chain, None, NOW).map_err(io::Error::other) };
    handshake(None, checked).await.map_or_else(|error| go_error_message(&error), |_| String::new())
}

/// Presents `chain` to a server and to a client, and asserts each side's error. An empty error means acceptance.
async fn assert_verification(
    trusted: &[&CertificateDer<'static>],
    chain: &[&CertWithKey],
    server_error: &str,
    client_error: &str,
) {
    for (purpose, expected) in [(Purpose::Client, server_error), (Purpose::Server, client_error)] {
        let found = rejection_reason(&verifier(purpose, trusted, AllowedNames::All), chain).await;
        assert_eq!(found.is_empty(), expected.is_empty(), "{purpose:?}: {found}");
        assert!(found.contains(expected), "{purpose:?}: {found}");
    }
}

#[tokio::test]
async fn certificates_from_an_expired_ca_are_rejected() {
    let valid = issue("ca", None, mark_as_ca);
    let expired = issue("old", None, |params| {
        mark_as_ca(params);
        params.not_after = date_time_ymd(2021, 1, 1);
    });
    let error = "x509: certificate has expired or is not yet valid: current time 2027-01-15T08:00:00Z is after \
                 2021-01-01T00:00:00Z";
    assert_verification(&[&valid.der, &expired.der], &[&issue("a", Some(&expired), |_| {})], error, error)
        .await;
    assert_verification(&[&valid.der, &expired.der], &[&issue("a", Some(&valid), |_| {})], "", "").await;
    // A CA that is renewed with the same key still validates the certificates that it issued.
    let mut renewed = expired.params.clone();
    renewed.not_after = date_time_ymd(2040, 1, 1);
    let renewed = renewed.self_signed(&expired.key).unwrap();
    assert_verification(&[&expired.der, renewed.der()], &[&issue("a", Some(&expired), |_| {})], "", "").await;
}

#[tokio::test]
async fn a_server_only_ca_cannot_issue_client_certificates() {
    let ca = issue("ca", None, |params| {
        mark_as_ca(params);
        restrict_usage(ExtendedKeyUsagePurpose::ServerAuth)(params);
    });
    assert_verification(&[&ca.der], &[&issue("a", Some(&ca), |_| {})], KEY_USAGE_ERROR, "").await;
}

#[tokio::test]
async fn a_trusted_non_ca_certificate_validates_only_itself() {
    let (ca, trusted) = (issue("ca", None, mark_as_ca), issue("alice", None, |_| {}));
    assert_verification(&[&ca.der, &trusted.der], &[&trusted], "", "").await;
    assert_verification(
        &[&ca.der, &trusted.der],
        &[&issue("root", Some(&trusted), |_| {})],
        UNKNOWN_CA_ERROR,
        UNKNOWN_CA_ERROR,
    )
    .await;
    assert_verification(
        &[&trusted.der],
        &[&issue("root", Some(&trusted), mark_as_ca)],
        UNKNOWN_CA_ERROR,
        UNKNOWN_CA_ERROR,
    )
    .await;
    let untrusted_ca = issue("elsewhere", None, mark_as_ca);
    let trusted = issue("alice", Some(&untrusted_ca), |_| {});
    assert_verification(&[&ca.der, &trusted.der], &[&trusted], "", "").await;
    assert_verification(
        &[&ca.der, &trusted.der],
        &[&issue("bob", Some(&untrusted_ca), |_| {})],
        UNKNOWN_CA_ERROR,
        UNKNOWN_CA_ERROR,
    )
    .await;
}

#[tokio::test]
async fn an_intermediate_issues_every_kind_of_certificate() {
    let ca = issue("ca", None, mark_as_ca);
    let intermediate = issue("office", Some(&ca), mark_as_ca);
    for leaf in [
        issue("a", Some(&intermediate), restrict_usage(ExtendedKeyUsagePurpose::Any)),
        issue("b", Some(&intermediate), mark_as_ca),
        issue("c", Some(&intermediate), |params| params.not_before = date_time_ymd(1, 1, 1)),
    ] {
        assert_verification(&[&ca.der], &[&leaf, &intermediate], "", "").await;
        assert_verification(&[&ca.der], &[&leaf], UNKNOWN_CA_ERROR, UNKNOWN_CA_ERROR).await;
    }
}

#[tokio::test]
async fn allowed_names_need_a_verified_certificate() {
    let ca = issue("ca", None, mark_as_ca);
    let chain = issue("m1", Some(&ca), |_| {});
    let names = |names: &[&str]| names.iter().map(ToString::to_string).collect();
    for purpose in [Purpose::Client, Purpose::Server] {
        for (allowed, is_allowed) in [
            (AllowedNames::CommonNames(names(&["m0", "m1"])), true),
            (AllowedNames::CommonNames(names(&["m0", "localhost"])), false),
            (AllowedNames::Hostnames(names(&["m1", "Localhost"])), true),
            (AllowedNames::Hostnames(names(&["m1"])), false),
        ] {
            let mut verifier = verifier(purpose, &[&ca.der], allowed);
            let expected = if is_allowed { "" } else { "client certificate authentication failed" };
            assert_eq!(
                rejection_reason(&verifier, &[&chain]).await,
                expected,
                "{:?}",
                verifier.allowed_names
            );
            // Without trusted CAs, as with `--peer-auto-tls`, no name is allowed.
            verifier.roots = None;
            assert_eq!(
                rejection_reason(&verifier, &[&chain]).await,
                "client certificate authentication failed"
            );
        }
    }
}
