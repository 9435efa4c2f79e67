//! Encoded events, and the watchers that share them.
use super::*;

/// Creates watchers with and without `prev_kv` on two streams, then writes one revision.
fn watchers_with_different_options(world: &mut World) {
    world.put("a", "1");
    for stream in [STREAM_A, STREAM_B] {
        for prev_kv in [false, true, true] {
            world.create_watcher(stream, WatchCreateRequest { prev_kv, ..create("a", "b", 0) });
        }
    }
    world.take_replies();
    world.write(&[("a", Some("2")), ("aa", Some("3"))]);
}

#[test]
fn only_watchers_with_the_same_options_share_events() {
    let mut world = World::new();
    watchers_with_different_options(&mut world);
    let expected: Vec<String> = ["1 #0", "1 #1", "1 #2", "2 #0", "2 #1", "2 #2"]
        .map(|watcher| {
            let prev_suffix = if watcher.ends_with("#0") { "" } else { " was 1" };
            format!("{watcher} @3 put a=2@3{prev_suffix} put aa=3@3")
        })
        .into();
    assert_eq!(world.take_replies(), expected);
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn seeded_bug_sends_another_watchers_encoding() {
    let [with_bug, without_bug] = [SeededBugs::only(crate::SeededBug::ForeignEncoding), SeededBugs::NONE]
        .map(|bugs| {
            let mut world = World::with_bugs_and_batch_size(bugs, 10_000);
            watchers_with_different_options(&mut world);
            world.take_replies()
        });
    assert_eq!(with_bug[0], without_bug[0]);
    assert_eq!(with_bug[1], "1 #1 @3 put a=2@3 put aa=3@3");
}

proptest! {
    #[test]
    fn encoded_events_are_split_like_messages(
        values in proptest::collection::vec((0usize..400, any::<bool>()), 1..12),
        bytes_max in 1usize..1500,
    ) {
        let mut store = Store::new(SeededBugs::NONE);
        let mut events = Vec::new();
        let mut messages = Vec::new();
        for (len, is_delete) in values {
            let mut write = store.begin();
            write.put(b"a", &vec![1; len], len as i64);
            if is_delete {
                write.delete(b"a");
            }
            for change in write.finish() {
                let len = events.len() + events::encoded_len(&change.record, change.prev.as_ref());
                events::encode(&change.record, change.prev.as_ref(), &mut events);
                prop_assert_eq!(events.len(), len);
                messages.push(mvccpb::Event {
                    r#type: i32::from(change.is_delete()),
                    kv: Some(change.record.to_kv()),
                    prev_kv: change.prev.as_ref().map(|prev| prev.to_kv()),
                });
            }
        }
        let mut rest = Bytes::from(events);
        let events = Events::encoded(rest.clone(), messages.len());
        let response = response_to(7, &SharedReply { watch_ids: vec![7], revision: 3, events, fragment: true });
        prop_assert_eq!(&response.events, &messages);
        let header = WatchResponse { events: Vec::new(), ..response.clone() };
        let mut encoded = Vec::new();
        while !rest.is_empty() {
            encoded.push(next_fragment(&mut rest, header.encoded_len(), bytes_max, SeededBugs::NONE));
        }
        let fragments = split_into_fragments(response, bytes_max, SeededBugs::NONE);
        prop_assert_eq!(encoded.len(), fragments.len());
        for ((bytes, more), piece) in encoded.iter().zip(fragments) {
            prop_assert_eq!(*more, piece.fragment);
            let events = WatchResponse { events: piece.events, ..WatchResponse::default() };
            prop_assert_eq!(&bytes[..], &events.encode_to_vec());
        }
    }
}
