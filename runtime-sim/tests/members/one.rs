//! A cluster of one member.
use crate::cluster::{both, configs, simulate};
use detcd_core::{ClientError, Config, Span};
use detcd_proto::etcdserverpb as pb;

#[test]
fn a_new_member_leads_publishes_itself_and_serves() {
    simulate(async |cluster| {
        let config = configs(1).remove(0);
        let node = cluster.ready(&config).await;
        assert_eq!(cluster.put(&node, "foo", "bar").await, Ok(2));
        assert_eq!(cluster.put(&node, "foo", "baz").await, Ok(3));
        assert_eq!(cluster.get(&node, "foo").await, Ok(Some("baz".into())));
        assert_eq!(cluster.get(&node, "nothing").await, Ok(None));
        cluster.sleep(Span::millis(100)).await;
        let update = node.latest();
        assert_eq!(update.raft_status.leader, Some(config.me.id));
        assert_eq!(update.view.members[0], config.me);
        assert_eq!(update.view.cluster_version.as_deref().map(String::as_str), Some("3.7.0"));
        let files: Vec<String> = cluster.files(config.me.id).into_keys().collect();
        assert_eq!(
            files,
            ["member/incarnations", "member/snap/db", "member/wal/0000000000000000-0000000000000000.wal"]
        );
    });
}

#[test]
fn acknowledged_writes_survive_crashes_and_power_loss() {
    simulate(async |cluster| {
        let config = configs(1).remove(0);
        let mut node = cluster.ready(&config).await;
        for round in 0..6 {
            assert_eq!(cluster.put(&node, "round", &round.to_string()).await, Ok(round + 2));
            if round % 2 == 0 {
                cluster.cut_power(config.me.id)
            } else {
                cluster.kill(config.me.id)
            }
            node = cluster.ready(&config).await;
            assert_eq!(cluster.get(&node, "round").await, Ok(Some(round.to_string())));
        }
    });
}

#[test]
fn a_log_of_many_segments_is_read_back() {
    simulate(async |cluster| {
        let config = Config { segment_bytes: 600, ..configs(1).remove(0) };
        let node = cluster.ready(&config).await;
        for number in 0..30 {
            cluster.put(&node, &format!("k{number}"), "v").await.unwrap();
        }
        assert!(cluster.files(config.me.id).len() > 3, "{:?}", cluster.files(config.me.id).keys());
        cluster.cut_power(config.me.id);
        let node = cluster.ready(&config).await;
        for number in 0..30 {
            assert_eq!(cluster.get(&node, &format!("k{number}")).await, Ok(Some("v".into())));
        }
    });
}

#[test]
fn a_torn_tail_is_truncated_and_overwritten() {
    simulate(async |cluster| {
        let config = configs(1).remove(0);
        let node = cluster.ready(&config).await;
        cluster.put(&node, "a", "1").await.unwrap();
        cluster.kill(config.me.id);
        let name = "member/wal/0000000000000000-0000000000000000.wal";
        cluster.edit(config.me.id, name, |bytes| {
            bytes.extend_from_slice(&[77, 0, 0, 0, 0, 0, 0, 0x83, 1, 2, 3])
        });
        let node = cluster.ready(&config).await;
        cluster.put(&node, "b", "2").await.unwrap();
        cluster.cut_power(config.me.id);
        let node = cluster.ready(&config).await;
        assert_eq!(cluster.get(&node, "a").await, Ok(Some("1".into())));
        assert_eq!(cluster.get(&node, "b").await, Ok(Some("2".into())));
        assert!(cluster.lines().iter().any(|line| line.contains("repaired")));
        let kept = cluster.files(config.me.id).remove(&format!("{name}.broken")).unwrap();
        assert!(kept.ends_with(&[0x83, 1, 2, 3]), "the torn end is kept beside");

        cluster.kill(config.me.id);
        let config = Config { segment_bytes: 600, snapshot_count: 5, snapshot_catchup_entries: 0, ..config };
        let node = cluster.ready(&config).await;
        for _ in 0..200 {
            cluster.put(&node, "c", "3").await.unwrap();
        }
        let left = Vec::from_iter(cluster.files(config.me.id).into_keys().filter(|it| it.starts_with(name)));
        assert!(left.is_empty(), "the copy is purged with its segment: {left:?}");
    });
}

