//! The peer port's HTTP handlers: Raft streams, `POST /raft`, snapshots and non-Raft requests.
use super::{
    body::BodyReader,
    call::{LEARNER_NOT_READY, NOT_LEARNER, PARTIAL_SNAPSHOT_PATH},
    gate::StartupGate,
    hashes::{COMPACTED, FUTURE_REVISION, HashKvJson, HashKvRequest, REVISION_LOST_SUFFIX},
    headers::{self, RAFT_TO, sender},
    links::Net,
    members,
    placement::ThreadPlacement,
    pods,
    post::REMOVED_SENDER_ERROR,
    renewals, snapshot_receive, snapshot_send,
    version::VersionJson,
    wire::MessageStream,
};
use crate::{
    process::{clock, stop::StopSignal, workers},
    protocol::{
        drain::DrainOnDrop,
        http1::{self, HeaderTimeout},
        response::{self, HttpResponse, json, text_line},
        target,
    },
    transport::socket,
};
use bytes::Bytes;
use detcd_core::{ClientError, Member, MemberId, checkpoint::ImagePrefix};
use detcd_driver::{
    CallFailed, Node, PeerCall, PeerResponse, Runtime,
    transport::{MESSAGE_BYTES_MAX, Refusal, Sender, Stream},
};
use detcd_proto::{Message as _, etcdserverpb as pb, leasepb};
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{Either, Full};
use hyper::service::service_fn;
use std::{convert::Infallible, future::Future, sync::Arc};
use tokio::sync::Notify;

/// Maximum size of a non-Raft request body in bytes.
const REQUEST_BYTES_MAX: usize = 64 * 1024;
/// The assumed key size, to estimate a response's size without iterating over its keys.
const KEY_BYTES_TYPICAL: usize = 64;

/// Handles non-Raft requests from peers.
pub trait PeerHandler: Clone + Send + Sync + 'static {
    /// The member list, ascending by ID.
    fn members(&self) -> Vec<Member>;
    fn call(&self, call: PeerCall) -> impl Future<Output = Result<PeerResponse, CallFailed>> + Send;
}

pub(super) async fn serve_connection(
    stream: socket::Stream,
    gate: StartupGate<impl PeerHandler>,
    placement: Arc<ThreadPlacement>,
    mut stopping: StopSignal,
) {
    let close_signal = Arc::new(Notify::new());
    let slot = stream.slot();
    let service = service_fn(|request| {
        let (gate, close_signal, placement) = (gate.clone(), close_signal.clone(), placement.clone());
        let (mut request, slot) = (DrainOnDrop::wrap(request), slot.clone());
        async move {
            let is_subtree = |path: &str| matches!(path, "/raft/stream" | "/members/promote");
            if let Some(response) = target::normalize_or_respond(&mut request, is_subtree) {
                return Ok(response.map(Either::Left));
            }
            placement.move_to_thread_for(request.uri().path()).await;
            if let Some(handler) = gate.pods.as_ref().filter(|_| request.uri().path() == pods::PATH) {
                let _request = slot.begin_request(false);
                return Ok(pods::serve(handler, request).await.map(Either::Left));
            }
            Ok::<_, Infallible>(match gate.wait(request.headers()).await {
                Some((net, handler)) => {
                    let is_raft_path = super::accept::is_raft_path(request.uri().path());
                    let is_from_our_cluster = || net.identity().mismatch_error(request.headers()).is_none();
                    let _request = slot.begin_request(is_raft_path && is_from_our_cluster());
                    let response = http_response(net, handler, close_signal, request).await;
                    if matches!(response.body(), Either::Right(_)) {
                        slot.release();
                    }
                    response
                }
                None => text_line(StatusCode::SERVICE_UNAVAILABLE, "the member starts").map(Either::Left),
            })
        }
    });
    let connection = http1::serve_connection(stream, HeaderTimeout::PEERS, service);
    tokio::select! {
        // Connection errors are ignored here: the transport reports a disconnected peer.
        _ = connection => {}
        () = close_signal.notified() => {}
        () = stopping.wait_for_close() => {}
    }
}

impl<R: Runtime> PeerHandler for Node<R> {
    fn members(&self) -> Vec<Member> {
        self.latest().view.members.to_vec()
    }

    async fn call(&self, call: PeerCall) -> Result<PeerResponse, CallFailed> {
        self.serve_peer_call(call).await
    }
}

