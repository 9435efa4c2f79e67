//! Runs the driver's runtime conformance suite on tokio, with temporary directories and loopback sockets.
#![allow(clippy::unwrap_used)]

use detcd_core::{ClusterId, Member, MemberId};
use detcd_driver::{
    CallFailed, PeerAnswer, PeerCall,
    conformance::{self, Participant},
};
use detcd_runtime_tokio::{
    Tokio,
    disk::DataDir,
    peer::{Identity, Net, PeerFront, Threads, opening, serve},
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
struct Front;

impl PeerFront for Front {
    fn members(&self) -> Vec<Member> {
        Vec::new()
    }

    async fn call(&self, call: PeerCall) -> Result<PeerAnswer, CallFailed> {
        conformance::answer(call)
    }
}

/// Members that listen and have no peers yet.
struct Group {
    members: Vec<Participant<Tokio>>,
    stops: Vec<Stop>,
    _folders: Vec<TempDir>,
}

async fn group(size: u64) -> Group {
    let reactors = Arc::new(Reactors::start(2).unwrap());
    let mut group = Group { members: Vec::new(), stops: Vec::new(), _folders: Vec::new() };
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
        let (opener, opened) = opening();
        opener.open(net.clone(), Front);
        tokio::spawn(serve(listener, Security::Plain, opened, threads, stopping));
        let folder = TempDir::new("conformance");
        let rt = Tokio::new(DataDir::open(&folder.path().join("data")).unwrap(), net, reactors.clone());
        group.members.push(Participant { member, rt });
        group.stops.push(stop);
        group._folders.push(folder);
    }
    group
}

fn perform(suite: impl AsyncFn(&Group), size: u64) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        let group = group(size).await;
        suite(&group).await;
        for (participant, stop) in group.members.iter().zip(&group.stops) {
            stop.cut();
            detcd_driver::Net::set_peers(detcd_driver::Runtime::net(&participant.rt), &[], &[]);
        }
    });
    runtime.shutdown_background();
}

#[test]
fn files() {
    perform(async |group| conformance::files(&group.members[0].rt).await, 1);
}

#[test]
fn names() {
    perform(async |group| conformance::names(&group.members[0].rt).await, 1);
}

#[test]
fn clock() {
    perform(async |group| conformance::clock(&group.members[0].rt).await, 1);
}

#[test]
fn secrets() {
    perform(async |group| conformance::secrets(&group.members[0].rt).await, 1);
}

#[test]
fn tasks() {
    perform(async |group| conformance::tasks(&group.members[0].rt).await, 1);
}

#[test]
fn links_and_calls() {
    let suite = async |group: &Group| {
        conformance::links(&group.members).await;
        conformance::calls(&group.members).await;
        group.stops[1].cut();
        detcd_driver::Net::set_peers(detcd_driver::Runtime::net(&group.members[1].rt), &[], &[]);
        // Give the stopped listener's task time to be polled and exit.
        tokio::time::sleep(Duration::from_millis(50)).await;
        conformance::unreachable(&group.members).await;
    };
    perform(suite, 3);
}

#[test]
fn messages() {
    perform(async |group| conformance::messages(&group.members).await, 3);
}

#[test]
fn streams() {
    perform(async |group| conformance::streams(&group.members).await, 3);
}
