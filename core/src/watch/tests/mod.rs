mod behind;
mod large;
mod model;
mod shared;
mod shares;

use super::*;
use crate::{
    KeyRange, Limits, MemberId, Moment, RaftStatus, Rng, SeededBugs, Span, StateUpdate, View,
    fair_order::ShareKey, lease, store::Store,
};
use alloc::{
    collections::BTreeMap,
    format,
    string::{String, ToString},
    sync::Arc,
    vec,
    vec::Vec,
};
use bytes::Bytes;
use core::task::{Context, Poll, Waker};
use detcd_proto::{
    Message as _,
    etcdserverpb::{
        WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
        watch_request::RequestUnion,
    },
    mvccpb,
};
use proptest::prelude::*;

const STREAM_A: StreamId = StreamId(1);
const STREAM_B: StreamId = StreamId(2);

/// Records one line per reply, and refuses event replies when a stream has no room.
#[derive(Default)]
struct RecordingSink {
    lines: Vec<String>,
    /// How many more event replies each stream accepts. A stream without an entry has no limit.
    remaining_capacity: BTreeMap<StreamId, usize>,
    /// The number of encodings that the hub has deferred.
    deferred_encodings: usize,
    /// Accepted replies, kept alive as a real outbox would until the client reads them.
    unread_replies: Vec<SharedReply>,
}

#[derive(Debug)]
struct FinishedEncoding(Bytes);

impl DeferredEncoding for FinishedEncoding {
    fn poll_encoded(&self, _: &mut Context<'_>) -> Poll<Option<Bytes>> {
        Poll::Ready(Some(self.0.clone()))
    }
}

fn encode(mut draft: UnencodedEvents) -> Arc<dyn DeferredEncoding> {
    let limits = Limits::default().with(|it| it.watch.fan_out_changes = 3);
    Arc::new(FinishedEncoding(
        core::iter::repeat_with(|| draft.encode_slice(&limits)).flatten().next().unwrap(),
    ))
}

/// Decodes the response that watcher `watch_id` gets from a shared reply.
fn response_to(watch_id: i64, reply: &SharedReply) -> WatchResponse {
    let Poll::Ready(Some(bytes)) = reply.events.clone().poll_take(&mut Context::from_waker(Waker::noop()))
    else {
        panic!("the tests encode at once");
    };
    let events = WatchResponse::decode(bytes).unwrap().events;
    assert_eq!(events.len(), reply.events.len());
    WatchResponse { events, ..reply::response(watch_id, reply.revision) }
}

impl ResponseSink for RecordingSink {
    fn defer_encoding(&mut self, draft: UnencodedEvents) -> Arc<dyn DeferredEncoding> {
        self.deferred_encodings += 1;
        encode(draft)
    }

    fn try_send_events(&mut self, stream: StreamId, mut reply: SharedReply) -> Result<(), SharedReply> {
        while let Some(&watch_id) = reply.watch_ids.first() {
            match self.remaining_capacity.get_mut(&stream) {
                Some(0) => return Err(reply),
                Some(room) => *room -= 1,
                None => {}
            }
            self.lines.push(format!("{} {}", stream.0, format_response(&response_to(watch_id, &reply))));
            reply.watch_ids.remove(0);
        }
        self.unread_replies.push(reply);
        Ok(())
    }

    fn send_control(&mut self, stream: StreamId, response: WatchResponse) {
        self.lines.push(format!("{} {}", stream.0, format_response(&response)));
    }

    fn close_stream(&mut self, stream: StreamId, end: StreamCloseReason) {
        self.lines.push(format!("{} end: {}", stream.0, end.0));
    }
}

