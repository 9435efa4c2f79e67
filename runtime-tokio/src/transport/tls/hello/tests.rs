use super::*;
use crate::transport::{
    socket::Stream,
    tls::{
        CLIENT, Security, Settings, Tls, Versions, self_signed,
        verify::{Allowed, Verifier},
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
const PROPER: &[u8] = b"etcd-2379";
const SENT: &[u8] = b"etcd:2379";

fn renamed(bytes: &[u8]) -> Cow<'_, [u8]> {
    let mut renamed = Cow::Borrowed(bytes);
    if let Some(at) = bytes.windows(PROPER.len()).position(|part| part == PROPER) {
        renamed.to_mut()[at..at + SENT.len()].copy_from_slice(SENT);
    }
    renamed
}

#[tokio::test]
async fn a_server_name_that_is_no_host_name_is_ignored() {
    let folder = TempDir::new("hello");
    // The SNI name must not occur in the certificate, or the test would rewrite it there too.
    let files = self_signed(folder.path(), &["localhost".to_string()], 1).unwrap();
    let settings = Settings {
        cert_file: files.cert.display().to_string(),
        key_file: files.key.display().to_string(),
        ..Settings::default()
    };
    let server = Security::Tls(Tls::open(CLIENT, settings).unwrap());
    for versions in [Versions::Only12, Versions::Only13] {
        let mut provider = default_provider();
        for suite in &mut provider.cipher_suites {
            *suite = with_hash_of(*suite, renamed);
        }
        let verifier = Verifier::new(Purpose::Server, None, Arc::new(Allowed::All), &provider);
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
            let sent = renamed(&first[..count]);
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
fn hello(server_name: &[u8]) -> Vec<u8> {
    let length = |content: &[u8]| (content.len() as u16).to_be_bytes();
    let extension = [&SERVER_NAME[..], &length(server_name), server_name].concat();
    let fields =
        [&[0; FIXED_FIELDS][..], &[1, 0, 0, 2, 0x13, 1, 1, 0], &length(&extension), &extension].concat();
    [&[CLIENT_HELLO, 0][..], &length(&fields), &fields].concat()
}

#[test]
fn only_unusable_names_are_hidden_and_all_are_restored() {
    let named = |name: &[u8]| {
        let length = name.len() as u8;
        [&[0, length + 3, 0, 0, length], name].concat()
    };
    for (server_name, is_hidden) in [
        (named(b"etcd.example"), false),
        (named(b"10.0.0.1"), false),
        (named(b"etcd:2379"), true),
        (named(b"node-"), true),
        (named(b"1234"), true),
        (named(b""), true),
        (named(b"\xff"), true),
        ([named(b"a"), vec![0, 0, 1, b'b']].concat(), true),
        (vec![], true),
    ] {
        let sent = hello(&server_name);
        let mut read = sent.clone();
        hide(&mut read);
        assert_eq!(read != sent, is_hidden, "{server_name:?}");
        assert_eq!(*restored(&read), sent);
        // The SNI is also restored in a truncated `ClientHello`, and between other messages.
        assert_eq!(*restored(&read[..read.len() - 1]), sent[..sent.len() - 1]);
        let other = [2, 0, 0, 1, 7];
        assert_eq!(*restored(&[&other[..], &read, &other].concat()), [&other[..], &sent, &other].concat());
    }
}
