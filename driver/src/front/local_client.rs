//! An in-process client for the Lock and Election services. As in etcd, both are recipes built from ordinary client
//! calls.
//!
//! The key of a cancelled caller must not block later waiters, so a recipe runs in a separate task, which outlives the
//! call and deletes the key.
//!
//! A recipe can wait for days, so it copies what it keeps of a response: a key or a value can pin a whole mmapped file.
use super::watch::WatchReplies;
use crate::{
    Node, Runtime,
    sync::{latch::Latch, mailbox::Mailbox},
    watch::owner::StreamKind,
};
use bytes::Bytes;
use detcd_core::{ClientError, seeded};
use detcd_proto::{
    etcdserverpb::{
        Compare, DeleteRangeRequest, DeleteRangeResponse, LeaseGrantRequest, PutRequest, RangeRequest,
        RangeResponse, RequestOp, ResponseHeader, ResponseOp, TxnRequest, TxnResponse, WatchCreateRequest,
        WatchRequest, compare, range_request, request_op, response_op, watch_create_request, watch_request,
    },
    mvccpb::{Event, KeyValue, event::EventType},
};
use std::future::Future;

// Not in `Limits`: etcd's value, which clients or peers observe.
/// The TTL of the lease that is granted when the caller supplies none.
const DEFAULT_LEASE_TTL_SECS: i64 = 60;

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
    pub create_revision: i64,
}

pub struct EnqueueOutcome {
    pub entry: QueueEntry,
    pub header: Option<ResponseHeader>,
    pub is_first: bool,
    /// The value of the key if it existed before.
    pub existing_value: Option<Bytes>,
}

/// The result of a lock or campaign, and the key to delete if the caller cancels before receiving it.
pub type RecipeResult<T> = (Result<T, ClientError>, Option<QueueEntry>);

/// Opens the latch when the caller drops its future.
struct CancelOnDrop(Latch);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.open();
    }
}

impl<R: Runtime> LocalClient<R> {
    pub fn new(node: &Node<R>) -> LocalClient<R> {
        LocalClient { node: node.clone() }
    }

    pub async fn range(&self, request: RangeRequest) -> Result<RangeResponse, ClientError> {
        self.node.range(request).await.map_err(wrap_inner_error)
    }

    pub async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, ClientError> {
        self.node.txn(request).await.map_err(wrap_inner_error)
    }

    pub async fn delete(&self, key: Bytes) -> Result<DeleteRangeResponse, ClientError> {
        let request = DeleteRangeRequest { key, ..Default::default() };
        self.node.delete_range(request).await.map_err(wrap_inner_error)
    }

    /// Returns `lease`, or grants a new lease if it is 0. The new lease is never renewed.
    pub async fn lease_or_grant(&self, lease: i64) -> Result<i64, ClientError> {
        if lease != 0 {
            return Ok(lease);
        }
        let request = LeaseGrantRequest { id: 0, ttl: DEFAULT_LEASE_TTL_SECS };
        self.node.lease_grant(request).await.map(|granted| granted.id).map_err(wrap_inner_error)
    }

    /// Watches several keys in one stream.
    pub async fn watch(
        &self,
        create_requests: impl IntoIterator<Item = WatchCreateRequest>,
    ) -> Result<WatchReplies, ClientError> {
        let (requests, replies) =
            self.node.open_watch_stream(false, StreamKind::Internal).map_err(wrap_inner_error)?;
        for create in create_requests {
            let request_union = Some(watch_request::RequestUnion::CreateRequest(create));
            requests.send(WatchRequest { request_union }).await.map_err(wrap_inner_error)?;
        }
        Ok(replies)
    }

    /// Adds a key to the queue of the lock or election `name`, unless the lease already has a key there.
    pub async fn enqueue(
        &self,
        name: &[u8],
        lease: i64,
        value: Bytes,
    ) -> Result<EnqueueOutcome, ClientError> {
        let lease = self.lease_or_grant(lease).await?;
        let prefix = prefix(name);
        let key = Bytes::from([&prefix[..], lease_id_hex(lease).as_bytes()].concat());
        let put = PutRequest { key: key.clone(), value, lease, ..Default::default() };
        let get = RangeRequest { key: key.clone(), ..Default::default() };
        let owner = oldest_key_request(&prefix);
        let response = self
            .txn(TxnRequest {
                compare: vec![compare_create_revision(&key, 0)],
                success: vec![op(request_op::Request::RequestPut(put)), range_op(owner.clone())],
                failure: vec![range_op(get), range_op(owner)],
            })
            .await?;
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        let found = match response.succeeded {
            true => None,
            false => first_kv_of_range(&response.responses, 0),
        };
        let create_revision = found.as_ref().map_or(revision, |kv| kv.create_revision);
        let is_first = first_kv_of_range(&response.responses, 1)
            .is_none_or(|owner| owner.create_revision == create_revision);
        let entry = QueueEntry { prefix, key, lease, create_revision };
        Ok(EnqueueOutcome {
            entry,
            header: response.header,
            is_first,
            existing_value: found.map(|kv| Bytes::copy_from_slice(&kv.value)),
        })
    }

