//! gRPC's message framing.
use bytes::{Buf as _, Bytes};
use http_body_util::BodyExt as _;
use hyper::body::Body;
use prost::Message;
use std::error::Error;
use tonic::Status;

/// The size of a gRPC frame header: a compression flag and a four-byte message length.
pub const HEAD: usize = 5;

/// A request may exceed `--max-request-bytes` by this much on the wire, as in etcd.
pub(crate) const OVERHEAD_BYTES: usize = 512 * 1024;

/// Under a memory limit, a response goes to hyper in copied chunks of this size, because a slice would pin the whole
/// buffer. A shorter response costs no more than one chunk, so `api::grpc::unread` does not track it.
pub const PIECE_BYTES: usize = 16 << 10;

/// Splits off the next chunk of a body. h2 gives a stream as much of the connection's window as it has buffered, so a large
/// message in one chunk would make the small responses of its connection wait.
pub fn next_chunk(frame: &mut Bytes) -> Bytes {
    const CHUNK_BYTES: usize = 64 * 1024;
    if frame.len() <= CHUNK_BYTES { std::mem::take(frame) } else { frame.split_to(CHUNK_BYTES) }
}

/// Encodes `message` as an uncompressed gRPC frame. Fails if it is too long for gRPC.
pub fn frame(message: &impl Message) -> Result<Bytes, Status> {
    let mut frame = Vec::with_capacity(HEAD + message.encoded_len());
    frame.resize(HEAD, 0);
    message.encode(&mut frame).expect("a Vec grows as needed");
    set_head(&mut frame, 0, 0)?;
    Ok(frame.into())
}

/// Fills in the frame header reserved at `offset`. The message is the rest of `bytes`, plus `trailing_len` bytes that
/// follow separately. Fails if it is too long for gRPC.
pub fn set_head(bytes: &mut [u8], at: usize, more: usize) -> Result<(), Status> {
    let len = bytes.len() - at - HEAD + more;
    let Ok(short) = u32::try_from(len) else {
        let text = format!("Cannot return body with more than 4GB of data but got {len} bytes");
        return Err(Status::resource_exhausted(text));
    };
    let head = bytes.get_mut(at..).and_then(|message| message.first_chunk_mut::<HEAD>());
    let [flag, length @ ..] = head.expect("there is room for it");
    (*flag, *length) = (0, short.to_be_bytes());
    Ok(())
}

/// The frame header of an uncompressed message of `len` bytes.
///
/// # Panics
/// If the message is too long for gRPC.
pub fn head(len: usize) -> [u8; HEAD] {
    let [a, b, c, d] = u32::try_from(len).expect("the message is short").to_be_bytes();
    [0, a, b, c, d]
}

/// Reads a body to its end and returns its first message, still framed. A message that arrives in one chunk is not
/// copied. Buffering a long message requires `admit(length)` to succeed; its result is held until the body is complete.
pub async fn collect<B, T>(mut body: B, admit: impl Fn(usize) -> Result<T, Status>) -> Result<Bytes, Status>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let (mut first, mut whole, mut admitted) = (Bytes::new(), Vec::new(), None);
    while let Some(frame) = body.frame().await {
        // Trailers have no meaning in a request.
        let Ok(data) = frame.map_err(|error| Status::from_error(error.into()))?.into_data() else { continue };
        if first.is_empty() {
            first = data;
        } else if !data.is_empty() {
            if whole.is_empty() {
                keep_first(&mut whole, &first);
            }
            keep_first(&mut whole, &data);
            if admitted.is_none() && whole.capacity() > PIECE_BYTES {
                admitted = Some(admit(whole.capacity())?);
            }
        }
        // Most requests arrive in one chunk, and polling the body again takes several locks.
        if body.is_end_stream() {
            break;
        }
    }
    Ok(if whole.is_empty() { first } else { whole.into() })
}

/// Appends a body chunk to `buffer`, and discards anything after the first message: a client can keep sending after its
/// unary request.
pub fn keep_first(kept: &mut Vec<u8>, part: &[u8]) {
    let (head, rest) = part.split_at(part.len().min(HEAD.saturating_sub(kept.len())));
    kept.extend(head);
    if let Some([_, length @ ..]) = kept.first_chunk::<HEAD>() {
        let end = HEAD.saturating_add(u32::from_be_bytes(*length) as usize);
        let missing = end.saturating_sub(kept.len());
        kept.reserve_exact(missing);
        kept.extend(rest.get(..missing).unwrap_or(rest));
    }
}

