//! Runs the driver's runtime conformance suite on tokio, with temporary directories and loopback sockets.
#![allow(clippy::unwrap_used)]

use detcd_core::{ClusterId, Member, MemberId};
use detcd_driver::{
    CallFailed, PeerCall, PeerResponse,
    conformance::{self, Participant},
};
use detcd_runtime_tokio::{
    Tokio,
    disk::DataDir,
    peer::{Identity, Net, PeerHandler, Threads, serve, startup_gate},
    process::{
        stop::{Stop, stop},
        threads::Reactors,
    },
    transport::tls::Security,
};
use detcd_test_cluster::TempDir;
use std::{sync::Arc, time::Duration};
use tokio::net::TcpListener;

#[derive(Clone)]
struct StubPeerFront;

impl PeerHandler for StubPeerFront {
    fn members(&self) -> Vec<Member> {
        Vec::new()
    }

    async fn call(&self, call: PeerCall) -> Result<PeerResponse, CallFailed> {
        conformance::canned_response(call)
    }
}

/// Members that listen and have no peers yet.
struct TestCluster {
    members: Vec<Participant<Tokio>>,
    stops: Vec<Stop>,
    _dirs: Vec<TempDir>,
}

async fn cluster(size: u64) -> TestCluster {
    let reactors = Arc::new(Reactors::start(2).unwrap());
    let mut cluster = TestCluster { members: Vec::new(), stops: Vec::new(), _dirs: Vec::new() };
    for id in 1..=size {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let member = Member {
            id: MemberId(id),
            name: format!("m{id}"),
            peer_urls: vec![url.clone()],
            client_urls: Vec::new(),
            is_learner: false,
        };
        let identity =
            Identity { member: member.id, cluster: ClusterId(0xc0f), peer_urls: member.peer_urls.clone() };
        let threads = Threads { consensus: reactors.consensus().clone(), serving: reactors.first().clone() };
        let net = Net::new(identity, Duration::from_secs(2), threads.clone());
        let (stop, stopping) = stop();
        let (opener, opened) = startup_gate();
        opener.open(net.clone(), StubPeerFront);
        tokio::spawn(serve(listener, Security::Plain, opened, threads, stopping));
        let dir = TempDir::new("conformance");
        let rt = Tokio::new(DataDir::open(&dir.path().join("data")).unwrap(), net, reactors.clone());
        cluster.members.push(Participant { member, rt });
        cluster.stops.push(stop);
        cluster._dirs.push(dir);
    }
    cluster
}

fn run_suite(suite: impl AsyncFn(&TestCluster), size: u64) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        let cluster = cluster(size).await;
        suite(&cluster).await;
        for (participant, stop) in cluster.members.iter().zip(&cluster.stops) {
            stop.close_connections();
            detcd_driver::Net::set_peers(detcd_driver::Runtime::net(&participant.rt), &[], &[]);
        }
    });
    runtime.shutdown_background();
}

#[test]
fn file_io_conforms() {
    run_suite(async |cluster| conformance::files(&cluster.members[0].rt).await, 1);
}

#[test]
fn file_naming_conforms() {
    run_suite(async |cluster| conformance::names(&cluster.members[0].rt).await, 1);
}

#[test]
fn clock_conforms() {
    run_suite(async |cluster| conformance::clock(&cluster.members[0].rt).await, 1);
}

#[test]
fn secrets_conform() {
    run_suite(async |cluster| conformance::secrets(&cluster.members[0].rt).await, 1);
}

#[test]
fn task_spawning_conforms() {
    run_suite(async |cluster| conformance::tasks(&cluster.members[0].rt).await, 1);
}

#[test]
fn peer_links_and_calls_conform() {
    let suite = async |cluster: &TestCluster| {
        conformance::links(&cluster.members).await;
        conformance::peer_calls(&cluster.members).await;
        cluster.stops[1].close_connections();
        detcd_driver::Net::set_peers(detcd_driver::Runtime::net(&cluster.members[1].rt), &[], &[]);
        // Give the stopped listener's task time to be polled and exit.
        tokio::time::sleep(Duration::from_millis(50)).await;
        conformance::unreachable_peer(&cluster.members).await;
    };
    run_suite(suite, 3);
}

#[test]
fn peer_messages_conform() {
    run_suite(async |cluster| conformance::messages(&cluster.members).await, 3);
}

#[test]
fn peer_streams_conform() {
    run_suite(async |cluster| conformance::streams(&cluster.members).await, 3);
}
