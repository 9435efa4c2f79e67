use super::*;
use crate::plan::{burst::PUT_BYTES, profile::Profile};

/// A window of 4 messages with two requests each, and a leader that is never the slower one.
const BOUND: Bound = Bound {
    followers: 2,
    heartbeat_ns: 100,
    link_ns: 1_000,
    link_ns_max: 1_500,
    write_ns: 2_000,
    client_ns_max: 500,
    message_bytes: 2 * (100 + PUT_BYTES),
    window: 4,
    batch_bytes: u64::MAX,
    segment_bytes: u64::MAX,
};

fn burst(requests: u64) -> Burst {
    Burst { requests, value_bytes: 100 }
}

#[test]
fn the_bound_follows_window_and_batches() {
    let more = |bound: Bound, requests: u64| bound.writes_ns(burst(requests)) - bound.writes_ns(burst(1));
    let windows = |bound: Bound, requests: u64| more(bound, requests) / (2 * (1_000 + 2_000));
    assert_eq!([1, 8, 9, 64].map(|requests| windows(BOUND, requests)), [0, 0, 1, 7]);
    assert_eq!(windows(Bound { window: 1, ..BOUND }, 64), 31, "one message at a time");
    assert_eq!(windows(Bound { message_bytes: 1, window: 16, ..BOUND }, 64), 3, "one request in a message");
    let alone = Bound { followers: 0, ..BOUND };
    assert_eq!(more(alone, 64), 0, "all in one write");
    assert_eq!(more(Bound { batch_bytes: 1, ..alone }, 64), 63 * 2_000, "one write for each");
    assert_eq!((alone.reads_ns(), BOUND.reads_ns()), (500, 6_500));
}

#[test]
fn only_complete_clusters_are_measured() {
    let plans: Vec<Plan> = (0..300).map(|seed| Profile::Swarm.plan(seed)).collect();
    let measured = plans.iter().filter(|plan| plan.burst.requests > 0);
    let measured = measured.inspect(|plan| {
        assert_eq!(plan.permanent, PermanentFailures::default());
        assert!(plan.burst.requests * plan.burst.value_bytes < plan.settings.max_uncommitted_bytes);
    });
    assert!(measured.count() > 20);
    let small = (0..50).map(|seed| Profile::Space.plan(seed));
    assert!(small.map(|plan| plan.burst).all(|burst| burst == Burst::default()));
}
