//! gRPC's messages in the body of a request or response.

use std::io::Read as _;

use bytes::{BufMut as _, Bytes, BytesMut};
use flate2::read::GzDecoder;

/// The size of a message's prefix: a flag for compression, and the length.
const PREFIX_BYTES: usize = 5;

/// A message with its prefix, as it was sent.
#[derive(Clone, Debug)]
pub struct Message {
    pub whole: Bytes,
}

impl Message {
    pub fn new(message: &impl detcd_proto::Message) -> Message {
        let payload = message.encode_to_vec();
        let mut whole = BytesMut::with_capacity(PREFIX_BYTES + payload.len());
        whole.put_u8(0);
        whole.put_u32(u32::try_from(payload.len()).expect("this program sends short messages"));
        whole.put_slice(&payload);
        Message { whole: whole.freeze() }
    }

    /// The message as `M`. Returns `None` if it is something else, or compressed by another method than gzip.
    pub fn decode<M: detcd_proto::Message + Default>(&self) -> Option<M> {
        M::decode(self.payload()?).ok()
    }

    pub fn payload(&self) -> Option<Bytes> {
        let payload = self.whole.slice(PREFIX_BYTES..);
        if self.whole[0] == 0 {
            return Some(payload);
        }
        let mut plain = Vec::new();
        GzDecoder::new(&*payload).read_to_end(&mut plain).ok()?;
        Some(plain.into())
    }
}

/// Finds the messages in a stream of bytes.
#[derive(Debug, Default)]
pub struct Splitter {
    held: BytesMut,
}

impl Splitter {
    pub fn push(&mut self, data: &[u8]) {
        self.held.extend_from_slice(data);
    }

    /// The next message, if it is complete.
    pub fn take_message(&mut self) -> Option<Message> {
        let length: [u8; 4] = self.held.get(1..PREFIX_BYTES)?.try_into().ok()?;
        let end = PREFIX_BYTES + u32::from_be_bytes(length) as usize;
        (self.held.len() >= end).then(|| Message { whole: self.held.split_to(end).freeze() })
    }

    /// The first message of a complete body.
    pub fn first(body: &[u8]) -> Option<Message> {
        let mut splitter = Splitter::default();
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
        let sent: Vec<u8> = [1, 2_000].iter().flat_map(|id| Message::new(&request(*id)).whole).collect();
        for size in 1..=sent.len() {
            let (mut splitter, mut ids) = (Splitter::default(), Vec::new());
            for piece in sent.chunks(size) {
                splitter.push(piece);
                while let Some(message) = splitter.take_message() {
                    ids.push(message.decode::<pb::LeaseKeepAliveRequest>().unwrap().id);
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
