//! Proxies unary calls.

use std::sync::Arc;

use bytes::Bytes;
use detcd_client_lints::messages::KnownRequest;
use detcd_client_lints::record::{Delivered, Request};
use http::{HeaderMap, HeaderValue, Response, StatusCode, request, response};
use http_body_util::BodyExt as _;
use hyper::body::{Frame, Incoming};
use tonic::Code;

use super::body::{Body, BoxError};
use super::frames::{Direction, Format};
use super::{Client, caller, gateway, json, status};
use crate::serve::decode::decode;
use crate::serve::faults::{Action, Fault};

/// An error that a fault causes.
#[derive(Clone, Copy)]
pub struct Failure {
    pub code: i32,
    pub http_status: StatusCode,
    pub message: &'static str,
}

/// etcd's errors for a write of unknown outcome, and for too many pending writes.
const TIMED_OUT: Failure = Failure {
    code: Code::Unavailable as i32,
    http_status: StatusCode::SERVICE_UNAVAILABLE,
    message: "etcdserver: request timed out",
};
const TOO_MANY: Failure = Failure {
    code: Code::ResourceExhausted as i32,
    http_status: StatusCode::TOO_MANY_REQUESTS,
    message: "etcdserver: too many requests",
};

pub async fn serve(
    client: Arc<Client>,
    method: &str,
    format: Format,
    head: request::Parts,
    body: Incoming,
) -> Result<Response<Body>, BoxError> {
    // An unknown method may be a stream, so it passes unread. Every known method accepts an empty message.
    if decode(method, Bytes::new()).is_none() {
        return Ok(client.forward(head, Body::Unread(body)).await?.map(Body::Unread));
    }
    let whole = body.collect().await?.to_bytes();
    let Some(asked) = format.payload(Direction::Request, &whole).and_then(|payload| decode(method, payload))
    else {
        let body = Body::of(vec![Frame::data(whole)]);
        if format.is_json() {
            return gateway::pass_unread(&client, head, body).await;
        }
        client.session.passed_unread(client.owner, 1);
        return Ok(client.forward(head, body).await?.map(Body::Unread));
    };
    let (session, request) = (client.session.clone(), asked.request());
    let call = session.called(client.owner, client.member, &asked, caller(&head));
    let action = session.faults().for_call(client.owner, method, &request);
    match &action {
        Some(Action::Refuse) => {
            session.inject(Fault::Busy, Some(call), format!("refused with \"{}\"", TOO_MANY.message));
            return Ok(fail(&client, &format, call, TOO_MANY).await);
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
    let exchange = exchange(client.clone(), format.clone(), head, whole, call, asked);
    let answered = if matches!(request, Request::Write(_)) {
        // A separate task records the write's outcome even if the application cancels the call.
        tokio::spawn(exchange).await??
    } else {
        exchange.await?
    };
    if let Some(message) = answered.error(&format) {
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
            let text = format!("the write was applied, and answered with \"{}\"", TIMED_OUT.message);
            session.inject(Fault::LostAnswer, Some(call), text);
            return Ok(fail(&client, &format, call, TIMED_OUT).await);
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

/// Answers a call with an error.
async fn fail(client: &Client, format: &Format, call: usize, failure: Failure) -> Response<Body> {
    let response =
        if format.is_json() { gateway::failed(client, failure).await } else { grpc_error(failure) };
    client.session.told(call, Delivered::Error(failure.message.to_owned()));
    response
}

fn grpc_error(failure: Failure) -> Response<Body> {
    let mut response = Response::new(Body::Empty);
    let headers = response.headers_mut();
    headers.insert("content-type", HeaderValue::from_static("application/grpc"));
    headers.insert("grpc-status", HeaderValue::from(failure.code));
    headers.insert("grpc-message", HeaderValue::from_static(failure.message));
    response
}

/// A member's complete response.
struct Answered {
    head: response::Parts,
    data: Bytes,
    trailers: Option<HeaderMap>,
}

async fn exchange(
    client: Arc<Client>,
    format: Format,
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
    if answered.error(&format).is_none() {
        let payload = format.payload(Direction::Response, &answered.data);
        client.session.passed_unread(client.owner, usize::from(payload.is_none()));
        if let Some(answer) = payload.and_then(|payload| asked.answer(payload)) {
            client.session.answered(call, answer);
        }
    }
    Ok(answered)
}

impl Answered {
    fn error(&self, format: &Format) -> Option<String> {
        if format.is_json() {
            let message = || json::error(&self.data).unwrap_or_else(|| format!("HTTP {}", self.head.status));
            return (self.head.status != StatusCode::OK).then(message);
        }
        let (code, message) = status(self.trailers.as_ref().unwrap_or(&self.head.headers));
        (code != 0).then_some(message)
    }

    fn into_response(self) -> Response<Body> {
        let data = (!self.data.is_empty()).then(|| Frame::data(self.data));
        let frames = data.into_iter().chain(self.trailers.map(Frame::trailers)).collect();
        Response::from_parts(self.head, Body::of(frames))
    }
}
