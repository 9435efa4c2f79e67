//! Follows the cluster's watches for all clients, one watch for each group of watchers.
use super::{
    groups::{Delivered, Groups},
    watcher::Watcher,
};
use crate::{
    client::error::{NO_LEADER, is_local},
    proxy::{caller::Caller, keyspace::Keyspace},
};
use bytes::Bytes;
use detcd_proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use detcd_runtime_tokio::api::metrics::ProxyMetrics;
use std::{
    collections::BTreeMap,
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::mpsc::UnboundedSender,
    time::{sleep, timeout},
};
use tonic::{Code, Status, Streaming};

/// Pauses before a broken watch is opened again.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Interval at which the cluster is asked whether a watch has reached the present.
const PRESENT_INTERVAL: Duration = Duration::from_millis(500);

/// Watchers with the same target can share a watch.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    pub caller: Caller,
    pub key: Bytes,
    pub range_end: Bytes,
}

type Shared = Arc<Mutex<Groups>>;

pub struct Hub {
    pub keyspace: Keyspace,
    metrics: Arc<ProxyMetrics>,
    /// Lock order: this map first, then the groups of a target.
    targets: Mutex<BTreeMap<Target, Shared>>,
    last_watcher: AtomicU64,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nothing panics while it holds this lock")
}

/// The reason why a watch ends.
enum WatchEnd {
    /// The group was removed.
    Over,
    Broken(Status),
    /// The cluster cancelled it.
    Canceled(WatchResponse),
}

impl Hub {
    pub fn new(keyspace: Keyspace, metrics: Arc<ProxyMetrics>) -> Hub {
        Hub { keyspace, metrics, targets: Mutex::default(), last_watcher: AtomicU64::new(0) }
    }

    pub fn next_number(&self) -> u64 {
        self.last_watcher.fetch_add(1, Ordering::Relaxed)
    }

    /// Adds a watcher, and starts a watch of the cluster if no group can serve it. Needs a tokio runtime.
    pub fn join(self: &Arc<Self>, target: &Target, watcher: Watcher) {
        let mut targets = lock(&self.targets);
        let new = || Arc::new(Mutex::new(Groups::new(self.metrics.clone())));
        let shared = targets.entry(target.clone()).or_insert_with(new);
        let mut groups = lock(shared);
        groups.join(watcher);
        self.start_new(target, shared, &mut groups);
    }

    pub fn leave(&self, target: &Target, watcher: u64) {
        self.change(target, |groups| groups.leave(watcher));
    }

    pub fn ask_progress(&self, target: &Target, watcher: u64) {
        self.change(target, |groups| groups.ask_progress(watcher));
    }

    fn change(&self, target: &Target, change: impl FnOnce(&mut Groups)) {
        let mut targets = lock(&self.targets);
        let Some(shared) = targets.get(target) else { return };
        let mut groups = lock(shared);
        change(&mut groups);
        let is_empty = groups.is_empty();
        drop(groups);
        if is_empty {
            targets.remove(target);
        }
    }

    fn start_new(self: &Arc<Self>, target: &Target, shared: &Shared, groups: &mut Groups) {
        for number in groups.take_new() {
            let following = self.clone().follow(target.clone(), shared.clone(), number);
            groups.is_started(number, tokio::spawn(following).abort_handle());
        }
    }

    /// Keeps a group's watch open until the group is removed.
    async fn follow(self: Arc<Self>, target: Target, shared: Shared, number: u64) {
        let (mut pause, mut failures) = (PAUSE_MIN, 0);
        loop {
            let Some(next) = lock(&shared).next(number) else { break };
            let create = WatchCreateRequest {
                key: target.key.clone(),
                range_end: target.range_end.clone(),
                start_revision: next,
                progress_notify: true,
                prev_kv: true,
                ..WatchCreateRequest::default()
            };
            let end = match self.keyspace.watch(&target.caller, create).await {
                Ok((requests, stream)) => self.read(&target, &shared, number, &requests, stream).await,
                Err(why) => WatchEnd::Broken(why),
            };
            let why = match end {
                WatchEnd::Over => break,
                WatchEnd::Broken(why) => why,
                WatchEnd::Canceled(response) if response.compact_revision > 0 => {
                    // Watchers that start later continue with a new watch.
                    lock(&shared).compacted(number, &response);
                    continue;
                }
                // The caller's token may have expired. Clients get a new one when their stream breaks.
                WatchEnd::Canceled(response) => {
                    lock(&shared).failed(number, &Status::unavailable(response.cancel_reason));
                    break;
                }
            };
            // A watch that delivered something begins again at once.
            if lock(&shared).next(number).is_some_and(|reached| reached > next) {
                (pause, failures) = (PAUSE_MIN, 0);
            }
            failures += 1;
            let is_final = match why.message() == NO_LEADER {
                // Another member may have a leader.
                true => failures >= self.keyspace.upstream.links().len(),
                false => !is_local(&why) && why.code() != Code::Unavailable,
            };
            if is_final {
                lock(&shared).failed(number, &why);
                break;
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
        self.change(&target, |_| {});
    }

    /// Reads a watch to its end.
    async fn read(
        self: &Arc<Self>,
        target: &Target,
        shared: &Shared,
        number: u64,
        requests: &UnboundedSender<WatchRequest>,
        mut stream: Streaming<WatchResponse>,
    ) -> WatchEnd {
        let mut is_behind = true;
        loop {
            let mut message = pin!(stream.message());
            let message = loop {
                if !is_behind {
                    break message.await;
                }
                match timeout(PRESENT_INTERVAL, &mut message).await {
                    Ok(message) => break message,
                    Err(_) => is_behind = lock(shared).find_present(number),
                }
            };
            let mut response = match message {
                Ok(Some(response)) => response,
                Ok(None) => return WatchEnd::Broken(Status::unavailable("the watch has ended")),
                Err(why) => return WatchEnd::Broken(why),
            };
            let header = response.header.unwrap_or_default();
            let delivered = if response.canceled {
                return WatchEnd::Canceled(response);
            } else if response.created {
                lock(shared).opened(number, requests, header.revision)
            } else if response.events.is_empty() {
                lock(shared).progress(number, header, response.watch_id >= 0)
            } else {
                self.keyspace.leave(&mut response);
                self.deliver(target, shared, number, &response).await
            };
            if let Delivered::Over = delivered {
                return WatchEnd::Over;
            }
        }
    }

    async fn deliver(
        self: &Arc<Self>,
        target: &Target,
        shared: &Shared,
        number: u64,
        response: &WatchResponse,
    ) -> Delivered {
        loop {
            let delivered = {
                let mut groups = lock(shared);
                let delivered = groups.deliver(number, response);
                self.start_new(target, shared, &mut groups);
                delivered
            };
            let Delivered::Wait(outbox) = delivered else { return delivered };
            outbox.room().await;
            // Other watches that wait for the same outbox are given the room first, and give it back.
            sleep(PAUSE_MIN).await;
        }
    }
}
