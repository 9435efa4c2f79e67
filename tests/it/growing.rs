//! Membership changes under load: a cluster grows from one member to three, replaces one, and shrinks to one.

use crate::support::{Member, TempDir, cluster, etcdctl, free_port, retry, started_cluster};
use detcd_proto::etcdserverpb as pb;
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

type Acked = Arc<Mutex<Vec<(String, String)>>>;

/// Writes each key once, to the listed members in turn, until stopped.
async fn write(members: Arc<Mutex<Vec<String>>>, acked: Acked, stop: Arc<AtomicBool>, writer: usize) {
    let mut number = 0;
    while !stop.load(Ordering::Relaxed) {
        number += 1;
        let (key, value) = (format!("k/{writer}/{number}"), format!("v{number}"));
        let address = {
            let members = members.lock().unwrap();
            members[(writer + number) % members.len()].clone()
        };
        let put =
            pb::PutRequest { key: key.clone().into(), value: value.clone().into(), ..Default::default() };
        let channel = tonic::transport::Endpoint::from_shared(format!("http://{address}")).unwrap();
        let mut kv = detcd_runtime_tokio::api::grpc::clients::KvClient::new(channel.connect_lazy());
        if let Ok(Ok(_)) = tokio::time::timeout(Duration::from_millis(500), kv.put(put)).await {
            acked.lock().unwrap().push((key, value));
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// The ID in `Member <id> added to cluster …`.
fn id_in(output: &str) -> String {
    output.trim_start_matches("Member").split_whitespace().next().unwrap().to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn membership_changes_lose_no_acknowledged_write() {
    let folder = TempDir::new("growing");
    let mut members = cluster(&folder, 1);
    members[0].start_healthy();
    let listed = Arc::new(Mutex::new(vec![members[0].client.clone()]));
    let (acked, stop) = (Acked::default(), Arc::new(AtomicBool::new(false)));
    let writers: Vec<_> = (0..4)
        .map(|writer| tokio::spawn(write(listed.clone(), acked.clone(), stop.clone(), writer)))
        .collect();
    let list = |member: &Member| String::from_utf8(member.etcdctl(&["member", "list"]).stdout).unwrap();
    let mut ids = vec![list(&members[0]).split(',').next().unwrap().to_string()];

    // Adds a voter, and a learner that is promoted through a follower.
    for (name, learner) in [("n1", false), ("n2", true)] {
        let peer = free_port();
        let urls = format!("--peer-urls=http://127.0.0.1:{peer}");
        let mut args = vec!["member", "add", name, &urls];
        args.extend(learner.then_some("--learner"));
        let output = retry(&members[0], &args);
        let id = id_in(&output);
        assert!(output.contains(if learner { "added as learner to cluster" } else { "added to cluster" }));
        let mut joining = Member::joining(&folder, name, peer, &output);
        joining.start();
        if learner {
            let output = retry(&members[1], &["member", "promote", &id]);
            assert!(output.starts_with(&format!("Member {id:>16} promoted in cluster")), "{output}");
        }
        joining.wait_healthy();
        args.push("--if-missing");
        assert_eq!(retry(&members[0], &args), "", "it is there");
        listed.lock().unwrap().push(joining.client.clone());
        ids.push(id);
        members.push(joining);
    }
    let all = list(&members[2]);
    assert_eq!(all.lines().filter(|line| line.ends_with(", false")).count(), 3, "{all}");

    // `member replace` waits until the new member has caught up.
    let peer = free_port();
    let url = format!("http://127.0.0.1:{peer}");
    let output = retry(&members[0], &["member", "add", "n3", &format!("--peer-urls={url}"), "--learner"]);
    let new = id_in(&output);
    let mut joining = Member::joining(&folder, "n3", peer, &output);
    joining.start();
    // The first endpoint is the replaced member, which stops before it can answer.
    let endpoints = format!("{},{}", members[2].client, members[0].client);
    let output = etcdctl(&endpoints, &["member", "replace", &ids[2], &url, "--name=n3"]);
    let done = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{done}{}", String::from_utf8_lossy(&output.stderr));
    assert!(done.ends_with(&format!("Member {:>16} replaced by {new:>16}\n", ids[2])), "{done}");
    assert!(members[2].wait_ended().success(), "a removed member exits");
    let log = members[2].log_text();
    assert!(log.contains("the member has been permanently removed from the cluster"), "{log}");
    assert!(log.contains("data-dir used by this member must be removed"), "{log}");
    assert!(log.contains("move it aside"), "{log}");
    joining.wait_healthy();
    listed.lock().unwrap()[2] = joining.client.clone();
    members[2] = joining;
    ids[2] = new;
    // Removes the first two members, one of them possibly the leader.
    for gone in 0..2 {
        listed.lock().unwrap().remove(0);
        let last = &members[2];
        retry(last, &["member", "remove", &ids[gone]]);
        assert!(members[gone].wait_ended().success());
        members[2].wait_healthy();
    }
    stop.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.await.unwrap();
    }
    let acked = acked.lock().unwrap().clone();
    assert!(acked.len() > 100, "{} writes", acked.len());
    let everything = pb::RangeRequest { key: "k/".into(), range_end: "k0".into(), ..Default::default() };
    let found = members[2].kv().range(everything).await.unwrap().into_inner();
    let found: std::collections::BTreeMap<_, _> =
        found.kvs.into_iter().map(|kv| (kv.key.to_vec(), kv.value.to_vec())).collect();
    for (key, value) in &acked {
        assert_eq!(found.get(key.as_bytes()).map(Vec::as_slice), Some(value.as_bytes()), "{key}");
    }
    let last = list(&members[2]);
    assert_eq!(last.lines().count(), 1, "{last}");
    for (id, known) in [(&ids[0], "0"), (&ids[2], "1")] {
        let series = format!("etcd_network_known_peers{{Local=\"{}\",Remote=\"{id}\"}}", ids[2]);
        assert_eq!(members[2].metric(&series), known, "{series}");
    }
    members[2].terminate();

    // --force-new-cluster works on a one-member cluster as well.
    members[2].flag("--force-new-cluster");
    members[2].start_healthy();
    members[2].terminate();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_needs_the_right_member_list_and_force_new_cluster_drops_the_others() {
    let folder = TempDir::new("joining");
    let mut members = started_cluster(&folder, 3, &[]);
    assert!(members[1].etcdctl(&["put", "k", "v"]).status.success());

    // The cluster does not have this member.
    let elsewhere = TempDir::new("joining-outsider");
    let mut outsider = cluster(&elsewhere, 1).remove(0);
    let peers: Vec<String> = String::from_utf8(members[0].etcdctl(&["member", "list"]).stdout)
        .unwrap()
        .lines()
        .map(|line| line.split(", ").skip(2).take(2).collect::<Vec<_>>().join("="))
        .collect();
    outsider.flag("--initial-cluster-state=existing");
    let own = free_port();
    outsider.flag(&format!("--initial-advertise-peer-urls=http://127.0.0.1:{own}"));
    outsider.flag("--name=outsider");
    outsider.flag(&format!("--initial-cluster={},outsider=http://127.0.0.1:{own}", peers.join(",")));
    outsider.start();
    assert_eq!(outsider.wait_ended().code(), Some(1));
    let log = outsider.log_text();
    assert!(log.contains("error validating peerURLs {ClusterID:"), "{log}");
    assert!(log.contains("member count is unequal"), "{log}");

    // A member that lost its data must not start under its old ID.
    members[0].terminate();
    std::fs::remove_dir_all(folder.path().join("m0.etcd")).unwrap();
    for (refusals, state) in [(1, "new"), (2, "existing")] {
        members[0].flag(&format!("--initial-cluster-state={state}"));
        members[0].start();
        assert_eq!(members[0].wait_ended().code(), Some(1));
        let log = members[0].log_text();
        assert_eq!(log.matches("has already been bootstrapped").count(), refusals, "{log}");
    }

    // Two of three members are lost.
    members[2].kill();
    members[1].kill();
    members[1].flag("--force-new-cluster");
    members[1].start_healthy();
    let list = String::from_utf8(members[1].etcdctl(&["member", "list"]).stdout).unwrap();
    assert_eq!(list.lines().count(), 1, "{list}");
    assert_eq!(members[1].etcdctl(&["get", "k", "--print-value-only"]).stdout, b"v\n");
    assert!(members[1].etcdctl(&["put", "k", "w"]).status.success());
    members[1].terminate();
}
