//! Draws the burst of requests at the end of a run.
use crate::plan::{
    Plan, UNBOUNDED_BYTES,
    burst::{Burst, PUT_BYTES},
    faults::PermanentFailures,
};
use detcd_core::limits::RequestLimits;
use detcd_runtime_sim::{Concern, Rng};

/// The queue length that a burst needs: several times its number of requests.
const QUEUE_LENGTH_MIN: usize = 500;

/// Draws a burst only for clusters that end the run intact: lost members, membership changes and full quotas
/// legitimately slow a cluster down.
pub fn draw(plan: &mut Plan) -> Burst {
    let rng = &mut Rng::split(plan.seed, Concern::Plan, 40);
    let settings = &mut plan.settings;
    let is_complete = plan.permanent == PermanentFailures::default() && settings.spares == 0;
    if !is_complete || settings.quota_bytes > 0 {
        return Burst::default();
    }
    if rng.permille(150) {
        // A shrinking replication window shows only if the burst fills it several times, and it is the only bottleneck.
        (settings.max_message_bytes, settings.max_inflight_messages) = (300, 16);
        settings.max_uncommitted_bytes = UNBOUNDED_BYTES;
        settings.snapshot_catchup_entries = settings.snapshot_catchup_entries.max(1_000);
        settings.limits = Default::default();
    }
    let RequestLimits { inbox, pending: requests_waiting, apply_gap, .. } = settings.limits.requests;
    if inbox.min(requests_waiting).min(apply_gap) < QUEUE_LENGTH_MIN {
        // Requests would be rejected, and messages of peers lost.
        return Burst::default();
    }
    // Most bursts need a message for each request, which fills a small window.
    let full = (settings.max_message_bytes as u64).clamp(PUT_BYTES + 10, 4_096) - PUT_BYTES;
    let value_bytes = if rng.coin() || settings.max_inflight_messages <= 16 { full } else { 10 };
    // A leader would reject more uncommitted requests.
    let most = settings.max_uncommitted_bytes / 2 / (value_bytes + PUT_BYTES);
    let requests = most.min(*rng.pick(&[16, 64, 64]));
    // A follower that falls behind the compacted log needs a snapshot, which would distort the measurement.
    let keeps_log = settings.snapshot_count.max(settings.snapshot_catchup_entries) > 4 * requests;
    if keeps_log && requests > 1 { Burst { requests, value_bytes } } else { Burst::default() }
}

/// Removes the burst from some plans: it costs as many requests as a whole storm, and serves a single check.
pub fn drop_some(plan: &mut Plan) {
    if Rng::named(plan.seed, Concern::Plan, "no burst").permille(400) {
        plan.burst = Burst::default();
    }
}
