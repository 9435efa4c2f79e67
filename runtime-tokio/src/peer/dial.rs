//! The streams that this member dials. They carry the peer's messages to this member.
use super::{
    headers::{CLUSTER_ID, RAFT_TO, SERVER_VERSION, hex, text_of},
    links::Net,
    post::read_text,
};
use bytes::Bytes;
use detcd_driver::transport::{ConnectionId, Failure, Stream};
use http::{Method, StatusCode};
use http_body_util::BodyExt as _;
use std::{convert::Infallible, fmt::Display};

pub const fn path(stream: Stream) -> &'static str {
    match stream {
        Stream::Append => "/raft/stream/msgapp",
        Stream::Message => "/raft/stream/message",
    }
}

pub fn failure(reason: impl Display) -> Failure {
    Failure::Other(reason.to_string().into())
}

/// Dials a peer's Raft stream, and passes its bytes to the transport until it closes.
pub async fn read_stream(net: Net, id: ConnectionId, url: String, stream: Stream) {
    let Err(failure) = read(&net, id, &url, stream).await;
    net.transport().on_failed(id, &failure);
}

async fn read(net: &Net, id: ConnectionId, url: &str, stream: Stream) -> Result<Infallible, Failure> {
    let identity = net.identity();
    let mut connection = net.connect(url).await.map_err(failure)?;
    let path = format!("{}/{}", path(stream), identity.member);
    let raft_to_header = [(RAFT_TO, hex(id.peer.0))];
    let response =
        connection.request(identity, Method::GET, &path, &raft_to_header, Bytes::new(), net.read_timeout());
    let response = response.await.map_err(failure)?;
    match response.status() {
        StatusCode::OK => net.transport().on_opened(id),
        StatusCode::GONE => return Err(Failure::Removed),
        StatusCode::NOT_FOUND => return Err(failure("the peer does not know this member")),
        other => {
            let (head, body) = response.into_parts();
            identity.log_refused_stream(
                id.peer,
                &head.headers,
                &read_text(net, body).await.unwrap_or_default(),
            );
            let [version, cluster] = [SERVER_VERSION, CLUSTER_ID].map(|name| text_of(&head.headers, &name));
            return Err(failure(format!(
                "answered {other}; its version is {version}, its cluster {cluster}"
            )));
        }
    }
    let mut body = response.into_body();
    while let Some(frame) = body.frame().await {
        if let Ok(bytes) = frame.map_err(failure)?.into_data() {
            net.wait_for_capacity().await;
            net.transport().on_received(id, &bytes);
        }
    }
    Err(failure("closed by the peer"))
}
