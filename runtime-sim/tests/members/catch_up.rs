//! A member that lags far behind gets a snapshot over a bad link.
use crate::{
    cluster::{Cluster, configs, simulate},
    corruption::three,
    files::Files,
    wal_reads::{assert_converges, join},
};
use detcd_core::{Config, DiskBudget, Limits, Span, checkpoint::snap::SNAP_DIR};
use detcd_driver::PeerCall;
use detcd_runtime_sim::Latency;

/// The link breaks after this many bytes of a snapshot. The snapshot is several times larger.
const BREAK_BYTES: u64 = 10_000;

/// The third member is down, and needs a snapshot from the first.
async fn with_lagging_member(cluster: &Cluster, limits: Limits) -> Vec<Config> {
    let (configs, nodes) = three(cluster, |config| Config { limits, ..config }).await;
    cluster.kill(configs[2].me.id);
    for at in 0..200 {
        cluster.put(&nodes[0], &format!("later{at}"), &"x".repeat(200)).await.unwrap();
    }
    configs
}

async fn until_logged(cluster: &Cluster, text: &str) {
    cluster.until(async || cluster.lines().iter().any(|line| line.contains(text))).await;
}

#[test]
fn a_failed_installation_leaves_no_files() {
    simulate(async |cluster| {
        let config = &with_lagging_member(cluster, Limits::default()).await[2];
        cluster.change_disk(config.me.id, |knobs| knobs.append = Latency::new(50_000, 0, 0, 0));
        cluster.start(config).await.unwrap();
        until_logged(cluster, "received and saved database snapshot").await;
        cluster.change_disk(config.me.id, |knobs| knobs.full_folder = Some(SNAP_DIR.into()));
        until_logged(cluster, "failed to apply snapshot").await;
        assert_eq!(Files(cluster.files(config.me.id)).images(), [""; 0]);
    });
}

#[test]
fn a_snapshot_that_leaves_no_room_for_the_wal_is_refused() {
    simulate(async |cluster| {
        let config = &with_lagging_member(cluster, Limits::default()).await[2];
        let files = || Files(cluster.files(config.me.id));
        cluster.change_disk(config.me.id, |knobs| knobs.sync = Latency::new(100_000, 0, 0, 0));
        let node = cluster.start(config).await.unwrap();
        cluster.until(async || !files().images().is_empty()).await;
        let snap = files().images()[0].replace(&format!("{SNAP_DIR}/"), "-").replace(".db", "");
        let has_snap = || files().0.iter().any(|(name, bytes)| name.ends_with(&snap) && !bytes.is_empty());
        cluster.until(async || has_snap()).await;
        cluster.set_disk_size(2, files().0.values().map(|bytes| bytes.len() as u64).sum());
        until_logged(cluster, "no space left to record it in the WAL").await;
        assert!(!has_snap() && !node.is_disk_full());
        cluster.set_disk_size(2, 1 << 30);
        node.ready().await;
        assert_eq!(cluster.get(&node, "later199").await, Ok(Some("x".repeat(200))));
    });
}

#[test]
fn an_aborted_snapshot_stream_releases_its_sender() {
    simulate(async |cluster| {
        let configs =
            with_lagging_member(cluster, Limits::default().with(|it| it.snapshots.piece_bytes = 1024)).await;
        // A stream notices an abort while its pipe is empty, so the link must be slower than the disk.
        cluster.change_links(|link| link.slowness_ns = Span::millis(30).as_nanos());
        let node = cluster.start(&configs[2]).await.unwrap();
        until_logged(cluster, "receiving database snapshot").await;
        // A delayed query for the snapshot in flight aborts its stream. Queries for other snapshots do nothing.
        for (term, index) in (1..5).flat_map(|term| (1..1000).map(move |index| (term, index))) {
            node.serve_peer_call(PeerCall::Draft { term, index }).await.ok();
        }
        until_logged(cluster, "the snapshot is sent anew").await;
        let aborted = cluster.now();
        until_logged(cluster, "received and saved database snapshot").await;
        assert!(cluster.now() - aborted < Span::secs(20));
    });
}

#[test]
fn a_snapshot_continues_where_the_broken_stream_ended() {
    simulate(async |cluster| {
        let configs = with_lagging_member(cluster, Limits::default()).await;
        cluster.change_links(|link| link.stream_bytes_max = BREAK_BYTES);
        let node = cluster.start(&configs[2]).await.unwrap();
        let skipped = || -> Vec<u64> {
            let said =
                cluster.lines().into_iter().filter(|line| line.contains("receiving database snapshot"));
            said.map(|line| line.rsplit('=').next().unwrap().parse().unwrap()).collect()
        };
        cluster.until(async || skipped().len() >= 4).await;
        let told = skipped();
        assert_eq!(
            told[..4],
            [0, BREAK_BYTES, 2 * BREAK_BYTES, 3 * BREAK_BYTES],
            "{}",
            cluster.lines().join("\n")
        );
        cluster.change_links(|link| link.stream_bytes_max = u64::MAX);
        node.ready().await;
        assert!(*skipped().last().unwrap() >= 3 * BREAK_BYTES);
        assert_eq!(cluster.get(&node, "later199").await, Ok(Some("x".repeat(200))));
        assert_eq!(cluster.halted(), []);
    });
}

#[test]
fn a_leader_without_room_for_a_copy_streams_its_state_and_resumes() {
    simulate(async |cluster| {
        cluster.set_disk_size(0, 1 << 30);
        let disk = Some(DiskBudget::default());
        let config =
            Config { snapshot_count: 100, snapshot_catchup_entries: 5, disk, ..configs(1).remove(0) };
        let leader = cluster.ready(&config).await;
        for at in 0..120 {
            cluster.put(&leader, &format!("key{at}"), &"x".repeat(500)).await.unwrap();
        }
        cluster.sleep(Span::secs(1)).await;
        cluster.set_disk_size(
            0,
            cluster.files(config.me.id).values().map(|file| file.len() as u64).sum::<u64>() + 40_000,
        );
        cluster.change_links(|link| link.stream_bytes_max = BREAK_BYTES);
        let learner = join(cluster, &leader).await;
        until_logged(cluster, &format!("skipped-bytes={}", 3 * BREAK_BYTES)).await;
        cluster.change_links(|link| link.stream_bytes_max = u64::MAX);
        assert_converges(cluster, &leader, &learner).await;
        assert_eq!(Files(cluster.files(config.me.id)).images(), [""; 0]);
    });
}
