//! Watchers that reconnect through all faults, and writes for them to receive.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use detcd_jepsen_like::check::watch::Reply;
use detcd_jepsen_like::history::{Change, DeleteRequest, RangeRequest, RangeResponse, Request, Response};
use detcd_proto::{Message as _, etcdserverpb as pb};
use pb::watch_request::RequestUnion;

use super::super::checkers::{Next, Observations, Watcher};
use super::{Client, Workload, prefix_end};
use crate::etcd::{Metadata, Received, encoded, path};
use crate::util::Locked as _;

/// The prefix of all keys.
pub const EVERYTHING: &str = "";
/// Watchers per client.
const WATCHERS: u64 = 3;
const KEYS: u64 = 8;
/// The lifetime of a stream of a wandering watcher, in milliseconds.
const STREAM_LIFETIME_MS: (i64, i64) = (2_000, 15_000);
/// How far back a repeated watch starts, in revisions. Compactions usually keep fewer.
const REWIND_MAX: i64 = 3_000;

/// Puts and range deletes on watched keys.
pub async fn work(mut client: Client, observations: Observations) {
    let prefix = Workload::Watch.prefix();
    for n in 0..WATCHERS {
        let other = client.rng.pick(&[Workload::Register, Workload::Txn, Workload::Lease]);
        let prefix = if n == 0 { prefix } else { other.prefix() };
        let name = format!("watcher {n} of client {} on {prefix}", client.number);
        // Start with new events, or at the first revision.
        let start = i64::from(client.rng.percent(50));
        let watcher = observations.watches.add(Watcher::new(name, prefix, start, client.rng.percent(50)));
        let seed = client.rng.below(u64::MAX);
        let own_client = Client::new(&client.context, seed, client.number);
        observations.keep(tokio::spawn(follow(own_client, watcher, observations.clone(), true)));
    }
    let mut writes = 0;
    while !client.context.is_stopped() {
        writes += 1;
        let key = |client: &mut Client| format!("{prefix}{}", client.rng.below(KEYS)).into_bytes();
        let request = if client.rng.percent(85) {
            let value = format!("{}-{writes}", client.number).into_bytes();
            Request::put(key(&mut client), value)
        } else {
            Request::Delete(DeleteRequest {
                key: key(&mut client),
                range_end: prefix_end(prefix),
                ..DeleteRequest::default()
            })
        };
        client.ask(request).await;
    }
}

/// Runs a watcher, reconnecting as needed, until the task is aborted. With `wanders`, the watcher also abandons healthy
/// streams for other members, requests progress, and sometimes rewinds to old revisions.
pub async fn follow(
    mut client: Client,
    watcher: Arc<Mutex<Watcher>>,
    observations: Observations,
    wanders: bool,
) {
    loop {
        let Some(connection) = client.connection().await else { continue };
        let mut stream = connection.stream(path::WATCH, Metadata::new());
        let create = watcher.locked().request();
        stream.send(encode(RequestUnion::CreateRequest(create)));
        let lifetime = client.rng.millis(STREAM_LIFETIME_MS);
        let start = Instant::now();
        while !wanders || start.elapsed() < lifetime {
            let Received::Message(reply) = stream.recv().await else {
                // A silent stream is replaced like a broken one.
                client.disconnect();
                break;
            };
            let Ok(reply) = pb::WatchResponse::decode(reply) else { continue };
            let next = watcher.locked().check_reply(&reply);
            if next.is_ok() {
                observe(&client, &observations, &reply);
            }
            match next {
                Ok(Next::GoesOn) => {}
                Ok(Next::Again) => break,
                Err(wrong) => return observations.note("watches", Err(wrong)),
            }
            if wanders && client.rng.percent(5) {
                stream.send(encode(RequestUnion::ProgressRequest(pb::WatchProgressRequest {})));
            }
        }
        if wanders {
            client.disconnect();
            if client.rng.percent(30) {
                let back = client.rng.within(0, REWIND_MAX);
                let past = watcher.locked().rewind(back);
                observations.watches.add(past);
            }
        }
    }
}

fn encode(request: RequestUnion) -> bytes::Bytes {
    encoded(&pb::WatchRequest { request_union: Some(request) })
}

/// Passes an event on to the other checkers: the expiry of a lease, and the value at its revision.
fn observe(client: &Client, observations: &Observations, reply: &pb::WatchResponse) {
    let revision = reply.header.as_ref().map_or(0, |header| header.revision);
    for event in Reply::from(reply).events {
        let is_delete = event.change == Change::Delete;
        let key = String::from_utf8_lossy(&event.kv.key).into_owned();
        let lease = key.strip_prefix(Workload::Lease.prefix()).and_then(|id| id.parse().ok());
        if let Some(lease) = lease.filter(|_| is_delete) {
            observations.note("leases", observations.leases.end(lease, client.context.recorder.now()));
        }
        if !observations.is_new_change(event.kv.mod_revision, &event.kv.key) {
            continue;
        }
        let request = Request::Range(RangeRequest {
            key: event.kv.key.clone(),
            revision: event.kv.mod_revision,
            serializable: true,
            ..RangeRequest::default()
        });
        let kvs: Vec<_> = (!is_delete).then_some(event.kv).into_iter().collect();
        let count = kvs.len() as i64;
        let response = RangeResponse { revision, kvs, more: false, count };
        client.context.recorder.observe(request, Response::Range(response));
    }
}
