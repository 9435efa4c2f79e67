//! The v2 `wait` parameter: watches a node's keys and converts each revision into one v2 event.
use super::{
    Api, Session,
    deletion::Deletion,
    error::{Error, ErrorKind},
    event::{Event, IndexHeaders},
    form::Parameters,
    node::{Action, Node},
    path::Path,
    stats::StoreStats,
};
use crate::process::workers;
use bytes::Bytes;
use detcd_core::{ClientError, StateUpdate};
use detcd_driver::WatchReplies;
use detcd_proto::{
    etcdserverpb::{WatchCreateRequest, WatchRequest, watch_request::RequestUnion},
    mvccpb::{self, event::EventType},
};
use futures_util::stream;
use http::Response;
use http_body_util::StreamBody;
use hyper::body::Frame;
use std::{collections::VecDeque, convert::Infallible, sync::Arc, time::Duration};
use tonic::body::Body;

/// How often to poll the latest state. A watch event can arrive just before its state is published.
const PUBLISH_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Watch responses with more events than this are converted on a worker thread.
const INLINE_EVENTS_MAX: usize = 256;

impl Api {
    /// Serves a GET with `wait`. As in etcd, the response headers are sent immediately. `caller` is the session of a
    /// user who may read the tree.
    pub async fn wait(
        &self,
        caller: &Session,
        path: Path,
        parameters: &Parameters,
    ) -> Result<Response<Body>, Error> {
        let update = caller.latest();
        let keyspace = &update.view.keyspace;
        let (revision, compacted) = (keyspace.revision(), keyspace.compact_revision());
        let start = match i64::try_from(parameters.wait_index).unwrap_or(i64::MAX) {
            0 => revision + 1,
            start if start < compacted => {
                let cause = format!("the requested history has been cleared [{compacted}/{start}]");
                return Err(Error::new(ErrorKind::EventIndexCleared, cause, revision));
            }
            start => start,
        };
        let replies = watch(caller, &path, parameters.recursive, start).await?;
        let waiter = Waiter {
            node: caller.clone(),
            replies,
            path,
            is_recursive: parameters.recursive,
            is_stream: parameters.stream,
            events: VecDeque::new(),
            has_ended: false,
            _count_guard: WatcherCountGuard::new(&self.operation_counts),
        };
        let body = StreamBody::new(stream::unfold(waiter, |waiter| async move {
            let (event, waiter) = waiter.next().await?;
            Some((Ok::<_, Infallible>(Frame::data(event)), waiter))
        }));
        Ok(IndexHeaders::new(caller, revision).streaming_response(Body::new(body)))
    }
}

async fn watch(
    node: &Session,
    path: &Path,
    is_recursive: bool,
    start_revision: i64,
) -> Result<WatchReplies, ClientError> {
    // A descendant's key is the path followed by a slash. The range also covers some siblings, which are filtered out
    // later.
    let (key, range_end) = match (path.is_root(), is_recursive) {
        (true, true) => path.descendant_bounds(),
        (false, true) => (path.key(), path.descendant_bounds().1),
        (_, false) => (path.key(), Bytes::new()),
    };
    watch_range(
        node,
        WatchCreateRequest { key, range_end, start_revision, prev_kv: true, ..Default::default() },
    )
    .await
}

pub async fn watch_range(node: &Session, create: WatchCreateRequest) -> Result<WatchReplies, ClientError> {
    let (requests, mut replies) = node.watch(false)?;
    requests.send(WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }).await?;
    let first = replies.next().await?;
    if first.cancel_reason.ends_with(&*ClientError::Throttled.message()) {
        return Err(ClientError::Throttled);
    }
    if first.canceled { Err(ClientError::PermissionDenied) } else { Ok(replies) }
}

/// Keeps the `watchers` gauge incremented until it is dropped.
struct WatcherCountGuard(Arc<StoreStats>);

impl WatcherCountGuard {
    fn new(counts: &Arc<StoreStats>) -> WatcherCountGuard {
        counts.watchers.add(1);
        WatcherCountGuard(counts.clone())
    }
}

impl Drop for WatcherCountGuard {
    fn drop(&mut self) {
        self.0.watchers.sub(1);
    }
}

