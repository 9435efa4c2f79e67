//! The accounting of watch streams, and the limit on a client's watchers.
use crate::cluster::{Cluster, TestNode, both, configs, simulate};
use detcd_core::Span;
use detcd_driver::{
    Caller, WatchReplies, WatchRequests,
    load::{CallGuard, ClientLimit, ClientLimits, Method},
};
use detcd_proto::{
    detcdpb::{TopRequest, Usage},
    etcdserverpb::{self as pb, watch_request::RequestUnion},
    v3lockpb::{LockRequest, UnlockRequest},
};
use detcd_runtime_sim::Sim;

const KEY: &str = "/app/jobs/1";

fn begin_call(node: &TestNode, client: &str, method: &'static str) -> (TestNode, CallGuard) {
    let guard = node
        .begin_call(&node.accept(None, Some(client.into())), &Caller::default(), Method::new(method))
        .unwrap();
    (node.with_caller(Caller::default().with_call(guard.call().clone())), guard)
}

struct Stream {
    requests: WatchRequests<Sim>,
    replies: WatchReplies,
    _guard: CallGuard,
}

impl Stream {
    fn open(node: &TestNode, client: &str) -> Stream {
        let (node, _guard) = begin_call(node, client, "Watch");
        let (requests, replies) = node.watch(false).unwrap();
        Stream { requests, replies, _guard }
    }

    async fn send(&self, request: RequestUnion) {
        self.requests.send(pb::WatchRequest { request_union: Some(request) }).await.unwrap();
    }

    /// Returns the reason of a rejection, or an empty string.
    async fn create(&mut self, request: pb::WatchCreateRequest) -> String {
        self.send(RequestUnion::CreateRequest(request)).await;
        loop {
            let response = self.replies.next().await.unwrap();
            if response.created {
                return response.cancel_reason;
            }
        }
    }

    async fn cancel(&self, watch_id: i64) {
        self.send(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id })).await;
    }
}

fn watcher(watch_id: i64, start_revision: i64) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { key: KEY.into(), watch_id, start_revision, ..Default::default() }
}

async fn limited_member(cluster: &Cluster, watchers: u64, report_only: bool) -> TestNode {
    let node = cluster.ready(&configs(1)[0]).await;
    let default = ClientLimit { watchers: Some(watchers), report_only, ..ClientLimit::default() };
    node.set_client_limits(ClientLimits { default, ..ClientLimits::default() });
    node
}

/// The sum of a field over the running calls under the prefix of `KEY`.
async fn total(cluster: &Cluster, node: &TestNode, field: fn(Usage) -> u64) -> u64 {
    cluster.sleep(Span::millis(10)).await;
    let calls = node.top(TopRequest::default()).await.unwrap().calls.into_iter();
    calls
        .filter(|call| call.source.as_ref().unwrap().prefix == "/app/jobs/")
        .map(|call| field(call.usage.unwrap()))
        .sum()
}

#[test]
fn only_live_watchers_count() {
    simulate(async |cluster| {
        let node = limited_member(cluster, 2, false).await;
        let watchers = async || total(cluster, &node, |usage| usage.watchers).await;
        let revision = cluster.put(&node, KEY, "v").await.unwrap();
        node.compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
        let mut stream = Stream::open(&node, "a");
        assert_eq!(stream.create(watcher(1, 0)).await, "");
        for invalid in
            [watcher(1, 0), watcher(2, -1), pb::WatchCreateRequest { range_end: "/".into(), ..watcher(2, 0) }]
        {
            assert!(stream.create(invalid).await.contains("mvcc"));
        }
        assert_eq!(stream.create(watcher(2, 1)).await, "");
        assert_eq!(stream.replies.next().await.unwrap().compact_revision, revision);
        assert_eq!(watchers().await, 1);
        for (id, left) in [(2, 1), (77, 1), (1, 0), (1, 0)] {
            stream.cancel(id).await;
            assert_eq!(watchers().await, left);
        }
    });
}