type PeerBody = Either<Full<Bytes>, MessageStream>;

async fn http_response(
    net: Net,
    handler: impl PeerHandler,
    close_signal: Arc<Notify>,
    request: Request<DrainOnDrop>,
) -> Response<PeerBody> {
    let path = request.uri().path().to_string();
    let http_response = match path.as_str() {
        "/raft" => serve_raft_post(&net, request).await,
        snapshot_send::PATH => snapshot_receive::receive(&net, ImagePrefix::default(), request).await,
        "/raft/probing" => {
            let now = clock::rfc3339(clock::wall_nanos(), 9);
            json(format!("{{\"OK\":true,\"Now\":\"{now}\"}}\n"))
        }
        "/members" => reject_unless_get(&request).unwrap_or_else(|| json(members::encode(handler.members()))),
        "/version" => version(&handler, &request).await,
        "/leases" | "/leases/internal" | renewals::PATH => serve_lease_call(&net, &handler, request).await,
        "/members/hashkv" => hash_kv(&net, &handler, request).await,
        "/downgrade/enabled" => downgrade_enabled(&handler, &request).await,
        _ => match (
            path.strip_prefix(crate::protocol::RAFT_STREAM_PREFIX),
            path.strip_prefix("/members/promote/"),
        ) {
            (_, Some(id)) => promote(&handler, id, &request).await,
            (Some(rest), None) => match accept_stream(&net, rest, &request, close_signal) {
                Ok(stream) => {
                    let mut response = Response::new(Either::Right(stream));
                    net.identity().add_response_headers(response.headers_mut());
                    return response;
                }
                Err(error) => *error,
            },
            (None, None) => match path.rsplit_once('/') {
                Some((snapshot_send::RESUME_PATH, skipped)) => {
                    match snapshot_receive::parse_resume_point(skipped) {
                        Some(skipped) => snapshot_receive::receive(&net, skipped, request).await,
                        None => response::not_found(),
                    }
                }
                Some((PARTIAL_SNAPSHOT_PATH, position)) => {
                    partial_snapshot(&net, &handler, position, &request).await
                }
                _ => response::not_found(),
            },
        },
    };
    let mut http_response = http_response.map(Either::Left);
    net.identity().add_response_headers(http_response.headers_mut());
    http_response
}

/// Returns an error response unless the method is GET.
fn reject_unless_get(request: &Request<DrainOnDrop>) -> Option<HttpResponse> {
    (request.method() != Method::GET).then(|| response::method_not_allowed("GET"))
}

fn accept_stream(
    net: &Net,
    rest: &str,
    request: &Request<DrainOnDrop>,
    close_signal: Arc<Notify>,
) -> Result<MessageStream, Box<HttpResponse>> {
    if let Some(error) = reject_unless_get(request) {
        return Err(Box::new(error));
    }
    let reject = |status, reason| Err(Box::new(text_line(status, reason)));
    if let Some(reason) = net.identity().refuse_request(request.headers()) {
        return reject(StatusCode::PRECONDITION_FAILED, reason);
    }
    let not_found = |reason| reject(StatusCode::NOT_FOUND, reason);
    let Some((kind, from)) = rest.split_once('/') else { return not_found("invalid path") };
    let kind = match kind {
        "msgapp" => Stream::Append,
        "message" => Stream::Message,
        _ => return not_found("invalid path"),
    };
    let Ok(from) = u64::from_str_radix(from, 16) else { return not_found("invalid from") };
    let id = MemberId(from);
    let urls = sender(request.headers()).filter(|sender| sender.id == id).map(|sender| sender.urls);
    let receiver =
        request.headers().get(RAFT_TO).and_then(|to| u64::from_str_radix(to.to_str().ok()?, 16).ok());
    let sender = Sender { id, urls: urls.unwrap_or_default() };
    match MessageStream::accept(net, &sender, MemberId(receiver.unwrap_or_default()), kind, close_signal) {
        Ok(stream) => Ok(stream),
        Err(Refusal::Removed) => Err(Box::new(response::empty(StatusCode::GONE))),
        Err(Refusal::UnknownSender | Refusal::Malformed) => not_found("error sender not found"),
        Err(Refusal::WrongReceiver) => reject(StatusCode::PRECONDITION_FAILED, "to field mismatch"),
    }
}

