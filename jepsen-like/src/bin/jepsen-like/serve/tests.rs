use std::sync::Arc;

use clap::Parser;
use detcd_client_lints::record::Record;
use detcd_client_lints::{Answers, check};
use detcd_proto::etcdserverpb as pb;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::faults::{Fault, Faults};
use super::members::Members;
use super::once::{code, expired};
use super::results::Report;
use super::session::Session;
use super::{ServeArgs, proxy, remove_earlier};
use crate::diff::tests::fake::{self, Bug};
use crate::etcd::{Address, Connection, Metadata, encoded, http_get, path};
use crate::run::links::ANY_PORT;

#[derive(Parser)]
struct Cli {
    #[command(flatten)]
    serve: ServeArgs,
}

#[test]
fn the_command_keeps_its_own_options() {
    let words = ["serve", "--seed", "7", "--faults", "slow,lost-answer", "--", "go", "test", "--seed", "1"];
    let args = Cli::parse_from(words).serve;
    assert_eq!((args.seed, args.members), (Some(7), 3));
    assert_eq!(args.faults.0, [Fault::Slow, Fault::LostAnswer]);
    assert_eq!(args.command, ["go", "test", "--seed", "1"]);
    assert!(Cli::try_parse_from(["serve", "--faults", "sharks"]).is_err());
}

#[test]
fn seeds_need_a_command_and_ids_a_seed() {
    let parse = |line: &str| Cli::try_parse_from(line.split(' ')).map(|cli| cli.serve);
    assert_eq!(parse("serve --seeds 5 -- true").unwrap().seeds, Some(0..5));
    assert_eq!(parse("serve --seeds 5..7 --jobs 1 -- true").unwrap().seeds, Some(5..7));
    assert_eq!(parse("serve --seed 1 --only-faults 0A1b2c3d,").unwrap().only_faults.unwrap().0, ["0a1b2c3d"]);
    let wrong =
        ["--seeds 5", "--seeds 0 -- true", "--seeds 2 --seed 1 -- true", "--jobs 2", "--only-faults none"];
    for flags in wrong.into_iter().chain(["--seed 1 --only-faults slow", "--allow typo:key"]) {
        assert!(parse(&format!("serve {flags}")).is_err(), "{flags}");
    }
}

#[test]
fn a_mistake_and_a_failed_command_have_different_codes() {
    let codes = [(0, false), (0, true), (2, true), (2, false)];
    assert_eq!(codes.map(|(mistakes, has_failed)| code(mistakes, false, has_failed)), [0, 3, 1, 1]);
    assert_eq!([false, true].map(|has_failed| code(0, true, has_failed)), [2; 2]);
}

#[tokio::test]
async fn the_default_timeout_spares_an_interactive_command_and_inf_disables_it() {
    let (batch, interactive) = (false.into(), true.into());
    assert_eq!(expired(None, 0, &batch).await, 0);
    assert_eq!(expired(Some(0), 600, &batch).await, 0);
    tokio::select! {
        _ = expired(None, 0, &interactive) => panic!("an interactive command timed out"),
        _ = expired(super::seconds("inf").ok(), 0, &batch) => panic!("--timeout inf timed out"),
        seconds = expired(Some(1), 0, &interactive) => assert_eq!(seconds, 1),
    }
}

/// Starts a proxy in front of `server`.
async fn proxied(server: Address, faults: Faults) -> (Address, Arc<Session>) {
    let session = Session::new(faults);
    let port = proxy::open(session.clone(), 0, ANY_PORT).await.unwrap();
    session.begin(Members::at(vec![server]));
    (Address::new(format!("127.0.0.1:{port}"), None), session)
}

/// Puts a key repeatedly, and returns the results that the client saw.
async fn puts(seed: u64) -> (Vec<String>, Record) {
    let server = fake::serve(Bug::None).await;
    let faults = Faults::new(seed, vec![Fault::LostAnswer, Fault::Busy]);
    let (address, session) = proxied(server.address().clone(), faults).await;
    let mut received = Vec::new();
    for number in 0..100 {
        let connection = Connection::connect(&address).await.unwrap();
        let value = number.to_string().into_bytes().into();
        let put = pb::PutRequest { key: "a".into(), value, ..pb::PutRequest::default() };
        received.push(match connection.unary(path::PUT, &Metadata::new(), encoded(&put)).await {
            Ok(_) => "ok".to_owned(),
            Err(status) if status.message().starts_with("etcdserver: ") => status.message().to_owned(),
            Err(_) => "broken".to_owned(),
        });
    }
    let record = session.record().clone();
    (received, record)
}

#[tokio::test]
async fn the_same_seed_and_requests_meet_the_same_faults() {
    let (received, record) = puts(7).await;
    assert_eq!(received, puts(7).await.0);
    let count = |text: &str| received.iter().filter(|one| *one == text).count();
    assert!(count("ok") > 60 && count("etcdserver: request timed out") > 0, "{received:?}");
    assert_eq!(record.calls.len(), 100);
    // Only refused writes were not applied.
    let applied = record.calls.iter().filter(|call| call.applied().is_some()).count();
    assert_eq!(applied, 100 - count("etcdserver: too many requests"));
    assert!(check(&record).is_empty());
    // One process has made all connections.
    assert_eq!((record.connections.len(), record.clients.len()), (100, 1));
    assert!(record.clients[0].name.contains("(pid "), "{:?}", record.clients);
}

#[tokio::test]
async fn an_unknown_path_passes_unread_and_is_not_judged() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = Address::new(listener.local_addr().unwrap().to_string(), None);
    tokio::spawn(async move {
        let (mut socket, _) = listener.accept().await.unwrap();
        let mut request = [0; 14];
        socket.read_exact(&mut request).await.unwrap();
        assert_eq!(&request, b"GET /v3/kv HTT");
        socket.write_all(b"HTTP/1.0 200 OK\r\n\r\nhealthy").await.unwrap();
        // Unread bytes would make the kernel reset the connection.
        socket.shutdown().await.unwrap();
        socket.read_to_end(&mut Vec::new()).await.ok();
    });
    let (address, session) = proxied(server, Faults::new(7, Vec::new())).await;
    let why = || Report::new(String::new(), &session, 0, &Answers::default()).why_not_judged().unwrap();
    assert!(why().starts_with("no request arrived."), "{}", why());
    assert!(http_get(&address, "/v3/kv").await.unwrap().ends_with("healthy"));
    assert!(why().contains("without faults or rules"), "{}", why());
}

#[test]
fn a_folder_is_reused_but_never_with_other_files() {
    let folder = std::env::temp_dir().join(format!("jepsen-like-serve-{}", std::process::id()));
    let count = || folder.read_dir().unwrap().count();
    std::fs::create_dir_all(folder.join("m1.etcd")).unwrap();
    for name in ["m1.log", "findings.json", "mine.log"] {
        std::fs::write(folder.join(name), "").unwrap();
    }
    remove_earlier(&folder).unwrap();
    assert_eq!(count(), 4);
    std::fs::remove_file(folder.join("mine.log")).unwrap();
    remove_earlier(&folder).unwrap();
    assert_eq!(count(), 0);
    std::fs::remove_dir(&folder).unwrap();
}
