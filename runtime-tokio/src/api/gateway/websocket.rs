//! The gateway over a WebSocket, for browsers, which cannot stream requests over HTTP. Each incoming message is one
//! JSON request object, and each response line becomes an outgoing message.
use super::{JSON_EXPANSION_MAX, respond};
use crate::{
    api::grpc::Services,
    protocol::{drain::DrainOnDrop, expiring::DeadlineTask, response as page},
};
use bytes::{Bytes, BytesMut};
use detcd_driver::load::Connection;
use futures_util::{Sink, SinkExt as _, Stream, StreamExt as _};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::BodyExt as _;
use hyper::body::{Body as HttpBody, Frame};
use hyper_util::rt::TokioIo;
use std::{
    convert::Infallible,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
};
use tokio::sync::mpsc;
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        Error, Message,
        handshake::derive_accept_key,
        protocol::{
            Role, WebSocketConfig,
            frame::{
                Frame as Fragment,
                coding::{Data, OpCode},
            },
        },
    },
};
use tonic::body::Body;

/// Maximum number of WebSocket messages queued for the call. Kept low because a message can be large.
const BUFFERED_MESSAGES_MAX: usize = 1;

/// A longer line is sent in fragments, so that its call waits for a client that does not read.
const FRAGMENT_BYTES: usize = 4 << 20;

/// The sub-protocol in which a browser can pass a token.
const BEARER: &str = "Bearer";

pub fn is_upgrade(headers: &HeaderMap) -> bool {
    let has_token = |name, token: &str| {
        let values = headers.get_all(name).iter().filter_map(|value: &HeaderValue| value.to_str().ok());
        values.flat_map(|value| value.split(',')).any(|word| word.trim().eq_ignore_ascii_case(token))
    };
    has_token(header::CONNECTION, "upgrade") && has_token(header::UPGRADE, "websocket")
}

/// Accepts the upgrade and runs the call on the upgraded connection.
pub fn accept_upgrade(
    services: &Services,
    connection: &Arc<Connection>,
    path: String,
    request: Request<DrainOnDrop>,
) -> Response<Body> {
    let headers = request.headers();
    let version = headers.get(header::SEC_WEBSOCKET_VERSION).is_some_and(|version| version == "13");
    let key = headers.get(header::SEC_WEBSOCKET_KEY).filter(|_| version && request.method() == Method::GET);
    let Some(key) = key else {
        return page::text_line(StatusCode::BAD_REQUEST, "Bad Request").map(Body::new);
    };
    let accept =
        HeaderValue::try_from(derive_accept_key(key.as_bytes())).expect("base64 is a valid header value");
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let response_headers = response.headers_mut();
    response_headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    response_headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    response_headers.insert(header::SEC_WEBSOCKET_ACCEPT, accept);
    if protocol_token(headers).is_some() {
        response_headers.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(BEARER));
    }
    let services = services.clone();
    let bytes_max = services.request_bytes_max().saturating_mul(JSON_EXPANSION_MAX);
    let call_headers = forwarded_headers(headers);
    let client = connection.clone();
    tokio::spawn(async move {
        match hyper::upgrade::on(request).await {
            Ok(connection) => {
                let limits = WebSocketConfig::default().max_message_size(Some(bytes_max));
                let connection = TokioIo::new(connection);
                let socket = WebSocketStream::from_raw_socket(connection, Role::Server, Some(limits)).await;
                DeadlineTask::new(run_call(&services, &client, &path, call_headers, socket)).await;
            }
            Err(error) => crate::warn_throttled!(error = error.to_string(), "websocket upgrade failed"),
        }
    });
    response
}

/// Extracts the token from `Sec-WebSocket-Protocol: Bearer, <token>`.
fn protocol_token(headers: &HeaderMap) -> Option<&str> {
    let protocol = headers.get(header::SEC_WEBSOCKET_PROTOCOL)?.to_str().ok()?;
    Some(protocol.strip_prefix(BEARER)?.strip_prefix(',')?.trim())
}

fn cookie_token(headers: &HeaderMap) -> Option<&str> {
    let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
    cookies.flat_map(|value| value.split(';')).find_map(|cookie| cookie.trim().strip_prefix("token="))
}

