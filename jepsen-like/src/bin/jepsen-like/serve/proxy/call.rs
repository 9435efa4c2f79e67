//! Calls with one request and one answer.

use std::sync::Arc;

use bytes::Bytes;
use detcd_client_lints::messages::KnownRequest;
use detcd_client_lints::record::{Delivered, Request};
use http::{HeaderMap, Response, request, response};
use http_body_util::BodyExt as _;
use hyper::body::{Frame, Incoming};

use super::body::{Body, BoxError};
use super::frames::Splitter;
use super::{Client, caller, failed, status};
use crate::serve::decode::decode;
use crate::serve::faults::{Action, Fault};

const UNAVAILABLE: u32 = 14;
const RESOURCE_EXHAUSTED: u32 = 8;
/// etcd's errors for a write whose fate is unknown, and for too many pending ones.
const TIMED_OUT: &str = "etcdserver: request timed out";
const TOO_MANY: &str = "etcdserver: too many requests";

pub async fn serve(
    client: Arc<Client>,
    head: request::Parts,
    body: Incoming,
) -> Result<Response<Body>, BoxError> {
    let method = head.uri.path().to_owned();
    // An unknown method may be a stream, so it passes unread. Every known method accepts an empty message.
    if decode(&method, Bytes::new()).is_none() {
        let is_gateway = ["/v3/", "/v3beta/"].iter().any(|start| method.starts_with(start));
        client.session.passed_unread(client.owner, usize::from(is_gateway));
        return Ok(client.forward(head, Body::Unread(body)).await?.map(Body::Unread));
    }
    let whole = body.collect().await?.to_bytes();
    let payload = Splitter::first(&whole).and_then(|message| message.payload());
    let Some(asked) = payload.and_then(|payload| decode(&method, payload)) else {
        client.session.passed_unread(client.owner, 1);
        let body = Body::of(vec![Frame::data(whole)]);
        return Ok(client.forward(head, body).await?.map(Body::Unread));
    };
    let (session, request) = (client.session.clone(), asked.request());
    let call = session.called(client.owner, client.member, &asked, caller(&head));
    let action = session.faults().for_call(client.owner, &method, &request);
    match &action {
        Some(Action::Refuse) => {
            session.inject(Fault::Busy, Some(call), format!("refused with \"{TOO_MANY}\""));
            session.told(call, Delivered::Error(TOO_MANY.to_owned()));
            return Ok(failed(RESOURCE_EXHAUSTED, TOO_MANY));
        }
        Some(Action::Reset) => {
            client.reset(Fault::Reset, Some(call), "the connection was reset before this request".to_owned());
            return std::future::pending().await;
        }
        Some(Action::MoveLeader) => {
            if let Some(members) = session.members()
                && let Ok((from, to)) = members.change_leader().await
            {
                let text =
                    format!("the leader changed from m{} to m{} before this request", from + 1, to + 1);
                session.inject(Fault::Leader, Some(call), text);
            }
        }
        Some(Action::LoseAnswer { .. } | Action::Outlive(_) | Action::Delay(_)) | None => {}
    }
    let exchange = exchange(client.clone(), head, whole, call, asked);
    let answered = if matches!(request, Request::Write(_)) {
        // The fate of a write is known even if the application gives up.
        tokio::spawn(exchange).await??
    } else {
        exchange.await?
    };
    let (code, message) = answered.status();
    if code != 0 {
        session.told(call, Delivered::Error(message));
        return Ok(answered.into_response());
    }
    let is_applied = session.record().calls[call].applied().is_some();
    match action {
        Some(Action::LoseAnswer { resets }) if is_applied => {
            if resets {
                let text = "the write was applied, and the connection reset before its answer".to_owned();
                client.reset(Fault::LostAnswer, Some(call), text);
                return std::future::pending().await;
            }
            let text = format!("the write was applied, and answered with \"{TIMED_OUT}\"");
            session.inject(Fault::LostAnswer, Some(call), text);
            session.told(call, Delivered::Error(TIMED_OUT.to_owned()));
            return Ok(failed(UNAVAILABLE, TIMED_OUT));
        }
        Some(Action::Outlive(lease)) => {
            let text = format!("this answer was held back until lease {lease:x} had ended");
            session.inject(Fault::Lease, Some(call), text);
            session.hold_back(lease);
            session.until_renewable(lease).await;
        }
        Some(Action::Delay(span)) => {
            let text = format!("this answer came {:.1} s late", span.as_secs_f64());
            session.inject(Fault::Slow, Some(call), text);
            tokio::time::sleep(span).await;
        }
        _ => {}
    }
    session.told(call, Delivered::Answer);
    Ok(answered.into_response())
}

/// A member's complete answer.
struct Answered {
    head: response::Parts,
    data: Bytes,
    trailers: Option<HeaderMap>,
}

async fn exchange(
    client: Arc<Client>,
    head: request::Parts,
    whole: Bytes,
    call: usize,
    asked: KnownRequest,
) -> Result<Answered, BoxError> {
    let response = client.forward(head, Body::of(vec![Frame::data(whole)])).await?;
    let (head, body) = response.into_parts();
    let collected = body.collect().await?;
    let trailers = collected.trailers().cloned();
    let answered = Answered { head, data: collected.to_bytes(), trailers };
    if answered.status().0 == 0
        && let Some(payload) = Splitter::first(&answered.data).and_then(|message| message.payload())
        && let Some(answer) = asked.answer(payload)
    {
        client.session.answered(call, answer);
    }
    Ok(answered)
}

impl Answered {
    fn status(&self) -> (u32, String) {
        status(self.trailers.as_ref().unwrap_or(&self.head.headers))
    }

    fn into_response(self) -> Response<Body> {
        let data = (!self.data.is_empty()).then(|| Frame::data(self.data));
        let frames = data.into_iter().chain(self.trailers.map(Frame::trailers)).collect();
        Response::from_parts(self.head, Body::of(frames))
    }
}
