//! A watching client. When its stream breaks, it continues at another member from the next revision.
mod history;
mod stream_watch;

pub use history::{Stream, WatchHistory};

use self::stream_watch::{Disposition, StreamWatch};
use super::{
    closing::Closer,
    events::{ClientEvent, ClientObservers},
    texts,
};
use crate::{
    plan::watch::{Reading, cancel, progress},
    world::cluster::Cluster,
};
use detcd_core::ClientError;
use detcd_proto::etcdserverpb::{WatchRequest, WatchResponse};
use detcd_runtime_sim::{Event, Latency, Rng, Sender, Slot, oneshot, unless};
use detcd_testkit::{flag::Flag, shared::Shared};
use std::{collections::VecDeque, fmt, sync::Arc};

/// The client's end of a stream: replies in the order in which they were sent.
type Arrived = Shared<VecDeque<WatchResponse>>;

/// The step between the IDs of a recreated watch. It exceeds every initial ID, so IDs never collide.
const ID_STRIDE: i64 = 100;

const REST_PIECE_NS: u64 = 50_000_000;

/// A client with one stream at a time, and the watchers on it.
pub struct Watcher {
    /// The number of the first watcher; the others follow.
    pub number: usize,
    pub cluster: Cluster,
    pub observers: ClientObservers,
    pub rng: Rng,
    pub histories: Vec<WatchHistory>,
    /// Whether the member is notified when the client abandons a stream. Otherwise the member keeps serving the stream.
    pub closes_streams: bool,
}

impl Watcher {
    pub async fn work(mut self, stopped: impl Fn() -> bool) {
        let after = self.histories.iter().map(|history| history.options().after_ns).max().unwrap_or(0);
        self.cluster.handle().sleep(after).await;
        // Set once a member had no room for the requests of a stream: later streams begin slowly.
        let crowded = Flag::default();
        while !stopped() {
            let member = self.rng.index(self.cluster.len());
            if self.cluster.living().contains(&member) {
                self.stream(member, &stopped, &crowded).await;
            }
            let pause = self.rng.between(1_000_000, 60_000_000);
            self.cluster.handle().sleep(pause).await;
        }
    }