/// Selects the headers of the upgrade request that are forwarded to the gateway call.
fn forwarded_headers(headers: &HeaderMap) -> HeaderMap {
    let mut inner = HeaderMap::new();
    for name in [header::HOST, header::ORIGIN, header::REFERER] {
        if let Some(value) = headers.get(&name) {
            inner.insert(name, value.clone());
        }
    }
    if let Some(token) = protocol_token(headers).or_else(|| cookie_token(headers))
        && let Ok(value) = HeaderValue::try_from(format!("{BEARER} {token}"))
    {
        inner.insert(header::AUTHORIZATION, value);
    }
    inner
}

async fn run_call<S>(
    services: &Services,
    connection: &Arc<Connection>,
    path: &str,
    headers: HeaderMap,
    socket: WebSocketStream<S>,
) where
    WebSocketStream<S>: Stream<Item = Result<Message, Error>> + Sink<Message, Error = Error>,
{
    let (mut replies, requests) = socket.split();
    let (objects, body) = mpsc::channel(BUFFERED_MESSAGES_MAX);
    let mut request = Request::new(WebSocketBody(body));
    *request.method_mut() = Method::POST;
    *request.headers_mut() = headers;
    let call = async {
        let response = respond(services, connection, path, request).await;
        // Sending fails if the client has disconnected.
        send_lines(response.into_body(), &mut replies).await.ok();
        replies.close().await.ok();
    };
    tokio::select! {
        () = call => {}
        () = connection.terminated() => {}
        // The client disconnected.
        () = forward_requests(requests, objects) => {}
    }
}

/// Passes messages to the call until the client disconnects.
async fn forward_requests(
    requests: impl Stream<Item = Result<Message, Error>>,
    objects: mpsc::Sender<Bytes>,
) {
    let mut requests = pin!(requests);
    while let Some(Ok(message)) = requests.next().await {
        if message.is_close() {
            return;
        }
        if message.is_text() || message.is_binary() {
            // The send fails if the call has ended.
            objects.send(message.into_data()).await.ok();
        }
    }
}

/// Sends each line of the body as a message.
async fn send_lines(
    mut body: Body,
    replies: &mut (impl Sink<Message, Error = Error> + Unpin),
) -> Result<(), Error> {
    let (mut unsent, mut kind) = (BytesMut::new(), Data::Text);
    let fragment = |data: BytesMut, kind, is_final| {
        Message::Frame(Fragment::message(data.freeze(), OpCode::Data(kind), is_final))
    };
    while let Some(frame) = body.frame().await {
        // A part of a line is not a message.
        let Ok(frame) = frame else { return Ok(()) };
        let Ok(data) = frame.into_data() else { continue };
        // A body frame never spans two lines, so only its last byte needs checking.
        let line_end = data.strip_suffix(b"\n");
        unsent.extend_from_slice(line_end.unwrap_or(&data));
        if line_end.is_some() || unsent.len() > FRAGMENT_BYTES {
            replies.send(fragment(std::mem::take(&mut unsent), kind, line_end.is_some())).await?;
            kind = if line_end.is_some() { Data::Text } else { Data::Continue };
        }
    }
    if unsent.is_empty() && kind == Data::Text {
        return Ok(());
    }
    replies.send(fragment(unsent, kind, true)).await
}

/// Presents incoming WebSocket messages as an HTTP request body.
struct WebSocketBody(mpsc::Receiver<Bytes>);

impl HttpBody for WebSocketBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(context).map(|frame| frame.map(|bytes| Ok(Frame::data(bytes))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(*name, HeaderValue::from_static(value));
        }
        headers
    }

    #[test]
    fn an_upgrade_needs_both_headers() {
        assert!(is_upgrade(&headers(&[("connection", "keep-alive, Upgrade"), ("upgrade", "WebSocket")])));
        assert!(!is_upgrade(&headers(&[("connection", "keep-alive"), ("upgrade", "websocket")])));
        assert!(!is_upgrade(&headers(&[("connection", "upgrade"), ("upgrade", "h2c")])));
    }

    #[test]
    fn a_token_is_read_from_the_sub_protocol_or_a_cookie() {
        let token = |pairs| {
            let inner = forwarded_headers(&headers(pairs));
            inner.get(header::AUTHORIZATION).map(|value| value.to_str().unwrap().to_string())
        };
        assert_eq!(token(&[("sec-websocket-protocol", "Bearer, abc")]).as_deref(), Some("Bearer abc"));
        assert_eq!(token(&[("cookie", "a=b; token=abc")]).as_deref(), Some("Bearer abc"));
        assert_eq!(token(&[("sec-websocket-protocol", "chat"), ("authorization", "x")]), None);
    }
}
