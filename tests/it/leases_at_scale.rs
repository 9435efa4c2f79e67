//! Many renewals on one stream: at the leader, through a follower and a proxy, and while the leader hangs.
use crate::support::{
    Member, Signal, TempDir, cluster, free_port, in_time, load, proxy, put, started_cluster,
};
use detcd_proto::etcdserverpb as pb;
use detcd_runtime_tokio::api::grpc::clients::LeaseClient;
use futures_util::{StreamExt as _, stream};
use std::{
    io::{Read as _, Write as _},
    net::{Shutdown, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};

/// Lease `id` is granted for `TTL + id` seconds, so that a response for another lease shows.
const TTL: i64 = 600;
const GRANTED: std::ops::RangeInclusive<i64> = 1..=5;

async fn grant(member: &Member, leases: impl Iterator<Item = (i64, i64)>) {
    let client = LeaseClient::new(member.channel());
    let grant = |(id, ttl)| {
        let mut client = client.clone();
        async move { drop(client.lease_grant(pb::LeaseGrantRequest { id, ttl }).await.unwrap()) }
    };
    in_time(stream::iter(leases).for_each_concurrent(500, grant)).await;
}

/// Sends all renewals and closes the stream. Returns the TTLs, after checking the order of the responses.
async fn renew(member: &Member, ids: &[i64]) -> Vec<i64> {
    let requests: Vec<_> = ids.iter().map(|&id| pb::LeaseKeepAliveRequest { id }).collect();
    let mut client = LeaseClient::new(member.channel());
    let responses = in_time(client.lease_keep_alive(stream::iter(requests))).await.unwrap().into_inner();
    let responses: Vec<_> = in_time(responses.map(Result::unwrap).collect()).await;
    assert!(responses.iter().map(|response| &response.id).eq(ids));
    responses.iter().map(|response| response.ttl).collect()
}

/// Renews granted and unknown leases.
async fn renew_many(member: &Member, count: i64) {
    let ids: Vec<i64> = (0..count).map(|at| at * at % 11).collect();
    let ttls = ids.iter().map(|id| if GRANTED.contains(id) { TTL + id } else { 0 });
    assert!(renew(member, &ids).await.into_iter().eq(ttls));
}

/// Grants the leases, and moves the leader to the front.
async fn prepare(members: &mut [Member]) {
    grant(&members[0], GRANTED.map(|id| (id, TTL + id))).await;
    let leader = members.iter().position(|member| member.metric("etcd_server_is_leader") == "1").unwrap();
    members.swap(0, leader);
}

fn bytes_to_peers(member: &Member) -> f64 {
    let (_, page) = member.http_get("/metrics").unwrap();
    let series = page.lines().filter(|line| line.starts_with("etcd_network_peer_sent_bytes_total{"));
    series.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
}

#[tokio::test]
async fn the_renewals_of_a_stream_share_read_index_rounds() {
    const RENEWALS: i64 = 20_000;
    let folder = TempDir::new("renewal-rounds");
    let mut members = started_cluster(&folder, 3, &[]);
    prepare(&mut members).await;
    let mut proxy = proxy(&folder, "grpc-proxy", &members[..1], &[]);
    proxy.start_healthy();
    for server in [&members[0], &members[1], &proxy] {
        let before = bytes_to_peers(&members[0]);
        renew_many(server, RENEWALS).await;
        // One round is a heartbeat of more than 30 bytes to each follower.
        let bytes = bytes_to_peers(&members[0]) - before;
        assert!(bytes > 0.0 && bytes < 15.0 * RENEWALS as f64, "{bytes}");
    }
}

#[tokio::test]
async fn expired_leases_are_reported_once_they_are_revoked() {
    let folder = TempDir::new("renewal-expired");
    let mut members = started_cluster(&folder, 3, &[]);
    prepare(&mut members).await;
    // More than the leader revokes at once, so that some renewals wait for their revocation.
    let short = 100..1700;
    grant(&members[0], short.clone().map(|id| (id, 2))).await;
    while members[0].metric("etcd_debugging_server_lease_expired_total").parse::<u64>().unwrap() < 600 {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    let ids: Vec<i64> = short.flat_map(|id| [id, 1]).collect();
    let ttls = renew(&members[1], &ids).await;
    let listed =
        LeaseClient::new(members[0].channel()).lease_leases(pb::LeaseLeasesRequest {}).await.unwrap();
    for (id, ttl) in ids.into_iter().zip(ttls) {
        match ttl {
            0 => assert!(id != 1 && !listed.get_ref().leases.contains(&pb::LeaseStatus { id }), "{id}"),
            ttl => assert_eq!(ttl, if id == 1 { TTL + 1 } else { 2 }),
        }
    }
}

#[tokio::test]
async fn a_wait_for_a_leader_that_hangs_ends_with_the_election() {
    let folder = TempDir::new("renewal-old-leader");
    // No call to the old leader times out during the test.
    let mut members = started_cluster(&folder, 3, &["--raft-read-timeout=1h"]);
    prepare(&mut members).await;
    let keys: Vec<String> = (0..1500).map(|at| format!("key/{at:04}")).collect();
    let kv = members[0].kv();
    let attach = |key| {
        let mut kv = kv.clone();
        async move { drop(kv.put(pb::PutRequest { lease: 1, ..put(key, "") }).await.unwrap()) }
    };
    stream::iter(keys.iter().map(String::as_str)).for_each_concurrent(500, attach).await;
    members[0].signal(Signal::STOP).unwrap();
    let ask = async |member: &Member| {
        let mut client = LeaseClient::new(member.channel());
        let time_to_live = client.lease_time_to_live(pb::LeaseTimeToLiveRequest { id: 1, keys: true });
        let ((), response) = tokio::join!(renew_many(member, 100), in_time(time_to_live));
        assert_eq!(response.unwrap().into_inner().keys, keys);
    };
    tokio::join!(ask(&members[1]), ask(&members[2]));
}

#[derive(Default)]
struct Relayed {
    batches: AtomicUsize,
    singles: AtomicUsize,
    /// Connections that carried a single renewal.
    connections: AtomicUsize,
}

/// Relays a peer port and hides its path for batches, which etcd does not have.
fn relay_without_batches(listener: TcpListener, to: String, relayed: Arc<Relayed>) {
    for mut from in listener.incoming().flatten() {
        let Ok(mut member) = TcpStream::connect(&to) else { continue };
        let (mut responses, mut back) = (member.try_clone().unwrap(), from.try_clone().unwrap());
        thread::spawn(move || (std::io::copy(&mut responses, &mut back), back.shutdown(Shutdown::Both)));
        let relayed = relayed.clone();
        thread::spawn(move || {
            let (mut buffer, mut is_new) = (vec![0; 64 << 10], true);
            while let Ok(length @ 1..) = from.read(&mut buffer) {
                if buffer.starts_with(b"POST /leases/batch ") {
                    buffer[13..18].copy_from_slice(b"other");
                    relayed.batches.fetch_add(1, Ordering::Relaxed);
                } else if buffer.starts_with(b"POST /leases ") {
                    relayed.singles.fetch_add(1, Ordering::Relaxed);
                    relayed.connections.fetch_add(std::mem::take(&mut is_new).into(), Ordering::Relaxed);
                }
                member.write_all(&buffer[..length]).ok();
            }
            member.shutdown(Shutdown::Both)
        });
    }
}

#[tokio::test]
async fn a_leader_without_batches_gets_single_renewals_on_kept_connections() {
    const RENEWALS: usize = 3000;
    let folder = TempDir::new("renewal-singles");
    let (mut members, relayed) = (cluster(&folder, 2), Arc::<Relayed>::default());
    for member in &mut members {
        let listener = TcpListener::bind(&member.setting("listen-peer-urls")["http://".len()..]).unwrap();
        let (inner, relayed) = (format!("127.0.0.1:{}", free_port()), relayed.clone());
        member.set("listen-peer-urls", &format!("http://{inner}"));
        thread::spawn(move || relay_without_batches(listener, inner, relayed));
    }
    load::start(&mut members);
    prepare(&mut members).await;
    renew_many(&members[1], RENEWALS as i64).await;
    let [batches, singles, connections] =
        [&relayed.batches, &relayed.singles, &relayed.connections].map(|count| count.load(Ordering::Relaxed));
    assert!(batches > 0 && singles >= RENEWALS, "{batches} {singles}");
    assert!((2..RENEWALS / 2).contains(&connections), "{connections}");
}
