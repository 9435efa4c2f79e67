use super::*;
use crate::transport::socket::Stream;
use detcd_test_cluster::TempDir;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber,
    date_time_ymd,
};
use std::{
    fs,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::Path,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};

type TestCa = CertifiedIssuer<'static, KeyPair>;

fn test_ca(name: &str) -> TestCa {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// The parameters of a certificate for 127.0.0.1, after applying `change`.
fn params(common_name: &str, change: impl FnOnce(&mut CertificateParams)) -> CertificateParams {
    let mut params = CertificateParams::new(vec!["127.0.0.1".to_string()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    change(&mut params);
    params
}

struct CertDir(TempDir);

impl CertDir {
    fn new() -> CertDir {
        CertDir(TempDir::new("tls"))
    }

    fn file(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// Writes `NAME.crt` and `NAME.key`.
    fn issue(&self, name: &str, issuer: &TestCa, change: impl FnOnce(&mut CertificateParams)) {
        let key = KeyPair::generate().unwrap();
        let certificate = params(name, change).signed_by(&key, issuer).unwrap();
        fs::write(self.file(&format!("{name}.key")), key.serialize_pem()).unwrap();
        fs::write(self.file(&format!("{name}.crt")), certificate.pem()).unwrap();
    }

    fn write_ca_bundle(&self, file: &str, cas: &[&TestCa]) {
        let bundle: String = cas.iter().map(|test_ca| test_ca.pem()).collect();
        fs::write(self.file(file), bundle).unwrap();
    }

    /// Settings for a server that presents `server.crt` and requires client certificates signed by `ca.crt`.
    fn settings(&self) -> Settings {
        Settings {
            cert_file: self.file("server.crt"),
            key_file: self.file("server.key"),
            trusted_ca_file: self.file("ca.crt"),
            client_cert_auth: true,
            ..Settings::default()
        }
    }

    fn client(&self, name: &str) -> Client {
        let (cert, key) = match name {
            "" => (String::new(), String::new()),
            name => (self.file(&format!("{name}.crt")), self.file(&format!("{name}.key"))),
        };
        let files = ClientFiles { cert, key, cacert: self.file("ca.crt"), skip_verify: false };
        Client::open(&files).unwrap()
    }
}

async fn tcp_pair() -> (Stream, Stream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap());
    let (client, accepted) = tokio::join!(client, listener.accept());
    (Stream::Tcp(accepted.unwrap().0), Stream::Tcp(client.unwrap()))
}

/// Performs a handshake. Returns the server's and the client's streams, or the client's error.
async fn connect(server: &Arc<Tls>, client: &Client) -> Result<(Stream, Stream), String> {
    let (accepted, raw) = tcp_pair().await;
    let security = Security::Tls(server.clone());
    let (accepted, connected) =
        tokio::join!(security.secure(accepted), client.connect("127.0.0.1:1", &["h2", "http/1.1"], raw));
    let mut connected = connected.map_err(|error| go_error_message(&error))?;
    match accepted {
        Some(accepted) => Ok((accepted, connected)),
        // In TLS 1.3 the client's handshake ends before the server has verified the client.
        None => match connected.read_u8().await {
            Ok(_) => Err("an answer".to_string()),
            Err(error) => Err(go_error_message(&error)),
        },
    }
}

async fn assert_ping_arrives((server, client): &mut (Stream, Stream)) {
    client.write_all(b"ping").await.unwrap();
    client.flush().await.unwrap();
    let mut read = [0; 4];
    server.read_exact(&mut read).await.unwrap();
    assert_eq!(&read, b"ping");
}

#[tokio::test]
async fn only_valid_client_certificates_are_accepted() {
    let certs = CertDir::new();
    let (ca, other) = (test_ca("ca"), test_ca("other"));
    certs.write_ca_bundle("ca.crt", &[&ca]);
    certs.issue("server", &ca, |_| {});
    certs.issue("good", &ca, |_| {});
    certs.issue("foreign", &other, |_| {});
    certs.issue("expired", &ca, |params| params.not_after = date_time_ymd(2020, 1, 1));
    certs.issue("early", &ca, |params| params.not_before = date_time_ymd(2999, 1, 1));
    certs.issue("of-a-server", &ca, |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    });
    // Go and OpenSSL accept a CA certificate as a client certificate.
    certs.issue("authority", &ca, |params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained));
    certs.issue("foreign-authority", &other, |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    });
    certs.issue("expired-authority", &ca, |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = date_time_ymd(2020, 1, 1);
    });
    let server = Tls::open(CLIENT, certs.settings()).unwrap();
    for (name, error) in [
        ("good", None),
        ("authority", None),
        ("", Some("certificate required")),
        ("foreign", Some("unknown certificate authority")),
        ("expired", Some("expired certificate")),
        ("early", Some("expired certificate")),
        ("of-a-server", Some("bad certificate")),
        ("foreign-authority", Some("unknown certificate authority")),
        ("expired-authority", Some("expired certificate")),
    ] {
        let connected = connect(&server, &certs.client(name)).await;
        match (connected, error) {
            (Ok((server, _)), None) => assert_eq!(server.common_name().as_deref(), Some(name)),
            (Err(found), Some(error)) => assert_eq!(found, format!("remote error: tls: {error}"), "{name}"),
            (connected, _) => panic!("{name}: {:?}", connected.map(|_| ())),
        }
    }
}