#[test]
fn the_limit_rejects_a_create_and_keeps_the_stream() {
    simulate(async |cluster| {
        let node = limited_member(cluster, 1, false).await;
        let (mut first, mut second) = (Stream::open(&node, "a"), Stream::open(&node, "a"));
        assert_eq!(first.create(watcher(1, 0)).await, "");
        for stream in [&mut first, &mut second] {
            assert_eq!(
                stream.create(watcher(2, 0)).await,
                "rpc error: code = ResourceExhausted desc = etcdserver: too many requests"
            );
        }
        assert_eq!(Stream::open(&node, "b").create(watcher(1, 0)).await, "");
        first.cancel(1).await;
        assert_eq!(first.create(watcher(2, 0)).await, "");
        cluster.put(&node, KEY, "v").await.unwrap();
        assert_eq!(first.replies.next().await.unwrap().events.len(), 1);
        // The hub handles this create after the stream has closed.
        first.send(RequestUnion::CreateRequest(watcher(3, 0))).await;
        drop(first.replies);
        assert_eq!(second.create(watcher(1, 0)).await, "");
        assert_eq!(total(cluster, &node, |usage| usage.watchers).await, 1);
    });
}

#[test]
fn a_reporting_limit_rejects_nothing() {
    simulate(async |cluster| {
        let node = limited_member(cluster, 0, true).await;
        let mut stream = Stream::open(&node, "a");
        assert_eq!(stream.create(watcher(1, 0)).await, "");
        assert_eq!(total(cluster, &node, |usage| usage.over_limit).await, 1);
    });
}

#[test]
fn a_lock_waits_although_its_client_may_not_watch() {
    simulate(async |cluster| {
        let node = limited_member(cluster, 0, false).await;
        let request = || LockRequest { name: KEY.into(), lease: 0 };
        let key = node.lock(request()).await.unwrap().key;
        let (waiter, _guard) = begin_call(&node, "a", "Lock");
        let unlock = async {
            cluster.sleep(Span::secs(1)).await;
            assert_eq!(total(cluster, &node, |usage| usage.running).await, 1);
            assert_eq!(total(cluster, &node, |usage| usage.watchers + usage.refused).await, 0);
            node.unlock(UnlockRequest { key }).await.unwrap();
        };
        both(waiter.lock(request()), unlock).await.0.unwrap();
    });
}

#[test]
fn history_is_charged_and_counts_as_unread_until_it_is_read() {
    // The hub encodes the smaller value, and a worker the larger value.
    for kib in [100, 1000] {
        simulate(async move |cluster| {
            let node = cluster.ready(&configs(1)[0]).await;
            cluster.put(&node, KEY, &"v".repeat(kib as usize * 1024)).await.unwrap();
            let mut stream = Stream::open(&node, "a");
            stream.create(watcher(1, 1)).await;
            assert!(total(cluster, &node, |usage| usage.cost).await >= kib);
            assert_eq!(total(cluster, &node, |usage| usage.unread_bytes).await, kib * 1024);
            stream.create(watcher(2, 0)).await;
            assert_eq!(total(cluster, &node, |usage| usage.unread_bytes).await, 0);
        });
    }
}

#[test]
fn a_flood_of_requests_waits_and_leaves_room_for_other_clients() {
    simulate(async |cluster| {
        let mut config = configs(1).remove(0);
        (config.limits.watch.hubs, config.limits.watch.inbox) = (1, 8);
        let node = cluster.ready(&config).await;
        let greedy = Stream::open(&node, "a");
        let flood = async {
            // These requests have no response, so the outbox does not slow them down.
            for id in 0..1000 {
                greedy.cancel(id).await;
            }
        };
        let polite = async { Stream::open(&node, "b").create(watcher(1, 0)).await };
        assert_eq!(both(flood, polite).await.1, "");
    });
}
