//! Metrics of the core and the driver, and this member's Raft status.
use super::family::{Labels, MetricFamilies};
use crate::{Tokio, peer::Net};
use detcd_core::{
    MemberId, StateUpdate, quota,
    state::counters::{LEASE_TTL_BUCKETS, OPERATIONS},
    version,
};
use detcd_driver::{
    Node,
    observe::meters::{Histogram, Meters, OutcomeHistograms},
};
use detcd_proto::etcdserverpb::AlarmType;
use std::collections::BTreeMap;

/// A feature gate's name, stage and state.
pub type FeatureGate = (&'static str, &'static str, bool);

pub fn add_feature_gates(families: &mut MetricFamilies, gates: &[FeatureGate]) {
    let gates =
        Vec::from_iter(gates.iter().map(|&(name, stage, is_on)| ([("name", name), ("stage", stage)], is_on)));
    families.gauges(
        "etcd_server_feature_enabled",
        "1 if the feature is enabled.",
        gates.iter().map(|(labels, is_on)| (&labels[..], bool_to_f64(*is_on))),
    );
}

pub fn add(families: &mut MetricFamilies, node: &Node<Tokio>) {
    let update = node.latest();
    alarms(families, &update, node.meters());
    raft_status(families, node, &update);
    keyspace(families, &update, node.meters());
    add_request_and_wal_metrics(families, node.meters());
    add_checkpoint_metrics(families, node.meters());
    add_watch_metrics(families, node.meters());
}

fn bool_to_f64(value: bool) -> f64 {
    f64::from(u8::from(value))
}

fn raft_status(families: &mut MetricFamilies, node: &Node<Tokio>, update: &StateUpdate) {
    let (raft_status, view, meters) = (update.raft_status, &update.view, node.meters());
    let me = node.config().me.id;
    let id = me.to_string();
    families.gauge(
        "etcd_server_has_leader",
        "1 while this member knows a leader.",
        bool_to_f64(raft_status.leader.is_some()),
    );
    families.gauge(
        "etcd_server_is_leader",
        "1 if this member is the leader.",
        bool_to_f64(raft_status.leader == Some(me)),
    );
    families.gauge(
        "etcd_server_is_learner",
        "1 if this member is a learner.",
        bool_to_f64(raft_status.is_learner),
    );
    families.counter(
        "etcd_server_leader_changes_seen_total",
        "Times that this member learned of a new leader.",
        meters.leader_changes.get(),
    );
    families.counter(
        "etcd_server_heartbeat_send_failures_total",
        "Heartbeats that this leader sent more than two intervals late.",
        meters.late_heartbeats.get(),
    );
    families.gauge("etcd_server_proposals_committed_total", "The commit index.", raft_status.commit as f64);
    families.gauge("etcd_server_proposals_applied_total", "The applied index.", raft_status.applied as f64);
    families.gauge(
        "etcd_server_proposals_pending",
        "Proposals that wait for their result.",
        meters.proposals_pending.get() as f64,
    );
    families.counter(
        "etcd_server_proposals_failed_total",
        "Proposals that were dropped, timed out or were abandoned by their callers.",
        meters.proposals_failed.get(),
    );
    families.counter(
        "etcd_server_read_indexes_failed_total",
        "ReadIndex requests that ended in an error.",
        meters.reads_failed.get(),
    );
    families.counter(
        "etcd_server_slow_read_indexes_total",
        "Read indexes that timed out.",
        meters.reads_slow.get(),
    );
    families.gauge(
        "etcd_server_quota_backend_bytes",
        "Database size in bytes beyond which NOSPACE is raised.",
        quota::effective_bytes(node.config().quota_backend_bytes) as f64,
    );
    families.counter(
        "etcd_server_health_success",
        "Health probes that this member passed.",
        meters.health_successes.get(),
    );
    families.counter(
        "etcd_server_health_failures",
        "Health probes that this member failed.",
        meters.health_failures.get(),
    );
    families.counter(
        "etcd_server_learner_promote_successes",
        "Learners promoted while this member was the leader.",
        meters.promotions.get(),
    );
    let refused_promotions = meters.promotions_refused();
    let refused_promotions: Vec<_> =
        refused_promotions.iter().map(|(reason, times)| ([("Reason", &**reason)], *times)).collect();
    families.counters(
        "etcd_server_learner_promote_failures",
        "Rejected learner promotions by reason.",
        refused_promotions.iter().map(|(labels, times)| (&labels[..], *times)),
    );
    families.gauge(
        "etcd_disk_wal_full",
        "1 while the WAL waits for space on its disk.",
        meters.wal_full.get() as f64,
    );
    families.gauge(
        "etcd_server_recording",
        "1 while the flight recorder (--record) writes.",
        meters.recording.get() as f64,
    );
    families.counter(
        "etcd_server_recordings_failed_total",
        "Recordings that ended before the member did.",
        meters.recordings_failed.get(),
    );
    let server = version::SERVER_VERSION.to_string();
    families.gauges(
        "etcd_server_version",
        "1 for the running version.",
        [(&[("server_version", &*server)][..], 1.0)],
    );
    families.gauges(
        "etcd_server_go_version",
        "1 for the Go version; this server has none.",
        [(&[("server_go_version", "none (Rust)")][..], 1.0)],
    );
    families.gauges("etcd_server_id", "1 for this member's ID.", [(&[("server_id", &*id)][..], 1.0)]);
    let versions = meters.cluster_versions.merge_current(view.cluster_version.as_deref().cloned());
    let versions: Vec<_> = versions
        .iter()
        // The label omits the patch version, which is always zero.
        .map(|(version, is_current)| {
            (version.rsplit_once('.').map_or(&**version, |(short, _)| short), *is_current)
        })
        .map(|(version, is_current)| ([("cluster_version", version)], bool_to_f64(is_current)))
        .collect();
    families.gauges(
        "etcd_cluster_version",
        "1 for the current cluster version, 0 for earlier ones.",
        versions.iter().map(|(labels, value)| (&labels[..], *value)),
    );
}

