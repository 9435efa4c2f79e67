//! Three real members, killed under load.
//!
//! Prints how long writes stalled after the leader's death (`cargo test --release --test three_members -- --nocapture`). A
//! program of its own, so that no other test disturbs the measurement.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

#[path = "it/support/mod.rs"]
mod support;

use crate::support::{
    Member, TempDir, cluster,
    load::{Load, check, get, start},
};
use detcd_proto::etcdserverpb as pb;
use std::time::{Duration, Instant};

async fn leader(members: &[Member]) -> usize {
    for _ in 0..500 {
        for (at, member) in members.iter().enumerate() {
            if let Ok(status) = member.status().await
                && let Some(header) = &status.header
                && header.member_id == status.leader
            {
                return at;
            }
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("no leader");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_the_loss_of_the_leader_and_of_all_members() {
    let folder = TempDir::new("three-members");
    let mut members = cluster(&folder, 3);
    start(&mut members);

    // A write at one member is visible at the others.
    members[0]
        .kv()
        .put(pb::PutRequest { key: "k".into(), value: "v".into(), ..Default::default() })
        .await
        .unwrap();
    for member in &members[1..] {
        let reply = member.kv().range(get("k", false)).await.unwrap().into_inner();
        assert_eq!(&reply.kvs[0].value[..], b"v");
    }

    // The leader is killed under load, and the others continue.
    let load = Load::start(&members, "leader");
    load.until_acked(500).await;
    let first = leader(&members).await;
    members[first].kill();
    let killed = Instant::now();
    let before = load.acked.count();
    load.until_acked(before + 500).await;
    let acked = load.end().await;
    let stalled = acked.first_after(killed).expect("writes went on") - killed;
    println!("leader killed: first write acknowledged after {} ms", stalled.as_millis());
    start(&mut members);
    check(&members, &acked).await;
    println!("{} acknowledged writes found on all members", acked.count());

    // All members are killed under load.
    let load = Load::start(&members, "all");
    load.until_acked(500).await;
    for member in &mut members {
        member.kill();
    }
    let acked_all = load.end().await;
    start(&mut members);
    check(&members, &acked_all).await;
    check(&members, &acked).await;
    println!("all members killed: {} acknowledged writes found on all members", acked_all.count());

    // No shutdown waits out the request timeout: neither the leader's, nor that of the last member, which has no
    // transfer target.
    for member in &mut members {
        let before = member.log_text().len();
        member.terminate();
        let log = member.log_text().split_off(before);
        assert!(
            log.contains("leadership transfer") && !log.contains("waited out the request timeout"),
            "{log}"
        );
    }
}
