//! Members that stop while clients write, as in a rolling restart. A write that was refused must not have been done, or
//! its client does it twice. `STOPS=100` stops each of them so often.

use crate::support::{Member, TempDir, started_cluster};
use detcd_core::ClientError;
use detcd_proto::etcdserverpb as pb;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpStream,
    thread,
    time::Duration,
};
use tokio::runtime::Runtime;

/// Clients of each API.
const CLIENTS: usize = 8;

/// The last request of a client, and the member's error. JSON has keys in base64; these digits are some.
struct Unwritten {
    key: String,
    error: String,
}

fn key(stop: usize, client: usize, number: usize) -> String {
    format!("{stop:04}{client:04}{number:08}")
}

/// Puts keys until one fails. None if the connection ended without an answer, which promises nothing.
fn write_json(address: &str, stop: usize, client: usize) -> Option<Unwritten> {
    let mut stream = BufReader::new(TcpStream::connect(address).ok()?);
    stream.get_ref().set_nodelay(true).ok()?;
    (0..).find_map(|number| {
        let key = key(stop, client, number);
        match post(&mut stream, "put", &json!({ "key": key, "value": "djEy" })) {
            None => Some(None),
            Some((200, _)) => None,
            Some((_, answer)) => {
                let error = answer["message"].as_str().unwrap_or_default().to_string();
                Some(Some(Unwritten { key, error }))
            }
        }
    })?
}

fn post(stream: &mut BufReader<TcpStream>, method: &str, body: &Value) -> Option<(u16, Value)> {
    let body = body.to_string();
    let head = format!("POST /v3/kv/{method} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}", body.len());
    stream.get_mut().write_all(format!("{head}\r\n\r\n{body}").as_bytes()).ok()?;
    let (mut status, mut length) = (None, 0);
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).ok().filter(|bytes| *bytes > 0)?;
        let line = line.trim_end().to_ascii_lowercase();
        match line.split_once(' ') {
            _ if line.is_empty() => break,
            Some((_, rest)) if status.is_none() => status = rest.get(..3)?.parse().ok(),
            Some(("content-length:", rest)) => length = rest.parse().ok()?,
            _ => {}
        }
    }
    let mut answer = vec![0; length];
    stream.read_exact(&mut answer).ok()?;
    Some((status?, serde_json::from_slice(&answer).ok()?))
}

/// Like [`write_json`], with gRPC.
async fn write_grpc(member: KvClient, stop: usize, client: usize) -> Option<Unwritten> {
    let mut member = member;
    for number in 0.. {
        let key = key(stop, client, number);
        let put = pb::PutRequest { key: key.clone().into(), ..Default::default() };
        if let Err(error) = member.put(put).await {
            return Some(Unwritten { key, error: error.message().to_string() });
        }
    }
    None
}

type KvClient = detcd_runtime_tokio::api::grpc::clients::KvClient<tonic::transport::Channel>;

/// The member that leads.
fn leader(members: &[Member], runtime: &Runtime) -> usize {
    for _ in 0..600 {
        for (at, member) in members.iter().enumerate() {
            if let Ok(status) = runtime.block_on(member.status())
                && status.leader == status.header.map_or(0, |header| header.member_id)
            {
                return at;
            }
        }
        thread::sleep(Duration::from_millis(100));
    }
    panic!("there is no leader");
}

fn stop_under_load(size: usize) {
    let stops = std::env::var("STOPS").map_or(2, |stops| stops.parse().expect("STOPS is a number"));
    let folder = TempDir::new("planned-stop");
    let mut members = started_cluster(&folder, size, &[]);
    let runtime = Runtime::new().unwrap();
    let _context = runtime.enter();
    // By error: how many requests had it, and how many of them were done.
    let mut errors = BTreeMap::<String, (usize, usize)>::new();
    for stop in 0..stops {
        let at = leader(&members, &runtime);
        let revision = || runtime.block_on(members[at].status()).unwrap().header.unwrap().revision;
        let loaded = revision() + 10 * CLIENTS as i64;
        let json: Vec<_> = (0..CLIENTS)
            .map(|client| {
                let address = members[at].client.clone();
                thread::spawn(move || write_json(&address, stop, client))
            })
            .collect();
        let grpc: Vec<_> = (CLIENTS..2 * CLIENTS)
            .map(|client| runtime.spawn(write_grpc(members[at].kv(), stop, client)))
            .collect();
        while revision() < loaded {
            assert!(!grpc.iter().all(|client| client.is_finished()), "the load has ended before the stop");
            thread::sleep(Duration::from_millis(10));
        }
        members[at].terminate();
        let json: Vec<_> = json.into_iter().filter_map(|client| client.join().unwrap()).collect();
        let grpc: Vec<_> = grpc.into_iter().filter_map(|client| runtime.block_on(client).unwrap()).collect();
        members[at].start_healthy();
        let mut reader = BufReader::new(TcpStream::connect(&members[at].client).unwrap());
        for Unwritten { key, error } in json {
            let (status, found) = post(&mut reader, "range", &json!({ "key": key })).unwrap();
            assert_eq!(status, 200, "{found}");
            let counts = errors.entry(format!("JSON: {error}")).or_default();
            *counts = (counts.0 + 1, counts.1 + usize::from(found.get("kvs").is_some()));
        }
        for Unwritten { key, error } in grpc {
            let range = pb::RangeRequest { key: key.into(), ..Default::default() };
            let found = runtime.block_on(members[at].kv().range(range)).unwrap().into_inner();
            let counts = errors.entry(format!("gRPC: {error}")).or_default();
            *counts = (counts.0 + 1, counts.1 + usize::from(found.count > 0));
        }
    }
    println!("{stops} stops of {size} members; requests that failed, and how many were done: {errors:#?}");
    let is_refusal = |text: &str| ClientError::REFUSALS.iter().any(|error| text.ends_with(&*error.message()));
    let wrong: Vec<_> = errors.iter().filter(|(text, (_, done))| *done > 0 && is_refusal(text)).collect();
    assert!(wrong.is_empty(), "refused, but done: {wrong:?}");
}

#[test]
fn a_lone_member_does_nothing_that_it_refuses_at_a_stop() {
    stop_under_load(1);
}

#[test]
fn a_leader_does_nothing_that_it_refuses_at_a_stop() {
    stop_under_load(3);
}