fn format_response(response: &WatchResponse) -> String {
    let mut line = format!("#{} @{}", response.watch_id, response.header.as_ref().unwrap().revision);
    for (flag, name) in [(response.created, "created"), (response.canceled, "canceled")] {
        if flag {
            line += &format!(" {name}");
        }
    }
    if response.compact_revision != 0 {
        line += &format!(" compacted={}", response.compact_revision);
    }
    if !response.cancel_reason.is_empty() {
        line += &format!(" ({})", response.cancel_reason);
    }
    for event in &response.events {
        let kv = event.kv.as_ref().unwrap();
        let text = |bytes: &Bytes| String::from_utf8(bytes.to_vec()).unwrap();
        let event_type = if event.r#type == mvccpb::event::EventType::Put as i32 { "put" } else { "del" };
        line += &format!(" {event_type} {}={}@{}", text(&kv.key), text(&kv.value), kv.mod_revision);
        if let Some(prev) = &event.prev_kv {
            line += &format!(" was {}", text(&prev.value));
        }
    }
    line
}

struct World {
    store: Store,
    hub: Hub,
    sink: RecordingSink,
    now: Moment,
    leader: Option<MemberId>,
    /// When the hub wants its next turn.
    wake_at: Option<Moment>,
}

fn view(store: &Store) -> View {
    View {
        keyspace: store.keyspace().clone(),
        leases: lease::Table::new(),
        auth: Default::default(),
        members: Arc::default(),
        removed: Arc::default(),
        alarms: Arc::default(),
        cluster_version: None,
        downgrade: None,
    }
}

fn state_update(
    store: &Store,
    changes: Vec<crate::store::Change>,
    is_from_snapshot: bool,
    leader: Option<MemberId>,
) -> Arc<StateUpdate> {
    Arc::new(StateUpdate {
        view: view(store),
        changes,
        entries: Vec::new(),
        is_from_snapshot,
        raft_status: RaftStatus { leader, ..RaftStatus::default() },
        log_position: Default::default(),
        tally: Default::default(),
    })
}

impl World {
    fn new() -> World {
        World::with_bugs_and_batch_size(SeededBugs::NONE, 10_000)
    }

    fn with_bugs_and_batch_size(bugs: SeededBugs, slice_changes_max: usize) -> World {
        World::with_limits(bugs, slice_changes_max, Limits::default())
    }

    fn with_limits(bugs: SeededBugs, catch_up_changes_max: usize, limits: Limits) -> World {
        let store = Store::new(bugs);
        let config = HubConfig {
            progress_interval: Span::secs(600),
            election_timeout: Span::secs(1),
            catch_up_changes_max,
            limits,
            bugs,
        };
        let first = state_update(&store, Vec::new(), false, None);
        let hub = Hub::new(first, config, Rng::from_seed(1), Moment(0));
        let mut world = World {
            store,
            hub,
            sink: RecordingSink::default(),
            now: Moment(0),
            leader: Some(MemberId(1)),
            wake_at: None,
        };
        world.publish_changes(Vec::new());
        world.turn([
            HubInput::Open { stream: STREAM_A, require_leader: false, owner: ShareKey::default() },
            HubInput::Open { stream: STREAM_B, require_leader: true, owner: ShareKey::default() },
        ]);
        world
    }

    fn turn(&mut self, inputs: impl IntoIterator<Item = HubInput>) {
        self.wake_at = self.hub.turn(self.now, inputs.into_iter(), &mut self.sink);
    }

    /// Runs turns until nothing is due, and returns their number.
    fn run_until_idle(&mut self) -> usize {
        let mut turns = 0;
        while self.wake_at.is_some_and(|wake_at| wake_at <= self.now) {
            self.turn([]);
            turns += 1;
        }
        turns
    }

    fn publish_changes(&mut self, changes: Vec<crate::store::Change>) {
        self.publish(changes, false);
    }

    fn publish(&mut self, changes: Vec<crate::store::Change>, is_jump: bool) {
        let update = state_update(&self.store, changes, is_jump, self.leader);
        self.turn([HubInput::StateUpdate(update)]);
    }

    /// Applies the puts and an optional compaction, and publishes the result without a list of changes, as an installed
    /// snapshot does.
    fn install_snapshot(&mut self, puts: &[(&str, &str)], compacted: Option<i64>) {
        for (key, value) in puts {
            let mut write = self.store.begin();
            write.put(key.as_bytes(), value.as_bytes(), 0);
            write.finish();
        }
        if let Some(revision) = compacted {
            self.store.compact(revision).unwrap();
            while !self.store.compact_step(100) {}
        }
        self.publish(Vec::new(), true);
    }

