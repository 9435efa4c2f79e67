//! Tests with large revisions and many watchers. Cost is measured by counting turns and encodings.
use super::*;

const CHANGES_PER_TURN: usize = 64;
const KEY_COUNT: usize = 2000;

fn key(number: usize) -> String {
    format!("k{number:05}")
}

/// A world with `KEY_COUNT` keys, each written in a separate revision.
fn world_with_keys(bugs: SeededBugs) -> World {
    let mut world = World::with_limits(
        bugs,
        10_000,
        Limits::default().with(|it| it.watch.fan_out_changes = CHANGES_PER_TURN),
    );
    for number in 0..KEY_COUNT {
        world.put(&key(number), "v");
    }
    world
}

fn delete_all(world: &mut World) {
    let mut write = world.store.begin();
    write.delete_range(&KeyRange::new("k".into(), "l".into()));
    let changes = write.finish();
    world.publish_changes(changes);
}

fn open_and_watch(world: &mut World, stream: u64, request: WatchCreateRequest) {
    let stream = StreamId(10 + stream);
    world.turn([HubInput::Open { stream, require_leader: false, owner: ShareKey::default() }]);
    world.create_watcher(stream, request);
}

fn event_counts(lines: &[String]) -> Vec<usize> {
    lines.iter().map(|line| line.matches('=').count()).filter(|event_counts| *event_counts > 0).collect()
}

#[test]
fn a_large_revision_is_matched_in_slices_and_encoded_once() {
    let mut world = world_with_keys(SeededBugs::NONE);
    for number in 0..20 {
        let request = create("k", &format!("l{number}"), 0);
        open_and_watch(&mut world, number, WatchCreateRequest { prev_kv: true, ..request });
    }
    world.take_replies();
    delete_all(&mut world);
    world.request_progress(StreamId(10));
    assert!(world.hub.is_busy() && world.take_replies().is_empty());
    let turns = world.run_until_idle();
    assert!((KEY_COUNT / CHANGES_PER_TURN..3 * KEY_COUNT / CHANGES_PER_TURN).contains(&turns), "{turns}");
    let lines = world.take_replies();
    assert_eq!(event_counts(&lines), [KEY_COUNT; 20]);
    assert_eq!(lines.last().unwrap(), &format!("10 #-1 @{}", KEY_COUNT + 2));
    assert_eq!(world.sink.deferred_encodings, 1);
}

#[test]
fn overlapping_intervals_cost_linear_time() {
    let mut world = world_with_keys(SeededBugs::NONE);
    for number in 0..KEY_COUNT {
        world.watch(STREAM_A, &key(number), "l", 0);
    }
    world.sink.remaining_capacity.insert(STREAM_A, 0);
    delete_all(&mut world);
    let turns = world.run_until_idle();
    assert!(turns < 8 * KEY_COUNT / CHANGES_PER_TURN, "{turns}");
    assert_eq!(world.hub.watcher_counts().slow_watchers, KEY_COUNT);
}

#[test]
fn narrow_watchers_catch_up_without_scanning_the_log() {
    let mut world = world_with_keys(SeededBugs::NONE);
    world.turn((0..200).map(|number| {
        let end = if number % 2 == 0 { String::new() } else { key(number * 10 + 1) };
        let request = RequestUnion::CreateRequest(create(&key(number * 10), &end, 1));
        HubInput::Request { stream: STREAM_A, request: WatchRequest { request_union: Some(request) } }
    }));
    let turns = world.run_until_idle();
    assert!(turns < 30, "{turns}");
    assert_eq!(event_counts(&world.take_replies()), [1; 200]);
}

#[test]
fn streams_share_the_scan_of_a_large_past_revision_wherever_they_begin() {
    let mut world = world_with_keys(SeededBugs::NONE);
    delete_all(&mut world);
    let mut turns = 0;
    for number in 0..5 {
        open_and_watch(&mut world, number, create("k", "l", (KEY_COUNT as u64 + 1 - number) as i64));
        turns += world.run_until_idle();
        assert_eq!(event_counts(&world.take_replies()), [number as usize + 1, KEY_COUNT]);
    }
    assert!((KEY_COUNT / CHANGES_PER_TURN..2 * KEY_COUNT / CHANGES_PER_TURN).contains(&turns), "{turns}");
    assert_eq!(world.sink.deferred_encodings, 1);
    // The hub does not keep the events once the clients have read them.
    world.sink.unread_replies.clear();
    open_and_watch(&mut world, 5, create("k", "l", KEY_COUNT as i64 + 2));
    world.run_until_idle();
    assert_eq!((event_counts(&world.take_replies()), world.sink.deferred_encodings), (vec![KEY_COUNT], 2));
}

#[test]
fn sweeps_over_many_watchers_take_several_turns() {
    let mut world = world_with_keys(SeededBugs::NONE);
    for number in 0..KEY_COUNT {
        world.create_watcher(
            STREAM_A,
            WatchCreateRequest { progress_notify: true, ..create(&key(number), "", 0) },
        );
    }
    world.take_replies();
    world.now = world.wake_at.unwrap();
    assert!(world.run_until_idle() >= KEY_COUNT / CHANGES_PER_TURN);
    assert_eq!(world.take_replies().len(), KEY_COUNT);
    world.install_snapshot(&[(&key(7), "w")], None);
    assert!(world.hub.watcher_counts().slow_watchers <= CHANGES_PER_TURN);
    world.run_until_idle();
    assert_eq!(event_counts(&world.take_replies()), [1]);
    world.turn([STREAM_A, STREAM_B].map(|stream| HubInput::Close { stream }));
    assert!(world.hub.watcher_count() >= KEY_COUNT - CHANGES_PER_TURN);
    world.run_until_idle();
    assert!(world.hub.collection_sizes().all(|(_, len)| len == 0));
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn the_seeded_bug_fans_out_in_one_turn() {
    let mut world = world_with_keys(SeededBugs::only(crate::SeededBug::FanOutInOneTurn));
    world.watch(STREAM_A, "k", "l", 0);
    delete_all(&mut world);
    assert_eq!((event_counts(&world.take_replies()), world.sink.deferred_encodings), (vec![KEY_COUNT], 0));
}
