//! Checks a hub with small limits against a reference model, which filters the list of all changes for each watcher.
use super::*;
use crate::store::Change;

const KEYS: [&str; 8] = ["a", "aa", "ab", "b", "ba", "c", "d", "e"];

#[derive(Clone, Debug)]
enum Step {
    /// One state update. Each revision is a list of `(key, key_count)` operations: a count of 0 puts the key, and any
    /// other count deletes that many keys starting at it.
    Update {
        revisions: Vec<Vec<(usize, usize)>>,
        is_skipped: bool,
    },
    Create {
        stream: bool,
        key: usize,
        key_count: usize,
        filter: i32,
        prev_kv: bool,
        start: Option<i64>,
    },
    Cancel(usize),
    Progress(bool),
    SetCapacity(bool, usize),
    Compact(i64),
    AdvanceClock,
    RunTurns(usize),
}

fn step() -> impl Strategy<Value = Step> {
    let revisions = prop::collection::vec(
        prop::collection::vec((0..8usize, prop_oneof![3 => Just(0), 1 => 1..9usize]), 1..9),
        1..4,
    );
    let start = prop::option::of(-12..3i64);
    prop_oneof![
        8 => (revisions, prop::bool::weighted(0.1))
            .prop_map(|(revisions, is_skipped)| Step::Update { revisions, is_skipped }),
        6 => (any::<bool>(), 0..8usize, 0..9usize, 0..5i32, any::<bool>(), start).prop_map(
            |(stream, key, key_count, filter, prev_kv, start)| Step::Create { stream, key, key_count, filter, prev_kv, start }
        ),
        1 => (0..20usize).prop_map(Step::Cancel),
        2 => any::<bool>().prop_map(Step::Progress),
        3 => (any::<bool>(), prop_oneof![0..4usize, Just(1000)]).prop_map(|(stream, capacity)| Step::SetCapacity(stream, capacity)),
        1 => (0..8i64).prop_map(Step::Compact),
        1 => Just(Step::AdvanceClock),
        6 => (1..60usize).prop_map(Step::RunTurns),
    ]
}

fn range_end(key: usize, key_count: usize) -> &'static str {
    if key_count == 0 { "" } else { KEYS.get(key + key_count).copied().unwrap_or("\0") }
}

struct ModelWatcher {
    stream: StreamId,
    request: WatchCreateRequest,
    /// The watcher has received every event below this revision.
    next_revision: i64,
    is_created: bool,
    is_cancelled: bool,
}

/// The reference model. As the hub's sink, it checks each reply when it is sent.
#[derive(Default)]
struct Model {
    changes: Vec<Change>,
    /// The compaction revisions. Events at these revisions are not compared: they may lack their previous value or be
    /// superseded.
    compactions: Vec<i64>,
    /// The watchers by watch ID, which this test keeps unique across streams.
    watchers: BTreeMap<i64, ModelWatcher>,
    capacity: BTreeMap<StreamId, usize>,
}

impl Model {
    /// The events that a watcher has yet to receive up to this revision.
    fn pending_events(&self, watched: &ModelWatcher, upto: i64) -> Vec<mvccpb::Event> {
        let WatchCreateRequest { key, range_end, filters, prev_kv, .. } = &watched.request;
        let range = KeyRange::new(key.clone(), range_end.clone());
        let is_due = |change: &&Change| {
            (watched.next_revision..=upto).contains(&change.record.mod_revision())
                && range.contains(change.record.key())
                && !filters.contains(&i32::from(change.is_delete()))
        };
        let event = |change: &Change| mvccpb::Event {
            r#type: i32::from(change.is_delete()),
            kv: Some(change.record.to_kv()),
            prev_kv: change.prev.as_ref().filter(|_| *prev_kv).map(|prev| prev.to_kv()),
        };
        self.without_compaction_revisions(self.changes.iter().filter(is_due).map(event))
    }

    fn without_compaction_revisions(
        &self,
        events: impl Iterator<Item = mvccpb::Event>,
    ) -> Vec<mvccpb::Event> {
        events.filter(|event| !self.compactions.contains(&event.kv.as_ref().unwrap().mod_revision)).collect()
    }

    fn assert_caught_up(&self, stream: StreamId, revision: i64) {
        let is_active =
            |watched: &&ModelWatcher| watched.stream == stream && watched.is_created && !watched.is_cancelled;
        for watched in self.watchers.values().filter(is_active) {
            assert_eq!(self.pending_events(watched, revision), [], "{:?}", watched.request);
        }
    }
}

impl ResponseSink for Model {
    fn try_send_events(&mut self, stream: StreamId, reply: SharedReply) -> Result<(), SharedReply> {
        match self.capacity.get_mut(&stream) {
            Some(0) => return Err(reply),
            Some(capacity) => *capacity -= 1,
            None => {}
        }
        for id in &reply.watch_ids {
            let (watched, events) = (&self.watchers[id], response_to(*id, &reply).events);
            assert!(watched.stream == stream && watched.is_created && !watched.is_cancelled);
            let revision = |event: &mvccpb::Event| event.kv.as_ref().unwrap().mod_revision;
            let upto = events.last().map_or(reply.revision, revision);
            assert!(
                upto <= reply.revision && events.iter().all(|event| revision(event) >= watched.next_revision)
            );
            assert_eq!(
                self.without_compaction_revisions(events.into_iter()),
                self.pending_events(watched, upto),
                "{:?}",
                watched.request
            );
            self.watchers.get_mut(id).unwrap().next_revision = watched.next_revision.max(upto + 1);
        }
        Ok(())
    }

