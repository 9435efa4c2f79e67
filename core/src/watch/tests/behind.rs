//! Tests of lagging watchers: after an installed snapshot, on a full stream, and with a long history to read.
use super::*;

/// No event is lost or repeated, and watchers with a future start revision keep waiting.
#[test]
fn watchers_catch_up_after_a_snapshot() {
    let mut world = World::new();
    world.put("a", "1");
    world.watch(STREAM_A, "a", "z", 2);
    world.watch(STREAM_A, "a", "", 5);
    world.watch(STREAM_B, "a", "z", 9);
    world.put("b", "2");
    world.take_replies();
    world.install_snapshot(&[("a", "3"), ("c", "4"), ("a", "5")], None);
    let revision = world.store.keyspace().revision();
    assert_eq!(revision, 6);
    world.put("a", "7");
    world.put("a", "8");
    world.put("a", "9");
    let replies = world.take_replies();
    let replies_to = |stream: &str, id: &str| -> Vec<String> {
        let prefix = format!("{stream} {id} ");
        replies.iter().filter_map(|line| line.strip_prefix(&prefix)).map(String::from).collect()
    };
    assert_eq!(
        replies_to("1", "#0").join(", "),
        "@6 put a=3@4 put c=4@5 put a=5@6, @7 put a=7@7, @8 put a=8@8, @9 put a=9@9"
    );
    assert_eq!(replies_to("1", "#1").join(", "), "@6 put a=5@6, @7 put a=7@7, @8 put a=8@8, @9 put a=9@9");
    assert_eq!(replies_to("2", "#0").join(", "), "@9 put a=9@9");
}

#[test]
fn a_watcher_is_cancelled_if_a_snapshot_compacted_its_missed_events() {
    let mut world = World::new();
    world.put("a", "1");
    world.watch(STREAM_A, "a", "", 0);
    world.watch(STREAM_A, "a", "", 8);
    world.take_replies();
    world.install_snapshot(&[("a", "2"), ("a", "3"), ("b", "4")], Some(5));
    assert_eq!(world.take_replies(), ["1 #0 @0 canceled compacted=5"]);
    world.install_snapshot(&[("a", "5"), ("a", "6"), ("a", "7")], None);
    assert_eq!(world.take_replies(), ["1 #1 @8 put a=7@8"]);
}

#[test]
fn a_full_stream_catches_up_after_a_snapshot() {
    let mut world = World::new();
    world.watch(STREAM_A, "a", "", 0);
    world.sink.remaining_capacity.insert(STREAM_A, 0);
    world.put("a", "1");
    world.watch(STREAM_A, "a", "", 0);
    world.take_replies();
    world.install_snapshot(&[("a", "2"), ("a", "3")], None);
    assert!(world.take_replies().is_empty());
    world.sink.remaining_capacity.clear();
    world.turn([HubInput::Writable { stream: STREAM_A }]);
    assert_eq!(
        world.take_replies(),
        ["1 #0 @4 put a=1@2 put a=2@3 put a=3@4", "1 #1 @4 put a=2@3 put a=3@4"]
    );
}

#[test]
fn a_full_stream_catches_up_later_and_delays_no_other() {
    let mut world = World::new();
    world.watch(STREAM_A, "a", "b", 0);
    world.watch(STREAM_B, "a", "b", 0);
    world.sink.remaining_capacity.insert(STREAM_A, 1);
    for value in ["1", "2", "3"] {
        world.put("a", value);
    }
    world.request_progress(STREAM_A);
    assert_eq!(
        world.take_replies()[2..],
        ["1 #0 @2 put a=1@2", "2 #0 @2 put a=1@2", "2 #0 @3 put a=2@3", "2 #0 @4 put a=3@4"]
    );
    // A stream whose client does not read must not keep the hub busy.
    assert!(world.wake_at.is_none_or(|wake| wake > world.now));
    world.sink.remaining_capacity.insert(STREAM_A, 1);
    world.turn([HubInput::Writable { stream: STREAM_A }]);
    world.put("a", "4");
    assert_eq!(world.take_replies(), ["1 #0 @4 put a=2@3 put a=3@4", "2 #0 @5 put a=4@5"]);
    // Compact past the watcher's next revision while its client is not reading.
    world.put("a", "5");
    world.compact(6);
    world.sink.remaining_capacity.clear();
    world.turn([HubInput::Writable { stream: STREAM_A }]);
    assert_eq!(world.take_replies().last().unwrap(), "1 #0 @0 canceled compacted=6");
}

#[test]
fn a_long_history_is_sent_in_batches_of_a_thousand_revisions() {
    let mut world = World::new();
    for number in 0..2500 {
        world.put("a", &format!("{number}"));
    }
    world.watch(STREAM_A, "a", "", 1);
    world.run_until_idle();
    let replies = world.take_replies();
    let events: Vec<usize> = replies[1..].iter().map(|line| line.matches("put").count()).collect();
    assert_eq!(events, [1000, 1000, 500]);
}

#[test]
fn a_catch_up_batch_never_splits_a_revision() {
    let mut world = World::with_bugs_and_batch_size(SeededBugs::NONE, 1);
    for value in ["1", "2"] {
        world.write(&[("a", Some(value)), ("b", Some(value))]);
    }
    world.watch(STREAM_A, "a", "c", 2);
    world.run_until_idle();
    assert_eq!(world.take_replies()[1..], ["1 #0 @3 put a=1@2 put b=1@2", "1 #0 @3 put a=2@3 put b=2@3"]);
}

#[test]
fn watchers_with_much_to_read_do_not_delay_a_turn() {
    let mut world = World::new();
    for _ in 0..110 {
        let keys: Vec<String> = (0..100).map(|n| format!("k{n}")).collect();
        let changes: Vec<(&str, Option<&str>)> = keys.iter().map(|key| (&key[..], Some("v"))).collect();
        world.write(&changes);
    }
    // The ranges all differ and each contains every key, so no two watchers share a scan.
    world.turn((0..30).map(|number| {
        let create = WatchCreateRequest { filters: vec![0], ..create("a", &format!("z{number}"), 2) };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        HubInput::Request { stream: STREAM_A, request }
    }));
    assert_eq!(world.hub.watcher_counts().slow_watchers, 30);
    let turns = 1 + world.run_until_idle();
    assert!((60..=90).contains(&turns), "{turns} turns for 30 times three slices");
    assert_eq!(world.hub.watcher_counts().slow_watchers, 0);
}

#[test]
fn lagging_watchers_with_the_same_query_are_served_together() {
    let mut world = World::new();
    for value in ["1", "2"] {
        world.put("a", value);
    }
    world.sink.remaining_capacity.insert(STREAM_A, 0);
    for _ in 0..3 {
        world.watch(STREAM_A, "a", "", 2);
    }
    world.take_replies();
    world.sink.remaining_capacity.insert(STREAM_A, 2);
    world.turn([HubInput::Writable { stream: STREAM_A }]);
    let reply = |id| format!("1 #{id} @3 put a=1@2 put a=2@3");
    assert_eq!(world.take_replies(), [reply(0), reply(1)]);
    world.put("a", "3");
    world.sink.remaining_capacity.clear();
    world.turn([HubInput::Writable { stream: STREAM_A }]);
    let replies = world.take_replies();
    // The third watcher first gets the cached batch that the first two watchers received.
    let rest = |id| format!("1 #{id} @4 put a=3@4");
    assert_eq!(replies, ["1 #2 @4 put a=1@2 put a=2@3".into(), rest(0), rest(1), rest(2)]);
    assert_eq!(world.hub.watcher_counts().slow_watchers, 0);
}
