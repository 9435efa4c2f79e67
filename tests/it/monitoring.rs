//! Metrics that the alerts of etcd's mixin rely on. `tests/scripts/monitoring.sh` checks the alerts themselves.
use crate::support::{Member, TempDir, in_time, put, started, started_cluster};
use std::time::Duration;

fn count(member: &Member, series: &str) -> u64 {
    member.metric(series).parse().unwrap()
}

#[tokio::test]
async fn every_write_is_a_backend_commit_and_no_failed_proposal() {
    let directory = TempDir::new("commits");
    let member = started(&directory, &[]);
    let commits = || count(&member, "etcd_disk_backend_commit_duration_seconds_count");
    let failures = || count(&member, "etcd_server_proposals_failed_total");
    let before = (commits(), failures());
    for _ in 0..5 {
        member.kv().put(put("key", "value")).await.unwrap();
    }
    assert!(commits() >= before.0 + 5);
    assert_eq!(failures(), before.1);
}

#[tokio::test]
async fn a_proposal_fails_when_its_caller_gives_up() {
    let directory = TempDir::new("abandoned");
    let mut members = started_cluster(&directory, 2, &[]);
    members[1].kill();
    let failures = || count(&members[0], "etcd_server_proposals_failed_total");
    // More than the member's own proposals could add.
    let expected = failures() + 20;
    in_time(async {
        while failures() < expected {
            let mut kv = members[0].kv();
            drop(tokio::time::timeout(Duration::from_millis(20), kv.put(put("key", "value"))).await);
        }
    })
    .await;
}
