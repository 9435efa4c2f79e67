//! Requests of a member that has not joined the cluster yet.
use super::{
    client::{Connection, ConnectionError, Dialer},
    headers::{CLUSTER_ID, Identity},
    members,
    opening::founder_header,
    version::VersionJson,
};
use bytes::Bytes;
use detcd_core::{ClusterId, Member, MemberId};
use detcd_driver::Versions;
use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use http::{HeaderMap, Method, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use std::time::Duration;
use tokio::time::timeout;

/// Maximum size of a response in bytes.
const ANSWER_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A cluster as described by one of its members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remote {
    pub cluster: ClusterId,
    /// The members, ascending by ID; never empty.
    pub members: Vec<Member>,
}

/// The role of the member that asks. It decides how long to wait for peers that are still starting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asker {
    /// A member of a new cluster. Usually there is no answer, because the others are starting, too.
    Founder,
    /// A member that joins a cluster. It needs an answer.
    Joiner,
}

impl Asker {
    /// The timeout for asking `peers` peers. It grows as in etcd, which asks them one after the other.
    fn wait_max(self, peers: usize) -> Duration {
        let each = match self {
            Asker::Founder => Duration::from_secs(1),
            Asker::Joiner => Duration::from_secs(10),
        };
        each * u32::try_from(peers).unwrap_or(u32::MAX)
    }
}

/// Asks all URLs for the member list, and returns the first. Errors have etcd's texts.
pub async fn cluster_at(urls: &[String], asker: Asker, dialer: &Dialer) -> Result<Remote, String> {
    let mut is_empty = false;
    let first = async {
        let mut lists: FuturesUnordered<_> = urls.iter().map(|url| member_list(url, asker, dialer)).collect();
        while let Some(list) = lists.next().await {
            match list {
                Some(remote) if !remote.members.is_empty() => return Some(remote),
                list => is_empty |= list.is_some(),
            }
        }
        None
    };
    match timeout(asker.wait_max(urls.len()), first).await {
        Ok(Some(remote)) => Ok(remote),
        _ if is_empty => Err("failed to get raft cluster member(s) from the given URLs".to_string()),
        _ => Err("could not retrieve cluster information from the given URLs".to_string()),
    }
}

async fn member_list(url: &str, asker: Asker, dialer: &Dialer) -> Option<Remote> {
    let (headers, body) = get(url, "/members", asker, dialer).await?;
    let id = headers.get(CLUSTER_ID)?.to_str().ok()?;
    let cluster = ClusterId(u64::from_str_radix(id, 16).ok()?);
    let mut members = members::read(&body)?;
    members.sort_by_key(|member| member.id);
    Some(Remote { cluster, members })
}

/// The versions reported by each member that answers.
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
    let wait_max = asker.wait_max(1).max(dialer.wait_max);
    let response = async {
        // A member that has not joined has no identity.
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