/// The payload of a gRPC frame. `None` if it is compressed, or if `frame` is not exactly one frame.
pub fn message(frame: &Bytes) -> Option<Bytes> {
    let (&[flag, ref length @ ..], message) = frame.split_first_chunk::<HEAD>()?;
    (flag == 0 && u32::from_be_bytes(*length) as usize == message.len()).then(|| frame.slice(HEAD..))
}

/// The content of protobuf field 1, if it is length-delimited and comes first. The rest of `message` may be truncated.
pub fn first_field(message: &[u8]) -> Option<&[u8]> {
    const TAG: u8 = (1 << 3) | 2;
    let mut rest = message.strip_prefix(&[TAG])?;
    let length = prost::decode_length_delimiter(&mut rest).ok()?;
    rest.get(..length)
}

/// Tracks the message boundaries in a gRPC stream. Each frame is a flag byte, a four-byte length and the message.
#[derive(Default)]
pub struct FrameScanner {
    /// The part of the next header received so far.
    head: [u8; HEAD],
    head_len: usize,
    /// Bytes left in the current message.
    rest: usize,
    /// The number of frame headers seen since the last [`FrameScanner::take_counts`].
    heads: u64,
}

impl FrameScanner {
    /// Scans the next bytes of the stream; returns the length of the first message longer than `max`.
    pub fn longer_than(&mut self, max: usize, mut bytes: &[u8]) -> Option<usize> {
        while !bytes.is_empty() {
            let skip = self.rest.min(bytes.len());
            self.rest -= skip;
            bytes.advance(skip);
            let [_, length @ ..] = match bytes.split_first_chunk::<HEAD>() {
                Some((head, after)) if self.head_len == 0 => {
                    bytes = after;
                    *head
                }
                _ => {
                    let Some((byte, after)) = bytes.split_first() else { break };
                    let slot = self.head.get_mut(self.head_len).expect("five bytes are counted below");
                    *slot = *byte;
                    self.head_len += 1;
                    bytes = after;
                    if self.head_len < HEAD {
                        continue;
                    }
                    self.head_len = 0;
                    self.head
                }
            };
            self.rest = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
            self.heads += 1;
            if self.rest > max {
                return Some(self.rest);
            }
        }
        None
    }

    pub fn is_between_messages(&self) -> bool {
        self.head_len == 0 && self.rest == 0
    }

    /// Scans the next bytes of the stream. Returns the number of messages that begin in them, and the number of payload
    /// bytes.
    pub fn count(&mut self, bytes: &[u8]) -> (u64, u64) {
        self.longer_than(usize::MAX, bytes);
        self.counted(bytes)
    }

    /// Returns the numbers of messages and payload bytes in `bytes`, which must be scanned already. Resets the message
    /// count.
    pub fn counted(&mut self, bytes: &[u8]) -> (u64, u64) {
        let heads = std::mem::take(&mut self.heads);
        (heads, (bytes.len() as u64).saturating_sub(heads * self.head.len() as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_message_is_kept() {
        let first = [0, 0, 0, 0, 3, b'a', b'b', b'c'];
        let sent = [&first[..], &[0, 0, 0, 0, 1, b'd'], &[0; 50]].concat();
        for piece in 1..sent.len() {
            let mut kept = Vec::new();
            sent.chunks(piece).for_each(|part| keep_first(&mut kept, part));
            assert_eq!(kept, first, "in pieces of {piece}");
        }
    }

    #[test]
    fn a_frame_is_exactly_one_uncompressed_message() {
        let text = "abc".to_string();
        let framed = frame(&text).unwrap();
        assert_eq!(message(&framed), Some(text.encode_to_vec().into()));
        for other in [&[][..], &[0; 4], &[0, 0, 0, 0, 1], &[1, 0, 0, 0, 0], &[0, 0, 0, 0, 0, 0]] {
            assert_eq!(message(&Bytes::copy_from_slice(other)), None, "{other:?}");
        }
    }

    fn frames(lengths: &[usize]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for length in lengths {
            bytes.push(0);
            bytes.extend((*length as u32).to_be_bytes());
            bytes.extend(vec![0xff; *length]);
        }
        bytes
    }

    #[test]
    fn an_oversized_message_is_found_however_the_bytes_are_split() {
        for (lengths, found) in
            [(&[0, 10, 0, 0, 9][..], None), (&[11], Some(11)), (&[10, 0, 3, 255, 12], Some(255))]
        {
            let bytes = frames(lengths);
            for piece in 1..20 {
                let mut scan = FrameScanner::default();
                let result = bytes.chunks(piece).find_map(|part| scan.longer_than(10, part));
                assert_eq!(result, found, "{lengths:?} in pieces of {piece}");
            }
        }
    }
}