    /// Writes `changes` as one revision. A key without a value is deleted.
    fn write(&mut self, changes: &[(&str, Option<&str>)]) {
        let mut write = self.store.begin();
        for (key, value) in changes {
            match value {
                Some(value) => write.put(key.as_bytes(), value.as_bytes(), 0),
                None => write.delete(key.as_bytes()),
            };
        }
        let changes = write.finish();
        self.publish_changes(changes);
    }

    fn put(&mut self, key: &str, value: &str) {
        self.write(&[(key, Some(value))]);
    }

    fn compact(&mut self, revision: i64) {
        self.store.compact(revision).unwrap();
        while !self.store.compact_step(100) {}
        self.publish_changes(Vec::new());
    }

    fn request(&mut self, stream: StreamId, request: RequestUnion) {
        self.turn([HubInput::Request { stream, request: WatchRequest { request_union: Some(request) } }]);
    }

    fn watch(&mut self, stream: StreamId, key: &str, end: &str, start: i64) {
        self.create_watcher(stream, create(key, end, start));
    }

    fn create_watcher(&mut self, stream: StreamId, request: WatchCreateRequest) {
        self.request(stream, RequestUnion::CreateRequest(request));
    }

    fn cancel(&mut self, stream: StreamId, watch_id: i64) {
        self.request(stream, RequestUnion::CancelRequest(WatchCancelRequest { watch_id }));
    }

    fn request_progress(&mut self, stream: StreamId) {
        self.request(stream, RequestUnion::ProgressRequest(WatchProgressRequest {}));
    }

    fn take_replies(&mut self) -> Vec<String> {
        core::mem::take(&mut self.sink.lines)
    }
}

fn create(key: &str, end: &str, start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest {
        key: key.to_string().into(),
        range_end: end.to_string().into(),
        start_revision,
        ..WatchCreateRequest::default()
    }
}

#[test]
fn a_watcher_receives_the_events_of_its_range_after_its_start() {
    let mut world = World::new();
    world.put("a", "0");
    world.watch(STREAM_A, "a", "", 0);
    world.watch(STREAM_A, "b", "c", 0);
    world.put("a", "1");
    world.put("x", "1");
    world.write(&[("bb", Some("1")), ("a", None), ("b", Some("2"))]);
    assert_eq!(
        world.take_replies(),
        [
            "1 #0 @2 created",
            "1 #1 @2 created",
            "1 #0 @3 put a=1@3",
            "1 #0 @5 del a=@5",
            "1 #1 @5 put bb=1@5 put b=2@5"
        ]
    );
}

#[test]
fn past_events_are_replayed_before_new_ones() {
    let mut world = World::new();
    for value in ["1", "2", "3"] {
        world.put("a", value);
    }
    world.watch(STREAM_A, "a", "", 3);
    world.put("a", "4");
    assert_eq!(world.take_replies(), ["1 #0 @4 created", "1 #0 @4 put a=2@3 put a=3@4", "1 #0 @5 put a=4@5"]);
}

#[test]
fn a_watcher_of_a_future_revision_is_silent_until_then() {
    let mut world = World::new();
    world.watch(STREAM_A, "a", "", 4);
    world.request_progress(STREAM_A);
    for value in ["2", "3", "4"] {
        world.put("a", value);
    }
    world.request_progress(STREAM_A);
    assert_eq!(world.take_replies(), ["1 #0 @1 created", "1 #0 @4 put a=4@4", "1 #-1 @4"]);
}

#[test]
fn a_watcher_of_the_next_revision_gets_no_progress_before_it() {
    let mut world = World::new();
    world.watch(STREAM_A, "a", "", 2);
    world.take_replies();
    world.request_progress(STREAM_A);
    assert_eq!(world.take_replies(), [""; 0]);
    world.put("b", "1");
    world.request_progress(STREAM_A);
    assert_eq!(world.take_replies().len(), 1);
}

