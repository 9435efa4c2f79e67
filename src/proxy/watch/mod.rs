//! The Watch service. Watchers of the same range share one watch of the cluster.
mod groups;
mod hub;
mod outbox;
mod watcher;

pub use hub::Hub;

use super::{AbortOnDrop, caller::Caller, path, upstream::ANSWER_TIMEOUT};
use crate::client::error::{code_name, is_local};
use detcd_core::{ClientError, KeyRange, SeededBugs, watch};
use detcd_proto::etcdserverpb::{
    RangeRequest, RangeResponse, ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse,
    watch_request::RequestUnion,
};
use hub::Target;
use outbox::{Delivery, Outbox, UNREAD_MAX, Unread};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::{
    sync::mpsc::{Receiver, channel},
    time::timeout,
};
use tonic::{Code, Request, Response, Status, Streaming, codegen::tokio_stream::Stream};
use watcher::Watcher;

/// Size in bytes from which on a response is split for clients that accept parts; the default limit of etcd's messages.
const PART_BYTES: usize = 2 * 1024 * 1024;

/// Opens a client's stream.
pub async fn watch(
    hub: &Arc<Hub>,
    request: Request<Streaming<WatchRequest>>,
) -> Result<Response<Replies>, Status> {
    let (outbox, inbox) = channel(UNREAD_MAX);
    let outbox = Outbox::new(outbox);
    let unread = outbox.unread();
    let session = Session {
        hub: hub.clone(),
        caller: Caller::of(request.metadata()),
        outbox,
        watchers: BTreeMap::new(),
        next_id: 0,
        header: ResponseHeader::default(),
    };
    let task = tokio::spawn(session.run(request.into_inner())).abort_handle();
    let parts = VecDeque::new();
    Ok(Response::new(Replies {
        inbox,
        unread,
        _task: AbortOnDrop(task),
        parts,
        progress: None,
        is_over: false,
    }))
}

/// The requests of one client's stream. Dropping it cancels its watchers.
struct Session {
    hub: Arc<Hub>,
    caller: Caller,
    outbox: Outbox,
    /// The target and the hub's number of each watcher, by the client's watch ID.
    watchers: BTreeMap<i64, (Target, u64)>,
    next_id: i64,
    /// The latest header from the cluster.
    header: ResponseHeader,
}

impl Drop for Session {
    fn drop(&mut self) {
        for (target, number) in self.watchers.values() {
            self.hub.leave(target, *number);
        }
    }
}

impl Session {
    async fn run(mut self, mut requests: Streaming<WatchRequest>) {
        loop {
            let handled = match requests.message().await {
                Ok(Some(request)) => self.handle(request).await,
                // The client has closed its half; its watchers live on.
                Ok(None) => return self.outbox.closed().await,
                Err(why) => Err(why),
            };
            if let Err(why) = handled {
                self.outbox.send(Delivery::End(why)).await;
                return;
            }
        }
    }

    async fn answer(&self, response: WatchResponse) {
        let response = WatchResponse { header: Some(self.header), ..response };
        self.outbox.send(Delivery::Response { response, fragment: false }).await;
    }

    async fn reject(&self, cancel_reason: String) {
        let rejected = WatchResponse {
            watch_id: -1,
            created: true,
            canceled: true,
            cancel_reason,
            ..Default::default()
        };
        self.answer(rejected).await;
    }

