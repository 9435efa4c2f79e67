//! Watch streams are read as the gRPC transport reads them: in batches, parts and fragments.
use super::{
    mirror::{KEYS, Mirror},
    rig::{Check, Node, Rig, ensure, ensure_eq, varied},
    setup::enable_auth,
};
use bytes::{Buf as _, Bytes};
use detcd_core::{ClientError, Config, MemoryBudget, Moment, SeededBugs, Span, watch::split_into_fragments};
use detcd_driver::{WatchPart, WatchReplies, WatchRequests};
use detcd_proto::{
    Message as _,
    etcdserverpb::{self as pb, WatchCreateRequest, WatchResponse, watch_request::RequestUnion},
    mvccpb::{Event, KeyValue},
};
use detcd_runtime_sim::{Rng, Sim};
use detcd_testkit::{
    property::Property,
    reference::Model,
    requests::{grant, key, message, watch},
};
use futures_util::FutureExt as _;
use std::{collections::BTreeMap, future::poll_fn, mem, sync::Arc};

pub const PROPERTY: Property = Property {
    name: "watch-streams",
    rule: "the bytes of a watch stream decode to exactly the model's events, in fragments that respect the size limit",
    share: 5,
    expected: &["watch-streams: a batch", "watch-streams: fragments"],
    play: |context| Rig::play(context, 1, play),
};

/// The size of a response without its events, with the longest cancel reason.
const OTHER_FIELDS_BYTES_MAX: usize = 128;

struct Stream {
    requests: WatchRequests<Sim>,
    replies: WatchReplies,
    watchers: BTreeMap<i64, Watcher>,
    next_id: i64,
    events_read: u64,
}

struct Watcher {
    request: WatchCreateRequest,
    /// The events of all earlier revisions have arrived.
    next_revision: i64,
}

async fn play(rig: &Rig, rng: &mut Rng) -> Check {
    let mut config = Config {
        watch_fragment_bytes: Some(rng.between(40, 160) as usize),
        watch_replies_max: *rng.pick(&[1, 4, 128]),
        memory: rng.coin().then(|| MemoryBudget::from_limit(1 << 30)),
        ..rig.config(1)
    };
    config.limits.watch.hubs = rng.between(1, 2) as usize;
    config.limits.watch.fan_out_changes = *rng.pick(&[2, 6, 4096, 4096]);
    config.limits.watch.slice_bytes = *rng.pick(&[30, 1 << 20]);
    config.limits.watch.unread_answers = rng.between(1, 3) as usize;
    let node = rig.boot(0, &config).await?;
    let (mut mirror, mut streams) = (Mirror::new(&node, *rng.pick(&[6, 20, 150])), Vec::new());
    for _ in 0..rng.between(1, 2) {
        let (requests, replies) = node.watch(varied("watch.require_leader", rng.coin()))?;
        ensure_eq("a stream has an account", replies.account().is_some(), config.memory.is_some())?;
        streams.push(Stream { requests, replies, watchers: BTreeMap::new(), next_id: 0, events_read: 0 });
    }
    let meters = node.meters();
    let gauges = || {
        [&meters.watch_streams, &meters.watchers, &meters.watchers_slow, &meters.events_pending]
            .map(|gauge| gauge.get() as usize)
    };
    for _ in 0..3 {
        for stream in &mut streams {
            let create = draw_watcher(mirror.model.revision, rng);
            for _ in 0..rng.between(1, 5) {
                stream.send_request(rig, &mirror, &create, rng).await?;
            }
        }
        for _ in 0..rng.between(1, 4) {
            mirror.write(rng).await?;
        }
        for stream in &mut streams {
            ensure_eq("unrequested responses", stream.drain(rig, &mirror, rng).await?, Vec::new())?;
        }
        let watchers = streams.iter().map(|stream| stream.watchers.len()).sum();
        ensure_eq(
            "streams, watchers, slow watchers and pending events",
            gauges(),
            [streams.len(), watchers, 0, 0],
        )?;
        ensure_eq(
            "the metric of events",
            meters.events_sent.get(),
            streams.iter().map(|stream| stream.events_read).sum(),
        )?;
    }
    let delivered = Arc::downgrade(&node.latest());
    node.lease_grant(grant(99)).await?;
    rig.until("idle streams release an old view", || delivered.strong_count() == 0).await?;
    streams[0].check_progress_notifications(rig, &mirror, rng).await?;
    streams[0].check_backpressure(rig, &config).await?;
    mirror.write(rng).await?;
    drop(streams);
    rig.until("closed streams leave the gauges", || {
        gauges() == [0; 4] && node.unread_budget().used_bytes() == 0
    })
    .await?;
    check_denied_watcher(&node, rng).await
}