#[test]
fn filters_and_previous_values_apply() {
    let mut world = World::new();
    world.put("a", "1");
    world.create_watcher(STREAM_A, WatchCreateRequest { prev_kv: true, ..create("a", "", 2) });
    world.create_watcher(STREAM_A, WatchCreateRequest { filters: vec![0], ..create("a", "", 0) });
    world.create_watcher(STREAM_A, WatchCreateRequest { filters: vec![1], ..create("a", "", 0) });
    world.take_replies();
    world.put("a", "2");
    world.write(&[("a", None)]);
    assert_eq!(
        world.take_replies(),
        ["1 #0 @3 put a=2@3 was 1", "1 #2 @3 put a=2@3", "1 #0 @4 del a=@4 was 2", "1 #1 @4 del a=@4"]
    );
}

#[test]
fn a_key_recreated_in_the_same_revision_has_no_previous_value() {
    let mut world = World::new();
    world.create_watcher(STREAM_A, WatchCreateRequest { prev_kv: true, ..create("a", "", 0) });
    world.put("a", "1");
    world.write(&[("a", None), ("a", Some("2"))]);
    let replies = ["1 #0 @1 created", "1 #0 @2 put a=1@2", "1 #0 @3 del a=@3 was 1 put a=2@3"];
    assert_eq!(world.take_replies(), replies);
    // A watcher that catches up from history gets the same events.
    world.create_watcher(STREAM_A, WatchCreateRequest { prev_kv: true, ..create("a", "", 3) });
    assert_eq!(world.take_replies(), ["1 #1 @3 created", "1 #1 @3 del a=@3 was 1 put a=2@3"]);
}

#[test]
fn watch_ids_are_assigned_in_order_and_never_shared() {
    let mut world = World::new();
    world.create_watcher(STREAM_A, WatchCreateRequest { watch_id: 1, ..create("a", "", 0) });
    world.create_watcher(STREAM_A, WatchCreateRequest { watch_id: 1, ..create("a", "", 0) });
    world.watch(STREAM_A, "a", "", 0);
    world.watch(STREAM_A, "a", "", 0);
    world.cancel(STREAM_A, 0);
    world.cancel(STREAM_A, 77);
    world.watch(STREAM_A, "a", "", 0);
    assert_eq!(
        world.take_replies(),
        [
            "1 #1 @1 created",
            "1 #-1 @1 created canceled (mvcc: duplicate watch ID provided on the WatchStream)",
            "1 #0 @1 created",
            "1 #2 @1 created",
            "1 #0 @1 canceled",
            "1 #3 @1 created"
        ]
    );
}

#[test]
fn invalid_create_requests_are_rejected_on_the_stream() {
    let mut world = World::new();
    world.watch(STREAM_A, "b", "a", 0);
    world.watch(STREAM_A, "a", "", -1);
    world.watch(STREAM_A, "", "", 0);
    world.put("\0", "smallest");
    assert_eq!(
        world.take_replies(),
        [
            "1 #-1 @1 created canceled (mvcc: watcher range is empty)",
            "1 #-1 @1 created canceled (etcdserver: mvcc: required revision has been compacted)",
            "1 #0 @1 created",
            "1 #0 @2 put \0=smallest@2"
        ]
    );
}

#[test]
fn compaction_cancels_a_watcher_behind_it_and_its_id_stays_taken() {
    let mut world = World::new();
    for value in ["1", "2", "3"] {
        world.put("a", value);
    }
    world.compact(3);
    world.watch(STREAM_A, "a", "", 2);
    world.watch(STREAM_A, "a", "", 3);
    assert_eq!(
        world.take_replies(),
        ["1 #0 @4 created", "1 #0 @0 canceled compacted=3", "1 #1 @4 created", "1 #1 @4 put a=2@3 put a=3@4"]
    );
    world.request_progress(STREAM_A);
    assert_eq!(world.take_replies(), [""; 0]);
    world.cancel(STREAM_A, 0);
    world.request_progress(STREAM_A);
    assert_eq!(world.take_replies(), ["1 #0 @4 canceled", "1 #-1 @4"]);
}