/// Adds the alarm gauges. A cleared alarm is still exported, as zero.
fn alarms(families: &mut MetricFamilies, update: &StateUpdate, meters: &Meters) {
    let active_alarms = update.view.alarms.iter().map(|alarm| (MemberId(alarm.member_id), alarm.alarm));
    let alarms: Vec<_> = meters
        .alarms
        .merge_current(active_alarms)
        .into_iter()
        .map(|((member, kind), is_raised)| {
            let kind = AlarmType::try_from(kind)
                .map_or_else(|unknown| unknown.0.to_string(), |kind| kind.as_str_name().to_string());
            (member.to_string(), kind, is_raised)
        })
        .collect();
    let alarms: Vec<_> = alarms
        .iter()
        .map(|(member, kind, is_raised)| {
            ([("alarm_type", &**kind), ("server_id", &**member)], bool_to_f64(*is_raised))
        })
        .collect();
    families.gauges(
        "etcd_debugging_server_alarms",
        "1 for an active alarm.",
        alarms.iter().map(|(labels, value)| (&labels[..], *value)),
    );
}

fn keyspace(families: &mut MetricFamilies, update: &StateUpdate, meters: &Meters) {
    let (keyspace, tally) = (&update.view.keyspace, &update.tally);
    families.counter(
        "etcd_mvcc_range_total",
        "Range reads executed, also within transactions.",
        tally.ranges + meters.ranges.get(),
    );
    families.counter("etcd_mvcc_put_total", "Puts applied, also within transactions.", tally.puts);
    families.counter("etcd_mvcc_delete_total", "Delete requests applied.", tally.deletes);
    families.counter("etcd_mvcc_txn_total", "Transactions executed.", tally.txns + meters.txns.get());
    let size = quota::image_bytes(keyspace.bytes_total()) as f64;
    families.gauge(
        "etcd_mvcc_db_total_size_in_bytes",
        "Size of the keyspace as a database file, in bytes.",
        size,
    );
    families.gauge(
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "The part of the database file in use, in bytes.",
        size,
    );
    families.histogram(
        "etcd_mvcc_hash_rev_duration_seconds",
        "Duration of HashKV calls.",
        &meters.hash_kv_duration,
    );
    families.histogram("etcd_mvcc_hash_duration_seconds", "Duration of Hash calls.", &meters.hash_duration);
    families.histogram(
        "etcd_disk_backend_snapshot_duration_seconds",
        "Duration of snapshots sent to clients.",
        &meters.client_snapshot_duration,
    );
    let auth_revision = update.view.auth.revision() as f64;
    families.gauge("etcd_debugging_auth_revision", "Revision of the users and roles.", auth_revision);
    families.gauge("etcd_debugging_mvcc_keys_total", "Keys in the keyspace.", keyspace.len() as f64);
    families.gauge(
        "etcd_debugging_mvcc_current_revision",
        "Newest revision of the keyspace.",
        keyspace.revision() as f64,
    );
    families.gauge(
        "etcd_debugging_mvcc_compact_revision",
        "Revision up to which history is compacted; -1 before any compaction.",
        keyspace.compact_revision() as f64,
    );
    families.gauge(
        "etcd_debugging_mvcc_total_put_size_in_bytes",
        "Bytes of keys and values written by puts.",
        tally.put_bytes as f64,
    );
    families.counter(
        "etcd_debugging_mvcc_db_compaction_keys_total",
        "Key revisions removed by compactions.",
        tally.compacted_records,
    );
    families.gauge(
        "etcd_debugging_mvcc_db_compaction_last",
        "Unix time of the last compaction; 0 if there was none since the start.",
        (meters.compacted_at_ns.get() / 1_000_000_000) as f64,
    );
    families.counter("etcd_debugging_lease_granted_total", "Leases granted.", tally.leases_granted);
    families.counter(
        "etcd_debugging_lease_revoked_total",
        "Leases revoked, including expired ones.",
        tally.leases_revoked,
    );
    families.counter(
        "etcd_debugging_lease_renewed_total",
        "Leases renewed by this member.",
        meters.leases_renewed.get(),
    );
    families.counter("etcd_debugging_server_lease_expired_total", "Leases expired.", tally.leases_expired);
    let bound = |at| if at == LEASE_TTL_BUCKETS { f64::INFINITY } else { (1_u64 << at) as f64 };
    let ttls: Vec<(f64, u64)> =
        tally.lease_ttls.iter().enumerate().map(|(at, count)| (bound(at), *count)).collect();
    families.histogram_from_buckets(
        "etcd_debugging_lease_ttl_total",
        "TTLs of granted leases, in seconds.",
        &ttls,
        tally.lease_ttl_secs as f64,
    );
}

