//! The peer port's HTTP handlers: Raft streams, `POST /raft`, snapshots and non-Raft requests.
use super::{
    body::Reader,
    call::{NOT_LEARNER, NOT_READY, PARTIAL_PATH},
    download,
    hashes::{COMPACTED, FUTURE_REVISION, HashKvJson, HashKvRequest, REVISION_LOST},
    headers::{self, RAFT_TO, sender},
    links::Net,
    members,
    opening::Opening,
    placement::Placement,
    post::FROM_REMOVED,
    renewals, upload,
    version::VersionJson,
    wire::MessageStream,
};
use crate::{
    process::{clock, stop::Stopping, workers},
    protocol::{
        http1::{self, HeadTimeout},
        read_to_end::ReadToEnd,
        response::{self, Answer, json, text},
        target,
    },
    transport::socket,
};
use bytes::Bytes;
use detcd_core::{ClientError, Member, MemberId, checkpoint::Beginning};
use detcd_driver::{
    CallFailed, Node, PeerAnswer, PeerCall, Runtime,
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
pub trait PeerFront: Clone + Send + Sync + 'static {
    /// The member list, ascending by ID.
    fn members(&self) -> Vec<Member>;
    fn call(&self, call: PeerCall) -> impl Future<Output = Result<PeerAnswer, CallFailed>> + Send;
}

pub(super) async fn serve_connection(
    stream: socket::Stream,
    opening: Opening<impl PeerFront>,
    placement: Arc<Placement>,
    mut stopping: Stopping,
) {
    let cut = Arc::new(Notify::new());
    let seat = stream.seat();
    let service = service_fn(|request| {
        let (opening, cut, placement) = (opening.clone(), cut.clone(), placement.clone());
        let (mut request, seat) = (ReadToEnd::of(request), seat.clone());
        async move {
            let is_subtree = |path: &str| matches!(path, "/raft/stream" | "/members/promote");
            if let Some(response) = target::resolve(&mut request, is_subtree) {
                return Ok(response.map(Either::Left));
            }
            placement.move_for(request.uri().path()).await;
            Ok::<_, Infallible>(match opening.wait(request.headers()).await {
                Some((net, front)) => {
                    let is_link = super::accept::is_link(request.uri().path());
                    let is_ours = || net.identity().mismatch(request.headers()).is_none();
                    let _request = seat.begin_request(is_link && is_ours());
                    let response = answer(net, front, cut, request).await;
                    if matches!(response.body(), Either::Right(_)) {
                        seat.release();
                    }
                    response
                }
                None => text(StatusCode::SERVICE_UNAVAILABLE, "the member starts").map(Either::Left),
            })
        }
    });
    let connection = http1::connection(stream, HeadTimeout::PEERS, service);
    tokio::select! {
        // Connection errors are ignored here: the transport reports a disconnected peer.
        _ = connection => {}
        () = cut.notified() => {}
        () = stopping.cut() => {}
    }
}

impl<R: Runtime> PeerFront for Node<R> {
    fn members(&self) -> Vec<Member> {
        self.latest().view.members.to_vec()
    }

    async fn call(&self, call: PeerCall) -> Result<PeerAnswer, CallFailed> {
        self.peer(call).await
    }
}

type PeerBody = Either<Full<Bytes>, MessageStream>;

async fn answer(
    net: Net,
    front: impl PeerFront,
    cut: Arc<Notify>,
    request: Request<ReadToEnd>,
) -> Response<PeerBody> {
    let path = request.uri().path().to_string();
    let answer = match path.as_str() {
        "/raft" => post_message(&net, request).await,
        upload::PATH => download::receive(&net, Beginning::default(), request).await,
        "/raft/probing" => {
            let now = clock::rfc3339(clock::wall_nanos(), 9);
            json(format!("{{\"OK\":true,\"Now\":\"{now}\"}}\n"))
        }
        "/members" => not_get(&request).unwrap_or_else(|| json(members::write(front.members()))),
        "/version" => version(&front, &request).await,
        "/leases" | "/leases/internal" | renewals::PATH => lease(&net, &front, request).await,
        "/members/hashkv" => hash_kv(&net, &front, request).await,
        "/downgrade/enabled" => downgrade_enabled(&front, &request).await,
        _ => match (path.strip_prefix("/raft/stream/"), path.strip_prefix("/members/promote/")) {
            (_, Some(id)) => promote(&front, id, &request).await,
            (Some(rest), None) => match accept_stream(&net, rest, &request, cut) {
                Ok(stream) => {
                    let mut response = Response::new(Either::Right(stream));
                    net.identity().answer_headers(response.headers_mut());
                    return response;
                }
                Err(error) => *error,
            },
            (None, None) => match path.rsplit_once('/') {
                Some((upload::PATH_FROM, skipped)) => match download::parse_skipped(skipped) {
                    Some(skipped) => download::receive(&net, skipped, request).await,
                    None => response::not_found(),
                },
                Some((PARTIAL_PATH, position)) => partial_snapshot(&net, &front, position, &request).await,
                _ => response::not_found(),
            },
        },
    };
    let mut answer = answer.map(Either::Left);
    net.identity().answer_headers(answer.headers_mut());
    answer
}