#[test]
fn idle_watchers_that_asked_get_progress_notifications() {
    let mut world = World::new();
    world.create_watcher(STREAM_A, WatchCreateRequest { progress_notify: true, ..create("a", "", 0) });
    world.create_watcher(STREAM_A, WatchCreateRequest { progress_notify: true, ..create("b", "", 0) });
    world.watch(STREAM_A, "a", "", 0);
    world.put("a", "1");
    world.take_replies();
    world.now = world.wake_at.unwrap();
    assert!(world.now >= Moment(0) + Span::secs(600) && world.now < Moment(0) + Span::secs(660));
    world.turn([]);
    assert_eq!(world.take_replies(), ["1 #1 @2"]);
    world.now = world.wake_at.unwrap();
    world.turn([]);
    assert_eq!(world.take_replies(), ["1 #0 @2", "1 #1 @2"]);
}

/// A sink that, like a real outbox, accepts a shared reply for any number of watchers unless it is full.
#[derive(Default)]
struct OutboxSink {
    watch_ids: Vec<Vec<i64>>,
    is_full: bool,
}

impl ResponseSink for OutboxSink {
    fn defer_encoding(&mut self, draft: UnencodedEvents) -> Arc<dyn DeferredEncoding> {
        encode(draft)
    }

    fn try_send_events(&mut self, _: StreamId, reply: SharedReply) -> Result<(), SharedReply> {
        if self.is_full {
            return Err(reply);
        }
        self.watch_ids.push(reply.watch_ids);
        Ok(())
    }

    fn send_control(&mut self, _: StreamId, _: WatchResponse) {}

    fn close_stream(&mut self, _: StreamId, _: StreamCloseReason) {}
}

#[test]
fn idle_watchers_of_a_stream_share_a_progress_notification() {
    let mut world = World::new();
    for _ in 0..200 {
        world.create_watcher(STREAM_A, WatchCreateRequest { progress_notify: true, ..create("a", "", 0) });
    }
    let mut sink = OutboxSink::default();
    for is_full in [false, true, false] {
        sink.is_full = is_full;
        world.now = world.wake_at.unwrap();
        let room = [HubInput::Writable { stream: STREAM_A }];
        world.wake_at = world.hub.turn(world.now, room.into_iter(), &mut sink);
    }
    let all: Vec<i64> = (0..200).collect();
    assert_eq!(sink.watch_ids, [all.clone(), all]);
}

#[test]
fn a_refused_progress_notification_causes_no_busy_loop() {
    let mut world = World::new();
    for number in 0..1500 {
        world.put("b", &format!("{number}"));
    }
    world.create_watcher(STREAM_A, WatchCreateRequest { progress_notify: true, ..create("a", "", 0) });
    world.now = world.wake_at.unwrap();
    world.sink.remaining_capacity.insert(STREAM_A, 0);
    // The notification is refused in the turn in which another watcher of the stream begins to catch up.
    world.watch(STREAM_A, "b", "", 1);
    world.turn([]);
    assert!(world.wake_at.is_none_or(|wake_at| wake_at > world.now));
    world.sink.remaining_capacity.clear();
    world.turn([HubInput::Writable { stream: STREAM_A }]);
    world.run_until_idle();
    let events: usize = world.take_replies().iter().map(|line| line.matches("put").count()).sum();
    assert_eq!(events, 1500);
}

#[test]
fn a_stream_that_requires_a_leader_ends_without_one() {
    let mut world = World::new();
    world.watch(STREAM_A, "a", "", 0);
    world.watch(STREAM_B, "a", "", 0);
    world.take_replies();
    world.leader = None;
    world.publish_changes(Vec::new());
    assert_eq!(world.wake_at, Some(Moment(0) + Span::secs(3)));
    world.now = Moment(0) + Span::secs(2);
    world.leader = Some(MemberId(2));
    world.publish_changes(Vec::new());
    world.leader = None;
    world.publish_changes(Vec::new());
    world.now = world.wake_at.unwrap();
    assert_eq!(world.now, Moment(0) + Span::secs(5));
    world.turn([]);
    assert_eq!(world.take_replies(), ["2 end: etcdserver: no leader"]);
    assert_eq!(world.hub.watcher_count(), 1);
    world.put("a", "1");
    assert_eq!(world.take_replies(), ["1 #0 @2 put a=1@2"]);
}