    /// Reads one stream until it breaks or the client leaves it.
    async fn stream(&mut self, member: Slot, stopped: &impl Fn() -> bool, crowded: &Flag) {
        let handle = self.cluster.handle().clone();
        let Ok((node, life, guard)) = self.cluster.begin_call(self.number as u32, member, None, "Watch")
        else {
            return;
        };
        let Ok((requests, mut replies)) = node.watch(false) else { return };
        if node.latest().raft_status.is_learner {
            handle.enter(|world| world.count("seen: a learner serves a watch"));
        }
        let keyspace = node.latest().view.keyspace.clone();
        let (revision, compacted) = (keyspace.revision(), keyspace.compact_revision());
        // A view keeps the member's deleted files on its disk.
        drop((node, keyspace));
        let has_limit =
            self.cluster.settings().client_limit.is_some() && !handle.enter(|world| world.is_calm);
        let line = Arrived::default();
        let (ended, mut end) = oneshot();
        let mut creates = Vec::new();
        let mut on_stream: Vec<StreamWatch> =
            (1..).map(StreamWatch::new).take(self.histories.len()).collect();
        for (id, history) in (1..).zip(&self.histories) {
            let start = history.opened(handle.now(), member, revision, compacted);
            self.note(format_args!("watch m{} from {start}", member + 1));
            creates.push(history.options().create(id, start));
        }
        let asks_progress = self.rng.permille(300);
        self.histories
            .iter()
            .for_each(|history| history.set_asks_progress(asks_progress && self.cluster.has_full_grammar));
        let (sent, cluster, observers) = (line.clone(), self.cluster.clone(), self.observers.clone());
        let link = Latency::new(50, 300, 10, 10_000);
        let mut rng = Rng::split(self.rng.u64(), detcd_runtime_sim::Concern::Links, 1);
        // Send requests from a dedicated task, since sending may block until replies are read. If the member has no
        // room for a request, the stream closes, as in gRPC.
        let sender_handle = handle.clone();
        let rejected = Flag::default();
        let (is_rejected, rejects_later) = (rejected.reader(), rejected.clone());
        let begins_slowly = crowded.is_set();
        let requests = Arc::new(requests);
        let (later_requests, kept_requests) = (Arc::downgrade(&requests), requests.clone());
        let pause = self.rng.between(5_000_000, 100_000_000);
        // The first progress request may come together with the watches, while they catch up.
        let mut rest = if self.rng.coin() { 0 } else { pause };
        let closer = Closer::new(self.closes_streams);
        let (asks_until, reads_until) = (closer.closed(), closer.closed());
        handle.spawn_on(
            member,
            "watch-ask",
            asks_until.run(async move {
                let mut sent = Ok(());
                for create in creates {
                    sent = sent.and(requests.send(create).await);
                    if begins_slowly {
                        sender_handle.sleep(100_000).await;
                    }
                }
                while sent.is_ok() && asks_progress {
                    sender_handle.sleep(rest).await;
                    rest = pause;
                    sent = requests.send(progress()).await;
                }
                if sent == Err(ClientError::TooManyRequests) {
                    rejected.set(true);
                }
            }),
        );
        let (watcher, watches) = (self.number, self.histories.len());
        let reading = self.histories.first().map_or(Reading::AtOnce, |history| history.options().reading);
        let started = handle.spawn_on(
            member,
            "watch",
            reads_until.run(async move {
                let (_kept, guard) = (kept_requests, guard);
                let (mut last_arrival, mut taken) = (0, 0);
                while let Some(Ok(reply)) = unless(replies.next(), guard.terminated()).await {
                    taken += 1;
                    let mut rest = reading.pause_ns(taken);
                    // Sleep in short steps, because slow readers speed up once all faults have healed.
                    while rest > 0 && !cluster.handle().enter(|world| world.is_calm) {
                        let piece = rest.min(REST_PIECE_NS);
                        cluster.handle().sleep(piece).await;
                        rest -= piece;
                        if rest == 0 {
                            cluster.handle().enter(|world| world.count("client: slow reader"));
                        }
                    }
                    let waiting = replies.queued_replies();
                    observers.report(ClientEvent::StreamRead { watcher, watches, waiting }, &cluster);
                    let line = sent.clone();
                    cluster.handle().enter(|world| {
                        let arrival = (world.now() + link.draw(&mut rng)).max(last_arrival + 1);
                        last_arrival = arrival;
                        world.after(arrival - world.now(), move |_| {
                            line.lock().push_back(reply);
                        });
                    });
                }
                Sender::send(ended, ());
            }),
        );
        if !started {
            return;
        }
        let stay_ns = self.rng.between(20_000_000, 3_000_000_000);
        let give_up_at = handle.now() + stay_ns;
        let recreates = self.histories.iter().any(|history| history.options().recreates);
        let mut cancel_at = handle.now();
        // Requests that wait for room end with their stream, as in gRPC.
        let request_closer = Closer::new(self.cluster.has_full_grammar);
        let ask = |request: WatchRequest| {
            let Some(requests) = later_requests.upgrade() else { return };
            let rejected = rejects_later.clone();
            handle.spawn_on(
                member,
                "watch-change",
                request_closer.closed().run(async move {
                    if requests.send(request).await == Err(ClientError::TooManyRequests) {
                        rejected.set(true);
                    }
                }),
            );
        };
        loop {
            let broken = end.until(&handle, handle.now() + 15_000_000).await.is_some();
            loop {
                let reply = line.lock().pop_front();
                let Some(reply) = reply else { break };
                self.note(format_args!("< {}", ShortReply(&reply)));
                if has_limit && reply.created && reply.cancel_reason.ends_with(ClientError::Throttled.text())
                {
                    return handle.enter(|world| world.count("client: refused by its limit"));
                }
                for (at, (watch, history)) in on_stream.iter_mut().zip(&self.histories).enumerate() {
                    let watcher = self.number + at;
                    match watch.take(&reply) {
                        Disposition::ForOthers => continue,
                        Disposition::Heard => {}
                        Disposition::Cancelled => {
                            watch.create_again(&mut self.rng, ID_STRIDE);
                            let Some(create) = self.reopen(member, watch, history) else { return };
                            ask(create);
                            continue;
                        }
                        Disposition::Wrong => {
                            let why = "a reply for a watch that does not exist";
                            return self.report(ClientEvent::WatchBroken { watcher, why });
                        }
                    }
                    history.arrived(handle.now(), &reply);
                    self.report(ClientEvent::WatchReply(&reply));
                    match history.hear(&reply) {
                        Ok(true) => {}
                        Ok(false) if self.cluster.has_full_grammar && reply.watch_id == watch.id => {
                            // As clientv3 does after a compaction.
                            ask(cancel(watch.id));
                            *watch = StreamWatch::new(watch.id + ID_STRIDE);
                            let Some(create) = self.reopen(member, watch, history) else { return };
                            ask(create);
                        }
                        // A cancelled watcher needs a new stream.
                        Ok(false) => return,
                        Err(why) => return self.report(ClientEvent::WatchBroken { watcher, why: &why }),
                    }
                }
            }
            if recreates && handle.now() >= cancel_at && !handle.enter(|world| world.is_calm) {
                let at = self.rng.index(on_stream.len());
                if on_stream[at].is_watching() && self.histories[at].options().recreates {
                    on_stream[at].cancel();
                    self.note(format_args!("cancel watch {}", on_stream[at].id));
                    ask(cancel(on_stream[at].id));
                }
                cancel_at = handle.now() + self.rng.between(5_000_000, 500_000_000);
            }
            let dead = handle.enter(|world| {
                !world.is_up(member) || world.life_of(member) != life || world.is_excluded(member)
            });
            if is_rejected() {
                crowded.set(true);
            }
            let now = handle.now();
            let gives_up = || now >= give_up_at && !handle.enter(|world| world.is_calm);
            if broken || dead || self.is_stranded(member) || is_rejected() || stopped() || gives_up() {
                return;
            }
        }
    }