/// Whether a histogram has samples. A series is exported only after its first sample.
fn has_samples(histogram: &Histogram) -> bool {
    histogram.buckets().iter().any(|(_, count)| *count > 0)
}

/// Returns the name, `success` label and histogram of each outcome that has samples.
fn series_by_outcome<'a>(
    name: &'a str,
    meters: &'a OutcomeHistograms<impl std::ops::Deref<Target = Histogram>>,
) -> impl Iterator<Item = (&'a str, &'static str, &'a Histogram)> {
    [("false", &meters.failed), ("true", &meters.succeeded)]
        .into_iter()
        .filter(|(_, histogram)| has_samples(histogram))
        .map(move |(success, histogram)| (name, success, &**histogram))
}

fn add_request_and_wal_metrics(families: &mut MetricFamilies, meters: &Meters) {
    let applies = OPERATIONS
        .iter()
        .zip(&meters.apply_durations)
        .flat_map(|(name, meters)| series_by_outcome(name, meters));
    let applies: Vec<_> = applies
        .map(|(op, success, histogram)| ([("op", op), ("success", success), ("version", "v3")], histogram))
        .collect();
    families.histograms(
        "etcd_server_apply_duration_seconds",
        "Time to apply an entry: an even share of its batch.",
        applies.iter().map(|(labels, histogram)| (&labels[..], *histogram)),
    );
    families.counter(
        "etcd_server_slow_apply_total",
        "Entries that took more than 100 ms to apply.",
        meters.applies_slow.get(),
    );
    let ranges: Vec<_> = series_by_outcome("", &meters.range_duration)
        .map(|(_, success, histogram)| ([("success", success)], histogram))
        .collect();
    families.histograms(
        "etcd_server_range_duration_seconds",
        "Duration of range requests.",
        ranges.iter().map(|(labels, histogram)| (&labels[..], *histogram)),
    );
    let requests = OPERATIONS
        .iter()
        .zip(&meters.request_durations)
        .flat_map(|(name, meters)| series_by_outcome(name, meters));
    let requests: Vec<_> = requests
        .chain(series_by_outcome("Range", &meters.range_requests))
        .chain(series_by_outcome("ReadonlyTxn", &meters.read_only_txns))
        .map(|(name, success, histogram)| ([("success", success), ("type", name)], histogram))
        .collect();
    families.histograms(
        "etcd_server_request_duration_seconds",
        "Duration of requests from arrival to response.",
        requests.iter().map(|(labels, histogram)| (&labels[..], *histogram)),
    );
    families.histogram("etcd_disk_wal_fsync_duration_seconds", "Duration of WAL fsyncs.", &meters.wal_fsync);
    // Alerts expect a small, frequent flush that delays requests. A checkpoint is large, rare and in the background: its
    // duration would leave panels empty and raise false alarms.
    families.histogram(
        "etcd_disk_backend_commit_duration_seconds",
        "Duration of making a batch of writes durable. In this server, that is the WAL fsync.",
        &meters.wal_fsync,
    );
    families.histogram("etcd_disk_wal_write_duration_seconds", "Duration of WAL writes.", &meters.wal_write);
    families.gauge(
        "etcd_disk_wal_write_bytes_total",
        "Bytes appended to the WAL.",
        meters.wal_bytes.get() as f64,
    );
}