#[test]
fn a_full_disk_rejects_writes_until_there_is_space() {
    simulate(async |cluster| {
        let config = configs(1).remove(0);
        let node = cluster.ready(&config).await;
        cluster.put(&node, "a", "1").await.unwrap();
        cluster.fill_disk(config.me.id, true);
        // The first write waits for space. The next ones fail immediately.
        assert_eq!(cluster.put(&node, "b", "1").await, Err(ClientError::Timeout));
        assert_eq!(cluster.put(&node, "c", "1").await, Err(ClientError::NoSpace));
        assert_eq!(cluster.get(&node, "a").await, Ok(Some("1".into())), "reads are served");
        cluster.fill_disk(config.me.id, false);
        cluster.sleep(Span::secs(2)).await;
        cluster.put(&node, "c", "2").await.unwrap();
        assert_eq!(cluster.halted(), []);
        cluster.cut_power(config.me.id);
        let node = cluster.ready(&config).await;
        assert_eq!(
            cluster.get(&node, "b").await,
            Ok(Some("1".into())),
            "it waited, and was written in the end"
        );
        assert_eq!(cluster.get(&node, "c").await, Ok(Some("2".into())));
        assert!(!cluster.lines().iter().any(|line| line.contains("repaired")), "nothing is torn");
    });
}

#[test]
fn a_member_stops_while_its_disk_is_full() {
    simulate(async |cluster| {
        let config = configs(1).remove(0);
        let node = cluster.ready(&config).await;
        cluster.fill_disk(config.me.id, true);
        assert_eq!(cluster.put(&node, "a", "1").await, Err(ClientError::Timeout));
        node.stop().await;
    });
}

#[test]
fn a_log_with_damage_in_the_middle_prevents_a_start() {
    simulate(async |cluster| {
        let config = configs(1).remove(0);
        let node = cluster.ready(&config).await;
        cluster.put(&node, "a", &"1".repeat(2000)).await.unwrap();
        cluster.put(&node, "b", "2").await.unwrap();
        cluster.kill(config.me.id);
        let name = "member/wal/0000000000000000-0000000000000000.wal";
        cluster.edit(config.me.id, name, |bytes| {
            let middle = bytes.len() / 2;
            bytes[middle] ^= 1;
        });
        assert!(cluster.start(&config).await.err().unwrap().contains("crc mismatch"));
    });
}

#[test]
fn a_log_of_another_member_prevents_a_start() {
    simulate(async |cluster| {
        let config = configs(1).remove(0);
        cluster.ready(&config).await;
        cluster.kill(config.me.id);
        let other = Config { cluster_id: detcd_core::ClusterId(7), ..config };
        assert!(cluster.start(&other).await.err().unwrap().contains("belongs to member"));
    });
}

#[test]
fn a_failed_sync_halts_the_member_before_it_answers() {
    simulate(async |cluster| {
        let config = configs(1).remove(0);
        let node = cluster.ready(&config).await;
        cluster.change_disk(config.me.id, |disk| disk.sync_fails_permille = 1000);
        assert_eq!(cluster.put(&node, "a", "1").await, Err(ClientError::Timeout));
        assert_eq!(cluster.halted().len(), 1);
    });
}

#[test]
fn a_stopped_member_rejects_requests() {
    simulate(async |cluster| {
        let config = configs(1).remove(0);
        let node = cluster.ready(&config).await;
        node.stop().await;
        assert_eq!(cluster.put(&node, "a", "1").await, Err(ClientError::Stopped));
    });
}

#[test]
fn a_member_that_stops_answers_what_it_has_proposed() {
    simulate(async |cluster| {
        let config = configs(1).remove(0);
        let node = cluster.ready(&config).await;
        cluster.change_disk(config.me.id, |disk| disk.slowness = 100);
        let (put, ()) = both(cluster.put(&node, "a", "1"), node.stop()).await;
        assert_eq!(put, Ok(2));
        cluster.kill(config.me.id);
        assert_eq!(cluster.get(&cluster.ready(&config).await, "a").await, Ok(Some("1".into())));
    });
}

#[test]
fn a_stop_leaves_open_what_its_disk_did_not_finish() {
    simulate(async |cluster| {
        let config = configs(1).remove(0);
        let node = cluster.ready(&config).await;
        cluster.fill_disk(config.me.id, true);
        let began = cluster.now();
        let (put, ()) = both(cluster.put(&node, "a", "1"), node.stop()).await;
        assert!(put.is_err_and(|error| !error.is_refusal()));
        assert!(cluster.now() - began < Span::secs(10));
    });
}

