//! Tests with large revisions and many watchers. Cost is measured by counting turns and encodings.
use super::*;

const BUDGET: usize = 64;
const KEYS: usize = 2000;

fn key(number: usize) -> String {
    format!("k{number:05}")
}

/// A world with `KEY_COUNT` keys, each written in a separate revision.
fn filled(bugs: SeededBugs) -> World {
    let mut world =
        World::limited(bugs, 10_000, Limits { watch_fan_out_changes: BUDGET, ..Limits::default() });
    for number in 0..KEYS {
        world.put(&key(number), "v");
    }
    world
}

fn delete_all(world: &mut World) {
    let mut write = world.store.begin();
    write.delete_range(&KeyRange::new("k".into(), "l".into()));
    let changes = write.finish();
    world.update(changes);
}

fn open_and_watch(world: &mut World, stream: u64, request: WatchCreateRequest) {
    let stream = StreamId(10 + stream);
    world.turn([HubInput::Open { stream, require_leader: false }]);
    world.create(stream, request);
}

fn events(lines: &[String]) -> Vec<usize> {
    lines.iter().map(|line| line.matches('=').count()).filter(|events| *events > 0).collect()
}

#[test]
fn a_large_revision_is_matched_in_slices_and_encoded_once() {
    let mut world = filled(SeededBugs::NONE);
    for number in 0..20 {
        let request = create("k", &format!("l{number}"), 0);
        open_and_watch(&mut world, number, WatchCreateRequest { prev_kv: true, ..request });
    }
    world.replies();
    delete_all(&mut world);
    world.progress(StreamId(10));
    assert!(world.hub.is_busy() && world.replies().is_empty());
    let turns = world.settle();
    assert!((KEYS / BUDGET..3 * KEYS / BUDGET).contains(&turns), "{turns}");
    let lines = world.replies();
    assert_eq!(events(&lines), [KEYS; 20]);
    assert_eq!(lines.last().unwrap(), &format!("10 #-1 @{}", KEYS + 2));
    assert_eq!(world.sink.deferred, 1);
}

#[test]
fn overlapping_intervals_cost_events_plus_watchers() {
    let mut world = filled(SeededBugs::NONE);
    for number in 0..KEYS {
        world.watch(A, &key(number), "l", 0);
    }
    world.sink.room.insert(A, 0);
    delete_all(&mut world);
    let turns = world.settle();
    assert!(turns < 8 * KEYS / BUDGET, "{turns}");
    assert_eq!(world.hub.census().slow, KEYS);
}

#[test]
fn narrow_watchers_catch_up_without_scanning_the_log() {
    let mut world = filled(SeededBugs::NONE);
    world.turn((0..200).map(|number| {
        let end = if number % 2 == 0 { String::new() } else { key(number * 10 + 1) };
        let request = RequestUnion::CreateRequest(create(&key(number * 10), &end, 1));
        HubInput::Request { stream: A, request: WatchRequest { request_union: Some(request) } }
    }));
    let turns = world.settle();
    assert!(turns < 30, "{turns}");
    assert_eq!(events(&world.replies()), [1; 200]);
}

#[test]
fn streams_share_the_scan_of_a_large_past_revision_wherever_they_begin() {
    let mut world = filled(SeededBugs::NONE);
    delete_all(&mut world);
    let mut turns = 0;
    for number in 0..5 {
        open_and_watch(&mut world, number, create("k", "l", (KEYS as u64 + 1 - number) as i64));
        turns += world.settle();
        assert_eq!(events(&world.replies()), [number as usize + 1, KEYS]);
    }
    assert!((KEYS / BUDGET..2 * KEYS / BUDGET).contains(&turns), "{turns}");
    assert_eq!(world.sink.deferred, 1);
    // The hub does not keep the events once the clients have read them.
    world.sink.unread.clear();
    open_and_watch(&mut world, 5, create("k", "l", KEYS as i64 + 2));
    world.settle();
    assert_eq!((events(&world.replies()), world.sink.deferred), (vec![KEYS], 2));
}

#[test]
fn progress_jumps_and_closing_visit_watchers_in_slices() {
    let mut world = filled(SeededBugs::NONE);
    for number in 0..KEYS {
        world.create(A, WatchCreateRequest { progress_notify: true, ..create(&key(number), "", 0) });
    }
    world.replies();
    world.now = world.wake.unwrap();
    assert!(world.settle() >= KEYS / BUDGET);
    assert_eq!(world.replies().len(), KEYS);
    world.jump(&[(&key(7), "w")], None);
    assert!(world.hub.census().slow <= BUDGET);
    world.settle();
    assert_eq!(events(&world.replies()), [1]);
    world.turn([A, B].map(|stream| HubInput::Close { stream }));
    assert!(world.hub.watchers() >= KEYS - BUDGET);
    world.settle();
    assert!(world.hub.sizes().all(|(_, len)| len == 0));
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn the_seeded_bug_fans_out_in_one_turn() {
    let mut world = filled(SeededBugs::only(crate::SeededBug::FanOutInOneTurn));
    world.watch(A, "k", "l", 0);
    delete_all(&mut world);
    assert_eq!((events(&world.replies()), world.sink.deferred), (vec![KEYS], 0));
}
