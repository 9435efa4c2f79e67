//! The client side of non-Raft peer requests, such as lease renewals, promotions and HashKV.
use super::{
    client::{Connection, ConnectionError},
    hashes::{COMPACTED, FUTURE_REVISION, HashKvJson, HashKvRequest, REVISION_LOST_SUFFIX},
    links::Net,
    members, renewals,
    version::VersionJson,
};
use crate::{process::workers, protocol::response};
use bytes::Bytes;
use detcd_core::{ClientError, MemberId, checkpoint::Checksums};
use detcd_driver::{CallFailed, PeerCall, PeerResponse};
use detcd_proto::{Message as _, etcdserverpb as pb, leasepb};
use http::{HeaderName, HeaderValue, Method, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use std::time::Duration;

/// The timeout of a learner promotion, equal to etcd's client request timeout.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(7);
/// Timeout of HashKV, which reads the whole keyspace.
const HASH_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum size of a response in bytes.
const RESPONSE_BYTES_MAX: usize = 16 * 1024 * 1024;

pub const PROTOBUF_HEADERS: [(HeaderName, HeaderValue); 1] =
    [(header::CONTENT_TYPE, HeaderValue::from_static("application/protobuf"))];

/// The path for the checksums of a partly received snapshot; `/<term>-<index>` follows.
pub const PARTIAL_SNAPSHOT_PATH: &str = "/raft/snapshot/draft";

/// etcd's error messages for a rejected learner promotion.
pub const NOT_LEARNER: &str = "membership: can only promote a learner member";
pub const LEARNER_NOT_READY: &str = ClientError::LearnerNotReady.text();

/// Sends one request to a peer. Lease calls are frequent and safe to retry, so they use pooled connections.
pub async fn call(net: &Net, peer: MemberId, call: PeerCall) -> Result<PeerResponse, CallFailed> {
    let url = net.url(peer).ok_or(CallFailed::Unreachable)?;
    let to_unreachable = |_: ConnectionError| CallFailed::Unreachable;
    // The peer responds to a promotion only after applying it. The caller enforces a separate timeout.
    let response_timeout = match call {
        PeerCall::Promote { .. } => PROMOTION_TIMEOUT,
        PeerCall::HashKv { .. } => HASH_TIMEOUT,
        _ => net.read_timeout(),
    };
    let is_lease = matches!(call, PeerCall::KeepAlive(_) | PeerCall::Renew(_) | PeerCall::TimeToLive(_));
    let opened = match is_lease {
        true => Connection::reuse(&url, net.dialer()).await,
        false => Connection::open(&url, net.dialer()).await,
    };
    let mut connection = opened.map_err(|_| {
        net.transport().avoid_url(peer, &url);
        CallFailed::Unreachable
    })?;
    let (promotion, partial);
    let (method, path, body) = match &call {
        PeerCall::KeepAlive(request) => (Method::POST, "/leases", request.encode_to_vec()),
        PeerCall::Renew(leases) => (Method::POST, renewals::PATH, renewals::write_leases(leases)),
        PeerCall::TimeToLive(request) => (Method::POST, "/leases/internal", request.encode_to_vec()),
        PeerCall::Version => (Method::GET, "/version", Vec::new()),
        PeerCall::HashKv { revision } => {
            let request = response::to_json(&HashKvRequest { revision: *revision });
            (Method::GET, "/members/hashkv", request.into_bytes())
        }
        PeerCall::Members => (Method::GET, "/members", Vec::new()),
        PeerCall::DowngradeEnabled => (Method::GET, "/downgrade/enabled", Vec::new()),
        PeerCall::Draft { term, index } => {
            partial = format!("{PARTIAL_SNAPSHOT_PATH}/{term}-{index}");
            (Method::GET, partial.as_str(), Vec::new())
        }
        PeerCall::Promote { id, .. } => {
            promotion = format!("/members/promote/{}", id.0);
            (Method::POST, promotion.as_str(), Vec::new())
        }
    };
    let token = match &call {
        PeerCall::Promote { token, .. } => {
            token.as_ref().and_then(|token| HeaderValue::try_from(token.as_str()).ok())
        }
        _ => None,
    };
    let token = token.map(|token| [(header::AUTHORIZATION, token)]);
    let extra_headers: &[_] = match &call {
        PeerCall::KeepAlive(_) | PeerCall::TimeToLive(_) => &PROTOBUF_HEADERS,
        PeerCall::Renew(_)
        | PeerCall::Version
        | PeerCall::HashKv { .. }
        | PeerCall::Members
        | PeerCall::DowngradeEnabled
        | PeerCall::Draft { .. } => &[],
        PeerCall::Promote { .. } => token.as_ref().map_or(&[], |token| &token[..]),
    };
    let response = connection
        .request(net.identity(), method, path, extra_headers, Bytes::from(body), response_timeout)
        .await
        .map_err(to_unreachable)?;
    let status = response.status();
    // A TimeToLive response can list any number of keys.
    let bytes_max =
        if matches!(call, PeerCall::TimeToLive(_)) { i32::MAX as usize } else { RESPONSE_BYTES_MAX };
    let body = Limited::new(response.into_body(), bytes_max).collect();
    let body = tokio::time::timeout(net.read_timeout(), body).await.ok().and_then(Result::ok);
    if is_lease && body.is_some() {
        connection.return_to_pool();
    }
    match status {
        StatusCode::OK | StatusCode::PRECONDITION_FAILED | StatusCode::BAD_REQUEST => {}
        StatusCode::NOT_FOUND => return Err(CallFailed::NotFound),
        StatusCode::REQUEST_TIMEOUT => return Err(CallFailed::TimedOut),
        _ => return Err(CallFailed::Refused),
    }
    let body = body.ok_or(CallFailed::Unreachable)?.to_bytes();
    if status != StatusCode::OK {
        let text = String::from_utf8_lossy(&body);
        return Err(match &call {
            PeerCall::Promote { .. } if text.contains(LEARNER_NOT_READY) => CallFailed::NotReady,
            PeerCall::Promote { .. } if text.contains(NOT_LEARNER) => CallFailed::NotLearner,
            PeerCall::HashKv { .. } if text.contains(COMPACTED) => CallFailed::Compacted,
            PeerCall::HashKv { .. } if text.contains(REVISION_LOST_SUFFIX) => CallFailed::RevisionLost,
            PeerCall::HashKv { .. } if text.contains(FUTURE_REVISION) => CallFailed::FutureRevision,
            _ => CallFailed::Refused,
        });
    }
    match call {
        PeerCall::Promote { .. } => members::decode(&body).map(PeerResponse::Promoted),
        PeerCall::KeepAlive(_) => pb::LeaseKeepAliveResponse::decode(body).map(PeerResponse::KeepAlive).ok(),
        PeerCall::Renew(_) => renewals::read_ttls(&body).map(PeerResponse::Renewed),
        PeerCall::TimeToLive(_) => {
            let decoded =
                workers::offload_if_large(body.len(), move || leasepb::LeaseInternalResponse::decode(body));
            decoded.await.map(PeerResponse::TimeToLive).ok()
        }
        PeerCall::Draft { .. } => Checksums::decode(&body).map(PeerResponse::Draft),
        PeerCall::HashKv { .. } => {
            serde_json::from_slice::<HashKvJson>(&body).ok().map(|hash| PeerResponse::HashKv(hash.into()))
        }
        PeerCall::Members => members::decode(&body).map(PeerResponse::Members),
        PeerCall::DowngradeEnabled => std::str::from_utf8(&body)
            .ok()
            .and_then(|text| text.trim().parse().ok())
            .map(PeerResponse::DowngradeEnabled),
        PeerCall::Version => serde_json::from_slice::<VersionJson>(&body)
            .ok()
            .map(|versions| PeerResponse::Version(versions.into())),
    }
    .ok_or(CallFailed::Refused)
}
