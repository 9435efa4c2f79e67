//! `/v2/members` and `/v2/machines`.
use super::{Session, error::is_unauthorized};
use crate::protocol::{
    read_to_end::ReadToEnd,
    response::{self, Answer},
};
use detcd_core::{ClientError, Member, MemberId, urls};
use detcd_proto::etcdserverpb::{
    MemberAddRequest, MemberListRequest, MemberRemoveRequest, MemberUpdateRequest,
};
use http::{HeaderValue, Method, StatusCode, header, request::Parts};
use http_body_util::{BodyExt as _, Limited};
use serde::{Deserialize, Serialize};

const BODY_BYTES_MAX: usize = 1 << 20;

#[derive(Serialize)]
struct MembersJson<'a> {
    members: Vec<MemberJson<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MemberJson<'a> {
    id: String,
    name: &'a str,
    #[serde(rename = "peerURLs")]
    peer_urls: &'a [String],
    #[serde(rename = "clientURLs")]
    client_urls: &'a [String],
}

impl MemberJson<'_> {
    fn new(member: &Member) -> MemberJson<'_> {
        let Member { id, name, peer_urls, client_urls, .. } = member;
        MemberJson { id: id.to_string(), name, peer_urls, client_urls }
    }
}

/// The JSON body of a request that adds or updates a member.
#[derive(Deserialize)]
struct Urls {
    #[serde(rename = "peerURLs", default)]
    peer_urls: Vec<String>,
}

#[derive(Serialize)]
struct RefusedJson<'a> {
    message: &'a str,
}

pub fn refused(status: StatusCode, message: &str) -> Answer {
    let mut answer = response::json(response::to_json(&RefusedJson { message }));
    *answer.status_mut() = status;
    answer
}

/// The client URLs of all members.
pub async fn machines(session: &Session) -> Answer {
    if let Err(error) = session.member_list(MemberListRequest { linearizable: false }).await {
        return failed(error, "");
    }
    let update = session.latest();
    let urls = update.view.members.iter().flat_map(|member| member.client_urls.iter().cloned());
    let mut urls: Vec<String> = urls.collect();
    urls.sort();
    let mut answer = response::plain(StatusCode::OK, urls.join(", "));
    answer.headers_mut().remove(header::X_CONTENT_TYPE_OPTIONS);
    answer
}

/// Serves `/v2/members`. `name`: the rest of the path, without a slash.
pub async fn answer(session: &Session, name: &str, head: &Parts, body: ReadToEnd) -> Answer {
    if head.method == Method::GET {
        return list(session, name).await;
    }
    if head.method == Method::POST {
        return match urls(head, body).await {
            Ok(urls) => add(session, urls).await,
            Err(answer) => answer,
        };
    }
    if name.is_empty() {
        let mut answer = response::text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
        answer.headers_mut().remove(header::ALLOW);
        return answer;
    }
    let Ok(id) = u64::from_str_radix(name, 16) else {
        return refused(StatusCode::NOT_FOUND, &format!("No such member: {name}"));
    };
    let changed = if head.method == Method::DELETE {
        session.member_remove(MemberRemoveRequest { id }).await.map(|_| ())
    } else {
        match urls(head, body).await {
            Ok(peer_urls) => session.member_update(MemberUpdateRequest { id, peer_urls }).await.map(|_| ()),
            Err(answer) => return answer,
        }
    };
    let id = MemberId(id);
    match changed {
        Ok(()) => response::empty(StatusCode::NO_CONTENT),
        Err(ClientError::MemberNotFound) if session.latest().view.removed.contains(&id) => {
            refused(StatusCode::GONE, &format!("Member permanently removed: {id}"))
        }
        Err(error) => failed(error, &id.to_string()),
    }
}

async fn list(session: &Session, name: &str) -> Answer {
    if let Err(error) = session.member_list(MemberListRequest { linearizable: false }).await {
        return failed(error, "");
    }
    let update = session.latest();
    let members = &update.view.members;
    match name {
        "" => {
            let members = members.iter().map(MemberJson::new).collect();
            response::json(response::to_json(&MembersJson { members }) + "\n")
        }
        "leader" => {
            let leader = update.raft_status.leader;
            match members.iter().find(|member| Some(member.id) == leader) {
                Some(member) => response::json(response::to_json(&MemberJson::new(member)) + "\n"),
                None => refused(StatusCode::SERVICE_UNAVAILABLE, "During election"),
            }
        }
        _ => refused(StatusCode::NOT_FOUND, "Not found"),
    }
}

async fn add(session: &Session, peer_urls: Vec<String>) -> Answer {
    let added = session.member_add(MemberAddRequest { peer_urls, is_learner: false }).await;
    match added.map(|added| added.member.unwrap_or_default()) {
        Ok(member) => {
            let json = MemberJson {
                id: MemberId(member.id).to_string(),
                name: &member.name,
                peer_urls: &member.peer_urls,
                client_urls: &member.client_urls,
            };
            let mut answer = response::json(response::to_json(&json) + "\n");
            *answer.status_mut() = StatusCode::CREATED;
            answer
        }
        Err(error) => failed(error, ""),
    }
}

/// Parses and validates the peer URLs in the request body, with etcd's error messages.
async fn urls(head: &Parts, body: ReadToEnd) -> Result<Vec<String>, Answer> {
    let kind = head.headers.get(header::CONTENT_TYPE).map_or(&b""[..], HeaderValue::as_bytes);
    let kind = String::from_utf8_lossy(kind);
    let kind = kind.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    if kind != "application/json" {
        let why = format!("Bad Content-Type {kind}, accept application/json");
        return Err(refused(StatusCode::UNSUPPORTED_MEDIA_TYPE, &why));
    }
    let invalid = |why: String| refused(StatusCode::BAD_REQUEST, &why);
    let body =
        Limited::new(body, BODY_BYTES_MAX).collect().await.map_err(|error| invalid(error.to_string()))?;
    let Urls { mut peer_urls } =
        serde_json::from_slice(&body.to_bytes()).map_err(|error| invalid(error.to_string()))?;
    if peer_urls.is_empty() {
        return Err(invalid("no valid URLs given".to_string()));
    }
    for url in &mut peer_urls {
        *url = urls::normal(url.trim());
        urls::check(url).map_err(|why| invalid(format!("{why}: {url}")))?;
    }
    peer_urls.sort();
    Ok(peer_urls)
}

pub fn failed(error: ClientError, id: &str) -> Answer {
    match error {
        error if is_unauthorized(&error) => refused(StatusCode::UNAUTHORIZED, "Insufficient credentials"),
        ClientError::PeerURLExist => refused(StatusCode::CONFLICT, "membership: peerURL exists"),
        ClientError::MemberExist => refused(StatusCode::CONFLICT, "membership: ID exists"),
        ClientError::MemberNotFound => refused(StatusCode::NOT_FOUND, &format!("No such member: {id}")),
        _ => refused(StatusCode::INTERNAL_SERVER_ERROR, "Internal Server Error"),
    }
}