#[tokio::test]
async fn a_server_must_have_the_name_that_the_client_dials() {
    let certs = CertDir::new();
    let ca = test_ca("ca");
    certs.write_ca_bundle("ca.crt", &[&ca]);
    certs.issue("good", &ca, |_| {});
    certs.issue("server", &ca, |params| {
        params.subject_alt_names = vec![rcgen::SanType::DnsName("etcd".try_into().unwrap())];
    });
    let server = Tls::open(CLIENT, certs.settings()).unwrap();
    let error = connect(&server, &certs.client("good")).await.map(|_| ()).unwrap_err();
    let expected = "tls: failed to verify certificate: x509: cannot validate certificate for 127.0.0.1 because it \
                    doesn't contain any IP SANs";
    assert_eq!(error, expected);
    let insecure_client = Client::open(&ClientFiles {
        cert: certs.file("good.crt"),
        key: certs.file("good.key"),
        skip_verify: true,
        ..ClientFiles::default()
    });
    assert!(connect(&server, &insecure_client.unwrap()).await.is_ok());
}

#[tokio::test]
async fn allowed_names_restrict_certificates_from_a_trusted_ca() {
    let certs = CertDir::new();
    let ca = test_ca("ca");
    certs.write_ca_bundle("ca.crt", &[&ca]);
    certs.issue("server", &ca, |_| {});
    certs.issue("m1", &ca, |_| {});
    for (allowed_cns, allowed_hostnames, is_allowed) in [
        (vec!["m0", "m1"], vec![], true),
        (vec!["m0"], vec![], false),
        (vec![], vec!["127.0.0.1"], true),
        (vec![], vec!["etcd.example"], false),
    ] {
        let text = |names: &[&str]| names.iter().map(ToString::to_string).collect();
        let settings = Settings {
            allowed_cns: text(&allowed_cns),
            allowed_hostnames: text(&allowed_hostnames),
            ..certs.settings()
        };
        let connected = connect(&Tls::open(PEER, settings).unwrap(), &certs.client("m1")).await;
        let expected =
            if is_allowed { Ok(()) } else { Err("remote error: tls: bad certificate".to_string()) };
        assert_eq!(connected.map(|_| ()), expected, "{allowed_cns:?} {allowed_hostnames:?}");
    }
    let both = Settings {
        allowed_cns: vec!["a".to_string()],
        allowed_hostnames: vec!["b".to_string()],
        ..certs.settings()
    };
    assert!(Tls::open(PEER, both).map(|_| ()).unwrap_err().contains("mutually exclusive"));
}

#[tokio::test]
async fn allowed_names_apply_to_outgoing_peer_connections() {
    let certs = CertDir::new();
    let ca = test_ca("ca");
    certs.write_ca_bundle("ca.crt", &[&ca]);
    certs.issue("server", &ca, |_| {});
    certs.issue("m1", &ca, |_| {});
    let listening = Tls::open(PEER, certs.settings()).unwrap();
    for (allowed, is_allowed) in [("server", true), ("m1", false)] {
        let allowed_cns = vec![allowed.to_string()];
        let settings = Settings {
            cert_file: certs.file("m1.crt"),
            key_file: certs.file("m1.key"),
            allowed_cns,
            ..certs.settings()
        };
        let dialling = Tls::open(PEER, settings).unwrap().client().unwrap();
        let connected = connect(&listening, &dialling).await.map(|_| ());
        let refused = Err("client certificate authentication failed".to_string());
        assert_eq!(connected, if is_allowed { Ok(()) } else { refused }, "{allowed}");
    }
}

