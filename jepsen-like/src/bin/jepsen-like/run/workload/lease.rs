//! Leases with one key each, which are renewed for a while, then revoked or left to expire.

use std::time::Duration;

use detcd_jepsen_like::history::{Outcome, PutRequest, Request, Response};
use detcd_proto::{Message as _, etcdserverpb as pb};

use super::super::checkers::Observations;
use super::{Client, Workload};
use crate::etcd::{Metadata, Received, encoded, path};

/// The range of TTLs, in seconds. etcd's minimum is one and a half election timeouts.
const TTL: (i64, i64) = (2, 6);

pub async fn work(mut client: Client, observations: Observations) {
    let mut leases = 0;
    while !client.context.is_stopped() {
        leases += 1;
        client.pause().await;
        let Some(lease) = grant(&mut client, &observations, leases).await else { continue };
        let key = format!("{}{lease}", Workload::Lease.prefix());
        let put = PutRequest { key: key.into(), value: "held".into(), lease, ..PutRequest::default() };
        client.ask(Request::Put(put)).await;
        for _ in 0..client.rng.below(8) {
            let pause = Duration::from_millis(client.rng.below(1_500));
            tokio::time::sleep(pause).await;
            renew(&mut client, &observations, lease).await;
        }
        if client.rng.percent(30) {
            observations.leases.revoke(lease);
            client.ask(Request::LeaseRevoke { id: lease }).await;
        }
    }
}

/// Grants a lease. `None` if the client does not learn the result.
pub async fn grant(client: &mut Client, observations: &Observations, number: i64) -> Option<i64> {
    let id = i64::from(client.number) * 1_000_000 + number;
    let ttl = client.rng.within(TTL.0, TTL.1);
    // The lease may expire at any time.
    client.record_possible(Request::LeaseRevoke { id });
    let asked = client.context.recorder.now();
    match client.send(Request::LeaseGrant { id, ttl }).await? {
        Outcome::Ok(Response::LeaseGrant { ttl, .. }) => {
            observations.note("leases", observations.leases.promise(id, asked, ttl));
            Some(id)
        }
        _ => None,
    }
}

/// Renews a lease and returns whether it still exists, if the server answered.
pub async fn renew(client: &mut Client, observations: &Observations, lease: i64) -> Option<bool> {
    let connection = client.connection().await?;
    let asked = client.context.recorder.now();
    let mut stream = connection.stream(path::LEASE_KEEP_ALIVE, Metadata::new());
    stream.send(encoded(&pb::LeaseKeepAliveRequest { id: lease }));
    let Received::Message(answer) = stream.recv().await else {
        client.disconnect();
        return None;
    };
    let answer = pb::LeaseKeepAliveResponse::decode(answer).ok()?;
    if answer.ttl > 0 {
        observations.note("leases", observations.leases.promise(lease, asked, answer.ttl));
    }
    Some(answer.ttl > 0)
}