    async fn handle(&mut self, request: WatchRequest) -> Result<(), Status> {
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => return self.create(request).await,
            Some(RequestUnion::CancelRequest(request)) => {
                // etcd does not answer for an unknown ID.
                if let Some((target, number)) = self.watchers.remove(&request.watch_id) {
                    self.hub.leave(&target, number);
                    let canceled = WatchResponse {
                        watch_id: request.watch_id,
                        canceled: true,
                        ..WatchResponse::default()
                    };
                    self.answer(canceled).await;
                }
            }
            Some(RequestUnion::ProgressRequest(_)) if !self.watchers.is_empty() => {
                let ids: BTreeSet<i64> = self.watchers.keys().copied().collect();
                self.outbox.send(Delivery::ProgressAsked(ids)).await;
                for (target, number) in self.watchers.values() {
                    self.hub.ask_progress(target, *number);
                }
            }
            Some(RequestUnion::ProgressRequest(_)) | None => {}
        }
        Ok(())
    }

    async fn create(&mut self, request: WatchCreateRequest) -> Result<(), Status> {
        let (key, range_end) = (watch::start_key(&request), request.range_end.clone());
        let target = Target { caller: self.caller.clone(), key, range_end };
        match self.check_access(&target).await {
            Ok(header) => self.header = header,
            Err(why) if !is_local(&why) && is_refusal(why.code()) && request.start_revision >= 0 => {
                let (code, text) = (code_name(why.code()), why.message());
                self.reject(format!("rpc error: code = {code} desc = {text}")).await;
                return Ok(());
            }
            Err(why) if request.start_revision >= 0 => return Err(why),
            Err(_) => {}
        }
        if request.start_revision < 0 {
            self.reject(ClientError::Compacted.message().into_owned()).await;
            return Ok(());
        }
        if KeyRange::new(target.key.clone(), target.range_end.clone()).is_empty() {
            self.reject(watch::EMPTY_RANGE_REASON.to_owned()).await;
            return Ok(());
        }
        let id = match request.watch_id {
            0 => {
                while self.watchers.contains_key(&self.next_id) {
                    self.next_id += 1;
                }
                self.next_id += 1;
                self.next_id - 1
            }
            id if self.watchers.contains_key(&id) => {
                self.reject(watch::DUPLICATE_ID_REASON.to_owned()).await;
                return Ok(());
            }
            id => id,
        };
        // The watcher joins after this response, so that its events follow it.
        self.answer(WatchResponse { watch_id: id, created: true, ..WatchResponse::default() }).await;
        let next = match request.start_revision {
            0 => self.header.revision + 1,
            given => given,
        };
        let number = self.hub.next_number();
        self.watchers.insert(id, (target.clone(), number));
        self.hub.join(&target, Watcher::new(number, id, next, &request, self.outbox.clone()));
        Ok(())
    }

    /// Checks the caller's permission, and finds the revision that counts as now: at least that of every earlier answer of
    /// the proxy, though another member may have given it.
    async fn check_access(&self, target: &Target) -> Result<ResponseHeader, Status> {
        let seen = self.hub.keyspace.seen();
        let range = RangeRequest {
            key: target.key.clone(),
            range_end: target.range_end.clone(),
            limit: 1,
            serializable: true,
            count_only: true,
            ..RangeRequest::default()
        };
        let found = self.hub.keyspace.call(path::RANGE, self.caller.request(range));
        let found: Result<Response<RangeResponse>, Status> = timeout(ANSWER_TIMEOUT, found)
            .await
            .unwrap_or_else(|_| Err(Status::unavailable("the member does not answer")));
        let header = found?.into_inner().header.unwrap_or_default();
        Ok(ResponseHeader { revision: header.revision.max(seen), ..header })
    }
}

fn is_refusal(code: Code) -> bool {
    matches!(code, Code::PermissionDenied | Code::Unauthenticated | Code::InvalidArgument)
}

/// The responses of one client's stream.
pub struct Replies {
    inbox: Receiver<Delivery>,
    unread: Arc<Unread>,
    _task: AbortOnDrop,
    /// The rest of a split response.
    parts: VecDeque<WatchResponse>,
    progress: Option<Progress>,
    is_over: bool,
}

/// The answer to a progress request, which is due when the last watcher has reported.
struct Progress {
    missing: BTreeSet<i64>,
    /// The header with the lowest revision reported so far.
    header: Option<ResponseHeader>,
}

impl Replies {
    fn progressed(&mut self, id: i64, header: ResponseHeader) -> Option<WatchResponse> {
        let progress = self.progress.as_mut().filter(|progress| progress.missing.contains(&id))?;
        progress.missing.remove(&id);
        let lowest = progress.header.filter(|lowest| lowest.revision < header.revision).unwrap_or(header);
        progress.header = Some(lowest);
        if !progress.missing.is_empty() {
            return None;
        }
        self.progress = None;
        Some(WatchResponse { header: Some(lowest), watch_id: -1, ..WatchResponse::default() })
    }
}

impl Stream for Replies {
    type Item = Result<WatchResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(part) = self.parts.pop_front() {
                return Poll::Ready(Some(Ok(part)));
            }
            if self.is_over {
                return Poll::Ready(None);
            }
            let item = ready!(self.inbox.poll_recv(context));
            if let Some(item) = &item {
                self.unread.remove(item);
            }
            match item {
                None => self.is_over = true,
                Some(Delivery::Response { response, fragment: false }) => {
                    return Poll::Ready(Some(Ok(response)));
                }
                Some(Delivery::Response { response, fragment: true }) => {
                    self.parts = watch::split_into_fragments(response, PART_BYTES, SeededBugs::NONE).into();
                }
                Some(Delivery::ProgressAsked(missing)) => {
                    self.progress = Some(Progress { missing, header: None });
                }
                Some(Delivery::Progress { ids, header }) => {
                    let answer = ids.into_iter().find_map(|id| self.progressed(id, header));
                    self.parts.extend(answer);
                }
                Some(Delivery::Notification { ids, header }) => {
                    let header = Some(header);
                    let notify = |watch_id| WatchResponse { header, watch_id, ..WatchResponse::default() };
                    self.parts.extend(ids.into_iter().map(notify));
                }
                Some(Delivery::End(why)) => {
                    self.is_over = true;
                    return Poll::Ready(Some(Err(why)));
                }
            }
        }
    }
}