#[tokio::test]
async fn a_peers_address_must_be_in_its_certificate() {
    let certs = CertDir::new();
    let ca = test_ca("ca");
    certs.write_ca_bundle("ca.crt", &[&ca]);
    certs.issue("server", &ca, |_| {});
    let address = |text: &str| rcgen::SanType::IpAddress(text.parse().unwrap());
    certs.issue("here", &ca, |_| {});
    certs.issue("elsewhere", &ca, |params| params.subject_alt_names = vec![address("192.0.2.1")]);
    certs.issue("anywhere", &ca, |params| params.subject_alt_names = Vec::new());
    let settings = Settings { checks_client_address: true, ..certs.settings() };
    let server = Tls::open(PEER, settings).unwrap();
    for (name, is_accepted) in [("here", true), ("elsewhere", false), ("anywhere", true)] {
        assert_eq!(connect(&server, &certs.client(name)).await.is_ok(), is_accepted, "{name}");
    }
}

fn build_crl(serials: &[u64], issuer: &TestCa) -> rcgen::CertificateRevocationList {
    let revoked = serials.iter().map(|serial| RevokedCertParams {
        serial_number: SerialNumber::from(*serial),
        revocation_time: date_time_ymd(2026, 1, 1),
        reason_code: None,
        invalidity_date: None,
    });
    CertificateRevocationListParams {
        this_update: date_time_ymd(2026, 1, 1),
        next_update: date_time_ymd(2999, 1, 1),
        crl_number: SerialNumber::from(1),
        issuing_distribution_point: None,
        revoked_certs: revoked.collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    }
    .signed_by(issuer)
    .unwrap()
}

#[tokio::test]
async fn a_revoked_certificate_is_refused_though_its_session_could_resume() {
    let certs = CertDir::new();
    let ca = test_ca("ca");
    certs.write_ca_bundle("ca.crt", &[&ca]);
    certs.issue("server", &ca, |_| {});
    certs.issue("good", &ca, |params| params.serial_number = Some(SerialNumber::from(7)));
    fs::write(certs.file("crl"), build_crl(&[8], &ca).der()).unwrap();
    let settings = Settings { crl_file: certs.file("crl"), ..certs.settings() };
    let server = Tls::open(CLIENT, settings).unwrap();
    let client = certs.client("good");
    for _ in 0..2 {
        assert_ping_arrives(&mut connect(&server, &client).await.unwrap()).await;
    }
    // DER and PEM are both accepted.
    fs::write(certs.file("crl"), build_crl(&[8, 7], &ca).pem().unwrap()).unwrap();
    Reload::reload(&*server, false);
    assert!(connect(&server, &client).await.is_err());
}

#[tokio::test]
async fn changed_files_are_used_for_new_connections() {
    let certs = CertDir::new();
    let (old, new) = (test_ca("old"), test_ca("new"));
    // Kubernetes updates a secret by swapping a symlinked parent directory.
    let versions = ["v1", "v2"].map(|name| certs.0.path().join(name));
    for (dir, ca) in versions.iter().zip([&old, &new]) {
        fs::create_dir(dir).unwrap();
        certs.write_ca_bundle("ca.crt", &[ca]);
        certs.issue("server", ca, |_| {});
        for name in ["ca.crt", "server.crt", "server.key"] {
            fs::rename(certs.file(name), dir.join(name)).unwrap();
        }
    }
    certs.issue("of-old", &old, |_| {});
    certs.issue("of-new", &new, |_| {});
    certs.write_ca_bundle("ca.crt", &[&old, &new]);
    let point_to = |target: &Path| {
        let (link, fresh) = (certs.0.path().join("current"), certs.0.path().join("fresh"));
        symlink(target, &fresh).unwrap();
        fs::rename(fresh, link).unwrap();
    };
    point_to(&versions[0]);
    let settings = Settings {
        cert_file: certs.file("current/server.crt"),
        key_file: certs.file("current/server.key"),
        trusted_ca_file: certs.file("current/ca.crt"),
        ..certs.settings()
    };
    let server = Tls::open(CLIENT, settings).unwrap();
    let mut open = connect(&server, &certs.client("of-old")).await.unwrap();
    assert!(connect(&server, &certs.client("of-new")).await.is_err());

    point_to(&versions[1]);
    Reload::reload(&*server, false);
    assert_ping_arrives(&mut open).await;
    assert!(connect(&server, &certs.client("of-old")).await.is_err());
    connect(&server, &certs.client("of-new")).await.unwrap();

    // An invalid certificate file leaves the previous configuration in use.
    fs::write(certs.file("current/server.crt"), "broken").unwrap();
    for is_forced in [false, false, true] {
        Reload::reload(&*server, is_forced);
        connect(&server, &certs.client("of-new")).await.unwrap();
    }
}

