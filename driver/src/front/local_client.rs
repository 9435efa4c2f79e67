//! An in-process client for the Lock and Election services. As in etcd, both are recipes built from ordinary client
//! calls.
//!
//! The key of a cancelled caller must not block later waiters, so a recipe runs in a separate task, which outlives the
//! call and deletes the key.
use super::watch::WatchReplies;
use crate::{
    Node, Runtime,
    sync::{latch::Latch, mailbox::Mailbox},
};
use bytes::Bytes;
use detcd_core::{ClientError, SeededBug};
use detcd_proto::{
    etcdserverpb::{
        Compare, DeleteRangeRequest, DeleteRangeResponse, LeaseGrantRequest, PutRequest, RangeRequest,
        RangeResponse, RequestOp, ResponseHeader, ResponseOp, TxnRequest, TxnResponse, WatchCreateRequest,
        WatchRequest, compare, range_request, request_op, response_op, watch_create_request, watch_request,
    },
    mvccpb::{Event, KeyValue, event::EventType},
};
use std::future::Future;

/// The TTL of the lease that is granted when the caller supplies none.
const LEASE_TTL: i64 = 60;

pub struct LocalClient<R: Runtime> {
    node: Node<R>,
}

/// A waiter's key in the queue of a lock or an election.
#[derive(Clone)]
pub struct QueueEntry {
    pub prefix: Bytes,
    pub key: Bytes,
    pub lease: i64,
    /// The key's create revision. It determines the order of the queue, and tells this key from a later one with the
    /// same name.
    pub created: i64,
}

pub struct Queued {
    pub entry: QueueEntry,
    pub header: Option<ResponseHeader>,
    pub is_first: bool,
    /// The value of the key if it existed before.
    pub found: Option<Bytes>,
}

/// The result of a lock or campaign, and the key to delete if the caller cancels before receiving it.
pub type RecipeResult<T> = (Result<T, ClientError>, Option<QueueEntry>);

/// Opens the latch when the caller drops its future.
struct CallerGuard(Latch);

impl Drop for CallerGuard {
    fn drop(&mut self) {
        self.0.open();
    }
}

impl<R: Runtime> LocalClient<R> {
    pub fn new(node: &Node<R>) -> LocalClient<R> {
        LocalClient { node: node.clone() }
    }

    pub async fn range(&self, request: RangeRequest) -> Result<RangeResponse, ClientError> {
        self.node.range(request).await.map_err(resent)
    }

    pub async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, ClientError> {
        self.node.txn(request).await.map_err(resent)
    }

    pub async fn delete(&self, key: Bytes) -> Result<DeleteRangeResponse, ClientError> {
        let request = DeleteRangeRequest { key, ..Default::default() };
        self.node.delete_range(request).await.map_err(resent)
    }

    /// Returns `lease`, or grants a new lease if it is 0. The new lease is never renewed.
    pub async fn lease(&self, lease: i64) -> Result<i64, ClientError> {
        if lease != 0 {
            return Ok(lease);
        }
        let request = LeaseGrantRequest { id: 0, ttl: LEASE_TTL };
        self.node.lease_grant(request).await.map(|granted| granted.id).map_err(resent)
    }

    /// Watches several keys in one stream.
    pub async fn watch(
        &self,
        watched: impl IntoIterator<Item = WatchCreateRequest>,
    ) -> Result<WatchReplies, ClientError> {
        let (requests, replies) = self.node.watch(false).map_err(resent)?;
        for create in watched {
            let request_union = Some(watch_request::RequestUnion::CreateRequest(create));
            requests.send(WatchRequest { request_union }).await.map_err(resent)?;
        }
        Ok(replies)
    }

