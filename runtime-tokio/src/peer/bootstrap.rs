//! Fetches the member list and versions from peers before this member has joined the cluster.
use super::{
    client::{Connection, ConnectionError, Dialer},
    gate::bootstrap_header,
    headers::{CLUSTER_ID, Identity},
    members,
    version::VersionJson,
};
use bytes::Bytes;
use detcd_core::{ClusterId, Member, MemberId};
use detcd_driver::{
    Versions,
    startup::{BootstrapRole, RemoteCluster},
};
use futures_util::future::join_all;
use http::{HeaderMap, Method, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use std::time::Duration;
use tokio::time::timeout;

/// Maximum size of a response in bytes.
const RESPONSE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Fetches the cluster ID and member list from a peer URL.
pub async fn member_list(url: &str, requester: BootstrapRole, dialer: &Dialer) -> Option<RemoteCluster> {
    let (headers, body) = get(url, "/members", requester, dialer).await?;
    let id = headers.get(CLUSTER_ID)?.to_str().ok()?;
    let cluster = ClusterId(u64::from_str_radix(id, 16).ok()?);
    let mut members = members::decode(&body)?;
    members.sort_by_key(|member| member.id);
    Some(RemoteCluster { cluster, members })
}

/// Fetches the members' versions concurrently, omitting members that do not respond.
pub async fn versions(
    members: &[Member],
    requester: BootstrapRole,
    dialer: &Dialer,
) -> Vec<(MemberId, Versions)> {
    let responses = members.iter().map(async |member| {
        for url in &member.peer_urls {
            if let Some((_, body)) = get(url, "/version", requester, dialer).await
                && let Ok(version_json) = serde_json::from_slice::<VersionJson>(&body)
            {
                return Some((member.id, version_json.into()));
            }
        }
        None
    });
    join_all(responses).await.into_iter().flatten().collect()
}

async fn get(url: &str, path: &str, requester: BootstrapRole, dialer: &Dialer) -> Option<(HeaderMap, Bytes)> {
    let request_timeout = Duration::from_nanos(requester.wait_max(1).as_nanos()).max(dialer.dial_timeout);
    let response = async {
        // This member has no member or cluster ID yet.
        let anonymous = Identity { member: MemberId(0), cluster: ClusterId(0), peer_urls: Vec::new() };
        let extra_header = (requester == BootstrapRole::Founder).then(bootstrap_header);
        let mut connection = Connection::open(url, dialer).await?;
        let http_response = connection
            .request(&anonymous, Method::GET, path, extra_header.as_slice(), Bytes::new(), request_timeout)
            .await?;
        let (status, headers) = (http_response.status(), http_response.headers().clone());
        let body = Limited::new(http_response.into_body(), RESPONSE_BYTES_MAX).collect();
        let body = timeout(request_timeout, body).await.map_err(|_| ConnectionError::Timeout)?;
        Ok::<_, ConnectionError>((status, headers, body.ok().map(|body| body.to_bytes())))
    };
    let reason = match response.await {
        Ok((StatusCode::OK, headers, Some(body))) => return Some((headers, body)),
        Ok((status, ..)) => status.to_string(),
        Err(error) => error.to_string(),
    };
    if requester == BootstrapRole::Joiner {
        tracing::warn!(address = format!("{url}{path}"), error = reason, "failed to get cluster response");
    }
    None
}
