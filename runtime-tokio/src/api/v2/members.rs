//! `/v2/members` and `/v2/machines`.
use super::{Session, error::is_unauthorized};
use crate::protocol::{
    drain::DrainOnDrop,
    response::{self, HttpResponse},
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
#[serde(expecting = "struct Urls")]
struct PeerUrlsJson {
    #[serde(rename = "peerURLs", default)]
    peer_urls: Vec<String>,
}

#[derive(Serialize)]
struct ErrorJson<'a> {
    message: &'a str,
}

pub fn error_response(status: StatusCode, message: &str) -> HttpResponse {
    let mut response = response::json(response::to_json(&ErrorJson { message }));
    *response.status_mut() = status;
    response
}

/// The client URLs of all members.
pub async fn list_client_urls(session: &Session) -> HttpResponse {
    if let Err(error) = session.member_list(MemberListRequest { linearizable: false }).await {
        return client_error_response(error, "");
    }
    let update = session.latest();
    let urls = update.view.members.iter().flat_map(|member| member.client_urls.iter().cloned());
    let mut urls: Vec<String> = urls.collect();
    urls.sort();
    let mut response = response::plain_text(StatusCode::OK, urls.join(", "));
    response.headers_mut().remove(header::X_CONTENT_TYPE_OPTIONS);
    response
}

/// Serves `/v2/members`. `name`: the rest of the path, without a slash.
pub async fn respond(session: &Session, name: &str, parts: &Parts, body: DrainOnDrop) -> HttpResponse {
    if parts.method == Method::GET {
        return list_members(session, name).await;
    }
    if parts.method == Method::POST {
        return match urls(parts, body).await {
            Ok(urls) => add_member(session, urls).await,
            Err(response) => response,
        };
    }
    if name.is_empty() {
        let mut response = response::text_line(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
        response.headers_mut().remove(header::ALLOW);
        return response;
    }
    let Ok(id) = u64::from_str_radix(name, 16) else {
        return error_response(StatusCode::NOT_FOUND, &format!("No such member: {name}"));
    };
    let result = if parts.method == Method::DELETE {
        session.member_remove(MemberRemoveRequest { id }).await.map(|_| ())
    } else {
        match urls(parts, body).await {
            Ok(peer_urls) => session.member_update(MemberUpdateRequest { id, peer_urls }).await.map(|_| ()),
            Err(response) => return response,
        }
    };
    let id = MemberId(id);
    match result {
        Ok(()) => response::empty(StatusCode::NO_CONTENT),
        Err(ClientError::MemberNotFound) if session.latest().view.removed.contains(&id) => {
            error_response(StatusCode::GONE, &format!("Member permanently removed: {id}"))
        }
        Err(error) => client_error_response(error, &id.to_string()),
    }
}

async fn list_members(session: &Session, name: &str) -> HttpResponse {
    if let Err(error) = session.member_list(MemberListRequest { linearizable: false }).await {
        return client_error_response(error, "");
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
                None => error_response(StatusCode::SERVICE_UNAVAILABLE, "During election"),
            }
        }
        _ => error_response(StatusCode::NOT_FOUND, "Not found"),
    }
}

async fn add_member(session: &Session, peer_urls: Vec<String>) -> HttpResponse {
    let added = session.member_add(MemberAddRequest { peer_urls, is_learner: false }).await;
    match added.map(|added| added.member.unwrap_or_default()) {
        Ok(member) => {
            let json = MemberJson {
                id: MemberId(member.id).to_string(),
                name: &member.name,
                peer_urls: &member.peer_urls,
                client_urls: &member.client_urls,
            };
            let mut response = response::json(response::to_json(&json) + "\n");
            *response.status_mut() = StatusCode::CREATED;
            response
        }
        Err(error) => client_error_response(error, ""),
    }
}

/// Parses and validates the peer URLs in the request body, with etcd's error messages.
async fn urls(parts: &Parts, body: DrainOnDrop) -> Result<Vec<String>, HttpResponse> {
    let content_type = parts.headers.get(header::CONTENT_TYPE).map_or(&b""[..], HeaderValue::as_bytes);
    let content_type = String::from_utf8_lossy(content_type);
    let content_type = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    if content_type != "application/json" {
        let reason = format!("Bad Content-Type {content_type}, accept application/json");
        return Err(error_response(StatusCode::UNSUPPORTED_MEDIA_TYPE, &reason));
    }
    let invalid = |reason: String| error_response(StatusCode::BAD_REQUEST, &reason);
    let body =
        Limited::new(body, BODY_BYTES_MAX).collect().await.map_err(|error| invalid(error.to_string()))?;
    let PeerUrlsJson { mut peer_urls } =
        serde_json::from_slice(&body.to_bytes()).map_err(|error| invalid(error.to_string()))?;
    if peer_urls.is_empty() {
        return Err(invalid("no valid URLs given".to_string()));
    }
    for url in &mut peer_urls {
        *url = urls::normalize(url.trim());
        urls::check(url).map_err(|reason| invalid(format!("{reason}: {url}")))?;
    }
    peer_urls.sort();
    Ok(peer_urls)
}

pub fn client_error_response(error: ClientError, id: &str) -> HttpResponse {
    match error {
        error if is_unauthorized(&error) => {
            error_response(StatusCode::UNAUTHORIZED, "Insufficient credentials")
        }
        ClientError::PeerURLExist => error_response(StatusCode::CONFLICT, "membership: peerURL exists"),
        ClientError::MemberExist => error_response(StatusCode::CONFLICT, "membership: ID exists"),
        ClientError::Throttled => error_response(StatusCode::TOO_MANY_REQUESTS, "Too Many Requests"),
        ClientError::MemberNotFound => {
            error_response(StatusCode::NOT_FOUND, &format!("No such member: {id}"))
        }
        _ => error_response(StatusCode::INTERNAL_SERVER_ERROR, "Internal Server Error"),
    }
}