    /// Adds a key to the queue of the lock or election `name`, unless the lease already has a key there.
    pub async fn queue(&self, name: &[u8], lease: i64, value: Bytes) -> Result<Queued, ClientError> {
        let lease = self.lease(lease).await?;
        let prefix = prefix(name);
        let key = Bytes::from([&prefix[..], hex(lease).as_bytes()].concat());
        let put = PutRequest { key: key.clone(), value, lease, ..Default::default() };
        let get = RangeRequest { key: key.clone(), ..Default::default() };
        let owner = first_created(&prefix);
        let response = self
            .txn(TxnRequest {
                compare: vec![is_created(&key, 0)],
                success: vec![op(request_op::Request::RequestPut(put)), range_op(owner.clone())],
                failure: vec![range_op(get), range_op(owner)],
            })
            .await?;
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        let found = match response.succeeded {
            true => None,
            false => ranged(&response.responses, 0),
        };
        let created = found.as_ref().map_or(revision, |kv| kv.create_revision);
        let is_first = ranged(&response.responses, 1).is_none_or(|owner| owner.create_revision == created);
        let entry = QueueEntry { prefix, key, lease, created };
        Ok(Queued { entry, header: response.header, is_first, found: found.map(|kv| kv.value) })
    }

    /// Waits until the key is the first of its queue. None if the key is lost: its lease has expired, or it was
    /// deleted.
    pub async fn wait(&self, entry: &QueueEntry) -> Result<Option<ResponseHeader>, ClientError> {
        let own = RangeRequest { key: entry.key.clone(), ..Default::default() };
        let before = RangeRequest {
            sort_order: range_request::SortOrder::Descend.into(),
            max_create_revision: entry.created - 1,
            ..first_created(&entry.prefix)
        };
        let read = TxnRequest { success: vec![range_op(own), range_op(before)], ..Default::default() };
        let bugs = self.node.config().bugs;
        loop {
            let response = self.txn(read.clone()).await?;
            let is_lost =
                ranged(&response.responses, 0).is_none_or(|own| own.create_revision != entry.created);
            if is_lost && !bugs.has(SeededBug::LockWithoutLeaseCheck) {
                return Ok(None);
            }
            let Some(before) = ranged(&response.responses, 1) else { return Ok(response.header) };
            let revision = response.header.map_or(0, |header| header.revision);
            self.until_deleted([entry.key.clone(), before.key], revision).await?;
        }
    }

    /// Returns when one of the keys may have been deleted after this revision.
    async fn until_deleted(&self, keys: [Bytes; 2], revision: i64) -> Result<(), ClientError> {
        let noput = watch_create_request::FilterType::Noput.into();
        let mut replies = self
            .watch(keys.map(|key| WatchCreateRequest {
                key,
                start_revision: revision + 1,
                filters: vec![noput],
                ..Default::default()
            }))
            .await?;
        while events(&mut replies).await?.is_some_and(|(_, events)| events.is_empty()) {}
        Ok(())
    }

    /// Deletes the key if it is still the one created at this revision.
    pub async fn leave(&self, key: &Bytes, created: i64) -> Result<TxnResponse, ClientError> {
        let delete = DeleteRangeRequest { key: key.clone(), ..Default::default() };
        self.txn(TxnRequest {
            compare: vec![is_created(key, created)],
            success: vec![op(request_op::Request::RequestDeleteRange(delete))],
            failure: Vec::new(),
        })
        .await
    }

    /// Like [`LocalClient::wait_until_first`], but leaves the queue on cancellation or error.
    pub async fn wait_attended(
        &self,
        entry: &QueueEntry,
        gone: &Latch,
    ) -> Result<Option<ResponseHeader>, ClientError> {
        match gone.or_open(self.wait(entry)).await.unwrap_or(Ok(None)) {
            Ok(Some(header)) => Ok(Some(header)),
            Ok(None) => {
                self.abandon(entry).await;
                Ok(None)
            }
            Err(error) => Err(self.abandon_after(entry, error).await),
        }
    }

    /// Leaves the queue. Returns whether the key is certainly gone; otherwise it is deleted when its lease expires.
    pub async fn abandon(&self, entry: &QueueEntry) -> bool {
        self.leave(&entry.key, entry.created).await.is_ok()
    }

    /// Leaves the queue after an error, and returns the error to report. If the key may remain, the caller can still
    /// reach the front of the queue, so the error must not promise that nothing was written.
    pub async fn abandon_after(&self, entry: &QueueEntry, error: ClientError) -> ClientError {
        if !self.abandon(entry).await && error.is_refusal() { ClientError::Timeout } else { error }
    }