/// As in etcd, a negative start revision is rejected before the caller's permissions are checked.
async fn check_denied_watcher(node: &Node, rng: &mut Rng) -> Check {
    enable_auth(node, &[]).await?;
    let ((requests, mut replies), create) = (node.watch(false)?, draw_watcher(0, rng));
    let error = if create.start_revision < 0 { ClientError::Compacted } else { ClientError::UserEmpty };
    requests.send(watch(RequestUnion::CreateRequest(create))).await?;
    let reason = replies.next().await?.cancel_reason;
    ensure(format_args!("`{reason}` says `{error}`"), reason.ends_with(error.text()))
}

fn draw_watcher(revision: i64, rng: &mut Rng) -> WatchCreateRequest {
    message!(WatchCreateRequest {
        key: key(rng.below(KEYS / 2)),
        range_end: if rng.permille(200) { Bytes::new() } else { key(rng.between(2, KEYS + 4)) },
        start_revision: if rng.coin() { 0 } else { rng.below(revision as u64 + 4) as i64 - 1 },
        filters: (0..2).filter(|_| rng.permille(150)).collect(),
        prev_kv: rng.coin(),
        fragment: rng.coin(),
        progress_notify: rng.coin(),
    })
}

impl Stream {
    /// Sends a random request. Its watchers differ only in their IDs, so that they share their encoded events.
    async fn send_request(
        &mut self,
        rig: &Rig,
        mirror: &Mirror,
        create: &WatchCreateRequest,
        rng: &mut Rng,
    ) -> Check {
        let (watch_id, revision) =
            (*rng.pick(&[0, 0, 0, 0, 1, 2, 127, 128, 129, -5, i64::MAX]), mirror.model.revision);
        let (request, response) = match rng.below(16) {
            0 => (None, None),
            1 | 2 => {
                let has_started = |watcher: &Watcher| watcher.request.start_revision <= revision;
                let responds = !self.watchers.is_empty() && self.watchers.values().all(has_started);
                let response = responds.then(|| message!(WatchResponse { watch_id: -1 }));
                (Some(RequestUnion::ProgressRequest(Default::default())), response)
            }
            3 | 4 => {
                let response = self
                    .watchers
                    .remove(&watch_id)
                    .map(|_| message!(WatchResponse { watch_id, canceled: true }));
                (Some(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id })), response)
            }
            _ => {
                let create = WatchCreateRequest { watch_id, ..create.clone() };
                (Some(RequestUnion::CreateRequest(create.clone())), Some(self.create(create, revision)))
            }
        };
        self.requests.send(pb::WatchRequest { request_union: request.clone() }).await?;
        let expected =
            Vec::from_iter(response.map(|response| WatchResponse { header: mirror.header(), ..response }));
        ensure_eq(format_args!("the response to {request:?}"), self.drain(rig, mirror, rng).await?, expected)
    }

    fn create(&mut self, create: WatchCreateRequest, revision: i64) -> WatchResponse {
        let reject = |reason: &str| {
            message!(WatchResponse {
                watch_id: -1,
                created: true,
                canceled: true,
                cancel_reason: reason.into()
            })
        };
        let mut watch_id = create.watch_id;
        if create.start_revision < 0 {
            return reject(ClientError::Compacted.text());
        } else if !create.range_end.is_empty() && create.range_end <= create.key {
            return reject("mvcc: watcher range is empty");
        } else if watch_id == 0 {
            watch_id =
                (self.next_id..i64::MAX).find(|id| !self.watchers.contains_key(id)).unwrap_or_default();
            self.next_id = watch_id + 1;
        } else if self.watchers.contains_key(&watch_id) {
            return reject("mvcc: duplicate watch ID provided on the WatchStream");
        }
        let next_revision = if create.start_revision == 0 { revision + 1 } else { create.start_revision };
        self.watchers.insert(watch_id, Watcher { request: create, next_revision });
        message!(WatchResponse { watch_id, created: true })
    }

    /// Reads until the stream is idle, and checks its events. Returns the responses without events.
    async fn drain(&mut self, rig: &Rig, mirror: &Mirror, rng: &mut Rng) -> Check<Vec<WatchResponse>> {
        let (mut wire, mut fragments, mut controls) =
            (self.read_frames(rig, &mirror.node, rng).await?, Vec::new(), Vec::new());
        let mut events = BTreeMap::<i64, Vec<Event>>::new();
        while let Ok(len) = wire.try_get_u32() {
            ensure("a frame is complete", len as usize <= wire.len())?;
            let response =
                WatchResponse::decode(wire.split_to(len as usize)).map_err(|error| error.to_string())?;
            ensure_eq("the length of a frame", len as usize, response.encoded_len())?;
            let Some(newest) = response.events.last().and_then(|event| event.kv.as_ref()) else {
                controls.push(response);
                continue;
            };
            let (header, revision) = (response.header.unwrap_or_default(), mirror.model.revision);
            ensure(
                "a header is as new as its events",
                (newest.mod_revision..=revision).contains(&header.revision),
            )?;
            ensure_eq("a watch header", Some(pb::ResponseHeader { revision, ..header }), mirror.header())?;
            let watcher = self.watchers.get(&response.watch_id).ok_or("events for an unknown watcher")?;
            self.events_read += response.events.len() as u64;
            events.entry(response.watch_id).or_default().extend_from_slice(&response.events);
            let is_last = !response.fragment;
            fragments.push(response);
            if is_last {
                let bytes_max =
                    mirror.node.config().watch_fragment_bytes.filter(|_| watcher.request.fragment);
                check_fragments(&mem::take(&mut fragments), bytes_max.unwrap_or(usize::MAX))?;
            } else {
                rig.count("watch-streams: fragments");
            }
        }
        ensure("an idle stream ends with a whole response", fragments.is_empty() && wire.is_empty())?;
        for (id, Watcher { request, next_revision }) in &mut self.watchers {
            let actual = events.remove(id).unwrap_or_default();
            ensure_eq(
                format_args!("the events of {request:?}"),
                actual,
                due_events(&mirror.model, request, *next_revision),
            )?;
            *next_revision = (mirror.model.revision + 1).max(*next_revision);
        }
        Ok(controls)
    }

    /// The length-prefixed responses that are ready, with random buffer sizes.
    async fn read_frames(&mut self, rig: &Rig, node: &Node, rng: &mut Rng) -> Check<Bytes> {
        let (replies, mut wire) = (&mut self.replies, Vec::new());
        let prefix = |len: usize| (len as u32).to_be_bytes();
        while let Some(ready) = rig.within(1, poll_fn(|cx| replies.poll_ready(cx))).await {
            ready?;
            ensure("a polled reply is ready", replies.is_ready())?;
            let (start, room, shared_min) = (wire.len(), rng.index(600), *rng.pick(&[0, 40, 4096, 4096]));
            match replies.take_part() {
                Some(WatchPart::Prefix(fields, events_len)) => {
                    wire.extend([&prefix(fields.len() + events_len)[..], &fields].concat());
                }
                Some(WatchPart::Events(events)) => {
                    wire.extend_from_slice(&events);
                    let unread = node.unread_budget();
                    ensure("a reply is charged until its last part", unread.used_bytes() > 0)?;
                    if node.meters().watch_streams.get() == 1 {
                        let much_later = Moment(0) + Span::secs(60 * wire.len() as u64);
                        ensure_eq(
                            "streams cancelled while they are read",
                            unread.sweep(much_later, true),
                            0,
                        )?;
                    }
                }
                None if replies.encode_batch(&mut wire, start + room, shared_min, prefix) => {
                    let mut batch = &wire[start..];
                    if batch.try_get_u32().map_err(|_| "a batch is empty")? as usize != batch.len() {
                        rig.count("watch-streams: a batch");
                        ensure("a batch fits its buffer", wire.len() <= start + room && shared_min > 0)?;
                    }
                }
                None => {
                    wire.extend(prefix(0));
                    let shared = replies.encode(&mut wire, shared_min);
                    ensure("small events are copied", shared.is_empty() || shared.len() >= shared_min)?;
                    ensure(
                        "large events are shared",
                        wire.len() - start < shared_min + OTHER_FIELDS_BYTES_MAX,
                    )?;
                    wire.extend_from_slice(&shared);
                    let len = prefix(wire.len() - start - 4);
                    wire[start..start + 4].copy_from_slice(&len);
                }
            }
        }
        ensure("an idle stream has no reply", !replies.is_ready() && replies.queued_replies() == 0)?;
        Ok(wire.into())
    }

    /// Events replace the notification of their interval, so only the second interval is judged.
    async fn check_progress_notifications(&mut self, rig: &Rig, mirror: &Mirror, rng: &mut Rng) -> Check {
        let (interval, mut notified) = (mirror.node.config().watch_progress_interval, Vec::new());
        for _ in 0..2 {
            rig.skip(0, interval + Span(interval.0 / 10));
            notified = self.drain(rig, mirror, rng).await?;
        }
        notified.sort_by_key(|response| response.watch_id);
        let due = self.watchers.iter().filter(|(_, watcher)| {
            watcher.request.progress_notify && watcher.request.start_revision <= mirror.model.revision
        });
        let expected =
            due.map(|(&watch_id, _)| message!(WatchResponse { watch_id, header: mirror.header() }));
        // A sweep of several turns sends a reply in each turn, and skips the stream while its outbox is full.
        let Config { limits, watch_replies_max, .. } = *mirror.node.config();
        let may_skip = limits.watch.fan_out_changes < 4096 && notified.len() >= watch_replies_max;
        let expected = expected.filter(|response| !may_skip || notified.contains(response)).collect();
        ensure_eq("progress notifications", notified, expected)?;
        rig.skip(0, Span(interval.0 / 2));
        ensure_eq("early progress notifications", self.drain(rig, mirror, rng).await?, Vec::new())
    }

    async fn check_backpressure(&mut self, rig: &Rig, config: &Config) -> Check {
        let send = || self.requests.send(watch(RequestUnion::CreateRequest(WatchCreateRequest::default())));
        for _ in 0..config.limits.watch.unread_answers {
            send().now_or_never().ok_or("a watch request waits although its reply has room")??;
            rig.sleep_ms(1).await;
        }
        let mut blocked = Box::pin(send());
        ensure("a request waits while replies are unread", rig.within(1, &mut blocked).await.is_none())?;
        self.replies.next().await?;
        Ok(blocked.await?)
    }
}

