//! Answers the proxy's clients. Calls that need neither the cache, nor merging, nor a change of their keys are passed on.
use super::{
    keyspace::Keyspace, kv::Kv, lease::KeepAlives, members::Members, namespace::Keyed, pages::Pages, path,
    watch,
};
use detcd_core::KeyRange;
use detcd_proto::{
    Message,
    etcdserverpb::{
        LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, MemberListRequest, RangeRequest, RangeStreamResponse,
    },
    v3electionpb::{
        CampaignRequest, CampaignResponse, LeaderRequest, LeaderResponse, ProclaimRequest, ProclaimResponse,
        ResignRequest, ResignResponse,
    },
    v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse},
};
use detcd_runtime_tokio::{
    BoxedFuture,
    api::{
        grpc::front::{GrpcFrontend, server_streaming, streaming, unary},
        http::{ClientInfo, Respond},
    },
    process::profile,
    protocol::encoding,
};
use std::{sync::Arc, time::Instant};
use tonic::{
    Request, Status,
    body::Body,
    codegen::http::{self, Response},
};

pub struct Service {
    pub front: GrpcFrontend,
    pub keyspace: Keyspace,
    pub kv: Kv,
    pub watches: Arc<watch::Hub>,
    pub keep_alives: KeepAlives,
    pub members: Arc<Members>,
    pub pages: Arc<Pages>,
    /// `--experimental-enable-grpc-logging`.
    pub logs_calls: bool,
}

impl Respond for Service {
    fn respond(
        self: Arc<Self>,
        client: ClientInfo,
        request: http::Request<Body>,
    ) -> BoxedFuture<Response<Body>> {
        Box::pin(async move {
            if !client.is_grpc_call(&request) {
                if profile::serves_path(request.uri().path()) {
                    return detcd_runtime_tokio::api::pprof::respond(request).await.map(Body::new);
                }
                return page(&self.pages, request).await;
            }
            let (path, start) = (request.uri().path().to_owned(), Instant::now());
            let response = self.front.serve(request, |request| self.call(request)).await;
            if self.logs_calls {
                let remote = client.address.map(|address| address.to_string());
                // A call that fails later has its status in the trailers.
                let code = response.headers().get("grpc-status").and_then(|code| code.to_str().ok());
                tracing::info!(remote, path, "time spent" = ?start.elapsed(), "grpc-status" = code, "finished call");
            }
            response
        })
    }
}

impl Service {
    async fn call(&self, request: http::Request<Body>) -> Response<Body> {
        let path = request.uri().path().to_owned();
        // Invalidates the cache now and at the end of the call, also if the client abandons it.
        let _writing = path::changes_keys(&path).then(|| self.kv.writing(vec![KeyRange::all()]));
        match path.as_str() {
            path::RANGE => unary(request, |request| self.kv.range(request)).await,
            path::PUT => unary(request, |request| self.kv.put(request)).await,
            path::DELETE_RANGE => unary(request, |request| self.kv.delete_range(request)).await,
            path::TXN => unary(request, |request| self.kv.txn(request)).await,
            path::COMPACT => unary(request, |request| self.kv.compact(request)).await,
            path::WATCH => streaming(request, |request| watch::watch(&self.watches, request)).await,
            path::LEASE_KEEP_ALIVE => {
                streaming(request, |request| self.keep_alives.keep_alive(request)).await
            }
            path::MEMBER_LIST if self.members.is_advertised() => {
                unary(request, |_: Request<MemberListRequest>| self.members.list()).await
            }
            // A report shows prefixes outside the namespace, and ending the proxy's connection hits all its clients.
            path::TOP | path::TERMINATE => {
                Status::failed_precondition("grpc-proxy does not pass this call on; use a member's endpoint")
                    .into_http()
            }
            _ if self.keyspace.namespace.is_empty() => self.keyspace.upstream.forward(request).await,
            path::RANGE_STREAM => {
                self.keyed_stream::<RangeRequest, RangeStreamResponse>(path::RANGE_STREAM, request).await
            }
            path::OBSERVE => self.keyed_stream::<LeaderRequest, LeaderResponse>(path::OBSERVE, request).await,
            path::LEASE_TIME_TO_LIVE => {
                let path = path::LEASE_TIME_TO_LIVE;
                self.keyed::<LeaseTimeToLiveRequest, LeaseTimeToLiveResponse>(path, request).await
            }
            path::LOCK => self.keyed::<LockRequest, LockResponse>(path::LOCK, request).await,
            path::UNLOCK => self.keyed::<UnlockRequest, UnlockResponse>(path::UNLOCK, request).await,
            path::CAMPAIGN => self.keyed::<CampaignRequest, CampaignResponse>(path::CAMPAIGN, request).await,
            path::PROCLAIM => self.keyed::<ProclaimRequest, ProclaimResponse>(path::PROCLAIM, request).await,
            path::LEADER => self.keyed::<LeaderRequest, LeaderResponse>(path::LEADER, request).await,
            path::RESIGN => self.keyed::<ResignRequest, ResignResponse>(path::RESIGN, request).await,
            _ => self.keyspace.upstream.forward(request).await,
        }
    }

    /// Passes on a call with its keys in the namespace.
    async fn keyed<Q, A>(&self, path: &'static str, request: http::Request<Body>) -> Response<Body>
    where
        Q: Keyed + Message + Default + Clone + 'static,
        A: Keyed + Message + Default + 'static,
    {
        unary(request, |request: Request<Q>| self.keyspace.call::<Q, A>(path, request)).await
    }

    async fn keyed_stream<Q, A>(&self, path: &'static str, request: http::Request<Body>) -> Response<Body>
    where
        Q: Keyed + Message + Default + Clone + 'static,
        A: Keyed + Message + Default + 'static,
    {
        server_streaming(request, |request: Request<Q>| self.keyspace.stream::<Q, A>(path, request)).await
    }
}

/// `--metrics-addr`: the pages without the gRPC services.
pub struct PagesOnly(pub Arc<Pages>);

impl Respond for PagesOnly {
    fn respond(self: Arc<Self>, _: ClientInfo, request: http::Request<Body>) -> BoxedFuture<Response<Body>> {
        Box::pin(async move { page(&self.0, request).await })
    }
}

async fn page(pages: &Pages, request: http::Request<Body>) -> Response<Body> {
    let (head, _) = request.into_parts();
    let response = pages.answer(&head.method, head.uri.path()).await;
    match head.uri.path() {
        "/proxy/metrics" => encoding::compress(response, &head.headers).await,
        _ => response,
    }
    .map(Body::new)
}