    /// Runs a lock or campaign in a separate task. The latch passed to `recipe` opens if the caller cancels before the
    /// response.
    pub async fn run_recipe<T, F>(
        self,
        name: &'static str,
        recipe: impl FnOnce(LocalClient<R>, Latch) -> F,
    ) -> Result<T, ClientError>
    where
        T: Send + 'static,
        F: Future<Output = RecipeResult<T>> + Send + 'static,
    {
        let (gone, served, answer) = (Latch::default(), Latch::default(), Mailbox::bounded(1));
        let caller = CallerGuard(gone.clone());
        let node = self.node.clone();
        let cleanup = LocalClient::new(&node);
        let work = recipe(self, gone.clone());
        let (reply, heard) = (answer.clone(), served.clone());
        node.inner.rt.spawn(name, async move {
            let (outcome, entry) = work.await;
            reply.push_completion(outcome);
            if let Some(entry) = entry
                && gone.or_open(heard.wait()).await.is_none()
            {
                cleanup.abandon(&entry).await;
            }
        });
        let mut answers = Vec::with_capacity(1);
        answer.recv_batch(&mut answers, 1).await;
        served.open();
        drop(caller);
        answers.pop().unwrap_or(Err(ClientError::Timeout))
    }
}

/// The next events of a watch stream. `None` if they were compacted, in which case the caller must read the keys again.
pub async fn events(replies: &mut WatchReplies) -> Result<Option<(ResponseHeader, Vec<Event>)>, ClientError> {
    let reply = replies.next().await.map_err(resent)?;
    match reply.canceled {
        true if reply.compact_revision == 0 => Err(resent(ClientError::WatchCanceled)),
        true => Ok(None),
        false => Ok(Some((reply.header.unwrap_or_default(), reply.events))),
    }
}

pub fn is_delete(event: &Event) -> bool {
    event.r#type == i32::from(EventType::Delete)
}

/// The prefix of the keys in the queue of `name`.
pub fn prefix(name: &[u8]) -> Bytes {
    Bytes::from([name, b"/"].concat())
}

/// A range request for the key with the lowest create revision under `prefix`: the front of the queue.
pub fn first_created(prefix: &Bytes) -> RangeRequest {
    RangeRequest {
        key: prefix.clone(),
        range_end: prefix_end(prefix),
        limit: 1,
        sort_order: range_request::SortOrder::Ascend.into(),
        sort_target: range_request::SortTarget::Create.into(),
        ..Default::default()
    }
}

/// The end of the range of all keys with this prefix.
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    let bare = prefix.strip_suffix(b"/").expect("made by `prefix`");
    Bytes::from([bare, &[b'/' + 1]].concat())
}

pub fn is_created(key: &Bytes, revision: i64) -> Compare {
    Compare {
        result: compare::CompareResult::Equal.into(),
        target: compare::CompareTarget::Create.into(),
        key: key.clone(),
        target_union: Some(compare::TargetUnion::CreateRevision(revision)),
        ..Default::default()
    }
}

pub fn op(request: request_op::Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

fn range_op(request: RangeRequest) -> RequestOp {
    op(request_op::Request::RequestRange(request))
}

/// The first key-value pair of the range response at index `at` of a transaction's responses.
fn ranged(responses: &[ResponseOp], at: usize) -> Option<KeyValue> {
    match responses.get(at)?.response.as_ref()? {
        response_op::Response::ResponseRange(range) => range.kvs.first().cloned(),
        _ => None,
    }
}

fn hex(lease: i64) -> String {
    let sign = if lease < 0 { "-" } else { "" };
    format!("{sign}{:x}", lease.unsigned_abs())
}

/// Wraps the error of an inner call, as etcd does. `Stopped` and `TimeoutWaitAppliedIndex` pass through unchanged.
fn resent(error: ClientError) -> ClientError {
    match error {
        ClientError::Stopped | ClientError::TimeoutWaitAppliedIndex => error,
        error => ClientError::Resent(Box::new(error)),
    }
}
