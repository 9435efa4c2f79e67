//! Checks that precede every gRPC call: learner restrictions, the client's API version, the auth token.
use crate::Tokio;
use detcd_core::ClientError;
use detcd_driver::{Caller, Node};
use http::{HeaderMap, HeaderName, HeaderValue, header::AUTHORIZATION};
use std::sync::Arc;

const REQUIRE_LEADER_HEADER: HeaderName = HeaderName::from_static("hasleader");
const CLIENT_API_VERSION: HeaderName = HeaderName::from_static("client-api-version");
const TOKEN_HEADER: HeaderName = HeaderName::from_static("token");
const GATEWAY_MARKER_HEADER: HeaderName = HeaderName::from_static("grpcgateway-accept");

/// A learner serves only these calls.
const LEARNER_CALLS: [&str; 5] = [
    "/detcdpb.Load/Top",
    "/detcdpb.Load/Terminate",
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Maintenance/Snapshot",
];

/// Additional calls that a learner serves with the `LearnerReads` feature gate. Write transactions are still rejected.
const LEARNER_READ_CALLS: [&str; 9] = [
    "/etcdserverpb.KV/RangeStream",
    "/etcdserverpb.KV/Txn",
    "/etcdserverpb.Watch/Watch",
    "/etcdserverpb.Lease/LeaseTimeToLive",
    "/etcdserverpb.Lease/LeaseLeases",
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Auth/Authenticate",
    "/v3electionpb.Election/Leader",
    "/v3electionpb.Election/Observe",
];

/// Rejects calls that a learner cannot serve, and returns the client's API version. `path` is `/service/method`.
pub fn check<'a>(
    node: &Node<Tokio>,
    path: &str,
    headers: &'a HeaderMap,
) -> Result<Option<&'a str>, ClientError> {
    let is_served =
        || LEARNER_CALLS.contains(&path) || node.config().learner_reads && LEARNER_READ_CALLS.contains(&path);
    if node.is_learner() && !is_served() {
        return Err(ClientError::NotSupportedForLearner);
    }
    let Some(version) = headers.get(CLIENT_API_VERSION) else { return Ok(None) };
    std::str::from_utf8(version.as_bytes()).map(Some).map_err(|_| ClientError::InvalidClientAPIVersion)
}

/// Whether the client asks for an error when this member has no leader (`clientv3.WithRequireLeader`).
pub fn requires_leader(headers: &HeaderMap) -> bool {
    headers.get(REQUIRE_LEADER_HEADER).is_some_and(|value| value == "true")
}

/// A request extension: the common name in the client's verified certificate.
#[derive(Clone, Debug)]
pub struct CommonName(pub Arc<str>);

/// Maximum length of an auth token, longer than any issued token. Bounds memory, as a stream keeps its token while
/// open.
const TOKEN_BYTES_MAX: usize = 64 * 1024;

/// Extracts a call's credentials. A non-ASCII or oversized token counts as an unknown token. The common name is ignored
/// for calls via a JSON gateway, because the certificate is the gateway's, not the user's.
pub fn caller(headers: &HeaderMap, common_name: Option<&CommonName>) -> Caller {
    let token = headers.get(TOKEN_HEADER).or_else(|| headers.get(AUTHORIZATION));
    let text = |token: &HeaderValue| {
        let text = token.to_str().ok().filter(|text| text.len() <= TOKEN_BYTES_MAX);
        Caller::with_token(text.unwrap_or_default())
    };
    let caller = token.map_or_else(Caller::default, text);
    match common_name {
        Some(CommonName(name)) if !headers.contains_key(GATEWAY_MARKER_HEADER) => {
            caller.with_common_name(name)
        }
        _ => caller,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateways_certificate_names_no_user() {
        let name = CommonName("root".into());
        let format_caller = |header: Option<HeaderName>| {
            let header = header.map(|name| (name, HeaderValue::from_static("x")));
            format!("{:?}", caller(&header.into_iter().collect(), Some(&name)))
        };
        assert!(format_caller(None).contains("root"));
        assert!(!format_caller(Some(GATEWAY_MARKER_HEADER)).contains("root"));
    }

    #[test]
    fn oversized_tokens_are_not_retained() {
        for (length, retained_len) in [(TOKEN_BYTES_MAX, TOKEN_BYTES_MAX), (TOKEN_BYTES_MAX + 1, 0)] {
            let token = HeaderValue::from_str(&"z".repeat(length)).unwrap();
            let caller = caller(&HeaderMap::from_iter([(TOKEN_HEADER, token)]), None);
            assert_eq!(format!("{caller:?}").matches('z').count(), retained_len);
        }
    }
}
