//! A cluster of three members, of which any may crash.
use crate::cluster::{Cluster, TestNode, both, configs, simulate};
use detcd_core::{ClientError, Config, Span};
use detcd_driver::DISK_FULL;
use detcd_proto::etcdserverpb::{self as pb, downgrade_request::DowngradeAction};
use std::{future::poll_fn, task::Poll};

async fn start(cluster: &Cluster) -> (Vec<Config>, Vec<TestNode>) {
    let configs = configs(3);
    let nodes = cluster.all_ready(&configs).await;
    (configs, nodes)
}

async fn leader(cluster: &Cluster, nodes: &[TestNode]) -> usize {
    for _ in 0..200 {
        cluster.sleep(Span::millis(50)).await;
        let led = nodes.iter().position(|n| n.latest().raft_status.leader == Some(n.config().me.id));
        if let Some(led) = led {
            return led;
        }
    }
    panic!("there is no leader");
}

#[test]
fn writes_at_one_are_read_at_the_others() {
    simulate(async |cluster| {
        let (_, nodes) = start(cluster).await;
        for (number, node) in nodes.iter().enumerate() {
            cluster.put(node, "k", &number.to_string()).await.unwrap();
            for other in &nodes {
                assert_eq!(cluster.get(other, "k").await, Ok(Some(number.to_string())));
            }
        }
        cluster.sleep(Span::secs(5)).await;
        for node in &nodes {
            let view = &node.latest().view;
            assert_eq!(view.cluster_version.as_deref().map(String::as_str), Some("3.7.0"));
            assert!(view.members.iter().all(|member| member.client_urls.len() == 1));
        }
    });
}

#[test]
fn a_leader_with_a_full_disk_steps_down_and_recovers() {
    simulate(async |cluster| {
        let (configs, nodes) = start(cluster).await;
        let full = leader(cluster, &nodes).await;
        cluster.fill_disk(configs[full].me.id, true);
        cluster.put(&nodes[full], "a", "1").await.ok();
        cluster.sleep(Span::secs(4)).await;
        let led = leader(cluster, &nodes).await;
        assert_ne!(led, full);
        for number in 0..5 {
            cluster.put(&nodes[led], "b", &number.to_string()).await.unwrap();
        }
        cluster.fill_disk(configs[full].me.id, false);
        cluster.sleep(Span::secs(3)).await;
        assert_eq!(cluster.get(&nodes[full], "b").await, Ok(Some("4".into())));
        assert_eq!(cluster.halted(), []);
    });
}

#[test]
fn a_follower_with_a_full_disk_says_so_and_stops_nobody() {
    simulate(async |cluster| {
        let (configs, nodes) = start(cluster).await;
        let led = leader(cluster, &nodes).await;
        let full = (led + 1) % 3;
        let told = async |node: &TestNode| {
            let alarms = node.alarm(pb::AlarmRequest::default()).await.unwrap().alarms;
            let status = node.status().await.unwrap();
            (alarms.len(), status.errors, node.health(&[], true).await, node.meters().wal_full.get())
        };
        let reminders =
            || cluster.lines().iter().filter(|line| line.contains("the log waits for space")).count();
        cluster.fill_disk(configs[full].me.id, true);
        for number in 0..70 {
            cluster.put(&nodes[led], "a", &number.to_string()).await.unwrap();
            cluster.sleep(Span::secs(1)).await;
        }
        let expected = (1, vec![DISK_FULL.to_string()], Err("ALARM NOSPACE".to_string()), 1);
        assert_eq!(told(&nodes[full]).await, expected);
        assert_eq!(nodes[full].health(&["NOSPACE".to_string()], true).await, Ok(()));
        let (alarms, ..) = told(&nodes[led]).await;
        assert_eq!(alarms, 0, "an alarm there would stop all writes");
        assert_eq!(reminders(), 2, "one in a minute");
        cluster.fill_disk(configs[full].me.id, false);
        cluster.sleep(Span::secs(3)).await;
        assert_eq!(told(&nodes[full]).await, (0, Vec::new(), Ok(()), 0));
        assert_eq!(cluster.get(&nodes[full], "a").await, Ok(Some("69".into())));
    });
}