#[tokio::test]
async fn plaintext_is_accepted_only_where_tls_is_optional() {
    let certs = CertDir::new();
    let ca = test_ca("ca");
    certs.write_ca_bundle("ca.crt", &[&ca]);
    certs.issue("server", &ca, |_| {});
    let server = Tls::open(CLIENT, certs.settings()).unwrap();
    for (security, is_accepted) in
        [(Security::Tls(server.clone()), false), (Security::PlainOrTls(server.clone()), true)]
    {
        let (accepted, mut plain) = tcp_pair().await;
        plain.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        assert_eq!(security.secure(accepted).await.is_some(), is_accepted);
    }
}

#[test]
fn errors_name_the_invalid_file() {
    let certs = CertDir::new();
    let ca = test_ca("ca");
    certs.write_ca_bundle("ca.crt", &[&ca]);
    certs.issue("server", &ca, |_| {});
    certs.issue("other", &ca, |_| {});
    fs::write(certs.file("empty"), "").unwrap();
    let open_error = |change: &dyn Fn(&mut Settings)| {
        let mut settings = certs.settings();
        change(&mut settings);
        Tls::open(CLIENT, settings).map(|_| ()).unwrap_err()
    };
    let missing = certs.file("none");
    assert_eq!(
        open_error(&|settings| settings.cert_file = missing.clone()),
        format!("open {missing}: no such file or directory")
    );
    assert_eq!(
        open_error(&|settings| settings.key_file = certs.file("other.key")),
        "tls: private key does not match public key"
    );
    let empty = certs.file("empty");
    assert!(open_error(&|settings| settings.trusted_ca_file = empty.clone()).contains(&empty));
    assert!(open_error(&|settings| settings.crl_file = empty.clone()).contains(&empty));
    assert!(open_error(&|settings| settings.key_file.clear()).contains("must both be present"));
    // Windows editors add a byte order mark and CRLF line endings.
    let text = fs::read_to_string(certs.file("server.crt")).unwrap().replace('\n', "\r\n");
    fs::write(certs.file("server.crt"), format!("\u{feff}{text}")).unwrap();
    assert!(Tls::open(CLIENT, certs.settings()).is_ok());
}

#[tokio::test]
async fn a_generated_certificate_is_kept_and_can_be_trusted() {
    let certs = CertDir::new();
    let dir = certs.0.path().join("fixtures/client");
    let hosts = ["127.0.0.1".to_string(), "localhost".to_string()];
    let files = ensure_self_signed(&dir, &hosts, 1).unwrap();
    for made in [dir.as_path(), dir.parent().unwrap()] {
        assert_eq!(fs::metadata(made).unwrap().permissions().mode() & 0o777, 0o700);
    }
    let before = fs::read(&files.cert).unwrap();
    assert_eq!(ensure_self_signed(&dir, &hosts, 1).unwrap(), files);
    assert_eq!(fs::read(&files.cert).unwrap(), before);
    let text = |path: &Path| path.display().to_string();
    let settings =
        Settings { cert_file: text(&files.cert), key_file: text(&files.key), ..Settings::default() };
    let server = Tls::open(CLIENT, settings).unwrap();
    let client = Client::open(&ClientFiles { cacert: text(&files.cert), ..ClientFiles::default() }).unwrap();
    assert_ping_arrives(&mut connect(&server, &client).await.unwrap()).await;
    assert!(ensure_self_signed(&dir, &hosts, 0).is_err());
}
