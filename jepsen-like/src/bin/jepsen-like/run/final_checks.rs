//! Checks after all faults have ended: every member answers, all hold the same data, all leases expire, and watchers
//! receive every event. A slow machine gets minutes before a check fails.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use detcd_jepsen_like::history::{Outcome, Request, Response};
use detcd_proto::etcdserverpb as pb;

use super::checkers::Observations;
use super::client::{Client, ClientContext};
use super::nemesis::{FaultInjector, ask};
use super::workload::{EVERYTHING, prefix_range};
use crate::etcd::path;

const TIMEOUT: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_millis(200);
/// The client number of the final reads in the history.
const READER: u32 = 900;

/// Runs all checks and records violations.
pub async fn run(
    injector: &mut FaultInjector,
    context: &Arc<ClientContext>,
    observations: &Observations,
) -> Result<(), String> {
    // The faults are over, so none can excuse a member's exit.
    injector.restart_exited(None).await?;
    for member in 0..injector.cluster.len() {
        observations.note("members", read_all(context, member, &injector.cluster.name(member)).await);
    }
    observations.note("leases", all_leases_expire(injector).await);
    observations.note("watches", all_watchers_catch_up(context, observations).await);
    observations.note("members", all_members_equal(injector).await);
    injector.restart_exited(None).await
}

async fn read_all(context: &Arc<ClientContext>, member: usize, name: &str) -> Result<(), String> {
    let mut client = Client::pinned(context, READER + member as u32, member);

    until(async || match client.send(prefix_range(EVERYTHING)).await {
        Some(Outcome::Ok(_)) => Ok(()),
        Some(other) => Err(format!("{name} does not answer: {other:?}")),
        None => Err(format!("{name} does not answer")),
    })
    .await
}

/// Checks that all leases expire, now that no client renews them.
async fn all_leases_expire(injector: &FaultInjector) -> Result<(), String> {
    until(async || {
        let leases: Result<pb::LeaseLeasesResponse, String> =
            ask(&injector.cluster, 0, path::LEASE_LEASES, &pb::LeaseLeasesRequest {}).await;
        match leases?.leases.first() {
            Some(lease) => Err(format!("lease {} does not expire without renewals", lease.id)),
            None => Ok(()),
        }
    })
    .await
}

/// Checks that every watcher receives a final write under its prefix.
async fn all_watchers_catch_up(
    context: &Arc<ClientContext>,
    observations: &Observations,
) -> Result<(), String> {
    let mut client = Client::pinned(context, READER, 0);
    let prefixes: BTreeSet<String> =
        observations.watches.each(|watcher| watcher.prefix.clone()).into_iter().collect();
    for prefix in prefixes {
        let put = Request::put(format!("{prefix}end"), "");
        let mut revision = 0;
        until(async || match client.send(put.clone()).await {
            Some(Outcome::Ok(Response::Put(put))) => {
                revision = put.revision;
                Ok(())
            }
            other => Err(format!("no member accepts a last write: {other:?}")),
        })
        .await?;
        until(async || {
            let late = observations.watches.each(|watcher| {
                (watcher.prefix == prefix && !watcher.has_reached(revision)).then(|| watcher.name.clone())
            });
            match late.into_iter().flatten().next() {
                Some(name) => Err(format!("{name} does not receive revision {revision}")),
                None => Ok(()),
            }
        })
        .await?;
    }
    Ok(())
}

/// Checks that all members converge on the same revision and HashKV.
async fn all_members_equal(injector: &FaultInjector) -> Result<(), String> {
    until(async || {
        let mut first: Option<(i64, i64, u32)> = None;
        for member in 0..injector.cluster.len() {
            let hash: pb::HashKvResponse =
                ask(&injector.cluster, member, path::HASH_KV, &pb::HashKvRequest::default()).await?;
            let revision = hash.header.map_or(0, |header| header.revision);
            let found = (revision, hash.compact_revision, hash.hash);
            let first = *first.get_or_insert(found);
            if first != found {
                return Err(format!(
                    "{} and {} differ: revision, compacted revision and hash are {found:?} and {first:?}",
                    injector.cluster.name(member),
                    injector.cluster.name(0)
                ));
            }
        }
        Ok(())
    })
    .await
}

/// Repeats a check until it succeeds. After the timeout its last error is the result.
async fn until(mut asked: impl AsyncFnMut() -> Result<(), String>) -> Result<(), String> {
    let start = Instant::now();
    loop {
        match asked().await {
            Err(wrong) if start.elapsed() > TIMEOUT => {
                return Err(format!("{wrong} (for {} s, without faults)", TIMEOUT.as_secs()));
            }
            Err(_) => tokio::time::sleep(POLL).await,
            Ok(()) => return Ok(()),
        }
    }
}
