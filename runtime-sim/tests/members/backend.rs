//! `member/snap/db` while its member runs.
use crate::{
    cluster::{configs, simulate},
    damage::write_all,
    files::{BACKEND, Files, contents},
};
use detcd_core::{Config, MemoryBudget, Span};
use detcd_proto::etcdserverpb as pb;

/// An operator restores a backup too early: with `mv`, or with `cp`, which keeps the inode.
#[test]
fn a_member_halts_and_leaves_a_replaced_backend_alone() {
    for keeps_inode in [false, true] {
        simulate(async move |cluster| {
            let config = configs(1).remove(0);
            let (id, node) = (config.me.id, cluster.ready(&config).await);
            cluster.sleep(Span::secs(5)).await;
            let backup = cluster.files(id).remove(BACKEND).unwrap();
            write_all(cluster, &node).await;
            cluster.sleep(Span::secs(5)).await;
            cluster.change_files(id, |disk| {
                if !keeps_inode {
                    disk.remove(BACKEND);
                }
                let file = disk.open(BACKEND);
                disk.truncate(file, 0);
                disk.write_at(file, 0, backup.clone().into());
                disk.sync(file);
            });
            cluster.put(&node, "later", "v").await.ok();
            cluster.until(async || !cluster.halted().is_empty()).await;
            let (_, why) = cluster.halted().remove(0);
            assert!(why.contains("member/snap/db was replaced"), "{why}");
            assert!(cluster.files(id)[BACKEND] == backup);
        });
    }
}

#[test]
fn a_relocation_does_not_pause_for_a_write_that_waits_for_it() {
    simulate(async |cluster| {
        let mut config = configs(1).remove(0);
        config.memory = Some(MemoryBudget { hot: 10_000, ..MemoryBudget::from_limit(1 << 30) });
        (config.relocation_batch, config.upkeep_pause) = (1, Span::secs(1));
        let node = cluster.ready(&config).await;
        cluster.sleep(Span::secs(5)).await;
        let put = |key: u8| {
            let put =
                pb::PutRequest { key: vec![key].into(), value: vec![0; 3000].into(), ..Default::default() };
            pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }
        };
        node.txn(pb::TxnRequest { success: (1..=30).map(put).collect(), ..Default::default() })
            .await
            .unwrap();
        cluster.sleep(Span::millis(200)).await;
        assert!(
            node.meters().spilled_bytes.get() > 0 && node.latest().view.keyspace.hot_records().count() > 20
        );
        let sent_at = cluster.now();
        cluster.put(&node, "held", "v").await.unwrap();
        assert!(cluster.now() - sent_at < Span::millis(200));
    });
}

#[test]
fn a_deleted_backend_is_written_anew() {
    simulate(async |cluster| {
        let config = configs(1).remove(0);
        let (id, node) = (config.me.id, cluster.ready(&config).await);
        let stored = || contents(&Files(cluster.files(id)).sound_backend().unwrap());
        write_all(cluster, &node).await;
        cluster.sleep(Span::secs(5)).await;
        let (_, mut pairs) = stored();
        cluster.change_files(id, |disk| assert!(disk.remove(BACKEND)));
        let revision = cluster.put(&node, "later", "v").await.unwrap();
        pairs.insert("later".into(), "v".into());
        cluster.sleep(Span::secs(5)).await;
        assert_eq!(cluster.halted(), []);
        cluster.cut_power(id);
        assert_eq!(stored(), (revision, pairs));
    });
}

#[test]
fn the_backend_shrinks_after_a_compaction_without_a_defragmentation() {
    simulate(async |cluster| {
        let config = configs(1).remove(0);
        let (id, node) = (config.me.id, cluster.ready(&config).await);
        let (size, value) = (|| cluster.files(id)[BACKEND].len(), "x".repeat(10_000));
        for key in 0..100 {
            cluster.put(&node, &format!("k{key:02}"), &value).await.unwrap();
        }
        cluster.until(async || size() > 1_000_000).await;
        // The surviving key is at the end of the file, so the file can shrink only if that key is relocated.
        let most = pb::DeleteRangeRequest { key: "k00".into(), range_end: "k99".into(), prev_kv: false };
        let revision = node.delete_range(most).await.unwrap().header.unwrap().revision;
        node.compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
        cluster.until(async || size() < 200_000).await;
        cluster.cut_power(id);
        let stored = contents(&Files(cluster.files(id)).sound_backend().unwrap());
        assert_eq!(stored, (revision, [("k99".into(), value)].into()));
    });
}

/// The disk has room neither for the new revisions nor for a second copy of the data.
#[test]
fn a_compaction_lets_a_commit_fit_on_a_full_disk() {
    simulate(async |cluster| {
        let config = configs(1).remove(0);
        let (id, node, value) = (config.me.id, cluster.ready(&config).await, "x".repeat(100_000));
        let stored = || contents(&Files(cluster.files(id)).sound_backend().unwrap());
        for key in 0..20 {
            cluster.put(&node, &format!("k{key}"), &value).await.unwrap();
        }
        cluster.sleep(Span::secs(5)).await;
        let used: usize = cluster.files(id).values().map(Vec::len).sum();
        cluster.change_files(id, |disk| disk.space.size = Some(used as u64 + 1_400_000));
        let mut revision = 0;
        for _ in 0..10 {
            revision = cluster.put(&node, "k7", &value).await.unwrap();
        }
        cluster.sleep(Span::secs(5)).await;
        let (stuck_at, pairs) = stored();
        assert!(stuck_at < revision);
        node.compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
        cluster.until(async || stored().0 == revision).await;
        assert!(stored().1 == pairs);
    });
}

/// bbolt's checksum does not cover the stamp, so the page looks like the newest until the backend is loaded.
#[test]
fn a_wrong_stamp_in_the_newest_meta_page_needs_no_more_than_the_wal() {
    for writes in 10..15 {
        simulate(async move |cluster| {
            let config = Config { snapshot_count: 5, snapshot_catchup_entries: 0, ..configs(1).remove(0) };
            let (id, node, mut revision) = (config.me.id, cluster.ready(&config).await, 0);
            for _ in 0..writes {
                revision = cluster.put(&node, "k", "v").await.unwrap();
                cluster.sleep(Span::millis(50)).await;
            }
            cluster.kill(id);
            let mut files = Files(cluster.files(id));
            let mut without_newest = files.clone();
            without_newest.flip_in_newest_meta_page(50);
            files.flip_in_newest_meta_page(101);
            let loaded = |files: &Files| files.sound_backend().unwrap().log_position;
            assert_eq!(loaded(&files), loaded(&without_newest), "the tools choose the same page");
            cluster.replace_files(id, files.0);
            assert_eq!(cluster.ready(&config).await.latest().view.keyspace.revision(), revision);
            assert!(!cluster.lines().join("\n").contains("failed to read a snap file"));
        });
    }
}
