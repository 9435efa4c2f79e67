//! The messages in the body of a request or response, for gRPC and the JSON gateway.

use std::io::Read as _;

use bytes::{BufMut as _, Bytes, BytesMut};
use flate2::read::GzDecoder;
use prost_reflect::MethodDescriptor;

use super::json;

/// The size of a message's prefix: a flag for compression, and the length.
const PREFIX_BYTES: usize = 5;

/// The encoding of a call's messages.
#[derive(Clone, Debug)]
pub enum Format {
    Grpc,
    Json(MethodDescriptor),
}

#[derive(Clone, Copy, Debug)]
pub enum Direction {
    Request,
    Response,
}

impl Format {
    pub fn is_json(&self) -> bool {
        matches!(self, Format::Json(_))
    }

    /// The protobuf message in the complete body of a unary call.
    pub fn payload(&self, direction: Direction, body: &[u8]) -> Option<Bytes> {
        match (self, direction) {
            (Format::Grpc, _) => Splitter::first(body)?.payload,
            (Format::Json(method), Direction::Request) => json::read(method.input(), body),
            (Format::Json(method), Direction::Response) => json::read(method.output(), body),
        }
    }

    /// Encodes a message that the proxy injects into a response stream.
    pub fn response(&self, message: &impl detcd_proto::Message) -> Message {
        let Format::Json(method) = self else { return Message::new(message) };
        let payload = Bytes::from(message.encode_to_vec());
        Message { whole: json::line(method.output(), payload.clone()), payload: Some(payload) }
    }
}

#[derive(Clone, Debug)]
pub struct Message {
    /// The message's bytes on the wire, including its framing.
    pub whole: Bytes,
    payload: Option<Bytes>,
}

impl Message {
    /// A gRPC message.
    pub fn new(message: &impl detcd_proto::Message) -> Message {
        let payload = message.encode_to_vec();
        let mut whole = BytesMut::with_capacity(PREFIX_BYTES + payload.len());
        whole.put_u8(0);
        whole.put_u32(u32::try_from(payload.len()).expect("this program sends short messages"));
        whole.put_slice(&payload);
        Message { whole: whole.freeze(), payload: Some(payload.into()) }
    }

    /// The message as `M`. Returns `None` if it is something else, or compressed by another method than gzip.
    pub fn decode<M: detcd_proto::Message + Default>(&self) -> Option<M> {
        M::decode(self.payload()?).ok()
    }

    /// The message in protobuf.
    pub fn payload(&self) -> Option<Bytes> {
        self.payload.clone()
    }
}

fn grpc_payload(whole: &Bytes) -> Option<Bytes> {
    let payload = whole.slice(PREFIX_BYTES..);
    if whole[0] == 0 {
        return Some(payload);
    }
    let mut plain = Vec::new();
    GzDecoder::new(&*payload).read_to_end(&mut plain).ok()?;
    Some(plain.into())
}

/// Splits a byte stream into messages.
#[derive(Debug)]
pub struct Splitter {
    format: Format,
    direction: Direction,
    held: BytesMut,
    /// The number of buffered bytes known to contain no newline. It avoids rescanning a long line for each chunk.
    searched: usize,
}

impl Splitter {
    pub fn new(format: Format, direction: Direction) -> Splitter {
        Splitter { format, direction, held: BytesMut::new(), searched: 0 }
    }

    pub fn push(&mut self, data: &[u8]) {
        self.held.extend_from_slice(data);
    }

    /// The next message, if it is complete.
    pub fn take_message(&mut self) -> Option<Message> {
        let length = self.next_length()?;
        let whole = self.held.split_to(length).freeze();
        self.searched = 0;
        let payload = match (&self.format, self.direction) {
            (Format::Grpc, _) => grpc_payload(&whole),
            (Format::Json(method), Direction::Request) => json::read(method.input(), &whole),
            (Format::Json(method), Direction::Response) => json::read_line(method.output(), &whole),
        };
        Some(Message { whole, payload })
    }

    fn next_length(&mut self) -> Option<usize> {
        match (&self.format, self.direction) {
            (Format::Grpc, _) => {
                let length: [u8; 4] = self.held.get(1..PREFIX_BYTES)?.try_into().ok()?;
                let end = PREFIX_BYTES + u32::from_be_bytes(length) as usize;
                (self.held.len() >= end).then_some(end)
            }
            (Format::Json(_), Direction::Request) => json::value_length(&self.held),
            (Format::Json(_), Direction::Response) => {
                let start = std::mem::replace(&mut self.searched, self.held.len());
                self.held[start..].iter().position(|byte| *byte == b'\n').map(|end| start + end + 1)
            }
        }
    }

    /// The bytes after the last message of a body that has ended.
    pub fn rest(self) -> Option<Message> {
        (!self.held.is_empty()).then(|| Message { whole: self.held.freeze(), payload: None })
    }

    /// The first message of a complete gRPC body.
    fn first(body: &[u8]) -> Option<Message> {
        let mut splitter = Splitter::new(Format::Grpc, Direction::Request);
        splitter.push(body);
        splitter.take_message()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use detcd_proto::etcdserverpb as pb;

    use super::*;

    #[test]
    fn messages_are_found_in_pieces_of_any_size() {
        let request = |id| pb::LeaseKeepAliveRequest { id };
        let grpc: Vec<u8> = [1, 2_000].iter().flat_map(|id| Message::new(&request(*id)).whole).collect();
        let json = Format::Json(json::descriptor(crate::etcd::path::LEASE_KEEP_ALIVE).unwrap());
        split(&Format::Grpc, Direction::Request, &grpc);
        split(
            &json,
            Direction::Request,
            b" {\r\n\"ID\": 1, \"new\": [\"}\\\"\", -1.5e+3, null]}{\"ID\":\"2000\"}\n",
        );
        split(&json, Direction::Response, b"{\"result\":{\"ID\":\"1\"}}\n{\"result\":{\"ID\":\"2000\"}}\n");
    }

    fn split(format: &Format, direction: Direction, sent: &[u8]) {
        for size in 1..=sent.len() {
            let (mut splitter, mut ids) = (Splitter::new(format.clone(), direction), Vec::new());
            for piece in sent.chunks(size) {
                splitter.push(piece);
                while let Some(message) = splitter.take_message() {
                    ids.push(match direction {
                        Direction::Request => message.decode::<pb::LeaseKeepAliveRequest>().unwrap().id,
                        Direction::Response => message.decode::<pb::LeaseKeepAliveResponse>().unwrap().id,
                    });
                }
            }
            assert_eq!(ids, [1, 2_000], "in pieces of {size} bytes");
        }
    }

    #[test]
    fn a_compressed_message_is_read_and_kept_as_it_is() {
        let plain = detcd_proto::Message::encode_to_vec(&pb::LeaseKeepAliveRequest { id: 7 });
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
        encoder.write_all(&plain).unwrap();
        let packed = encoder.finish().unwrap();
        let mut body = vec![1, 0, 0, 0, packed.len() as u8];
        body.extend(packed);
        let message = Splitter::first(&body).unwrap();
        assert_eq!(message.decode::<pb::LeaseKeepAliveRequest>().unwrap().id, 7);
        assert_eq!(message.whole, body);
    }
}
