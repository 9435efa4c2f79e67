use std::sync::Arc;

use detcd_test_cluster::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{RootCertStore, ServerConfig, server::WebPkiClientVerifier};

use crate::etcd::address::{Address, ClientFiles};
use crate::etcd::certificates::Certificates;
use crate::etcd::http_get;

/// A server that demands a client certificate and answers with the protocol of the connection.
async fn serve(folder: &TempDir) -> String {
    let certificate = |name| CertificateDer::from_pem_file(folder.path().join(name)).unwrap();
    let provider = Arc::new(default_provider());
    let mut authorities = RootCertStore::empty();
    authorities.add(certificate("ca.pem")).unwrap();
    let verifier = WebPkiClientVerifier::builder_with_provider(authorities.into(), provider.clone());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier.build().unwrap())
        .with_single_cert(
            vec![certificate("member.pem")],
            PrivateKeyDer::from_pem_file(folder.path().join("member-key.pem")).unwrap(),
        )
        .unwrap();
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            // Clients without a certificate are part of the test.
            let Ok(mut socket) = acceptor.accept(socket).await else { continue };
            let protocol = socket.get_ref().1.alpn_protocol().map(<[u8]>::to_vec).unwrap_or_default();
            assert!(socket.read(&mut [0; 1024]).await.unwrap() > 0);
            socket.write_all(&protocol).await.unwrap();
            socket.shutdown().await.unwrap();
        }
    });
    format!("localhost:{port}")
}

#[tokio::test]
async fn connections_use_the_certificates_of_a_run() {
    let folder = TempDir::new("certificates");
    let certificates = Certificates::issue(folder.path()).unwrap();
    let server = serve(&folder).await;
    let address = Address::new(&server, Some(certificates.client));
    assert_eq!(address.url(), format!("https://{server}"));
    assert_eq!(http_get(&address, "/version").await.unwrap(), "http/1.1");

    let files = ClientFiles { cacert: Some(folder.path().join("ca.pem")), ..ClientFiles::default() };
    let anonymous = Address::new(&server, Some(files.open().unwrap()));
    http_get(&anonymous, "/version").await.unwrap_err();

    let other = TempDir::new("other-certificates");
    let stranger = Address::new(&server, Some(Certificates::issue(other.path()).unwrap().client));
    let refused = http_get(&stranger, "/version").await.unwrap_err().to_string();
    assert!(refused.contains("invalid peer certificate"), "{refused}");
}

#[test]
fn errors_name_the_file() {
    let folder = TempDir::new("wrong-certificates");
    Certificates::issue(folder.path()).unwrap();
    let file = |name| Some(folder.path().join(name));
    for (cacert, cert, key, why) in [
        ("absent.pem", "client.pem", "client-key.pem", "absent.pem: No such file"),
        ("ca.pem", "client-key.pem", "client-key.pem", "client-key.pem: no certificate in PEM"),
        ("ca.pem", "client.pem", "ca.pem", "ca.pem: no private key in PEM"),
        ("ca.pem", "client.pem", "member-key.pem", "member-key.pem: keys may not be consistent"),
    ] {
        let files = ClientFiles { cacert: file(cacert), cert: file(cert), key: file(key) };
        let error = files.open().unwrap_err();
        assert!(error.contains(why), "{error}");
    }
    assert_eq!(ClientFiles::default().open().unwrap_err(), "servers at https:// need --cacert");
}
