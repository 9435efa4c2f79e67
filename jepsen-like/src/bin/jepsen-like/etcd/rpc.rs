//! gRPC with messages as bytes, so that a caller sees exactly what a server sent.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use tokio::sync::mpsc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::{InvalidUri, PathAndQuery};
use tonic::metadata::{Ascii, MetadataKey, MetadataValue};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use super::address::Address;

/// A server that sends nothing for this long counts as hanging.
pub const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub enum Received {
    Message(Bytes),
    /// The end of the stream, with its error if there is one.
    End(Option<Status>),
}

pub type Metadata = Vec<(&'static str, String)>;

#[derive(Clone)]
pub struct Connection {
    channel: Channel,
}

pub fn encoded(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

impl Connection {
    pub async fn connect(address: &Address) -> Result<Connection, String> {
        let wrong = |error: &dyn std::fmt::Display| format!("{address}: {error}");
        let origin = address.url().parse().map_err(|error: InvalidUri| wrong(&error))?;
        // `address` adds TLS itself. tonic would reject https here if another crate enabled tonic's TLS feature.
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|error| wrong(&error))?
            .origin(origin)
            .initial_stream_window_size(1 << 24)
            .initial_connection_window_size(1 << 26);
        let channel = endpoint.connect_with_connector(address.clone()).await;
        Ok(Connection { channel: channel.map_err(|error| wrong(&error))? })
    }

    pub async fn unary(
        &self,
        path: &'static str,
        metadata: &Metadata,
        bytes: Bytes,
    ) -> Result<Bytes, Status> {
        let call = async {
            let mut grpc = self.ready().await?;
            let request = with_metadata(Request::new(bytes), metadata)?;
            grpc.unary(request, PathAndQuery::from_static(path), Raw).await
        };
        match tokio::time::timeout(TIMEOUT, call).await {
            Ok(answer) => answer.map(tonic::Response::into_inner),
            Err(_) => Err(timed_out()),
        }
    }

    /// A unary call with typed messages.
    pub async fn call<A: Message + Default>(
        &self,
        path: &'static str,
        metadata: &Metadata,
        request: &impl Message,
    ) -> Result<A, Status> {
        let answer = self.unary(path, metadata, encoded(request)).await?;
        A::decode(answer).map_err(|error| Status::internal(error.to_string()))
    }

    /// Opens a stream, without waiting for the server.
    pub fn stream(&self, path: &'static str, metadata: Metadata) -> CallStream {
        let (requests, outgoing) = mpsc::unbounded_channel();
        let (incoming, received) = mpsc::unbounded_channel();
        let connection = self.clone();
        // A server may hold back even its headers until it has a message.
        let task = tokio::spawn(async move {
            let end = connection.run_stream(path, &metadata, outgoing, &incoming).await;
            // The receiver may be gone already.
            let _ = incoming.send(Received::End(end.err()));
        });
        CallStream { requests: Some(requests), received, task }
    }

    async fn run_stream(
        &self,
        path: &'static str,
        metadata: &Metadata,
        mut outgoing: mpsc::UnboundedReceiver<Bytes>,
        incoming: &mpsc::UnboundedSender<Received>,
    ) -> Result<(), Status> {
        let mut grpc = self.ready().await?;
        let outgoing = futures_util::stream::poll_fn(move |context| outgoing.poll_recv(context));
        let request = with_metadata(Request::new(outgoing), metadata)?;
        let response = grpc.streaming(request, PathAndQuery::from_static(path), Raw).await?;
        let mut messages = response.into_inner();
        while let Some(bytes) = messages.message().await? {
            if incoming.send(Received::Message(bytes)).is_err() {
                break;
            }
        }
        Ok(())
    }

    async fn ready(&self) -> Result<tonic::client::Grpc<Channel>, Status> {
        let mut grpc = tonic::client::Grpc::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        grpc.ready().await.map_err(|error| Status::unavailable(format!("no connection: {error}")))?;
        Ok(grpc)
    }
}

pub fn timed_out() -> Status {
    Status::deadline_exceeded(format!("no answer within {} s", TIMEOUT.as_secs()))
}

pub struct CallStream {
    requests: Option<mpsc::UnboundedSender<Bytes>>,
    received: mpsc::UnboundedReceiver<Received>,
    task: tokio::task::JoinHandle<()>,
}

impl CallStream {
    pub fn send(&self, bytes: Bytes) {
        if let Some(requests) = &self.requests {
            // If the server has ended the stream, `recv` says so.
            requests.send(bytes).ok();
        }
    }

    pub fn half_close(&mut self) {
        self.requests = None;
    }

    /// The next message, or the end. A stream that is silent for [`TIMEOUT`] has ended.
    pub async fn recv(&mut self) -> Received {
        match tokio::time::timeout(TIMEOUT, self.received.recv()).await {
            Ok(Some(received)) => received,
            Ok(None) => Received::End(None),
            Err(_) => Received::End(Some(timed_out())),
        }
    }
}

impl Drop for CallStream {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn with_metadata<T>(mut request: Request<T>, metadata: &Metadata) -> Result<Request<T>, Status> {
    for (key, value) in metadata {
        let bad = |error: String| Status::internal(format!("metadata {key}: {error}"));
        let key: MetadataKey<Ascii> = key.parse().map_err(|error| bad(format!("{error}")))?;
        // Values that are not text go out as they are: rejecting them is up to the server.
        let value = MetadataValue::try_from(value.as_bytes()).map_err(|error| bad(format!("{error}")))?;
        request.metadata_mut().append(key, value);
    }
    Ok(request)
}

/// A codec that passes bytes through unchanged.
#[derive(Clone, Copy, Debug, Default)]
pub struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Raw;
    type Decoder = Raw;

    fn encoder(&mut self) -> Raw {
        Raw
    }

    fn decoder(&mut self) -> Raw {
        Raw
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
