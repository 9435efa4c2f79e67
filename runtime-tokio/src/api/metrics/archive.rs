//! Archive metrics, exported only if the member has an archive.
use super::family::MetricFamilies;
use crate::Tokio;
use detcd_driver::Node;

pub fn add(families: &mut MetricFamilies, node: &Node<Tokio>) {
    let Some((status, meters)) = node.archive_status() else { return };
    for (name, help, value) in [
        (
            "etcd_server_archive_is_uploader",
            "1 if this member uploads to the archive.",
            f64::from(u8::from(status.is_uploader)),
        ),
        (
            "etcd_server_archive_lag_seconds",
            "Age of the oldest applied entry that is not archived yet; 0 unless this member uploads.",
            status.lag.as_nanos() as f64 / 1e9,
        ),
        (
            "etcd_server_archive_index",
            "The last entry that this member knows to be in the archive.",
            status.archived_index as f64,
        ),
        (
            "etcd_server_archive_buffer_bytes",
            "The memory of the newest entries, which are kept for the archive.",
            status.buffer_bytes as f64,
        ),
        (
            "etcd_server_archive_last_full_copy_timestamp_seconds",
            "The time of the newest full copy that this member has made or found; 0 if there is none.",
            meters.last_copy_ms.get() as f64 / 1e3,
        ),
        (
            "etcd_server_archive_last_audit_timestamp_seconds",
            "When this member last found its newest full copy and the entries after it in the store; 0 if never.",
            meters.last_audit_ms.get() as f64 / 1e3,
        ),
        (
            "etcd_server_archive_probe_failed",
            "1 if this member's last probe could not write, read or list.",
            meters.probe_failed.get() as f64,
        ),
        (
            "etcd_server_archive_undeleted_objects",
            "Expired objects that the last retention run could not delete.",
            meters.undeleted_objects.get() as f64,
        ),
    ] {
        families.gauge(name, help, value);
    }
    for (name, help, count) in [
        ("etcd_server_archive_uploads_total", "Objects that this member has uploaded.", &meters.uploads),
        (
            "etcd_server_archive_uploaded_bytes_total",
            "Bytes uploaded to the archive.",
            &meters.uploaded_bytes,
        ),
        (
            "etcd_server_archive_failures_total",
            "Uploads, listings and removals that failed.",
            &meters.failures,
        ),
        (
            "etcd_server_archive_gaps_total",
            "Times that this member could not continue the archive, and began a new chain.",
            &meters.gaps,
        ),
        (
            "etcd_server_archive_failed_audits_total",
            "Audits that found missing or corrupt objects, or the objects of a clone.",
            &meters.failed_audits,
        ),
    ] {
        families.counter(name, help, count.get());
    }
}
