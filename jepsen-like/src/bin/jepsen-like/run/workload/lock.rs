//! Locks. A contender uses a member's lock service, or joins the same queue directly with a key and a lease. The holder
//! cannot know whether its lease has expired, so it fences each write to the shared key with the create revision of its
//! queue key.

use detcd_jepsen_like::history::{Compare, PutRequest, Request, Response, TxnRequest};
use detcd_proto::v3lockpb as lock;

use super::super::checkers::{GUARDED, Observations, QUEUE, lock_name};
use super::super::client::call;
use super::lease::{grant, renew};
use super::{Client, prefix_range};
use crate::etcd::path;

/// How long a client waits for the lock service, in milliseconds.
const TIMEOUT_MS: (i64, i64) = (1_000, 6_000);

struct QueueEntry {
    lease: i64,
    key: Vec<u8>,
    created: i64,
}

pub async fn work(mut client: Client, observations: Observations) {
    let (mut attempts, mut writes) = (0, 0);
    while !client.context.is_stopped() {
        attempts += 1;
        client.pause().await;
        let Some(lease) = grant(&mut client, &observations, attempts).await else { continue };
        let key = format!("{QUEUE}{lease:x}").into_bytes();
        let entry = if client.rng.percent(50) {
            lock_by_service(&mut client, &observations, lease, key).await
        } else {
            match queue(&mut client, lease, key).await {
                Some(entry) if wait(&mut client, &observations, &entry).await => Some(entry),
                _ => None,
            }
        };
        if let Some(entry) = entry {
            hold(&mut client, &observations, &entry, &mut writes).await;
            // Some clients never unlock, so that the lease's expiry releases the lock.
            if client.rng.percent(85) {
                client.ask(Request::delete(entry.key)).await;
            }
        }
    }
}

/// Joins the queue, unless the key is already in it.
fn join_queue(key: &[u8], lease: i64) -> Request {
    Request::Txn(TxnRequest {
        compares: vec![Compare::created(key, 0)],
        success: vec![Request::Put(PutRequest { key: key.to_vec(), lease, ..PutRequest::default() })],
        failure: vec![Request::get(key)],
    })
}

async fn lock_by_service(
    client: &mut Client,
    observations: &Observations,
    lease: i64,
    key: Vec<u8>,
) -> Option<QueueEntry> {
    let connection = client.connection().await?;
    // The lock service joins the queue for its caller, and removes the key if the caller leaves.
    client.record_possible(join_queue(&key, lease));
    client.record_possible(Request::delete(key.clone()));
    let timeout = client.rng.millis(TIMEOUT_MS);
    let request = lock::LockRequest { name: lock_name().into(), lease };
    let asked =
        tokio::time::timeout(timeout, call::<_, lock::LockResponse>(&connection, path::LOCK, &request)).await;
    let Ok(Ok(answer)) = asked else {
        client.disconnect();
        return None;
    };
    let revision = answer.header.map_or(0, |header| header.revision);
    observations.grants.grant(answer.key.to_vec(), revision);
    let Some(Response::Range(range)) = client.ask(Request::get(key.clone())).await else { return None };
    let created = range.kvs.first()?.create_revision;
    Some(QueueEntry { lease, key, created })
}

async fn queue(client: &mut Client, lease: i64, key: Vec<u8>) -> Option<QueueEntry> {
    let Some(Response::Txn(txn)) = client.ask(join_queue(&key, lease)).await else { return None };
    let created = match txn.responses.first() {
        Some(Response::Range(range)) => range.kvs.first()?.create_revision,
        _ => txn.revision,
    };
    Some(QueueEntry { lease, key, created })
}

/// Waits until no older key is in the queue. Returns false if the client's key is gone.
async fn wait(client: &mut Client, observations: &Observations, entry: &QueueEntry) -> bool {
    while !client.context.is_stopped() {
        if let Some(Response::Range(range)) = client.ask(prefix_range(QUEUE)).await {
            let first = range.kvs.iter().map(|kv| kv.create_revision).min();
            if range.kvs.iter().all(|kv| kv.create_revision != entry.created) {
                return false;
            }
            if first == Some(entry.created) {
                return true;
            }
        }
        renew(client, observations, entry.lease).await;
    }
    false
}

/// Acts as the holder: writes without first checking the lock, and sometimes neglects to renew the lease.
async fn hold(client: &mut Client, observations: &Observations, entry: &QueueEntry, writes: &mut u64) {
    let renews = client.rng.percent(70);
    for _ in 0..=client.rng.below(5) {
        *writes += 1;
        let value = format!("{}-{}-{writes}", entry.created, client.number);
        let request = Request::Txn(TxnRequest {
            compares: vec![Compare::created(entry.key.as_slice(), entry.created)],
            success: vec![Request::put(GUARDED, value)],
            failure: Vec::new(),
        });
        if let Some(Response::Txn(txn)) = client.ask(request).await
            && !txn.succeeded
        {
            return;
        }
        if renews {
            renew(client, observations, entry.lease).await;
        }
    }
}
