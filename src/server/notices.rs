//! Log lines about sizes. Those that etcd has are in its words: tools wait for them.
use crate::{config::Settings, go::human_size};
use detcd_core::{MemoryBudget, quota};
use detcd_driver::Node;
use detcd_runtime_tokio::Tokio;

/// The largest `--max-request-bytes` without a warning: larger requests block others for too long.
const RECOMMENDED_REQUEST_BYTES: i64 = 10 << 20;
/// The largest quota without a warning: etcd supports no larger files.
const QUOTA_BYTES_MAX: i64 = 8 << 30;
const QUOTA: &str = "v3-applier";

pub fn log_limits(settings: &Settings) {
    let request = i64::try_from(settings.max_request_bytes).unwrap_or(i64::MAX);
    if request > RECOMMENDED_REQUEST_BYTES {
        tracing::warn!(
            "max-request-bytes" = request,
            "max-request-size" = human_size(request),
            "recommended-request-bytes" = RECOMMENDED_REQUEST_BYTES,
            "recommended-request-size" = human_size(RECOMMENDED_REQUEST_BYTES),
            "exceeded recommended request limit"
        );
    }
    let given = settings.quota_backend_bytes;
    let (bytes, size) = (quota::effective_bytes(given), human_size(quota::effective_bytes(given)));
    if given < 0 {
        tracing::info!("quota-name" = QUOTA, "quota-size-bytes" = given, "disabled backend quota");
        return;
    }
    if bytes > QUOTA_BYTES_MAX {
        tracing::warn!(
            "quota-name" = QUOTA,
            "quota-size-bytes" = bytes,
            "quota-size" = size,
            "quota-maximum-size-bytes" = QUOTA_BYTES_MAX,
            "quota-maximum-size" = human_size(QUOTA_BYTES_MAX),
            "quota exceeds the maximum value"
        );
    }
    let default = if given == 0 { " with default value" } else { "" };
    tracing::info!(
        "quota-name" = QUOTA,
        "quota-size-bytes" = bytes,
        "quota-size" = size,
        "enabled backend quota{default}"
    );
}

/// Says what the memory limit holds, and warns if the quota promises more.
pub fn log_memory_limit(settings: &Settings) {
    let Some(budget) = settings.memory_limit.map(MemoryBudget::from_limit) else { return };
    let size = |bytes: u64| human_size(i64::try_from(bytes).unwrap_or(i64::MAX));
    let (stored, needed) = MemoryBudget::TYPICAL_KEY_BYTES;
    let revisions = budget.state / needed;
    tracing::info!(
        "memory-limit-bytes" = budget.limit,
        "memory-limit-size" = size(budget.limit),
        "revisions-about" = revisions,
        "enabled memory limit"
    );
    let quota = u64::try_from(quota::effective_bytes(settings.quota_backend_bytes));
    if let Some(quota) = quota.ok().filter(|quota| budget.limit < MemoryBudget::recommended_limit(*quota)) {
        tracing::warn!(
            "memory-limit-size" = size(budget.limit),
            "quota-size" = size(quota),
            "advised-memory-limit-bytes" = MemoryBudget::recommended_limit(quota),
            "least-average-value-bytes" = (quota / revisions.max(1)).saturating_sub(stored - 256),
            "the quota does not fit the memory limit unless values are large; NOSPACE may come earlier"
        );
    }
    if settings.memory_mlock {
        tracing::warn!("--memory-mlock locks the values in files too: all data must fit the memory limit");
    }
}

/// Checkpoints have no free space, so they never reach the threshold of `--bootstrap-defrag-threshold-megabytes`.
pub fn log_skipped_defragmentation(node: &Node<Tokio>, settings: &Settings) {
    let megabytes = i64::try_from(settings.defrag_threshold_megabytes).unwrap_or(i64::MAX);
    if megabytes == 0 {
        return;
    }
    let bytes = quota::image_bytes(node.latest().view.keyspace.bytes_total());
    let threshold = megabytes.saturating_mul(1 << 20);
    tracing::info!(
        "current-db-size-bytes" = bytes,
        "current-db-size" = human_size(bytes),
        "current-db-size-in-use-bytes" = bytes,
        "current-db-size-in-use" = human_size(bytes),
        "bootstrap-defrag-threshold-bytes" = threshold,
        "bootstrap-defrag-threshold" = human_size(threshold),
        "Skipping defragmentation"
    );
}