#[test]
fn all_fragments_but_the_last_say_that_more_follow() {
    let mut response = WatchResponse { watch_id: 7, ..WatchResponse::default() };
    for size in [10, 500, 10, 10, 2000, 10] {
        let kv = mvccpb::KeyValue { value: vec![1; size].into(), ..Default::default() };
        response.events.push(mvccpb::Event { kv: Some(kv), ..Default::default() });
    }
    let fragments = split_into_fragments(response.clone(), 600, SeededBugs::NONE);
    let shape: Vec<(usize, bool)> =
        fragments.iter().map(|piece| (piece.events.len(), piece.fragment)).collect();
    assert_eq!(shape, [(4, true), (1, true), (1, false)]);
    assert!(fragments.iter().all(|piece| piece.watch_id == 7));
    assert_eq!(split_into_fragments(response.clone(), 1 << 20, SeededBugs::NONE), [response]);
}

proptest! {
    #[test]
    fn the_index_finds_exactly_the_watchers_whose_range_contains_the_key(
        ranges in proptest::collection::vec(("[ab\u{7f}]{0,3}", "[ab\u{7f}]{0,3}", 0u8..4), 1..20),
        removed in proptest::collection::vec(any::<bool>(), 20),
        keys in proptest::collection::vec("[ab\u{7f}]{0,4}", 1..20),
    ) {
        let range = |(start, end, kind): &(String, String, u8)| {
            let mut prefix = start.clone().into_bytes();
            if let Some(last) = prefix.last_mut() {
                *last += 1;
            }
            let end = match kind {
                0 => Bytes::new(),
                1 => Bytes::from_static(&[0]),
                2 => Bytes::from(prefix),
                _ => Bytes::from(end.clone()),
            };
            KeyRange::new(Bytes::from(start.clone()), end)
        };
        let mut index = super::index::WatcherIndex::new(Rng::from_seed(1));
        for (id, shape) in ranges.iter().enumerate() {
            index.insert(&range(shape), (STREAM_A, id as i64));
        }
        for (id, shape) in ranges.iter().enumerate().filter(|(id, _)| removed[*id]) {
            index.remove(&range(shape), (STREAM_A, id as i64));
        }
        for key in &keys {
            let mut found = Vec::new();
            let mut containing = Vec::from_iter(index.single_key_range(key.as_bytes()));
            let mut last = None;
            while let Some(range) = index.first_interval(key.as_bytes(), |range| Some(range) <= last) {
                containing.push(range.clone());
                last = Some(range);
            }
            for range in &containing {
                found.extend(index.watchers(range, None));
            }
            found.sort_unstable();
            let expected: Vec<(StreamId, i64)> = ranges.iter().enumerate()
                .filter(|(id, shape)| !removed[*id] && range(shape).contains(key.as_bytes()))
                .map(|(id, _)| (STREAM_A, id as i64)).collect();
            prop_assert_eq!(found, expected);
        }
    }

    /// Every change of a stream's range arrives once, in order, whole revisions at a time.
    #[test]
    fn no_event_is_lost_or_repeated_however_slowly_a_client_reads(
        steps in proptest::collection::vec((0u8..6, 0usize..3), 1..60),
    ) {
        let mut world = World::new();
        world.watch(STREAM_A, "a", "c", 0);
        world.watch(STREAM_B, "b", "", 0);
        let mut expected = [Vec::new(), Vec::new()];
        for (step, number) in steps {
            match step {
                0 | 1 => {
                    let room = world.sink.remaining_capacity.entry(STREAM_A).or_insert(0);
                    *room += number;
                    world.turn([HubInput::Writable { stream: STREAM_A }]);
                }
                _ => {
                    let keys = ["a", "b", "x"];
                    let revision = world.store.keyspace().revision() + 1;
                    world.write(&[(keys[number], Some("v")), ("b", Some("w"))]);
                    if number == 0 {
                        expected[0].push(format!("a=v@{revision}"));
                    } else if number == 1 {
                        expected[0].push(format!("b=v@{revision}"));
                        expected[1].push(format!("b=v@{revision}"));
                    }
                    expected[0].push(format!("b=w@{revision}"));
                    expected[1].push(format!("b=w@{revision}"));
                }
            }
        }
        world.sink.remaining_capacity.clear();
        world.turn([HubInput::Writable { stream: STREAM_A }]);
        world.run_until_idle();
        for (stream, expected) in ["1 ", "2 "].iter().zip(expected) {
            let received: Vec<String> = world.sink.lines.iter()
                .filter(|line| line.starts_with(stream))
                .flat_map(|line| line.split(' ').filter(|word| word.contains('=')))
                .map(String::from).collect();
            prop_assert_eq!(received, expected);
        }
    }
}