#[test]
fn a_leader_that_stops_answers_its_clients_and_hands_over() {
    simulate(async |cluster| {
        let (configs, nodes) = start(cluster).await;
        let old = leader(cluster, &nodes).await;
        let began = cluster.now();
        let (put, ()) = both(cluster.put(&nodes[old], "a", "1"), nodes[old].stop()).await;
        assert!(put.is_ok(), "{put:?}");
        assert!(cluster.now() - began < Span::millis(500), "no election timeout passes");
        cluster.kill(configs[old].me.id);
        let next = &nodes[(old + 1) % 3];
        assert_eq!(cluster.get(next, "a").await, Ok(Some("1".into())));
    });
}

#[test]
fn a_leader_that_stops_alone_leaves_the_outcome_open() {
    simulate(async |cluster| {
        let (configs, nodes) = start(cluster).await;
        let old = leader(cluster, &nodes).await;
        cluster.isolate(configs[old].me.id);
        let (put, ()) = both(cluster.put(&nodes[old], "a", "1"), nodes[old].stop()).await;
        assert!(put.is_err_and(|error| !error.is_refusal()));
    });
}

#[test]
fn a_removed_follower_ends_as_soon_as_the_others_know() {
    simulate(async |cluster| {
        let (configs, nodes) = start(cluster).await;
        let led = leader(cluster, &nodes).await;
        let removed = (led + 1) % 3;
        // Members count as connected after five seconds.
        cluster.sleep(Span::secs(6)).await;
        let id = configs[removed].me.id.0;
        nodes[led].member_remove(pb::MemberRemoveRequest { id }).await.unwrap();
        let began = cluster.now();
        nodes[removed].wait_for_removal().await;
        assert!(cluster.now() - began < Span::millis(500));
    });
}

#[test]
fn a_crashed_leader_is_replaced_and_catches_up() {
    simulate(async |cluster| {
        let (configs, mut nodes) = start(cluster).await;
        cluster.put(&nodes[0], "before", "1").await.unwrap();
        let old = leader(cluster, &nodes).await;
        cluster.cut_power(configs[old].me.id);
        let rest: Vec<TestNode> =
            nodes.iter().enumerate().filter(|(n, _)| *n != old).map(|(_, n)| n.clone()).collect();
        let began = cluster.now();
        leader(cluster, &rest).await;
        cluster.put(&rest[0], "after", "2").await.unwrap();
        assert!(cluster.now() - began < Span::secs(4));
        nodes[old] = cluster.ready(&configs[old]).await;
        assert_eq!(cluster.get(&nodes[old], "before").await, Ok(Some("1".into())));
        assert_eq!(cluster.get(&nodes[old], "after").await, Ok(Some("2".into())));
    });
}

#[test]
fn acknowledged_writes_survive_a_power_loss_of_all_members() {
    simulate(async |cluster| {
        let (configs, mut nodes) = start(cluster).await;
        for round in 0..5 {
            for (number, node) in nodes.iter().enumerate() {
                cluster.put(node, &format!("{round}-{number}"), "v").await.unwrap();
            }
            for config in &configs {
                cluster.cut_power(config.me.id);
            }
            nodes = cluster.all_ready(&configs).await;
            for number in 0..3 {
                assert_eq!(
                    cluster.get(&nodes[2 - number], &format!("{round}-{number}")).await,
                    Ok(Some("v".into()))
                );
            }
        }
    });
}

#[test]
fn an_isolated_member_serves_only_serializable_reads() {
    simulate(async |cluster| {
        let (configs, nodes) = start(cluster).await;
        cluster.put(&nodes[0], "k", "1").await.unwrap();
        let led = leader(cluster, &nodes).await;
        cluster.isolate(configs[led].me.id);
        assert_eq!(cluster.get(&nodes[led], "k").await, Err(ClientError::Timeout));
        assert_eq!(cluster.put(&nodes[led], "k", "2").await, Err(ClientError::DeadlineExceeded));
        let stale = nodes[led]
            .range(pb::RangeRequest { key: "k".into(), serializable: true, ..Default::default() })
            .await;
        assert_eq!(stale.unwrap().count, 1);
        cluster.reconnect(configs[led].me.id);
        cluster.sleep(Span::secs(3)).await;
        cluster.put(&nodes[led], "k", "3").await.unwrap();
        assert_eq!(cluster.get(&nodes[(led + 1) % 3], "k").await, Ok(Some("3".into())));
    });
}

