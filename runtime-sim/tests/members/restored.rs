//! Clusters that started from a restored snapshot. The restored state is only in the backend, and cannot be rebuilt
//! from the log. This matters for members that join, lose their disk, or start on a damaged disk.
use crate::{
    cluster::{Cluster, TestNode, configs, peer_url, simulate},
    corruption::comes_to_lead,
    files::{BACKEND, Files, image_bytes},
};
use detcd_core::{
    Config, Member, MemberId, Span, View,
    checkpoint::{Checksummer, Image, LoadedState, LogPosition, new_cluster, page::Meta, salvage, snap},
};
use detcd_proto::etcdserverpb::{self as pb, AlarmMember, AlarmType};
use std::collections::BTreeMap;

const KEYS: usize = 20;
/// The revisions that `snapshot restore` skips and compacts.
const SKIP: i64 = 1_000_000_000;

/// The state of an old cluster.
fn old_state() -> View {
    simulate(async |cluster| {
        let node = cluster.ready(&configs(1).remove(0)).await;
        for key in 0..KEYS {
            cluster.put(&node, &format!("old{key}"), &"x".repeat(500)).await.unwrap();
        }
        node.latest().view.clone()
    })
}

/// The data directory that `snapshot restore` makes for a member.
fn restored(view: &View, config: &Config, skip: Option<i64>) -> BTreeMap<String, Vec<u8>> {
    let loaded =
        LoadedState { view: view.clone(), log_position: LogPosition::default(), storage_version: None };
    let founding = new_cluster(loaded, config.bootstrap.clone(), config.me.id, skip).unwrap();
    let backend = image_bytes(Image::new(founding.view, &founding.log_position));
    let (segment, log) = founding.segment;
    BTreeMap::from([
        (BACKEND.to_string(), backend),
        (format!("{}/{}", snap::SNAP_DIR, founding.snap.0), founding.snap.1),
        (format!("member/wal/{}", segment.file_name()), log.to_vec()),
    ])
}

/// A new cluster in which only the first members have a restored data directory.
async fn start(
    cluster: &Cluster,
    configs: &[Config],
    view: &View,
    restored_members: usize,
    skip: Option<i64>,
) -> Vec<TestNode> {
    for config in &configs[..restored_members] {
        cluster.replace_files(config.me.id, restored(view, config, skip));
    }
    cluster.all_ready(configs).await
}

/// Writes enough for new checkpoints.
async fn trigger_checkpoints(cluster: &Cluster, node: &TestNode) {
    for write in 0..100 {
        cluster.put(node, "new", &format!("{write}{}", "y".repeat(400))).await.unwrap();
    }
    cluster.sleep(Span::secs(1)).await;
}

async fn has_all(cluster: &Cluster, node: &TestNode) -> bool {
    for key in 0..KEYS {
        if cluster.get(node, &format!("old{key}")).await != Ok(Some("x".repeat(500))) {
            return false;
        }
    }
    true
}

async fn join(cluster: &Cluster, from: &TestNode, url: String, is_learner: bool) -> TestNode {
    // A membership change requires peers that have been connected for five seconds.
    cluster.sleep(Span::secs(6)).await;
    let request = pb::MemberAddRequest { peer_urls: vec![url.clone()], is_learner };
    let added = from.member_add(request).await.unwrap().member.unwrap();
    let me = Member {
        id: MemberId(added.id),
        name: format!("n{}", added.id),
        peer_urls: added.peer_urls,
        client_urls: vec![format!("{url}0")],
        is_learner,
    };
    let config = Config::new(me, from.config().cluster_id, Vec::new());
    let node = cluster.start(&config).await.unwrap();
    cluster.sleep(Span::secs(5)).await;
    node
}

#[test]
fn a_joining_member_gets_the_restored_state() {
    for skip in [Some(SKIP), None] {
        let view = old_state();
        simulate(async move |cluster| {
            let configs = configs(1);
            let nodes = start(cluster, &configs, &view, 1, skip).await;
            let joined = join(cluster, &nodes[0], peer_url(1), false).await;
            assert!(has_all(cluster, &joined).await, "{}", cluster.lines().join("\n"));
            let learner = join(cluster, &joined, peer_url(2), true).await;
            let id = learner.config().me.id.0;
            nodes[0].member_promote(pb::MemberPromoteRequest { id }).await.unwrap();
            cluster.sleep(Span::secs(1)).await;
            assert!(has_all(cluster, &learner).await, "{}", cluster.lines().join("\n"));
            // The cluster must also work without the restored member.
            cluster.kill(configs[0].me.id);
            cluster.sleep(Span::secs(5)).await;
            cluster.put(&joined, "new", "1").await.unwrap();
            assert!(has_all(cluster, &joined).await && has_all(cluster, &learner).await);
        });
    }
}