    /// Waits until the key is the first of its queue. None if the key is lost: its lease has expired, or it was
    /// deleted.
    pub async fn wait_until_first(&self, entry: &QueueEntry) -> Result<Option<ResponseHeader>, ClientError> {
        let own = RangeRequest { key: entry.key.clone(), ..Default::default() };
        let predecessor = RangeRequest {
            sort_order: range_request::SortOrder::Descend.into(),
            max_create_revision: entry.create_revision - 1,
            ..oldest_key_request(&entry.prefix)
        };
        let read = TxnRequest { success: vec![range_op(own), range_op(predecessor)], ..Default::default() };
        let bugs = self.node.config().bugs;
        loop {
            let response = self.txn(read.clone()).await?;
            let is_lost = first_kv_of_range(&response.responses, 0)
                .is_none_or(|own| own.create_revision != entry.create_revision);
            if seeded!(is_lost, bugs, LockWithoutLeaseCheck = false) {
                return Ok(None);
            }
            let predecessor =
                first_kv_of_range(&response.responses, 1).map(|kv| Bytes::copy_from_slice(&kv.key));
            let Some(predecessor) = predecessor else {
                return Ok(response.header);
            };
            let revision = response.header.map_or(0, |header| header.revision);
            drop(response);
            self.wait_for_delete([entry.key.clone(), predecessor], revision).await?;
        }
    }

    /// Returns when one of the keys may have been deleted after this revision.
    async fn wait_for_delete(&self, keys: [Bytes; 2], revision: i64) -> Result<(), ClientError> {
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
    pub async fn dequeue(&self, key: &Bytes, create_revision: i64) -> Result<TxnResponse, ClientError> {
        let delete = DeleteRangeRequest { key: key.clone(), ..Default::default() };
        self.txn(TxnRequest {
            compare: vec![compare_create_revision(key, create_revision)],
            success: vec![op(request_op::Request::RequestDeleteRange(delete))],
            failure: Vec::new(),
        })
        .await
    }

    /// Like [`LocalClient::wait_until_first`], but leaves the queue on cancellation or error.
    pub async fn wait_or_abandon(
        &self,
        entry: &QueueEntry,
        cancelled: &Latch,
    ) -> Result<Option<ResponseHeader>, ClientError> {
        match cancelled.run_until_open(self.wait_until_first(entry)).await.unwrap_or(Ok(None)) {
            Ok(Some(header)) => Ok(Some(header)),
            Ok(None) => {
                self.abandon(entry).await;
                Ok(None)
            }
            Err(error) => Err(self.abandon_after_error(entry, error).await),
        }
    }

    /// Leaves the queue. Returns whether the key is certainly gone; otherwise it is deleted when its lease expires.
    pub async fn abandon(&self, entry: &QueueEntry) -> bool {
        self.dequeue(&entry.key, entry.create_revision).await.is_ok()
    }

    /// Leaves the queue after an error, and returns the error to report. If the key may remain, the caller can still
    /// reach the front of the queue, so the error must not promise that nothing was written.
    pub async fn abandon_after_error(&self, entry: &QueueEntry, error: ClientError) -> ClientError {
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
        let (cancelled, delivered, result_mailbox) =
            (Latch::default(), Latch::default(), Mailbox::bounded(1));
        let caller = CancelOnDrop(cancelled.clone());
        let node = self.node.clone();
        let cleanup = LocalClient::new(&node);
        let work = recipe(self, cancelled.clone());
        let (reply, delivered_in_task) = (result_mailbox.clone(), delivered.clone());
        node.inner.rt.spawn(name, async move {
            let (outcome, entry) = work.await;
            reply.push_completion(outcome);
            if let Some(entry) = entry
                && cancelled.run_until_open(delivered_in_task.wait()).await.is_none()
            {
                cleanup.abandon(&entry).await;
            }
        });
        let mut results = Vec::with_capacity(1);
        result_mailbox.recv_batch(&mut results, 1).await;
        delivered.open();
        drop(caller);
        results.pop().unwrap_or(Err(ClientError::Timeout))
    }
}

/// The next events of a watch stream. `None` if they were compacted, in which case the caller must read the keys again.
pub async fn events(replies: &mut WatchReplies) -> Result<Option<(ResponseHeader, Vec<Event>)>, ClientError> {
    let reply = replies.next().await.map_err(wrap_inner_error)?;
    match reply.canceled {
        // Not simulated: a watch that is canceled for another reason than a compaction.
        true if reply.compact_revision == 0 => Err(wrap_inner_error(ClientError::WatchCanceled)),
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
pub fn oldest_key_request(prefix: &Bytes) -> RangeRequest {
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
    let without_slash = prefix.strip_suffix(b"/").expect("made by `prefix`");
    Bytes::from([without_slash, &[b'/' + 1]].concat())
}

pub fn compare_create_revision(key: &Bytes, revision: i64) -> Compare {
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
fn first_kv_of_range(responses: &[ResponseOp], at: usize) -> Option<KeyValue> {
    // Not simulated: a missing or non-range response; the callers put a range at this index.
    match responses.get(at)?.response.as_ref()? {
        response_op::Response::ResponseRange(range) => range.kvs.first().cloned(),
        _ => None,
    }
}

fn lease_id_hex(lease: i64) -> String {
    let sign = if lease < 0 { "-" } else { "" };
    format!("{sign}{:x}", lease.unsigned_abs())
}

/// Wraps the error of an inner call, as etcd does. `Stopped` and `TimeoutWaitAppliedIndex` pass through unchanged.
fn wrap_inner_error(error: ClientError) -> ClientError {
    match error {
        ClientError::Stopped | ClientError::TimeoutWaitAppliedIndex => error,
        error => ClientError::Resent(Box::new(error)),
    }
}
