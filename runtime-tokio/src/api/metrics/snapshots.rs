//! Metrics of snapshots between members. As in etcd, a peer's series appear with its first snapshot.
use super::family::{Labels, MetricFamilies};
use detcd_driver::observe::meters::{Direction, Histogram, Meters, SnapshotMeters};
use std::sync::Arc;

pub fn add(families: &mut MetricFamilies, meters: &Meters) {
    families.gauge(
        "etcd_server_snapshot_apply_in_progress_total",
        "1 while this member installs a snapshot from the leader.",
        meters.snapshots_applying.get() as f64,
    );
    for (direction, label, verb) in
        [(Direction::Outgoing, "To", "send"), (Direction::Incoming, "From", "receive")]
    {
        let peers: Vec<(String, Arc<SnapshotMeters>)> = meters
            .all_snapshots(direction)
            .into_iter()
            .map(|(peer, peer_meters)| (format!("{:x}", peer.0), peer_meters))
            .collect();
        let labelled: Vec<([(&str, &str); 1], &SnapshotMeters)> =
            peers.iter().map(|(peer, peer_meters)| ([(label, &**peer)], &**peer_meters)).collect();
        let name = |suffix: &str| format!("etcd_network_snapshot_{verb}_{suffix}");
        families.counters(
            &name("success"),
            "Snapshot transfers that completed.",
            labelled.iter().map(|(labels, peer_meters)| (&labels[..], peer_meters.succeeded.get())),
        );
        families.counters(
            &name("failures"),
            "Snapshot transfers that failed.",
            labelled.iter().map(|(labels, peer_meters)| (&labels[..], peer_meters.failed.get())),
        );
        families.gauges(
            &name("inflights_total"),
            "Snapshot transfers in progress.",
            labelled.iter().map(|(labels, peer_meters)| (&labels[..], peer_meters.inflight.get() as f64)),
        );
        families.histograms(
            &name("total_duration_seconds"),
            "Duration of snapshot transfers.",
            labelled.iter().map(|(labels, peer_meters)| -> (Labels<'_>, &Histogram) {
                (&labels[..], &peer_meters.durations)
            }),
        );
    }
}