/// Earlier releases copied the restored state to send it, and a crash could leave the copy without its checksums.
#[test]
fn an_unfinished_copy_of_the_restored_state_does_not_prevent_a_start() {
    let view = old_state();
    simulate(async move |cluster| {
        let config = configs(1).remove(0);
        let mut files = restored(&view, &config, None);
        let small = files.keys().find(|name| name.ends_with(".snap")).unwrap().clone();
        let index = small.rsplit('-').next().unwrap();
        files.insert(format!("{}/{index}.db", snap::SNAP_DIR), files[BACKEND].clone());
        cluster.replace_files(config.me.id, files);
        for _ in 0..2 {
            let node = cluster.ready(&config).await;
            assert!(has_all(cluster, &node).await, "{}", cluster.lines().join("\n"));
            assert!(cluster.files(config.me.id).contains_key(&small));
            cluster.kill(config.me.id);
        }
    });
}

/// This must hold even after newer checkpoints have replaced the restored checkpoint.
#[test]
fn a_member_without_its_backend_gets_the_state_from_the_leader() {
    for is_outdated in [false, true] {
        let view = old_state();
        simulate(async move |cluster| {
            let small = |config| Config {
                snapshot_count: 20,
                snapshot_catchup_entries: 5,
                segment_bytes: 3_000,
                ..config
            };
            let configs: Vec<Config> = configs(3).into_iter().map(small).collect();
            let nodes = start(cluster, &configs, &view, 3, Some(SKIP)).await;
            if is_outdated {
                trigger_checkpoints(cluster, &nodes[0]).await;
            }
            let third = configs[2].me.id;
            cluster.kill(third);
            let mut disk = Files(cluster.files(third));
            disk.remove_backend();
            cluster.replace_files(third, disk.0);
            let node = cluster.ready(&configs[2]).await;
            assert!(has_all(cluster, &node).await, "{}", cluster.lines().join("\n"));
            assert!(
                cluster
                    .lines()
                    .iter()
                    .any(|line| line.contains("getting everything from the leader instead")),
                "{}",
                cluster.lines().join("\n")
            );
        });
    }
}

#[test]
fn a_log_without_the_restored_state_does_not_replace_a_damaged_image() {
    let config = configs(1).remove(0);
    let sound = restored(&old_state(), &config, Some(SKIP));
    type Hurt = fn(&mut BTreeMap<String, Vec<u8>>);
    let damages: [Hurt; 3] = [
        |disk| disk.get_mut(BACKEND).unwrap()[..4096 * 2].fill(0xee),
        |disk| disk.get_mut(BACKEND).unwrap().truncate(4096 * 3),
        |disk| drop(disk.remove(BACKEND)),
    ];
    for hurt in damages {
        let mut disk = sound.clone();
        hurt(&mut disk);
        let (files, config) = (disk.clone(), config.clone());
        let why = simulate(async move |cluster| {
            cluster.replace_files(config.me.id, files);
            cluster.start(&config).await.err().expect("there is nothing to serve")
        });
        assert!(why.contains("only a snapshot holds the state at entry 1"), "{why}");
        let saved = salvage(None, &Files(disk).wal(), Default::default()).unwrap();
        assert!(saved.is_none(), "the log alone makes no state that there was");
    }
}

/// An earlier release kept a snapshot from etcd as it came, with bbolt's transaction IDs, and put checksums beside it.
#[test]
fn the_checksums_of_an_image_from_etcd_are_verified() {
    let (config, view) = (configs(1).remove(0), old_state());
    for is_flipped in [false, true] {
        let mut files = restored(&view, &config, None);
        let (mut image, mut checksums) =
            (files.insert(BACKEND.into(), Vec::new()).unwrap(), Checksummer::default());
        for (id, page) in (0..2).zip(image.chunks_mut(4096)) {
            let mut written = Vec::new();
            Meta { transaction_id: 10 + id, ..Meta::read(page).unwrap() }.write(id, &mut written);
            page[..written.len()].copy_from_slice(&written);
        }
        checksums.feed(&image);
        let value = image.windows(500).position(|bytes| bytes == [b'x'; 500]).unwrap();
        image[value] ^= u8::from(is_flipped);
        let path = |name| format!("{}/{name}", snap::SNAP_DIR);
        files.insert(path(snap::image_name(1)), image);
        files.insert(path(snap::checksums_name(1)), checksums.finish().encode());
        let config = config.clone();
        simulate(async move |cluster| {
            cluster.replace_files(config.me.id, files);
            if is_flipped {
                let why = cluster.start(&config).await.err().expect("there is nothing to serve");
                assert!(why.contains("wrong checksum of the block"), "{why}");
            } else {
                assert!(has_all(cluster, &cluster.ready(&config).await).await);
            }
        });
    }
}