fn add_checkpoint_metrics(families: &mut MetricFamilies, meters: &Meters) {
    let times = [
        (
            "etcd_snap_db_save_total_duration_seconds",
            "Duration of writing a checkpoint's database file.",
            &*meters.snap_db_save,
        ),
        (
            "etcd_snap_db_fsync_duration_seconds",
            "Duration of syncing a checkpoint's database file.",
            &meters.snap_db_fsync,
        ),
        (
            "etcd_debugging_snap_save_total_duration_seconds",
            "Duration of writing a checkpoint's .snap file.",
            &meters.snap_save,
        ),
        (
            "etcd_debugging_snap_save_marshalling_duration_seconds",
            "Duration of encoding a .snap file.",
            &meters.snap_marshalling,
        ),
        ("etcd_snap_fsync_duration_seconds", "Duration of syncing a .snap file.", &meters.snap_fsync),
    ];
    for (name, help, histogram) in times {
        families.histogram(name, help, histogram);
    }
}

fn add_watch_metrics(families: &mut MetricFamilies, meters: &Meters) {
    let gauges: [(&str, &str, u64); 4] = [
        ("etcd_debugging_mvcc_watch_stream_total", "Open watch streams.", meters.watch_streams.get()),
        ("etcd_debugging_mvcc_watcher_total", "Watchers on all streams.", meters.watchers.get()),
        (
            "etcd_debugging_mvcc_slow_watcher_total",
            "Watchers that are catching up with the current revision.",
            meters.watchers_slow.get(),
        ),
        (
            "etcd_debugging_mvcc_pending_events_total",
            "Watch events queued for clients.",
            meters.events_pending.get(),
        ),
    ];
    for (name, help, value) in gauges {
        families.gauge(name, help, value as f64);
    }
    families.counter(
        "etcd_debugging_mvcc_events_total",
        "Watch events passed to clients.",
        meters.events_sent.get(),
    );
}

/// Metrics of the connections to the other members.
pub fn add_peer_metrics(families: &mut MetricFamilies, node: &Node<Tokio>, net: &Net) {
    let me = node.config().me.id.to_string();
    let update = node.latest();
    let members = update.view.members.iter().map(|member| (member.id.to_string(), 1.0));
    let removed = update.view.removed.iter().map(|id| (id.to_string(), 0.0));
    let ids: Vec<(String, f64)> = members.chain(removed).collect();
    let known_peers: Vec<_> =
        ids.iter().map(|(id, value)| ([("Local", &*me), ("Remote", &**id)], *value)).collect();
    families.gauges(
        "etcd_network_known_peers",
        "1 for a current member, including this one; 0 for a removed one.",
        known_peers.iter().map(|(labels, value)| (&labels[..], *value)),
    );
    let links: BTreeMap<String, _> = net
        .links()
        .into_iter()
        .map(|(id, meters, is_connected)| (id.to_string(), (meters, is_connected)))
        .collect();
    let labelled_links: Vec<_> =
        links.iter().map(|(id, link)| ([("Local", &*me), ("Remote", &**id)], link)).collect();
    families.gauges(
        "etcd_network_active_peers",
        "1 while a stream to the peer is connected.",
        labelled_links.iter().map(|(labels, (_, is_connected))| (&labels[..], bool_to_f64(*is_connected))),
    );
    families.counters(
        "etcd_network_disconnected_peers_total",
        "Times that a peer's last stream closed.",
        labelled_links.iter().map(|(labels, (meters, _))| (&labels[..], meters.disconnects.get())),
    );
    let to: Vec<_> = links.iter().map(|(id, (meters, _))| ([("To", &**id)], meters)).collect();
    let from: Vec<_> = links.iter().map(|(id, (meters, _))| ([("From", &**id)], meters)).collect();
    families.counters(
        "etcd_network_peer_sent_bytes_total",
        "Outgoing peer traffic, in bytes.",
        to.iter().map(|(labels, meters)| (&labels[..], meters.sent_bytes.get())),
    );
    families.counters(
        "etcd_network_peer_received_bytes_total",
        "Incoming peer traffic, in bytes.",
        from.iter().map(|(labels, meters)| (&labels[..], meters.received_bytes.get())),
    );
    families.counters(
        "etcd_network_peer_sent_failures_total",
        "Errors while sending to a peer.",
        to.iter().map(|(labels, meters)| (&labels[..], meters.sent_failures.get())),
    );
    families.counters(
        "etcd_network_peer_received_failures_total",
        "Errors while receiving from a peer.",
        from.iter().map(|(labels, meters)| (&labels[..], meters.received_failures.get())),
    );
    families.histograms(
        "etcd_network_peer_round_trip_time_seconds",
        "Round-trip time between members.",
        to.iter().map(|(labels, meters)| -> (Labels<'_>, &Histogram) { (&labels[..], &meters.round_trip) }),
    );
}