/// Returns an error response unless the method is GET.
fn not_get(request: &Request<ReadToEnd>) -> Option<Answer> {
    (request.method() != Method::GET).then(|| response::method_not_allowed("GET"))
}

fn accept_stream(
    net: &Net,
    rest: &str,
    request: &Request<ReadToEnd>,
    cut: Arc<Notify>,
) -> Result<MessageStream, Box<Answer>> {
    if let Some(error) = not_get(request) {
        return Err(Box::new(error));
    }
    let reject = |status, why| Err(Box::new(text(status, why)));
    if let Some(why) = net.identity().mismatch(request.headers()) {
        return reject(StatusCode::PRECONDITION_FAILED, why);
    }
    let not_found = |why| reject(StatusCode::NOT_FOUND, why);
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
    match MessageStream::accept(net, &sender, MemberId(receiver.unwrap_or_default()), kind, cut) {
        Ok(stream) => Ok(stream),
        Err(Refusal::Removed) => Err(Box::new(response::empty(StatusCode::GONE))),
        Err(Refusal::UnknownSender | Refusal::Malformed) => not_found("error sender not found"),
        Err(Refusal::WrongReceiver) => reject(StatusCode::PRECONDITION_FAILED, "to field mismatch"),
    }
}

async fn post_message(net: &Net, request: Request<ReadToEnd>) -> Answer {
    if request.method() != Method::POST {
        return response::method_not_allowed("POST");
    }
    if let Some(why) = net.identity().mismatch(request.headers()) {
        return text(StatusCode::PRECONDITION_FAILED, why);
    }
    let sender = sender(request.headers());
    let limit = usize::try_from(MESSAGE_BYTES_MAX).unwrap_or(usize::MAX);
    let Some(body) = Reader::new(request.into_body(), net.read_timeout()).whole(limit).await else {
        return text(StatusCode::BAD_REQUEST, "error reading raft message");
    };
    net.room().await;
    let forbidden = |why| {
        let mut error = json(format!("{{\"message\":\"{why}\"}}"));
        *error.status_mut() = StatusCode::FORBIDDEN;
        error
    };
    let accepted = net.transport().accept_post(sender.as_ref(), body);
    match accepted {
        Ok(()) => response::empty(StatusCode::NO_CONTENT),
        Err(Refusal::Removed) => forbidden(FROM_REMOVED),
        Err(Refusal::WrongReceiver | Refusal::UnknownSender) => {
            forbidden("cannot process message to mismatch member")
        }
        Err(Refusal::Malformed) => text(StatusCode::BAD_REQUEST, "error unmarshalling raft message"),
    }
}