async fn serve_raft_post(net: &Net, request: Request<DrainOnDrop>) -> HttpResponse {
    if request.method() != Method::POST {
        return response::method_not_allowed("POST");
    }
    if let Some(reason) = net.identity().refuse_request(request.headers()) {
        return text_line(StatusCode::PRECONDITION_FAILED, reason);
    }
    let sender = sender(request.headers());
    let limit = usize::try_from(MESSAGE_BYTES_MAX).unwrap_or(usize::MAX);
    let Some(body) = BodyReader::new(request.into_body(), net.read_timeout()).read_to_end(limit).await else {
        return text_line(StatusCode::BAD_REQUEST, "error reading raft message");
    };
    net.wait_for_capacity().await;
    let forbidden = |reason| {
        let mut error = json(format!("{{\"message\":\"{reason}\"}}"));
        *error.status_mut() = StatusCode::FORBIDDEN;
        error
    };
    let accepted = net.transport().accept_post(sender.as_ref(), body);
    match accepted {
        Ok(()) => response::empty(StatusCode::NO_CONTENT),
        Err(Refusal::Removed) => forbidden(REMOVED_SENDER_ERROR),
        Err(Refusal::WrongReceiver | Refusal::UnknownSender) => {
            forbidden("cannot process message to mismatch member")
        }
        Err(Refusal::Malformed) => text_line(StatusCode::BAD_REQUEST, "error unmarshalling raft message"),
    }
}

async fn promote(handler: &impl PeerHandler, id: &str, request: &Request<DrainOnDrop>) -> HttpResponse {
    if request.method() != Method::POST {
        return response::method_not_allowed("POST");
    }
    let Ok(number) = id.parse() else {
        return text_line(StatusCode::NOT_FOUND, &format!("member {id} not found in cluster"));
    };
    let token = request.headers().get(header::AUTHORIZATION).and_then(|token| token.to_str().ok());
    let call = PeerCall::Promote { id: MemberId(number), token: token.map(str::to_string) };
    match handler.call(call).await {
        Ok(PeerResponse::Promoted(list)) => json(members::encode(list)),
        Err(CallFailed::NotFound) => text_line(StatusCode::NOT_FOUND, "membership: ID not found"),
        Err(CallFailed::NotLearner) => text_line(StatusCode::PRECONDITION_FAILED, NOT_LEARNER),
        Err(CallFailed::NotReady) => text_line(StatusCode::PRECONDITION_FAILED, LEARNER_NOT_READY),
        Err(CallFailed::TimedOut) => text_line(StatusCode::REQUEST_TIMEOUT, ClientError::Timeout.text()),
        Ok(_)
        | Err(
            CallFailed::Refused
            | CallFailed::Unreachable
            | CallFailed::Compacted
            | CallFailed::FutureRevision
            | CallFailed::RevisionLost,
        ) => {
            let mut error = json("{\"message\":\"Internal Server Error\"}".to_string());
            *error.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
            error
        }
    }
}

async fn version(handler: &impl PeerHandler, request: &Request<DrainOnDrop>) -> HttpResponse {
    if let Some(error) = reject_unless_get(request) {
        return error;
    }
    match handler.call(PeerCall::Version).await {
        Ok(PeerResponse::Version(versions)) => json(response::to_json(&VersionJson::from(versions))),
        _ => text_line(StatusCode::INTERNAL_SERVER_ERROR, "version is unknown"),
    }
}

/// Serves `/members/hashkv`. As in etcd, the request is a GET with a body.
async fn hash_kv(net: &Net, handler: &impl PeerHandler, request: Request<DrainOnDrop>) -> HttpResponse {
    if let Some(error) = reject_unless_get(&request) {
        return error;
    }
    // On this path etcd sends only the cluster ID header, so versions are not checked.
    let cluster = request.headers().get(headers::CLUSTER_ID);
    if cluster.is_some_and(|id| *id != headers::hex(net.identity().cluster.0)) {
        return text_line(StatusCode::PRECONDITION_FAILED, "cluster ID mismatch");
    }
    let Some(body) =
        BodyReader::new(request.into_body(), net.read_timeout()).read_to_end(REQUEST_BYTES_MAX).await
    else {
        return text_line(StatusCode::BAD_REQUEST, "error reading body");
    };
    let Ok(HashKvRequest { revision }) = serde_json::from_slice(&body) else {
        return text_line(StatusCode::BAD_REQUEST, "error unmarshalling request");
    };
    match handler.call(PeerCall::HashKv { revision }).await {
        Ok(PeerResponse::HashKv(hash)) => json(response::to_json(&HashKvJson::from(hash))),
        Err(CallFailed::Compacted) => text_line(StatusCode::BAD_REQUEST, COMPACTED),
        Err(CallFailed::FutureRevision) => text_line(StatusCode::BAD_REQUEST, FUTURE_REVISION),
        Err(CallFailed::RevisionLost) => {
            text_line(StatusCode::BAD_REQUEST, &format!("{FUTURE_REVISION}, {REVISION_LOST_SUFFIX}"))
        }
        _ => text_line(StatusCode::INTERNAL_SERVER_ERROR, "the hash is unknown"),
    }
}