#[test]
fn a_stopping_leader_transfers_leadership() {
    simulate(async |cluster| {
        let (configs, nodes) = start(cluster).await;
        let led = leader(cluster, &nodes).await;
        nodes[led].stop().await;
        cluster.kill(configs[led].me.id);
        let began = cluster.now();
        cluster.put(&nodes[(led + 1) % 3], "k", "v").await.unwrap();
        assert!(cluster.now() - began < Span::millis(100), "no election was waited for");
    });
}

#[test]
fn concurrent_transfers_to_one_target_all_succeed() {
    simulate(async |cluster| {
        let (configs, nodes) = start(cluster).await;
        let led = leader(cluster, &nodes).await;
        let target = (led + 1) % 3;
        let node = &nodes[led];
        let to = pb::MoveLeaderRequest { target_id: configs[target].me.id.0 };
        let mut asked = [Box::pin(node.move_leader(to)), Box::pin(node.move_leader(to))];
        let mut answers = [None, None];
        poll_fn(|cx| {
            for (answer, ask) in answers.iter_mut().zip(&mut asked) {
                if answer.is_none()
                    && let Poll::Ready(told) = ask.as_mut().poll(cx)
                {
                    *answer = Some(told);
                }
            }
            if answers.iter().all(Option::is_some) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        assert_eq!(
            answers,
            [Some(Ok(pb::MoveLeaderResponse::default())), Some(Ok(pb::MoveLeaderResponse::default()))]
        );
        assert_eq!(leader(cluster, &nodes).await, target);
        let refused = nodes[led].move_leader(to).await;
        assert_eq!(refused, Err(ClientError::NotLeader), "it leads no more");
    });
}

#[test]
fn a_cluster_downgrades_and_upgrades_again() {
    simulate(async |cluster| {
        let (_, nodes) = start(cluster).await;
        cluster.sleep(Span::secs(5)).await;
        let ask = async |at: usize, action: DowngradeAction| {
            let request = pb::DowngradeRequest { action: action.into(), version: "3.6".to_string() };
            nodes[at].downgrade(request).await.map(|answer| answer.version)
        };
        let versions = |node: &TestNode| {
            let view = node.latest().view.clone();
            (view.cluster_version.map(|version| version.to_string()), view.downgrade.is_some())
        };
        assert_eq!(ask(0, DowngradeAction::Enable).await, Ok("3.7".to_string()));
        assert_eq!(ask(1, DowngradeAction::Enable).await, Err(ClientError::DowngradeInProcess));
        cluster.sleep(Span::secs(5)).await;
        for node in &nodes {
            assert_eq!(versions(node), (Some("3.6.0".to_string()), true));
        }
        assert_eq!(ask(2, DowngradeAction::Cancel).await, Ok("3.6".to_string()));
        cluster.sleep(Span::secs(5)).await;
        for node in &nodes {
            assert_eq!(versions(node), (Some("3.7.0".to_string()), false));
        }
    });
}

async fn grant(node: &TestNode, ttl: i64) -> i64 {
    let grant = pb::LeaseGrantRequest { ttl, ..Default::default() };
    node.lease_grant(grant).await.unwrap().id
}

async fn keep_alive(node: &TestNode, id: i64) -> Result<i64, ClientError> {
    node.lease_keep_alive(pb::LeaseKeepAliveRequest { id }).await.map(|kept| kept.ttl)
}

async fn time_to_live(node: &TestNode, id: i64) -> pb::LeaseTimeToLiveResponse {
    let request = pb::LeaseTimeToLiveRequest { id, keys: true };
    node.lease_time_to_live(request).await.unwrap()
}

#[test]
fn a_renewal_at_any_member_extends_the_lease() {
    simulate(async |cluster| {
        let (_, nodes) = start(cluster).await;
        let id = grant(&nodes[0], 5).await;
        assert!(id > 0);
        let put = pb::PutRequest { key: "leased".into(), lease: id, ..Default::default() };
        nodes[1].put(put).await.unwrap();
        for round in 0..4 {
            cluster.sleep(Span::secs(3)).await;
            assert_eq!(keep_alive(&nodes[round % 3], id).await, Ok(5));
        }
        for node in &nodes {
            let answer = time_to_live(node, id).await;
            assert_eq!((answer.ttl, answer.granted_ttl, answer.keys.len()), (4, 5, 1));
        }
        assert_eq!(cluster.get(&nodes[2], "leased").await, Ok(Some(String::new())));
        cluster.sleep(Span::secs(6)).await;
        for node in &nodes {
            assert_eq!(keep_alive(node, id).await, Ok(0));
            assert_eq!(time_to_live(node, id).await.ttl, -1);
            assert_eq!(cluster.get(node, "leased").await, Ok(None));
        }
    });
}

#[test]
fn a_new_leader_restarts_the_time_of_leases() {
    simulate(async |cluster| {
        let (configs, nodes) = start(cluster).await;
        let id = grant(&nodes[0], 5).await;
        cluster.sleep(Span::secs(4)).await;
        let led = leader(cluster, &nodes).await;
        cluster.kill(configs[led].me.id);
        let rest: Vec<TestNode> =
            nodes.iter().enumerate().filter(|(n, _)| *n != led).map(|(_, n)| n.clone()).collect();
        leader(cluster, &rest).await;
        cluster.sleep(Span::secs(4)).await;
        assert!(time_to_live(&rest[0], id).await.ttl >= 0, "not revoked early");
        cluster.sleep(Span::secs(3)).await;
        assert_eq!(time_to_live(&rest[0], id).await.ttl, -1);
    });
}

/// A leader drops proposals during a leadership transfer. Here the target is dead, so the transfer fails and the same
/// leader must retry the revocation.
#[test]
fn a_lease_that_expires_during_a_transfer_is_revoked_after_it() {
    simulate(async |cluster| {
        let (configs, nodes) = start(cluster).await;
        let led = leader(cluster, &nodes).await;
        let target = configs[(led + 1) % 3].me.id;
        let id = grant(&nodes[led], 5).await;
        cluster.sleep(Span::millis(4_900)).await;
        cluster.kill(target);
        assert!(nodes[led].transfer_leadership(Some(target)).await.is_err());
        assert!(cluster.lines().iter().any(|line| line.contains("failed to revoke lease lease-id=")));
        cluster.sleep(Span::secs(1)).await;
        assert_eq!(time_to_live(&nodes[led], id).await.ttl, -1);
    });
}

#[test]
fn a_renewal_without_a_leader_fails_with_no_leader() {
    simulate(async |cluster| {
        let (configs, nodes) = start(cluster).await;
        let id = grant(&nodes[0], 50).await;
        cluster.kill(configs[1].me.id);
        cluster.kill(configs[2].me.id);
        cluster.sleep(Span::secs(5)).await;
        assert_eq!(keep_alive(&nodes[0], id).await, Err(ClientError::NoLeader));
    });
}

#[test]
fn a_promotion_that_may_have_reached_a_dead_leader_is_not_refused() {
    simulate(async |cluster| {
        let (configs, nodes) = start(cluster).await;
        // Adding a member requires peers that have been connected for five seconds.
        cluster.sleep(Span::secs(6)).await;
        let led = leader(cluster, &nodes).await;
        let follower = &nodes[(led + 1) % 3];
        let add = pb::MemberAddRequest { peer_urls: vec!["http://learner:2380".into()], is_learner: true };
        let id = follower.member_add(add).await.unwrap().member.unwrap().id;
        cluster.sleep(Span::millis(100)).await;
        let promote = async || follower.member_promote(pb::MemberPromoteRequest { id }).await.unwrap_err();
        assert_eq!(promote().await, ClientError::LearnerNotReady);
        cluster.kill(configs[led].me.id);
        assert_eq!(promote().await, ClientError::TimeoutDueToLeaderFail);
    });
}