/// The backend is damaged, but the log since the restore is complete, and an operator has kept the restored file.
#[test]
fn the_restored_image_and_the_log_after_it_lead_to_the_state() {
    let view = old_state();
    simulate(async move |cluster| {
        let config = Config { snapshot_count: 70, ..configs(1).remove(0) };
        let node = start(cluster, std::slice::from_ref(&config), &view, 1, Some(SKIP)).await.remove(0);
        trigger_checkpoints(cluster, &node).await;
        cluster.kill(config.me.id);
        let mut disk = Files(cluster.files(config.me.id));
        disk.flip_value("old7");
        cluster.replace_files(config.me.id, disk.0);
        let why = cluster.start(&config).await.err().expect("the log alone lacks the restored keys");
        assert!(why.contains("only a snapshot holds the state at entry 1"), "{why}");
        cluster.sleep(Span::secs(1)).await;
        let kept = restored(&view, &config, Some(SKIP)).remove(BACKEND).unwrap();
        cluster.edit(config.me.id, BACKEND, |backend| *backend = kept);
        let node = cluster.ready(&config).await;
        assert!(has_all(cluster, &node).await);
        assert!(cluster.get(&node, "new").await.unwrap().unwrap().starts_with("99y"));
    });
}

/// Members that started without the snapshot, as version 0.1.0 let members join.
#[test]
fn members_without_the_restored_state_get_an_alarm() {
    for (size, restored, skip, writes, leader) in [
        (2, 1, Some(SKIP), 0, 0),
        (2, 1, Some(SKIP), 3, 1),
        (3, 2, Some(SKIP), 0, 2),
        (3, 1, Some(SKIP), 3, 1),
        (3, 2, None, 3, 2),
        (2, 1, None, 0, 0),
        (2, 1, None, 0, 1),
    ] {
        let view = old_state();
        simulate(async move |cluster| {
            let checks = |config| Config { corrupt_check_interval: Some(Span::secs(5)), ..config };
            let configs: Vec<Config> = configs(size).into_iter().map(checks).collect();
            let nodes = start(cluster, &configs, &view, restored, skip).await;
            assert!(comes_to_lead(cluster, &nodes, configs[leader].me.id).await);
            for write in 0..writes {
                cluster.put(&nodes[0], "new", &write.to_string()).await.ok();
            }
            cluster.sleep(Span::secs(10)).await;
            let empty = configs[restored..].iter().map(|config| config.me.id.0);
            let alarm = |member_id| AlarmMember { member_id, alarm: AlarmType::Corrupt.into() };
            let mut expected: Vec<AlarmMember> = empty.map(alarm).collect();
            expected.sort_by_key(|alarm| alarm.member_id);
            let mut alarms = nodes[0].latest().view.alarms.to_vec();
            alarms.sort_by_key(|alarm| alarm.member_id);
            assert_eq!(
                alarms,
                expected,
                "{size} {restored} {skip:?} {writes}: {}",
                cluster.lines().join("\n")
            );
        });
    }
}

/// A member without the restored state stops serving once it can compare its state with its peers'.
#[test]
fn a_member_without_the_restored_state_refuses_to_serve() {
    let view = old_state();
    simulate(async move |cluster| {
        let configs = configs(2);
        let nodes = start(cluster, &configs, &view, 1, Some(SKIP)).await;
        cluster.put(&nodes[0], "new", "1").await.unwrap();
        let empty = configs[1].me.id;
        cluster.kill(empty);
        cluster.start(&Config { initial_corrupt_check: true, ..configs[1].clone() }).await.unwrap();
        cluster.sleep(Span::secs(10)).await;
        let halted = cluster.halted();
        assert!(
            matches!(&halted[..], [(who, why)] if *who == empty && why.contains("inconsistency")),
            "{halted:?}"
        );
    });
}
