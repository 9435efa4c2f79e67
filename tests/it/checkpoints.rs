//! Members that write checkpoints frequently are killed under load.

use crate::support::{
    Member, TempDir,
    load::{Load, check, start},
    started_cluster,
};
use detcd_proto::etcdserverpb as pb;
use std::fs;

fn eager(name: &str, count: usize) -> (TempDir, Vec<Member>) {
    let folder = TempDir::new(name);
    let members = started_cluster(&folder, count, &["--snapshot-count=40"]);
    (folder, members)
}

async fn die_under_load(members: &mut [Member], rounds: usize) {
    let mut all = Vec::new();
    for round in 0..rounds {
        let load = Load::start(members, &format!("round{round}"));
        load.until_acked(400).await;
        for member in members.iter_mut() {
            member.kill();
        }
        all.push(load.end().await);
        start(members);
        for acked in &all {
            check(members, acked).await;
        }
    }
    for member in members {
        assert!(member.log_text().contains("recovered store from snapshot"), "{}", member.log_text());
        let files = member.files("member/snap");
        assert!(
            files.iter().filter(|name| name.ends_with(".snap")).count() <= 3,
            "two complete ones and a new one: {files:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lone_member_loses_nothing() {
    let (_folder, mut members) = eager("checkpoints-one", 1);
    die_under_load(&mut members, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_lose_nothing() {
    let (_folder, mut members) = eager("checkpoints-three", 3);
    die_under_load(&mut members, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_starts_from_its_wal_if_its_backend_is_damaged() {
    let (folder, mut members) = eager("checkpoints-rot", 1);
    let load = Load::start(&members, "rot");
    load.until_acked(400).await;
    let acked = load.end().await;
    members[0].terminate();
    let path = folder.path().join("m0.etcd/member/snap/db");
    let mut bytes = fs::read(&path).unwrap();
    for at in 0..bytes.len() {
        bytes[at] ^= u8::from(bytes[at..].starts_with(b"rot"));
    }
    fs::write(&path, bytes).unwrap();
    start(&mut members);
    check(&members, &acked).await;
    let log = members[0].log_text();
    assert!(log.contains("checksum"), "{log}");
    assert!(log.contains("reading the log from its beginning instead"), "{log}");
    assert!(members[0].files("member/snap").contains(&"db.broken".into()));
}

/// Large values are parts of the backend file.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_cannot_read_a_value_ends_and_starts_from_its_wal() {
    let (folder, mut members) = eager("checkpoints-cut", 1);
    let all = pb::RangeRequest { key: "large".into(), range_end: "largf".into(), ..Default::default() };
    for number in 0..100_u8 {
        let (key, value) = (format!("large{number:03}").into(), vec![number; 9000].into());
        members[0].kv().put(pb::PutRequest { key, value, ..Default::default() }).await.unwrap();
    }
    members[0].terminate();
    start(&mut members);
    let before = members[0].kv().range(all.clone()).await.unwrap().into_inner().kvs;
    assert_eq!(before.len(), 100);

    let path = folder.path().join("m0.etcd/member/snap/db");
    fs::File::options().write(true).open(path).unwrap().set_len(4096).unwrap();
    members[0].kv().range(all.clone()).await.unwrap_err();
    assert_eq!(members[0].wait_ended().code(), Some(1), "{}", members[0].log_text());
    let log = members[0].log_text();
    // A commit can notice it before the read does.
    assert!(log.contains("db: a part of the file is gone") || log.contains("db was replaced"), "{log}");

    start(&mut members);
    let after = members[0].kv().range(all).await.unwrap().into_inner().kvs;
    assert!(after == before, "{}", members[0].log_text());
}