async fn promote(front: &impl PeerFront, id: &str, request: &Request<ReadToEnd>) -> Answer {
    if request.method() != Method::POST {
        return response::method_not_allowed("POST");
    }
    let Ok(number) = id.parse() else {
        return text(StatusCode::NOT_FOUND, &format!("member {id} not found in cluster"));
    };
    let token = request.headers().get(header::AUTHORIZATION).and_then(|token| token.to_str().ok());
    let call = PeerCall::Promote { id: MemberId(number), token: token.map(str::to_string) };
    match front.call(call).await {
        Ok(PeerAnswer::Promoted(list)) => json(members::write(list)),
        Err(CallFailed::NotFound) => text(StatusCode::NOT_FOUND, "membership: ID not found"),
        Err(CallFailed::NotLearner) => text(StatusCode::PRECONDITION_FAILED, NOT_LEARNER),
        Err(CallFailed::NotReady) => text(StatusCode::PRECONDITION_FAILED, NOT_READY),
        Err(CallFailed::TimedOut) => text(StatusCode::REQUEST_TIMEOUT, ClientError::Timeout.text()),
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

async fn version(front: &impl PeerFront, request: &Request<ReadToEnd>) -> Answer {
    if let Some(error) = not_get(request) {
        return error;
    }
    match front.call(PeerCall::Version).await {
        Ok(PeerAnswer::Version(versions)) => json(response::to_json(&VersionJson::from(versions))),
        _ => text(StatusCode::INTERNAL_SERVER_ERROR, "version is unknown"),
    }
}

/// Serves `/members/hashkv`. As in etcd, the request is a GET with a body.
async fn hash_kv(net: &Net, front: &impl PeerFront, request: Request<ReadToEnd>) -> Answer {
    if let Some(error) = not_get(&request) {
        return error;
    }
    // On this path etcd sends only the cluster ID header, so versions are not checked.
    let cluster = request.headers().get(headers::CLUSTER_ID);
    if cluster.is_some_and(|id| *id != headers::hex(net.identity().cluster.0)) {
        return text(StatusCode::PRECONDITION_FAILED, "cluster ID mismatch");
    }
    let Some(body) = Reader::new(request.into_body(), net.read_timeout()).whole(REQUEST_BYTES_MAX).await
    else {
        return text(StatusCode::BAD_REQUEST, "error reading body");
    };
    let Ok(HashKvRequest { revision }) = serde_json::from_slice(&body) else {
        return text(StatusCode::BAD_REQUEST, "error unmarshalling request");
    };
    match front.call(PeerCall::HashKv { revision }).await {
        Ok(PeerAnswer::HashKv(hash)) => json(response::to_json(&HashKvJson::from(hash))),
        Err(CallFailed::Compacted) => text(StatusCode::BAD_REQUEST, COMPACTED),
        Err(CallFailed::FutureRevision) => text(StatusCode::BAD_REQUEST, FUTURE_REVISION),
        Err(CallFailed::RevisionLost) => {
            text(StatusCode::BAD_REQUEST, &format!("{FUTURE_REVISION}, {REVISION_LOST}"))
        }
        _ => text(StatusCode::INTERNAL_SERVER_ERROR, "the hash is unknown"),
    }
}

/// Serves the checksums of a partly received snapshot, so that the sender can resume the transfer.
async fn partial_snapshot(
    net: &Net,
    front: &impl PeerFront,
    position: &str,
    request: &Request<ReadToEnd>,
) -> Answer {
    if let Some(error) = not_get(request) {
        return error;
    }
    if let Some(why) = net.identity().mismatch(request.headers()) {
        return text(StatusCode::PRECONDITION_FAILED, why);
    }
    let position =
        position.split_once('-').and_then(|(term, index)| term.parse().ok().zip(index.parse().ok()));
    let Some((term, index)) = position else { return response::not_found() };
    match front.call(PeerCall::Draft { term, index }).await {
        Ok(PeerAnswer::Draft(sums)) => Response::new(Full::from(sums.encode())),
        _ => response::not_found(),
    }
}

async fn downgrade_enabled(front: &impl PeerFront, request: &Request<ReadToEnd>) -> Answer {
    if let Some(error) = not_get(request) {
        return error;
    }
    match front.call(PeerCall::DowngradeEnabled).await {
        Ok(PeerAnswer::DowngradeEnabled(enabled)) => {
            let mut answer = Response::new(Full::from(enabled.to_string()));
            answer.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
            answer
        }
        _ => text(StatusCode::INTERNAL_SERVER_ERROR, "the downgrade status is unknown"),
    }
}

async fn lease(net: &Net, front: &impl PeerFront, request: Request<ReadToEnd>) -> Answer {
    if request.method() != Method::POST {
        return response::method_not_allowed("POST");
    }
    let (head, body) = request.into_parts();
    let bytes_max = if head.uri.path() == renewals::PATH { renewals::BYTES_MAX } else { REQUEST_BYTES_MAX };
    let Some(body) = Reader::new(body, net.read_timeout()).whole(bytes_max).await else {
        return text(StatusCode::BAD_REQUEST, "error reading body");
    };
    let call = match head.uri.path() {
        "/leases" => pb::LeaseKeepAliveRequest::decode(body).map(PeerCall::KeepAlive).ok(),
        renewals::PATH => renewals::read_leases(&body).map(PeerCall::Renew),
        _ => leasepb::LeaseInternalRequest::decode(body).map(PeerCall::TimeToLive).ok(),
    };
    let Some(call) = call else { return text(StatusCode::BAD_REQUEST, "error unmarshalling request") };
    let bytes = match front.call(call).await {
        Ok(PeerAnswer::KeepAlive(answer)) => answer.encode_to_vec(),
        Ok(PeerAnswer::Renewed(ttls)) => renewals::write_ttls(&ttls),
        Ok(PeerAnswer::TimeToLive(answer)) => {
            let keys = answer.lease_time_to_live_response.as_ref().map_or(0, |response| response.keys.len());
            workers::work_on(keys * KEY_BYTES_TYPICAL, move || answer.encode_to_vec()).await
        }
        Err(CallFailed::NotFound) => return text(StatusCode::NOT_FOUND, "lease not found"),
        Err(CallFailed::TimedOut) => {
            let why = "waiting for node to catch up its applied index has timed out";
            return text(StatusCode::REQUEST_TIMEOUT, why);
        }
        Ok(_) | Err(_) => {
            return text(StatusCode::INTERNAL_SERVER_ERROR, "not a primary lessor");
        }
    };
    let mut answer = Response::new(Full::from(bytes));
    let protobuf = HeaderValue::from_static("application/protobuf");
    answer.headers_mut().insert(header::CONTENT_TYPE, protobuf);
    answer
}