struct Waiter {
    node: Session,
    replies: WatchReplies,
    path: Path,
    is_recursive: bool,
    is_stream: bool,
    events: VecDeque<Bytes>,
    has_ended: bool,
    _count_guard: WatcherCountGuard,
}

impl Waiter {
    /// Returns the next event. `None` after a one-shot watch has fired, or if the history was compacted; the client's
    /// next request gets the compaction error.
    async fn next(mut self) -> Option<(Bytes, Waiter)> {
        while !self.has_ended {
            if let Some(event) = self.events.pop_front() {
                self.has_ended = !self.is_stream;
                return Some((event, self));
            }
            let reply = self.replies.next().await.ok().filter(|reply| !reply.canceled)?;
            let is_short = reply.events.len() <= INLINE_EVENTS_MAX;
            let converted = async move {
                for changes in reply.events.chunk_by(|a, b| revision(a) == revision(b)) {
                    let event = self.event(changes).await?;
                    self.events.extend(event.map(|event| event.json(false)));
                }
                Some(self)
            };
            self = if is_short { converted.await } else { workers::run(converted).await }?;
        }
        None
    }

    fn is_watching(&self, path: &Path) -> bool {
        *path == self.path
            || (self.is_recursive && path.is_within(&self.path) && !path.is_hidden_from(&self.path))
    }

    /// Converts one revision's changes into a v2 event. `Some(None)` if they do not concern this watcher; `None` if the
    /// revision was compacted.
    async fn event(&mut self, changes: &[mvccpb::Event]) -> Option<Option<Event>> {
        let watched_changes = changes.iter().filter(|change| {
            let path = change.kv.as_ref().and_then(|pair| Path::from_key(&pair.key));
            path.is_some_and(|path| self.is_watching(&path))
        });
        let watched_changes: Vec<&mvccpb::Event> = watched_changes.collect();
        let Some(revision) = watched_changes.first().map(|change| revision(change)) else {
            return Some(None);
        };
        let prev_node = |change: &mvccpb::Event| Node::from_key_value(change.prev_kv.as_ref()?);
        let puts = watched_changes.iter().filter(|change| !is_delete(change));
        for put in puts {
            let Some(node) = put.kv.as_ref().and_then(Node::from_key_value) else { continue };
            if !node.action.is_hidden_from_watchers() {
                let prev = prev_node(put);
                return Some(Some(Event { action: node.action, node, prev, revision }));
            }
        }
        let Some(deleted) = watched_changes.iter().find(|change| is_delete(change)) else {
            return Some(None);
        };
        let update = wait_for_revision(&self.node, revision).await;
        update.view.keyspace.check_readable(revision).ok()?;
        let Some(deletion) = Deletion::at_revision(&update.view.keyspace, revision) else {
            // No deletion was recorded at this revision, so the key was deleted with its lease.
            let prev = prev_node(deleted);
            let node = prev.clone().or_else(|| {
                let path = Path::from_key(&deleted.kv.as_ref()?.key)?;
                Some(Node { path, ..Node::root() })
            });
            return Some(node.map(|node| Event { action: Action::Expire, node, prev, revision }));
        };
        if deletion.action == Action::Expire && deletion.path.is_within(&self.path) {
            // The watcher already got an event when the directory expired.
            return Some(None);
        }
        let is_deleted_node =
            |change: &&&mvccpb::Event| change.kv.as_ref().is_some_and(|pair| pair.key == deletion.path.key());
        let node = watched_changes
            .iter()
            .find(is_deleted_node)
            .and_then(|change| prev_node(change))
            .unwrap_or_else(|| deletion.deleted_node());
        Some(Some(Event { action: deletion.action, prev: Some(node.clone()), node, revision }))
    }
}

pub fn revision(change: &mvccpb::Event) -> i64 {
    change.kv.as_ref().map_or(0, |pair| pair.mod_revision)
}

pub fn is_delete(change: &mvccpb::Event) -> bool {
    change.r#type == i32::from(EventType::Delete)
}

/// Waits until the published state has reached `revision`.
pub async fn wait_for_revision(node: &Session, revision: i64) -> Arc<StateUpdate> {
    loop {
        let update = node.latest();
        if update.view.keyspace.revision() >= revision {
            return update;
        }
        tokio::time::sleep(PUBLISH_POLL_INTERVAL).await;
    }
}