/// Serves the checksums of a partly received snapshot, so that the sender can resume the transfer.
async fn partial_snapshot(
    net: &Net,
    handler: &impl PeerHandler,
    position: &str,
    request: &Request<DrainOnDrop>,
) -> HttpResponse {
    if let Some(error) = reject_unless_get(request) {
        return error;
    }
    if let Some(reason) = net.identity().refuse_request(request.headers()) {
        return text_line(StatusCode::PRECONDITION_FAILED, reason);
    }
    let position =
        position.split_once('-').and_then(|(term, index)| term.parse().ok().zip(index.parse().ok()));
    let Some((term, index)) = position else { return response::not_found() };
    match handler.call(PeerCall::Draft { term, index }).await {
        Ok(PeerResponse::Draft(checksums)) => Response::new(Full::from(checksums.encode())),
        _ => response::not_found(),
    }
}

async fn downgrade_enabled(handler: &impl PeerHandler, request: &Request<DrainOnDrop>) -> HttpResponse {
    if let Some(error) = reject_unless_get(request) {
        return error;
    }
    match handler.call(PeerCall::DowngradeEnabled).await {
        Ok(PeerResponse::DowngradeEnabled(enabled)) => {
            let mut http_response = Response::new(Full::from(enabled.to_string()));
            http_response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
            http_response
        }
        _ => text_line(StatusCode::INTERNAL_SERVER_ERROR, "the downgrade status is unknown"),
    }
}

async fn serve_lease_call(
    net: &Net,
    handler: &impl PeerHandler,
    request: Request<DrainOnDrop>,
) -> HttpResponse {
    if request.method() != Method::POST {
        return response::method_not_allowed("POST");
    }
    let (parts, body) = request.into_parts();
    let bytes_max = if parts.uri.path() == renewals::PATH { renewals::BYTES_MAX } else { REQUEST_BYTES_MAX };
    let Some(body) = BodyReader::new(body, net.read_timeout()).read_to_end(bytes_max).await else {
        return text_line(StatusCode::BAD_REQUEST, "error reading body");
    };
    let call = match parts.uri.path() {
        "/leases" => pb::LeaseKeepAliveRequest::decode(body).map(PeerCall::KeepAlive).ok(),
        renewals::PATH => renewals::read_leases(&body).map(PeerCall::Renew),
        _ => leasepb::LeaseInternalRequest::decode(body).map(PeerCall::TimeToLive).ok(),
    };
    let Some(call) = call else { return text_line(StatusCode::BAD_REQUEST, "error unmarshalling request") };
    let bytes = match handler.call(call).await {
        Ok(PeerResponse::KeepAlive(http_response)) => http_response.encode_to_vec(),
        Ok(PeerResponse::Renewed(ttls)) => renewals::write_ttls(&ttls),
        Ok(PeerResponse::TimeToLive(http_response)) => {
            let keys =
                http_response.lease_time_to_live_response.as_ref().map_or(0, |response| response.keys.len());
            workers::offload_if_large(keys * KEY_BYTES_TYPICAL, move || http_response.encode_to_vec()).await
        }
        Err(CallFailed::NotFound) => return text_line(StatusCode::NOT_FOUND, "lease not found"),
        Err(CallFailed::TimedOut) => {
            let reason = "waiting for node to catch up its applied index has timed out";
            return text_line(StatusCode::REQUEST_TIMEOUT, reason);
        }
        Ok(_) | Err(_) => {
            return text_line(StatusCode::INTERNAL_SERVER_ERROR, "not a primary lessor");
        }
    };
    let mut http_response = Response::new(Full::from(bytes));
    let protobuf = HeaderValue::from_static("application/protobuf");
    http_response.headers_mut().insert(header::CONTENT_TYPE, protobuf);
    http_response
}