    fn send_control(&mut self, stream: StreamId, response: WatchResponse) {
        let revision = response.header.unwrap().revision;
        let Some(watched) = self.watchers.get_mut(&response.watch_id) else {
            return self.assert_caught_up(stream, revision);
        };
        assert!(response.compact_revision == 0 || self.compactions.contains(&response.compact_revision));
        assert!(response.compact_revision == 0 || watched.next_revision < response.compact_revision);
        if response.created && watched.next_revision == 0 {
            watched.next_revision = revision + 1;
        }
        watched.is_created |= response.created;
        watched.is_cancelled |= response.canceled;
    }

    fn defer_encoding(&mut self, draft: UnencodedEvents) -> Arc<dyn DeferredEncoding> {
        encode(draft)
    }

    fn close_stream(&mut self, _: StreamId, end: StreamCloseReason) {
        panic!("{end:?}");
    }
}

/// Changes the store and the model, and returns the input for the hub.
fn input(step: Step, store: &mut Store, model: &mut Model) -> Option<HubInput> {
    let stream_of = |is_first| if is_first { STREAM_A } else { STREAM_B };
    let request = |stream, request| HubInput::Request {
        stream,
        request: WatchRequest { request_union: Some(request) },
    };
    let revision = store.keyspace().revision();
    Some(match step {
        Step::Update { revisions, is_skipped } => {
            let first = model.changes.len();
            for operations in revisions {
                let mut write = store.begin();
                for (key, key_count) in operations {
                    if key_count == 0 {
                        write.put(KEYS[key].as_bytes(), &vec![b'v'; key * 40], 0);
                    } else {
                        write
                            .delete_range(&KeyRange::new(KEYS[key].into(), range_end(key, key_count).into()));
                    }
                }
                model.changes.extend(write.finish());
            }
            let update = state_update(store, model.changes[first..].to_vec(), false, Some(MemberId(1)));
            if is_skipped { HubInput::UpdatesSkipped(update) } else { HubInput::StateUpdate(update) }
        }
        Step::Create { stream, key, key_count, filter, prev_kv, start } => {
            let (stream, watch_id) = (stream_of(stream), model.watchers.len() as i64 + 1);
            let next_revision = start.map_or(0, |start| (revision + start).max(1));
            let plain = create(KEYS[key], range_end(key, key_count), next_revision);
            let create = WatchCreateRequest {
                watch_id,
                filters: vec![filter],
                prev_kv,
                progress_notify: true,
                ..plain
            };
            let watched = ModelWatcher {
                stream,
                request: create.clone(),
                next_revision,
                is_created: false,
                is_cancelled: false,
            };
            model.watchers.insert(watch_id, watched);
            request(stream, RequestUnion::CreateRequest(create))
        }
        Step::Cancel(nth) => {
            let (&watch_id, watched) = model.watchers.iter().nth(nth)?;
            request(watched.stream, RequestUnion::CancelRequest(WatchCancelRequest { watch_id }))
        }
        Step::Progress(stream) => {
            request(stream_of(stream), RequestUnion::ProgressRequest(WatchProgressRequest {}))
        }
        Step::SetCapacity(stream, capacity) => {
            model.capacity.insert(stream_of(stream), capacity);
            HubInput::Writable { stream: stream_of(stream) }
        }
        Step::Compact(revisions_back) => {
            store.compact((revision - revisions_back).max(1)).ok()?;
            store.compact_step(5);
            model.compactions.push(store.keyspace().compact_revision());
            HubInput::StateUpdate(state_update(store, Vec::new(), false, Some(MemberId(1))))
        }
        Step::AdvanceClock | Step::RunTurns(_) => return None,
    })
}

proptest! {
    #[test]
    fn watchers_receive_whole_revisions_in_order_whatever_the_limits(
        steps in prop::collection::vec(step(), 1..60),
        watch_fan_out_changes in prop_oneof![2..12usize, Just(4096)],
        slice_changes_max in prop_oneof![1..12usize, Just(10_000)],
        (watch_slices, watch_slices_cached, watch_slice_revisions) in (1..4usize, 1..6usize, 1..6usize),
        watch_slice_bytes in prop_oneof![1..600usize, Just(1 << 20)],
    ) {
        let limits = Limits::default().with(|it| {it.watch.fan_out_changes = watch_fan_out_changes;
it.watch.slices = watch_slices;
it.watch.slices_cached = watch_slices_cached;
it.watch.slice_revisions = watch_slice_revisions;
it.watch.slice_bytes = watch_slice_bytes;});
        let mut world = World::with_limits(SeededBugs::NONE, slice_changes_max, limits);
        world.run_until_idle();
        let World { mut hub, mut store, mut now, .. } = world;
        let model = &mut Model::default();
        for step in steps {
            now = now + Span::secs(if let Step::AdvanceClock = step { 700 } else { 0 });
            let turns = if let Step::RunTurns(turns) = step { turns } else { 0 };
            let input = input(step, &mut store, model);
            let mut wake = hub.turn(now, input.into_iter(), model);
            for _ in 0..turns {
                wake = hub.turn(now, core::iter::empty(), model);
            }
            prop_assert!(wake.is_some_and(|wake| wake <= now) || !hub.is_busy());
        }
        let mut settle = |inputs: [HubInput; 2], model: &mut Model| {
            hub.turn(now, inputs.into_iter(), model);
            (0..100_000).any(|_| hub.turn(now, core::iter::empty(), model).is_none_or(|wake| wake > now))
        };
        model.capacity.clear();
        assert!(settle([STREAM_A, STREAM_B].map(|stream| HubInput::Writable { stream }), model));
        for stream in [STREAM_A, STREAM_B] {
            model.assert_caught_up(stream, i64::MAX);
        }
        assert!(settle([STREAM_A, STREAM_B].map(|stream| HubInput::Close { stream }), model));
        prop_assert!(hub.collection_sizes().all(|(_, len)| len == 0));
    }
}
