//! Members catch up from their leader's WAL. No applied entry stays in memory here.
use crate::{
    cluster::{Cluster, TestNode, configs, simulate},
    corruption::{comes_to_lead, three},
};
use detcd_core::{Config, DiskBudget, Limits, Member, MemberId, Span, wal};
use detcd_proto::{
    Message as _,
    etcdserverpb::{InternalRaftRequest, MemberAddRequest, PutRequest},
    raftpb::{Entry, HardState},
};

fn without_checkpoints(config: Config) -> Config {
    Config { snapshot_count: 1 << 20, log_memory_bytes: 0, max_message_bytes: 1000, ..config }
}

fn times_logged(cluster: &Cluster, text: &str) -> usize {
    cluster.lines().iter().filter(|line| line.contains(text)).count()
}

async fn write(cluster: &Cluster, node: &TestNode, prefix: &str) {
    for at in 0..60 {
        cluster.put(node, &format!("{prefix}{at}"), &"x".repeat(at * at * 6)).await.unwrap();
    }
}

pub async fn assert_converges(cluster: &Cluster, leader: &TestNode, follower: &TestNode) {
    cluster.until(async || follower.latest().log_position == leader.latest().log_position).await;
    assert_eq!(follower.latest().view.keyspace.hash_kv(0), leader.latest().view.keyspace.hash_kv(0));
    assert_eq!(cluster.halted(), []);
}

/// Leaves entries in the WAL of an isolated leader.
async fn write_uncommitted(cluster: &Cluster, leader: &TestNode) {
    cluster.isolate(leader.config().me.id);
    cluster.put(leader, "lost", "1").await.unwrap_err();
}

#[test]
fn a_deposed_leader_catches_up_from_a_wal_with_an_overwritten_tail() {
    simulate(async |cluster| {
        let (configs, nodes) = three(cluster, without_checkpoints).await;
        write_uncommitted(cluster, &nodes[0]).await;
        assert!(comes_to_lead(cluster, &nodes[1..], configs[1].me.id).await);
        write(cluster, &nodes[1], "a").await;
        write_uncommitted(cluster, &nodes[1]).await;
        cluster.reconnect(configs[0].me.id);
        assert!(comes_to_lead(cluster, &[nodes[0].clone(), nodes[2].clone()], configs[0].me.id).await);
        write(cluster, &nodes[0], "b").await;
        cluster.reconnect(configs[1].me.id);
        assert_converges(cluster, &nodes[0], &nodes[1]).await;
        // A new member needs the whole log, so the leader must read past its own overwritten entry in the WAL.
        let learner = join(cluster, &nodes[0]).await;
        assert_converges(cluster, &nodes[0], &learner).await;
        assert_eq!(times_logged(cluster, "snapshot"), 0);
    });
}

#[test]
fn a_snapshot_replaces_entries_that_cannot_be_read() {
    simulate(async |cluster| {
        let (configs, nodes) = three(cluster, without_checkpoints).await;
        cluster.isolate(configs[2].me.id);
        write(cluster, &nodes[0], "a").await;
        cluster.change_disk(configs[0].me.id, |knobs| knobs.read_fails = true);
        cluster.reconnect(configs[2].me.id);
        cluster.until(async || times_logged(cluster, "cannot read entries from the WAL") > 0).await;
        cluster.change_disk(configs[0].me.id, |knobs| knobs.read_fails = false);
        assert_converges(cluster, &nodes[0], &nodes[2]).await;
        assert_eq!(times_logged(cluster, "applied snapshot"), 1);
    });
}

pub async fn join(cluster: &Cluster, leader: &TestNode) -> TestNode {
    // The leader adds no member until its links have been stable for a while.
    cluster.sleep(Span::secs(6)).await;
    let me = configs(4).remove(3).me;
    let request = MemberAddRequest { peer_urls: me.peer_urls.clone(), is_learner: true };
    let id = MemberId(leader.member_add(request).await.unwrap().member.unwrap().id);
    let me = Member { id, is_learner: true, ..me };
    cluster
        .start(&Config {
            me,
            bootstrap: Vec::new(),
            force_new_cluster: false,
            ..Config::clone(leader.config())
        })
        .await
        .unwrap()
}

#[test]
fn one_snapshot_is_enough_although_checkpoints_pass_it() {
    simulate(async |cluster| {
        let disk = Some(DiskBudget { floor: 0, reserve: 1000 });
        cluster.set_disk_size(0, 1 << 30);
        let limits = Limits::default().with(|it| it.snapshots.piece_bytes = 1024);
        let (configs, nodes) =
            three(cluster, |config| Config { log_memory_bytes: 0, limits, disk, ..config }).await;
        write(cluster, &nodes[0], "a").await;
        cluster.change_links(|link| link.slowness_ns = Span::millis(5).as_nanos());
        let learner = join(cluster, &nodes[0]).await;
        let segments =
            || cluster.files(configs[0].me.id).keys().filter(|name| name.ends_with(".wal")).count();
        let (mut puts, mut segments_max) = (0, 0);
        while learner.latest().log_position.index + 5 < nodes[0].latest().log_position.index {
            cluster.put(&nodes[0], "steady", &"x".repeat(300)).await.unwrap();
            (puts, segments_max) = (puts + 1, segments_max.max(segments()));
            assert!(puts < 2000, "the learner does not catch up");
        }
        assert!(puts > 4 * configs[0].snapshot_count, "only {puts} puts during the join");
        assert_converges(cluster, &nodes[0], &learner).await;
        assert_eq!(times_logged(cluster, "sending database snapshot"), 1);
        cluster.until(async || segments() < segments_max / 2).await;
    });
}

#[test]
fn an_entry_that_was_replaced_within_its_term_is_not_sent() {
    const SEGMENT: &str = "member/wal/0000000000000000-0000000000000000.wal";
    for restarts in [false, true] {
        simulate(async move |cluster| {
            let (configs, _) =
                three(cluster, |config| Config { segment_bytes: 1 << 20, ..without_checkpoints(config) })
                    .await;
            configs.iter().for_each(|config| cluster.kill(config.me.id));
            // Append an uncommitted put, and the commit index of a lost snapshot. The forced removals overwrite the
            // put.
            cluster.edit(configs[0].me.id, SEGMENT, |bytes| {
                let mut reader = wal::Reader::default();
                reader.read_segment(Default::default(), bytes, true).unwrap();
                let wal = reader.finish().unwrap();
                let (mut writer, last) = (wal::Writer::resume(&wal, u64::MAX), wal.last_index());
                let put = Some(PutRequest { key: "lost".into(), ..Default::default() });
                let data = Some(InternalRaftRequest { put, ..Default::default() }.encode_to_vec().into());
                let entry = Entry { index: last + 1, term: wal.hard_state.term, data, ..Entry::default() };
                writer.save(&[entry], Some(&HardState { commit: last, ..wal.hard_state }));
                writer.save(&[], Some(&HardState { commit: last + 2, ..wal.hard_state }));
                bytes.extend(writer.take_write().unwrap().1);
            });
            let mut leader = cluster.ready(&Config { force_new_cluster: true, ..configs[0].clone() }).await;
            if restarts {
                cluster.kill(configs[0].me.id);
                leader = cluster.ready(&configs[0]).await;
            }
            assert_eq!(cluster.get(&leader, "lost").await, Ok(None));
            let learner = join(cluster, &leader).await;
            assert_converges(cluster, &leader, &learner).await;
        });
    }
}
