use super::*;
use crate::transport::tls::{ciphers::Suites, go_text};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    date_time_ymd,
};

/// The verification time of these tests: 2027-01-15, in seconds since the Unix epoch.
const NOW: i64 = 1_800_000_000;

const UNKNOWN: &str = "x509: certificate signed by unknown authority";
const OTHER_USE: &str = "x509: certificate specifies an incompatible key usage";

/// A certificate with its key.
struct Own {
    params: CertificateParams,
    key: KeyPair,
    der: CertificateDer<'static>,
}

/// Issues a certificate that is valid from 2020 to 2040. It is self-signed if `issuer` is `None`.
fn issue(name: &str, issuer: Option<&Own>, change: impl FnOnce(&mut CertificateParams)) -> Own {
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
    Own { params, key, der }
}

fn authority(params: &mut CertificateParams) {
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
}

fn only(purpose: ExtendedKeyUsagePurpose) -> impl FnOnce(&mut CertificateParams) {
    move |params| params.extended_key_usages = vec![purpose]
}

fn verifier(purpose: Purpose, trusted: &[&CertificateDer<'static>], allowed: Allowed) -> Verifier {
    let mut roots = Roots::default();
    trusted.iter().for_each(|der| roots.add(Certificate::parse(der).unwrap()));
    Verifier::new(purpose, Some(Arc::new(roots)), Arc::new(allowed), &Suites::default().provider())
}

/// The reason why `verifier` rejects `chain`; empty if it accepts the chain.
async fn refusal(verifier: &Verifier, shown: &[&Own]) -> String {
    let shown: Vec<&[u8]> = shown.iter().map(|own| &*own.der).collect();
    let checked = async { verifier.check(&shown, None, NOW).map_err(io::Error::other) };
    handshake(None, checked).await.map_or_else(|error| go_text(&error), |_| String::new())
}

/// Presents `chain` to a server and to a client, and asserts each side's error. An empty error means acceptance.
async fn check(trusted: &[&CertificateDer<'static>], shown: &[&Own], to_server: &str, to_client: &str) {
    for (purpose, expected) in [(Purpose::Client, to_server), (Purpose::Server, to_client)] {
        let found = refusal(&verifier(purpose, trusted, Allowed::All), shown).await;
        assert_eq!(found.is_empty(), expected.is_empty(), "{purpose:?}: {found}");
        assert!(found.contains(expected), "{purpose:?}: {found}");
    }
}

#[tokio::test]
async fn an_expired_authority_vouches_for_no_certificate() {
    let valid = issue("ca", None, authority);
    let expired = issue("old", None, |params| {
        authority(params);
        params.not_after = date_time_ymd(2021, 1, 1);
    });
    let error = "x509: certificate has expired or is not yet valid: current time 2027-01-15T08:00:00Z is after \
                 2021-01-01T00:00:00Z";
    check(&[&valid.der, &expired.der], &[&issue("a", Some(&expired), |_| {})], error, error).await;
    check(&[&valid.der, &expired.der], &[&issue("a", Some(&valid), |_| {})], "", "").await;
    // A CA that is renewed with the same key still validates the certificates that it issued.
    let mut renewed = expired.params.clone();
    renewed.not_after = date_time_ymd(2040, 1, 1);
    let renewed = renewed.self_signed(&expired.key).unwrap();
    check(&[&expired.der, renewed.der()], &[&issue("a", Some(&expired), |_| {})], "", "").await;
}

#[tokio::test]
async fn an_authority_for_servers_vouches_for_no_client() {
    let ca = issue("ca", None, |params| {
        authority(params);
        only(ExtendedKeyUsagePurpose::ServerAuth)(params);
    });
    check(&[&ca.der], &[&issue("a", Some(&ca), |_| {})], OTHER_USE, "").await;
}

#[tokio::test]
async fn a_trusted_certificate_that_is_no_authority_vouches_for_itself_only() {
    let (ca, trusted) = (issue("ca", None, authority), issue("alice", None, |_| {}));
    check(&[&ca.der, &trusted.der], &[&trusted], "", "").await;
    check(&[&ca.der, &trusted.der], &[&issue("root", Some(&trusted), |_| {})], UNKNOWN, UNKNOWN).await;
    check(&[&trusted.der], &[&issue("root", Some(&trusted), authority)], UNKNOWN, UNKNOWN).await;
    let elsewhere = issue("elsewhere", None, authority);
    let trusted = issue("alice", Some(&elsewhere), |_| {});
    check(&[&ca.der, &trusted.der], &[&trusted], "", "").await;
    check(&[&ca.der, &trusted.der], &[&issue("bob", Some(&elsewhere), |_| {})], UNKNOWN, UNKNOWN).await;
}

#[tokio::test]
async fn an_intermediate_issues_every_kind_of_certificate() {
    let ca = issue("ca", None, authority);
    let office = issue("office", Some(&ca), authority);
    for leaf in [
        issue("a", Some(&office), only(ExtendedKeyUsagePurpose::Any)),
        issue("b", Some(&office), authority),
        issue("c", Some(&office), |params| params.not_before = date_time_ymd(1, 1, 1)),
    ] {
        check(&[&ca.der], &[&leaf, &office], "", "").await;
        check(&[&ca.der], &[&leaf], UNKNOWN, UNKNOWN).await;
    }
}

#[tokio::test]
async fn allowed_names_need_a_verified_certificate() {
    let ca = issue("ca", None, authority);
    let shown = issue("m1", Some(&ca), |_| {});
    let names = |names: &[&str]| names.iter().map(ToString::to_string).collect();
    for purpose in [Purpose::Client, Purpose::Server] {
        for (allowed, is_allowed) in [
            (Allowed::CommonNames(names(&["m0", "m1"])), true),
            (Allowed::CommonNames(names(&["m0", "localhost"])), false),
            (Allowed::Hostnames(names(&["m1", "Localhost"])), true),
            (Allowed::Hostnames(names(&["m1"])), false),
        ] {
            let mut verifier = verifier(purpose, &[&ca.der], allowed);
            let expected = if is_allowed { "" } else { "client certificate authentication failed" };
            assert_eq!(refusal(&verifier, &[&shown]).await, expected, "{:?}", verifier.allowed);
            // Without trusted CAs, as with `--peer-auto-tls`, no name is allowed.
            verifier.roots = None;
            assert_eq!(refusal(&verifier, &[&shown]).await, "client certificate authentication failed");
        }
    }
}
