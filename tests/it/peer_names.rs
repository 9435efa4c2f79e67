//! `--peer-cert-allowed-cn` holds for each connection between members, in both directions.
use crate::{
    support::{TempDir, alone},
    tls::issue,
};
use detcd_runtime_tokio::transport::{
    socket::Stream,
    tls::{Client, ClientFiles, PEER, Security, Settings, Tls},
};
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

/// Refused connections after which a member would have sent a message.
const REFUSED: usize = 5;

/// Starts a member that allows only the name `member`, beside one that shows another name. Returns whether the other one was
/// sent a message, and whether it got an answer.
async fn exchange(variables: &[(&str, &str)]) -> (bool, bool) {
    let folder = TempDir::new("peer-names");
    issue(folder.path(), &["member", "other"]);
    let file = |name: &str| folder.path().join(name).display().to_string();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut member = alone(&folder);
    let url = member.setting("listen-peer-urls").replace("http", "https");
    let name = member.setting("name").to_string();
    member.set("listen-peer-urls", &url);
    member.set("initial-advertise-peer-urls", &url);
    let other = listener.local_addr().unwrap();
    member.set("initial-cluster", &format!("{name}={url},other=https://{other}"));
    for (flag, value) in [
        ("peer-cert-file", file("member.crt")),
        ("peer-key-file", file("member.key")),
        ("peer-trusted-ca-file", file("ca.crt")),
        ("peer-cert-allowed-cn", "member".to_string()),
    ] {
        member.flag(&format!("--{flag}={value}"));
    }
    member.flag("--peer-client-cert-auth");
    member.start_with(variables);
    let settings = Settings {
        cert_file: file("other.crt"),
        key_file: file("other.key"),
        trusted_ca_file: file("ca.crt"),
        ..Settings::default()
    };
    let security = Security::Tls(Tls::open(PEER, settings).unwrap());
    let mut is_sent = false;
    for _ in 0..REFUSED {
        let (stream, _) = timeout(Duration::from_secs(60), listener.accept()).await.unwrap().unwrap();
        if let Some(mut stream) = security.secure(Stream::Tcp(stream)).await {
            is_sent |= matches!(stream.read(&mut [0; 64]).await, Ok(1..));
        }
    }
    let client = Client::open(&ClientFiles {
        cert: file("other.crt"),
        key: file("other.key"),
        cacert: file("ca.crt"),
        skip_verify: false,
    });
    let (client, address) = (client.unwrap(), url.trim_start_matches("https://"));
    let stream = loop {
        match TcpStream::connect(address).await {
            Ok(stream) => break Stream::Tcp(stream),
            Err(_) => sleep(Duration::from_millis(20)).await,
        }
    };
    let is_answered = async {
        let mut stream = client.connect(address, &[], stream).await?;
        stream.write_all(b"GET /version HTTP/1.1\r\nHost: member\r\n\r\n").await?;
        stream.flush().await?;
        stream.read(&mut [0; 64]).await
    };
    let is_answered = matches!(is_answered.await, Ok(1..));
    (is_sent, is_answered)
}

#[tokio::test]
async fn a_member_exchanges_no_message_with_a_name_that_is_not_allowed() {
    assert_eq!(exchange(&[]).await, (false, false));
}

#[tokio::test]
async fn the_test_finds_a_member_that_allows_every_name() {
    assert_eq!(exchange(&[("DETCD_ALLOWS_EVERY_NAME", "1")]).await, (true, true));
}