    /// The request that continues a watch on its stream. None if the member is down.
    fn reopen(&self, member: Slot, watch: &StreamWatch, history: &WatchHistory) -> Option<WatchRequest> {
        let (keyspace, handle) = (&self.cluster.update(member)?.view.keyspace, self.cluster.handle());
        let start = history.opened(handle.now(), member, keyspace.revision(), keyspace.compact_revision());
        self.note(format_args!("watch {} again from {start}", watch.id));
        handle.enter(|world| world.count("seen: a watch begins again on its stream"));
        Some(history.options().create(watch.id, start))
    }

    /// Whether the member was removed before it got its first entry. It knows no peer that could tell it, and stays up,
    /// as etcd does. A real server opens no client port in that state.
    fn is_stranded(&self, member: Slot) -> bool {
        self.cluster.handle().enter(|world| world.is_calm)
            && self.cluster.update(member).is_some_and(|update| update.view.members.is_empty())
            && !self.cluster.living().contains(&member)
    }

    fn report(&self, event: ClientEvent<'_>) {
        self.observers.report(event, &self.cluster);
    }

    fn note(&self, line: std::fmt::Arguments<'_>) {
        let text = texts::line(line);
        let client = self.number;
        self.cluster.handle().enter(|world| world.record(&Event::Client { client, line: &text }));
    }
}

struct ShortReply<'a>(&'a WatchResponse);

impl fmt::Display for ShortReply<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reply = self.0;
        let revision = reply.header.as_ref().map_or(0, |header| header.revision);
        let word = match (reply.created, reply.canceled) {
            (true, _) => "created",
            (_, true) => "cancelled",
            _ => "events",
        };
        write!(
            f,
            "{word} watch={} revision={revision} compacted={}",
            reply.watch_id, reply.compact_revision
        )?;
        for event in &reply.events {
            let at = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
            f.write_str(if event.r#type == 0 { " +" } else { " -" })?;
            fmt::Display::fmt(&at, f)?;
        }
        Ok(())
    }
}