#[test]
fn invalid_requests_get_etcds_errors() {
    simulate(async |cluster| {
        let config = Config { max_request_bytes: 1000, quota_backend_bytes: 25_000, ..configs(1).remove(0) };
        let node = cluster.ready(&config).await;
        assert_eq!(cluster.put(&node, "", "x").await, Err(ClientError::EmptyKey));
        assert_eq!(cluster.put(&node, "a", &"x".repeat(1000)).await, Err(ClientError::RequestTooLarge));
        let mut last = Ok(0);
        for _ in 0..20 {
            if last.is_ok() {
                last = cluster.put(&node, "a", &"x".repeat(300)).await;
            }
        }
        assert_eq!(last, Err(ClientError::NoSpace));
        cluster.sleep(Span::millis(100)).await;
        assert_eq!(node.latest().view.alarms.len(), 1);
        assert_eq!(cluster.put(&node, "a", "").await, Err(ClientError::NoSpace), "the alarm stays");
    });
}

#[cfg(feature = "seeded-bugs")]
mod seeded {
    use super::*;
    use detcd_core::{SeededBug, SeededBugs};

    fn with(bugs: SeededBugs) -> Config {
        Config { bugs, segment_bytes: 600, ..configs(1).remove(0) }
    }

    #[test]
    fn a_renamed_segment_is_lost_without_a_folder_sync() {
        let found = |bugs| {
            simulate(async move |cluster| {
                let config = with(bugs);
                let node = cluster.ready(&config).await;
                for value in 0..20 {
                    cluster.put(&node, "a", &value.to_string()).await.unwrap();
                }
                cluster.cut_power(config.me.id);
                cluster
                    .get(&cluster.ready(&config).await, "a")
                    .await
                    .map(|value| value.as_deref() == Some("19"))
            })
        };
        assert_eq!(found(SeededBugs::NONE), Ok(true));
        assert_eq!(found(SeededBugs::only(SeededBug::RenameNoDirsync)), Ok(false));
    }

    #[test]
    fn a_stop_refuses_what_it_has_proposed() {
        simulate(async |cluster| {
            let config = with(SeededBugs::only(SeededBug::StopRefusesProposed));
            let node = cluster.ready(&config).await;
            // Nothing else is being written, so the disk gets the request before the member stops.
            cluster.sleep(Span::millis(100)).await;
            cluster.change_disk(config.me.id, |disk| disk.slowness = 100);
            let stop = async {
                cluster.sleep(Span::millis(10)).await;
                node.stop().await;
            };
            let (put, ()) = both(cluster.put(&node, "a", "1"), stop).await;
            assert_eq!(put, Err(ClientError::Stopped));
            cluster.kill(config.me.id);
            assert_eq!(cluster.get(&cluster.ready(&config).await, "a").await, Ok(Some("1".into())));
        });
    }

    #[test]
    fn a_repeated_sync_hides_a_lost_write() {
        let told = |bugs| {
            simulate(async move |cluster| {
                let config = with(bugs);
                let node = cluster.ready(&config).await;
                // Wait until nothing else is being written.
                cluster.sleep(Span::millis(100)).await;
                cluster.change_disk(config.me.id, |disk| disk.next_sync_fails = true);
                let told = cluster.put(&node, "a", "1").await;
                cluster.cut_power(config.me.id);
                (told, cluster.get(&cluster.ready(&config).await, "a").await)
            })
        };
        assert_eq!(told(SeededBugs::NONE), (Err(ClientError::Timeout), Ok(None)));
        assert_eq!(told(SeededBugs::only(SeededBug::FsyncErrorRetry)), (Ok(2), Ok(None)));
    }
}

/// Authentication is enabled while a revocation without a user waits for the disk, so applying the revocation fails.
#[test]
fn a_revocation_that_authentication_refuses_comes_again_soon() {
    simulate(async |cluster| {
        let config = configs(1).remove(0);
        let node = cluster.ready(&config).await;
        let root = || "root".to_string();
        let user = pb::AuthUserAddRequest { name: root(), password: root(), ..Default::default() };
        node.user_add(user).await.unwrap();
        let grant = pb::AuthUserGrantRoleRequest { user: root(), role: root() };
        node.user_grant_role(grant).await.unwrap();
        let lease =
            node.lease_grant(pb::LeaseGrantRequest { ttl: 5, ..Default::default() }).await.unwrap().id;
        let put = pb::PutRequest { key: "leased".into(), lease, ..Default::default() };
        node.put(put).await.unwrap();
        cluster.sleep(Span::millis(4_900)).await;
        cluster.change_disk(config.me.id, |disk| disk.slowness = 200);
        node.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
        cluster.change_disk(config.me.id, |disk| disk.slowness = 1);
        cluster.sleep(Span::secs(1)).await;
        let lines = cluster.lines();
        assert!(lines.iter().any(|line| line.contains("failed to revoke lease lease-id=")), "{lines:#?}");
        assert!(!node.latest().view.leases.exists(lease));
    });
}
