//! `etcdsim workload`: a fixed number of requests of each kind to one member without faults, for tools that count
//! instructions. `cargo xtask bench --instructions` runs it.
use super::exit::{CLEAN, Error};
use bytes::Bytes;
use detcd_core::{ClientError, ClusterId, Config, Member, MemberId};
use detcd_driver::{Node, start};
use detcd_proto::etcdserverpb::{
    Compare, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest, WatchRequest,
    compare::{CompareResult, TargetUnion},
    request_op, watch_request,
};
use detcd_runtime_sim::{
    Keep, Receiver, Setup, Sim, WorldHandle, clock::Clock, links::Weather, oneshot, perform_tasks,
};
use std::{
    hint::black_box,
    sync::{Arc, Mutex},
};

const SEED: u64 = 1;
const PEER_URL: &str = "http://m1:2380";
const BUDGET: u64 = 100_000_000;
/// Concurrent requests, so that some share a WAL write, as under real load.
const CLIENTS: u32 = 10;
const KEYS: u32 = 1_000;
/// Keys in the response to a range request.
const RANGE_KEYS: u32 = 100;
const WATCHERS: u32 = 100;
const VALUE: &[u8] = &[b'v'; 256];

#[derive(Clone, Copy, Debug)]
enum Kind {
    Put,
    Get,
    Txn,
    Range,
}

/// The name, the kind and the number of requests of each phase.
const PHASES: [(&str, Kind, u32); 4] = [
    ("put", Kind::Put, KEYS),
    ("get", Kind::Get, 2_000),
    ("txn", Kind::Txn, 500),
    ("range of 100", Kind::Range, 200),
];

/// Prints the number of requests of each phase. A phase lasts from one call of [`phase_begins`] to the next.
pub(super) fn run() -> Result<u8, Error> {
    let result = perform_tasks(SEED, || async {
        let (handle, mut started) = member();
        let node = started.until(&handle, u64::MAX).await.ok_or("the member does not start")?;
        node.ready().await;
        for (name, kind, count) in PHASES {
            phase_begins(name);
            requests(&handle, &node, kind, count).await?;
            println!("{count} {name}");
        }
        watch(&handle, &node).await?;
        drop(node);
        handle.end().await;
        Ok::<_, String>(())
    });
    result.map_err(Error::broken)?.map_err(Error::broken)?;
    Ok(CLEAN)
}

/// A marker for profilers: callgrind dumps its counters on each call.
#[inline(never)]
fn phase_begins(name: &str) {
    black_box(name);
}

/// Starts the only member of a cluster.
fn member() -> (WorldHandle, Receiver<Node<Sim>>) {
    let peer_urls = vec![PEER_URL.to_owned()];
    let id = MemberId::for_initial_member(&peer_urls, "workload");
    let me = Member { id, name: "m1".to_owned(), peer_urls, client_urls: Vec::new(), is_learner: false };
    let config = Config::new(me.clone(), ClusterId::from_members([id]), vec![me]);
    let (sender, started) = oneshot();
    let sender = Mutex::new(Some(sender));
    let (clocks, weather) = (vec![Clock::TRUE], Weather::FINE);
    let setup = Setup { seed: SEED, members: vec![id], clocks, weather, keep: Keep::Nothing, budget: BUDGET };
    let handle = WorldHandle::new(setup);
    handle.enter(|world| {
        world.set_boot(Arc::new(move |sim| {
            let sender = sender.lock().expect("no boot panics").take();
            let config = config.clone();
            Box::pin(async move {
                let node = start(sim, config).await?;
                if let Some(sender) = sender {
                    sender.send(node);
                }
                Ok(())
            })
        }));
        world.set_address(0, PEER_URL.to_owned());
        world.start(0);
    });
    (handle, started)
}

/// Sends `count` requests, shared among [`CLIENTS`] clients.
async fn requests(handle: &WorldHandle, node: &Node<Sim>, kind: Kind, count: u32) -> Result<(), String> {
    let mut clients = Vec::new();
    for client in 0..CLIENTS {
        let (sender, ended) = oneshot();
        let node = node.clone();
        handle.spawn(async move {
            let mut result = Ok(());
            for number in (client..count).step_by(CLIENTS as usize) {
                result = result.and(request(&node, kind, number).await);
            }
            sender.send(result);
        });
        clients.push(ended);
    }
    for mut ended in clients {
        let result = ended.until(handle, u64::MAX).await.ok_or("a client never ends")?;
        result.map_err(|error| format!("{kind:?} failed: {error:?}"))?;
    }
    Ok(())
}

async fn request(node: &Node<Sim>, kind: Kind, number: u32) -> Result<(), ClientError> {
    let put = PutRequest { key: key(number), value: Bytes::from_static(VALUE), ..Default::default() };
    match kind {
        Kind::Put => node.put(put).await.map(drop),
        Kind::Get => {
            let request = RangeRequest { key: key(number % KEYS), ..Default::default() };
            node.range(request).await.map(drop)
        }
        Kind::Range => {
            let first = number % (KEYS - RANGE_KEYS);
            let (key, range_end) = (key(first), key(first + RANGE_KEYS));
            node.range(RangeRequest { key, range_end, ..Default::default() }).await.map(drop)
        }
        Kind::Txn => {
            let exists = Compare {
                result: CompareResult::Greater.into(),
                key: put.key.clone(),
                target_union: Some(TargetUnion::Version(0)),
                ..Default::default()
            };
            let success = vec![RequestOp { request: Some(request_op::Request::RequestPut(put)) }];
            node.txn(TxnRequest { compare: vec![exists], success, failure: Vec::new() }).await.map(drop)
        }
    }
}

/// Creates watchers of one key on one stream, then changes the key. The changes count as part of the events.
async fn watch(handle: &WorldHandle, node: &Node<Sim>) -> Result<(), String> {
    const CHANGES: u32 = 100;
    phase_begins("new watcher");
    let failed = |error: ClientError| format!("watch failed: {error:?}");
    let (requests, mut replies) = node.watch(false).map_err(failed)?;
    for _ in 0..WATCHERS {
        let create = WatchCreateRequest { key: key(0), ..Default::default() };
        let request_union = Some(watch_request::RequestUnion::CreateRequest(create));
        requests.send(WatchRequest { request_union }).await.map_err(failed)?;
        replies.next().await.map_err(failed)?;
    }
    println!("{WATCHERS} new watcher");
    phase_begins("watch event");
    let (sender, mut ended) = oneshot();
    handle.spawn(async move {
        let mut left = CHANGES * WATCHERS;
        while left > 0
            && let Ok(reply) = replies.next().await
        {
            left = left.saturating_sub(reply.events.len() as u32);
        }
        sender.send(left);
    });
    for _ in 0..CHANGES {
        request(node, Kind::Put, 0).await.map_err(failed)?;
    }
    if ended.until(handle, u64::MAX).await != Some(0) {
        return Err("a watch stream ended early".to_owned());
    }
    println!("{} watch event", CHANGES * WATCHERS);
    phase_begins("end");
    Ok(())
}

fn key(number: u32) -> Bytes {
    Bytes::from(format!("k{number:07}"))
}
