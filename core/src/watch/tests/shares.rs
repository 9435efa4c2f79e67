//! Catch-up is shared by client, connection and cost.
use super::*;

const REVISIONS: usize = 200;

/// Each batch is one revision, and each turn one batch.
fn world_with_history(bugs: SeededBugs) -> World {
    let limits = Limits::default().with(|it| {
        it.watch.slices = 1;
        it.watch.slice_revisions = 1;
        it.watch.fan_out_changes = 128;
    });
    let mut world = World::with_limits(bugs, 128, limits);
    let (large, deferred) = ("x".repeat(4000), "x".repeat(20_000));
    for _ in 0..REVISIONS {
        world.write(&[("small", Some("x")), ("large", Some(&large)), ("deferred", Some(&deferred))]);
    }
    world
}

fn open(stream: u64, (client, connection): (u64, u64), key: &str, start: i64) -> [HubInput; 2] {
    let stream = StreamId(stream);
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create(key, "", start))) };
    [
        HubInput::Open { stream, require_leader: false, owner: ShareKey { client, connection } },
        HubInput::Request { stream, request },
    ]
}

fn batches_of(world: &World, stream: u64) -> usize {
    world
        .sink
        .lines
        .iter()
        .filter(|line| line.starts_with(&format!("{stream} ")) && line.contains("put"))
        .count()
}

/// The percentage of the batches that connection 1 of client 1 gets, beside 20 streams that began earlier.
fn polite_share(bugs: SeededBugs, greedy_owner: fn(u64) -> (u64, u64), greedy_key: &str) -> usize {
    let mut world = world_with_history(bugs);
    // Distinct start revisions keep the streams from sharing cached batches.
    world.turn((0..20).flat_map(|n| open(10 + n, greedy_owner(n), greedy_key, 100 + 4 * n as i64)));
    (0..20).for_each(|_| world.turn([]));
    world.turn(open(3, (1, 1), "small", 1));
    (1..100).for_each(|_| world.turn([]));
    let share = batches_of(&world, 3);
    world.turn((1..30).map(|stream| HubInput::Close { stream: StreamId(stream) }));
    world.run_until_idle();
    assert!(world.hub.collection_sizes().all(|(_, len)| len == 0));
    share
}

#[test]
fn more_streams_or_connections_give_no_larger_share() {
    let owners: [fn(u64) -> (u64, u64); 3] = [|_| (2, 2), |n| (2, 2 + n), |_| (1, 2)];
    for owner in owners {
        let share = polite_share(SeededBugs::NONE, owner, "small");
        assert!((45..=55).contains(&share), "{share}");
    }
}

#[test]
fn expensive_batches_are_served_less_often() {
    for key in ["large", "deferred"] {
        let share = polite_share(SeededBugs::NONE, |n| (2, 2 + n), key);
        assert!((90..99).contains(&share), "{key}: {share}");
    }
}

#[test]
fn a_client_that_returns_for_every_batch_starves_no_other_client() {
    let mut world = world_with_history(SeededBugs::NONE);
    world.turn(open(3, (2, 2), "small", 1));
    for stream in 10..110 {
        world.turn(open(stream, (1, 1), "large", 1));
        world.hub.lagging_streams.remove(ShareKey { client: 1, connection: 1 }, StreamId(stream));
    }
    assert!(batches_of(&world, 3) >= 50);
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn seeded_bug_serves_by_stream() {
    let share = polite_share(SeededBugs::only(crate::SeededBug::CatchUpByStream), |_| (2, 2), "small");
    assert!((4..=5).contains(&share), "one of 21 streams got {share} %");
}
