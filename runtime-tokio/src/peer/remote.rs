//! Fetches the member list and versions from peers before this member has joined the cluster.
use super::{
    client::{Connection, ConnectionError, Dialer},
    headers::{CLUSTER_ID, Identity},
    members,
    opening::founder_header,
    version::VersionJson,
};
use bytes::Bytes;
use detcd_core::{ClusterId, Member, MemberId};
use detcd_driver::{
    Versions,
    startup::{Asker, Remote},
};
use futures_util::future::join_all;
use http::{HeaderMap, Method, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use std::time::Duration;
use tokio::time::timeout;

/// Maximum size of a response in bytes.
const ANSWER_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Fetches the cluster ID and member list from a peer URL.
pub async fn member_list(url: &str, asker: Asker, dialer: &Dialer) -> Option<Remote> {
    let (headers, body) = get(url, "/members", asker, dialer).await?;
    let id = headers.get(CLUSTER_ID)?.to_str().ok()?;
    let cluster = ClusterId(u64::from_str_radix(id, 16).ok()?);
    let mut members = members::read(&body)?;
    members.sort_by_key(|member| member.id);
    Some(Remote { cluster, members })
}

/// Fetches the members' versions concurrently, omitting members that do not respond.
pub async fn versions(members: &[Member], asker: Asker, dialer: &Dialer) -> Vec<(MemberId, Versions)> {
    let answers = members.iter().map(async |member| {
        for url in &member.peer_urls {
            if let Some((_, body)) = get(url, "/version", asker, dialer).await
                && let Ok(found) = serde_json::from_slice::<VersionJson>(&body)
            {
                return Some((member.id, found.into()));
            }
        }
        None
    });
    join_all(answers).await.into_iter().flatten().collect()
}

async fn get(url: &str, path: &str, asker: Asker, dialer: &Dialer) -> Option<(HeaderMap, Bytes)> {
    let wait_max = Duration::from_nanos(asker.wait_max(1).as_nanos()).max(dialer.wait_max);
    let response = async {
        // This member has no member or cluster ID yet.
        let none = Identity { member: MemberId(0), cluster: ClusterId(0), peer_urls: Vec::new() };
        let mark = (asker == Asker::Founder).then(founder_header);
        let mut connection = Connection::open(url, dialer).await?;
        let answer =
            connection.request(&none, Method::GET, path, mark.as_slice(), Bytes::new(), wait_max).await?;
        let (status, headers) = (answer.status(), answer.headers().clone());
        let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect();
        let body = timeout(wait_max, body).await.map_err(|_| ConnectionError::Timeout)?;
        Ok::<_, ConnectionError>((status, headers, body.ok().map(|body| body.to_bytes())))
    };
    let reason = match response.await {
        Ok((StatusCode::OK, headers, Some(body))) => return Some((headers, body)),
        Ok((status, ..)) => status.to_string(),
        Err(error) => error.to_string(),
    };
    if asker == Asker::Joiner {
        tracing::warn!(address = format!("{url}{path}"), error = reason, "failed to get cluster response");
    }
    None
}
