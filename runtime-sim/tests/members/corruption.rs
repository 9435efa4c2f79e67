//! One of three members has lost data, or silently holds other data than its peers. The table is in
//! runtime-sim/tests/members/damage.md; `UPDATE=1` rewrites it.
use crate::{
    cluster::{Cluster, TestNode, configs, simulate},
    damage::{flip_backend, value, write_all},
    files::{self, BACKEND, Files},
};
use detcd_core::{ClientError, Config, MemberId, Span};
use detcd_proto::etcdserverpb::{AlarmMember, AlarmType};

struct Case {
    what: &'static str,
    hurt: fn(&mut Files),
    says: &'static str,
    does: Does,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Does {
    Recovers,
    Refuses,
    Ends,
}

fn case(what: &'static str, hurt: fn(&mut Files), says: &'static str, does: Does) -> Case {
    Case { what, hurt, says, does }
}

fn cases() -> Vec<Case> {
    use Does::*;
    vec![
        case(
            "the last entries of its log are gone",
            |disk| {
                disk.remove_segment(disk.segments().len() - 1);
                disk.log(|log, frames| log.truncate(files::entries(frames)[0].data.end - 9));
            },
            "the log ends before the commit index",
            Recovers,
        ),
        case(
            "a bit in the middle of its log",
            |disk| {
                disk.log(|log, frames| {
                    let entries = files::entries(frames);
                    log[entries[entries.len() / 2].data.end - 9] ^= 1;
                });
            },
            "If other members are well, they have everything",
            Refuses,
        ),
        case(
            "a bit of the newest meta page of its `db`",
            Files::flip_newest_meta_page,
            "recovered store from snapshot",
            Recovers,
        ),
        case(
            "a bit of a value in its `db`",
            flip_backend,
            "getting everything from the leader instead",
            Recovers,
        ),
        case(
            "all of `member/snap` is gone",
            |disk| disk.0.retain(|name, _| !name.starts_with("member/snap")),
            "getting everything from the leader instead",
            Recovers,
        ),
        case(
            "its `db` has another value, and no checksum shows it",
            |disk| disk.change_silently(&value(100)),
            "found data inconsistency with peers",
            Ends,
        ),
    ]
}

pub async fn three(cluster: &Cluster, change: impl Fn(Config) -> Config) -> (Vec<Config>, Vec<TestNode>) {
    let usual =
        |config| Config { snapshot_count: 40, snapshot_catchup_entries: 5, segment_bytes: 6_000, ..config };
    let configs: Vec<Config> = configs(3).into_iter().map(|config| change(usual(config))).collect();
    let nodes = cluster.all_ready(&configs).await;
    write_all(cluster, &nodes[0]).await;
    // Only followers are damaged here.
    let first = configs[0].me.id;
    assert!(comes_to_lead(cluster, &nodes, first).await, "{}", cluster.lines().join("\n"));
    (configs, nodes)
}

/// Whether this member can become leader.
pub async fn comes_to_lead(cluster: &Cluster, nodes: &[TestNode], target: MemberId) -> bool {
    for _ in 0..20 {
        if nodes.iter().all(|node| node.latest().raft_status.leader == Some(target)) {
            return true;
        }
        for node in nodes {
            // Only the leader accepts the request.
            node.transfer_leadership(Some(target)).await.ok();
        }
        cluster.sleep(Span::millis(300)).await;
    }
    false
}

async fn hash(node: &TestNode) -> Option<(i64, u32)> {
    let reply = node.hash_kv(Default::default()).await.ok()?;
    Some((reply.hash_revision, reply.hash))
}

/// Whether the third member converges to the first member's state; false if it stops first.
async fn becomes_equal(cluster: &Cluster, nodes: &[TestNode]) -> bool {
    for _ in 0..300 {
        cluster.sleep(Span::millis(100)).await;
        if !cluster.halted().is_empty() {
            return false;
        }
        let (one, other) = (hash(&nodes[0]).await, hash(&nodes[2]).await);
        if one.is_some() && one == other {
            return true;
        }
    }
    panic!("never equal: {}", cluster.lines().join("\n"));
}

/// Starts a member on damaged files while the two others run. Returns its behaviour and its messages.
async fn start_damaged(cluster: &Cluster, hurt: fn(&mut Files)) -> (Does, String) {
    let checks = |config| Config { initial_corrupt_check: true, ..config };
    let (configs, mut nodes) = three(cluster, checks).await;
    let victim = configs[2].me.id;
    cluster.kill(victim);
    let before = cluster.lines().len();
    let mut disk = Files(cluster.files(victim));
    hurt(&mut disk);
    cluster.replace_files(victim, disk.0);
    let (did, why) = match cluster.start(&configs[2]).await {
        Err(why) => (Does::Refuses, why),
        Ok(node) => {
            nodes[2] = node;
            // A member that starts must converge or halt, because its peers rely on it.
            let is_equal = becomes_equal(cluster, &nodes).await;
            cluster.sleep(Span::secs(1)).await;
            match cluster.halted().pop() {
                Some((_, why)) => (Does::Ends, why),
                None => {
                    assert!(is_equal);
                    cluster.kill(configs[0].me.id);
                    cluster.sleep(Span::secs(5)).await;
                    cluster.put(&nodes[2], "after", "all").await.unwrap();
                    (Does::Recovers, String::new())
                }
            }
        }
    };
    (did, format!("{}\n{why}", cluster.lines()[before..].join("\n")))
}

#[test]
fn one_damaged_member_of_three() {
    let (mut rows, mut wrong) = (Vec::new(), Vec::new());
    for Case { what, hurt, says, does } in cases() {
        let (did, said) = simulate(async move |cluster| start_damaged(cluster, hurt).await);
        if did != does || !said.contains(says) {
            wrong.push(format!("{what}: {did:?}; {says:?} in {said}"));
        }
        let does = match does {
            Does::Recovers => "gets what it lacks from the others",
            Does::Refuses => "does not start",
            Does::Ends => "ends before it serves",
        };
        rows.push(format!("| {what} | `{says}` | {does} |"));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
    files::page("One of three members", "| damage | the member says | and |\n|---|---|---|", &rows);
}

/// After `--force-new-cluster`, no peer is left from which the member could get its state.
#[test]
fn a_member_that_is_forced_to_go_on_alone_keeps_its_data() {
    simulate(async |cluster| {
        let (configs, _) = three(cluster, |config| config).await;
        configs.iter().for_each(|config| cluster.kill(config.me.id));
        let alone = Config { force_new_cluster: true, ..configs[2].clone() };
        let mut disk = Files(cluster.files(alone.me.id));
        flip_backend(&mut disk);
        let damaged = disk.file(BACKEND).clone();
        cluster.replace_files(alone.me.id, disk.0);
        let why = cluster.start(&alone).await.err().unwrap();
        assert!(why.contains("no snapshot to start from"), "{why}");
        assert!(cluster.files(alone.me.id)[BACKEND] == damaged, "and all is where it was");
    });
}

/// The leader detects a diverged member that skipped the start-up check, and raises an alarm for it, even if that
/// member is the leader itself.
#[test]
fn a_member_that_silently_differs_gets_an_alarm() {
    for leads in [false, true] {
        simulate(async move |cluster| {
            let checks = |config| Config { corrupt_check_interval: Some(Span::secs(2)), ..config };
            let (configs, mut nodes) = three(cluster, checks).await;
            let victim = configs[2].me.id;
            cluster.kill(victim);
            let mut disk = Files(cluster.files(victim));
            disk.change_silently(&value(100));
            cluster.replace_files(victim, disk.0);
            nodes[2] = cluster.start(&configs[2]).await.unwrap();
            cluster.sleep(Span::secs(1)).await;
            if leads {
                assert!(comes_to_lead(cluster, &nodes, victim).await, "{}", cluster.lines().join("\n"));
            }
            cluster.sleep(Span::secs(10)).await;
            let alarm = AlarmMember { member_id: victim.0, alarm: AlarmType::Corrupt.into() };
            for node in &nodes {
                assert_eq!(node.latest().view.alarms[..], [alarm], "{}", cluster.lines().join("\n"));
            }
            assert_eq!(cluster.put(&nodes[0], "a", "b").await, Err(ClientError::Corrupt));
            let advice = format!("etcdctl member replace {victim}");
            assert!(cluster.lines().iter().any(|line| line.contains(&advice)));
        });
    }
}

/// Concurrent compactions must not cause a false alarm.
#[test]
fn equal_members_raise_no_alarm() {
    simulate(async |cluster| {
        let every = Some(Span::millis(500));
        let checks = |config| Config {
            initial_corrupt_check: true,
            corrupt_check_interval: every,
            compact_hash_check_interval: every,
            ..config
        };
        let (_, nodes) = three(cluster, checks).await;
        for revision in [30, 90, 120] {
            let request = detcd_proto::etcdserverpb::CompactionRequest { revision, physical: false };
            nodes[1].compact(request).await.unwrap();
            cluster.put(&nodes[0], "more", &revision.to_string()).await.unwrap();
            cluster.sleep(Span::secs(2)).await;
        }
        let said = cluster.lines().join("\n");
        assert!(said.contains("finished compaction hash check number-of-hashes-checked=1"), "{said}");
        assert!(!said.contains("inconsistency") && nodes[0].latest().view.alarms.is_empty(), "{said}");
    });
}