fn due_events(model: &Model, watcher: &WatchCreateRequest, from: i64) -> Vec<Event> {
    let covers = |key: &Bytes| *key == watcher.key || (&watcher.key..&watcher.range_end).contains(&key);
    let rows = model.rows().filter(|((main, _), row)| *main >= from && covers(&row.pair.key));
    let events = rows.map(|((main, _), row)| Event {
        r#type: row.is_tombstone.into(),
        kv: Some(KeyValue { mod_revision: main, ..row.pair.clone() }),
        prev_kv: model.get(&row.pair.key, main - 1).filter(|_| watcher.prev_kv).cloned(),
    });
    // NOPUT and NODELETE have the numbers of the event types that they drop.
    events.filter(|event| !watcher.filters.contains(&event.r#type)).collect()
}

/// The limit is that of etcd's `sendFragments`. The proxy must split at the same events as a member.
fn check_fragments(fragments: &[WatchResponse], bytes_max: usize) -> Check {
    for (at, fragment) in fragments.iter().enumerate() {
        let len = fragment.encoded_len();
        ensure(
            format_args!("a fragment of {len} bytes is below {bytes_max}"),
            len < bytes_max || fragment.events.len() == 1,
        )?;
        if let Some(next) = fragments.get(at + 1) {
            let mut longer = fragment.clone();
            longer.events.push(next.events[0].clone());
            ensure("a fragment is full", longer.encoded_len() >= bytes_max)?;
        }
    }
    let events = fragments.iter().flat_map(|fragment| fragment.events.clone()).collect();
    let whole = WatchResponse { events, fragment: false, ..fragments[0].clone() };
    ensure("a response that fits stays whole", fragments.len() == 1 || whole.encoded_len() >= bytes_max)?;
    ensure_eq(
        "the proxy's fragments",
        &split_into_fragments(whole, bytes_max, SeededBugs::NONE)[..],
        fragments,
    )
}