#[cfg(feature = "seeded-bugs")]
mod seeded {
    use super::*;
    use crate::SeededBug;

    /// Runs a scenario with and without the seeded bug, and returns the replies of both runs.
    fn replies_with_and_without_bug(bug: SeededBug, run: impl Fn(&mut World)) -> [Vec<String>; 2] {
        [SeededBugs::only(bug), SeededBugs::NONE].map(|bugs| {
            let mut world = World::with_bugs_and_batch_size(bugs, 10_000);
            run(&mut world);
            world.take_replies()
        })
    }

    #[test]
    fn seeded_bug_skips_compacted_revisions() {
        let [with_bug, without_bug] =
            replies_with_and_without_bug(SeededBug::SlowWatcherSkipsCompacted, |world| {
                world.watch(STREAM_A, "a", "", 0);
                world.sink.remaining_capacity.insert(STREAM_A, 0);
                for value in ["1", "2", "3"] {
                    world.put("a", value);
                }
                world.compact(4);
                world.sink.remaining_capacity.clear();
                world.take_replies();
                world.turn([HubInput::Writable { stream: STREAM_A }]);
            });
        assert_eq!(with_bug, ["1 #0 @4 put a=3@4"]);
        assert_eq!(without_bug, ["1 #0 @0 canceled compacted=4"]);
    }

    #[test]
    fn seeded_bug_sends_events_before_the_start_revision() {
        let [with_bug, without_bug] = replies_with_and_without_bug(SeededBug::FutureRevWatch, |world| {
            world.watch(STREAM_A, "a", "", 3);
            world.take_replies();
            world.put("a", "2");
            world.put("a", "3");
        });
        assert_eq!(with_bug, ["1 #0 @2 put a=2@2", "1 #0 @3 put a=3@3"]);
        assert_eq!(without_bug, ["1 #0 @3 put a=3@3"]);
    }

    #[test]
    fn seeded_bug_lets_progress_overtake_events() {
        let [with_bug, without_bug] =
            replies_with_and_without_bug(SeededBug::ProgressOvertakesEvents, |world| {
                world.watch(STREAM_A, "a", "", 0);
                world.sink.remaining_capacity.insert(STREAM_A, 0);
                world.put("a", "1");
                world.take_replies();
                world.request_progress(STREAM_A);
            });
        assert_eq!(with_bug, ["1 #-1 @2"]);
        assert_eq!(without_bug, [""; 0]);
    }

    #[test]
    fn seeded_bug_omits_the_fragment_flag() {
        let events = vec![mvccpb::Event { kv: Some(mvccpb::KeyValue::default()), ..Default::default() }; 2];
        let response = WatchResponse { events, ..WatchResponse::default() };
        let fragment_flags = |bugs| -> Vec<bool> {
            split_into_fragments(response.clone(), 1, bugs).iter().map(|piece| piece.fragment).collect()
        };
        assert_eq!(fragment_flags(SeededBugs::only(SeededBug::SplitRevision)), [false, false]);
        assert_eq!(fragment_flags(SeededBugs::NONE), [true, false]);
    }
}
