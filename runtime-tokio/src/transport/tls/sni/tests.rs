use super::*;
use crate::transport::{
    socket::Stream,
    tls::{
        CLIENT, Security, Settings, Tls, TlsVersions, ensure_self_signed,
        verify::{AllowedNames, Verifier},
    },
};
use detcd_go_x509::Purpose;
use detcd_test_cluster::TempDir;
use rustls::{ClientConfig, crypto::aws_lc_rs::default_provider, pki_types::ServerName};
use std::sync::Arc;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional, duplex},
    net::{TcpListener, TcpStream},
};
use tokio_rustls::TlsConnector;

/// rustls sends only valid host names, so the test replaces this name on the wire with an invalid name of the same
/// length.
const VALID_SNI: &[u8] = b"etcd-2379";
const INVALID_SNI: &[u8] = b"etcd:2379";

fn with_invalid_sni(bytes: &[u8]) -> Cow<'_, [u8]> {
    let mut with_invalid_sni = Cow::Borrowed(bytes);
    if let Some(at) = bytes.windows(VALID_SNI.len()).position(|part| part == VALID_SNI) {
        with_invalid_sni.to_mut()[at..at + INVALID_SNI.len()].copy_from_slice(INVALID_SNI);
    }
    with_invalid_sni
}

#[tokio::test]
async fn an_invalid_sni_is_ignored() {
    let dir = TempDir::new("hello");
    // The SNI name must not occur in the certificate, or the test would rewrite it there too.
    let files = ensure_self_signed(dir.path(), &["localhost".to_string()], 1).unwrap();
    let settings = Settings {
        cert_file: files.cert.display().to_string(),
        key_file: files.key.display().to_string(),
        ..Settings::default()
    };
    let server = Security::Tls(Tls::open(CLIENT, settings).unwrap());
    for versions in [TlsVersions::Tls12Only, TlsVersions::Tls13Only] {
        let mut provider = default_provider();
        for suite in &mut provider.cipher_suites {
            *suite = with_transcript_rewrite(*suite, with_invalid_sni);
        }
        let verifier = Verifier::new(Purpose::Server, None, Arc::new(AllowedNames::All), &provider);
        let config = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(versions.list())
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut to_server = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (ours, mut theirs) = duplex(1 << 16);
        tokio::spawn(async move {
            let mut first = vec![0; 1 << 15];
            let count = theirs.read(&mut first).await.unwrap();
            let sent = with_invalid_sni(&first[..count]);
            assert_ne!(*sent, first[..count]);
            // Deliver the `ClientHello` in several chunks.
            for piece in sent.chunks(100) {
                to_server.write_all(piece).await.unwrap();
                tokio::task::yield_now().await;
            }
            copy_bidirectional(&mut theirs, &mut to_server).await.ok();
        });
        let accepted = Stream::Tcp(listener.accept().await.unwrap().0);
        let name = ServerName::try_from("etcd-2379").unwrap();
        let connector = TlsConnector::from(Arc::new(config));
        let (accepted, connected) = tokio::join!(server.secure(accepted), connector.connect(name, ours));
        let mut connected = connected.unwrap();
        let mut accepted = accepted.unwrap();
        connected.write_all(b"ping").await.unwrap();
        connected.flush().await.unwrap();
        let mut read = [0; 4];
        accepted.read_exact(&mut read).await.unwrap();
        assert_eq!(&read, b"ping");
    }
}

/// Builds a `ClientHello` whose SNI extension contains `server_name`.
fn client_hello(server_name: &[u8]) -> Vec<u8> {
    let length = |content: &[u8]| (content.len() as u16).to_be_bytes();
    let extension = [&SNI_EXTENSION[..], &length(server_name), server_name].concat();
    let fields =
        [&[0; FIXED_FIELDS_BYTES][..], &[1, 0, 0, 2, 0x13, 1, 1, 0], &length(&extension), &extension]
            .concat();
    [&[CLIENT_HELLO, 0][..], &length(&fields), &fields].concat()
}

#[test]
fn only_invalid_sni_is_hidden_and_it_is_always_restored() {
    let sni_content = |name: &[u8]| {
        let length = name.len() as u8;
        [&[0, length + 3, 0, 0, length], name].concat()
    };
    for (server_name, is_hidden) in [
        (sni_content(b"etcd.example"), false),
        (sni_content(b"10.0.0.1"), false),
        (sni_content(b"etcd:2379"), true),
        (sni_content(b"node-"), true),
        (sni_content(b"1234"), true),
        (sni_content(b""), true),
        (sni_content(b"\xff"), true),
        ([sni_content(b"a"), vec![0, 0, 1, b'b']].concat(), true),
        (vec![], true),
    ] {
        let sent = client_hello(&server_name);
        let mut read = sent.clone();
        hide_invalid_sni(&mut read);
        assert_eq!(read != sent, is_hidden, "{server_name:?}");
        assert_eq!(*with_original_sni(&read), sent);
        // The SNI is also restored in a truncated `ClientHello`, and between other messages.
        assert_eq!(*with_original_sni(&read[..read.len() - 1]), sent[..sent.len() - 1]);
        let other = [2, 0, 0, 1, 7];
        assert_eq!(
            *with_original_sni(&[&other[..], &read, &other].concat()),
            [&other[..], &sent, &other].concat()
        );
    }
}
