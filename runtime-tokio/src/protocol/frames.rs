//! gRPC's message framing.
use bytes::{Buf as _, Bytes};
use http_body_util::BodyExt as _;
use hyper::body::Body;
use prost::Message;
use std::error::Error;
use tonic::Status;

/// The size of a gRPC frame header: a compression flag and a four-byte message length.
pub const FRAME_HEADER_BYTES: usize = 5;

/// A request may exceed `--max-request-bytes` by this much on the wire, as in etcd.
pub(crate) const REQUEST_OVERHEAD_BYTES: usize = 512 * 1024;

/// Under a memory limit, a response goes to hyper in copied chunks of this size, because a slice would pin the whole
/// buffer. A shorter response costs no more than one chunk, so `api::grpc::unread` does not track it.
pub const COPIED_CHUNK_BYTES: usize = 16 << 10;

/// Splits off the next chunk of a body. h2 gives a stream as much of the connection's window as it has buffered, so a large
/// message in one chunk would make the small responses of its connection wait.
pub fn next_chunk(frame: &mut Bytes) -> Bytes {
    const CHUNK_BYTES: usize = 64 * 1024;
    if frame.len() <= CHUNK_BYTES { std::mem::take(frame) } else { frame.split_to(CHUNK_BYTES) }
}

/// Encodes `message` as an uncompressed gRPC frame. Fails if it is too long for gRPC.
pub fn frame(message: &impl Message) -> Result<Bytes, Status> {
    let mut frame = Vec::with_capacity(FRAME_HEADER_BYTES + message.encoded_len());
    frame.resize(FRAME_HEADER_BYTES, 0);
    message.encode(&mut frame).expect("a Vec grows as needed");
    write_header(&mut frame, 0, 0)?;
    Ok(frame.into())
}

/// Fills in the frame header reserved at `offset`. The message is the rest of `bytes`, plus `trailing_len` bytes that
/// follow separately. Fails if it is too long for gRPC.
pub fn write_header(bytes: &mut [u8], offset: usize, trailing_len: usize) -> Result<(), Status> {
    let len = bytes.len() - offset - FRAME_HEADER_BYTES + trailing_len;
    let Ok(len_u32) = u32::try_from(len) else {
        let text = format!("Cannot return body with more than 4GB of data but got {len} bytes");
        return Err(Status::resource_exhausted(text));
    };
    let header = bytes.get_mut(offset..).and_then(|message| message.first_chunk_mut::<FRAME_HEADER_BYTES>());
    let [flag, length @ ..] = header.expect("there is room for it");
    (*flag, *length) = (0, len_u32.to_be_bytes());
    Ok(())
}

/// The frame header of an uncompressed message of `len` bytes.
///
/// # Panics
/// If the message is too long for gRPC.
pub fn header(len: usize) -> [u8; FRAME_HEADER_BYTES] {
    let [a, b, c, d] = u32::try_from(len).expect("the message is short").to_be_bytes();
    [0, a, b, c, d]
}

/// Reads a body to its end and returns its first message, still framed. A message that arrives in one chunk is not
/// copied. Buffering a long message requires `admit(length)` to succeed; its result is held until the body is complete.
pub async fn read_first_frame<B, T>(
    mut body: B,
    admit: impl Fn(usize) -> Result<T, Status>,
) -> Result<Bytes, Status>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let (mut first, mut assembled, mut admitted) = (Bytes::new(), Vec::new(), None);
    while let Some(frame) = body.frame().await {
        // Trailers have no meaning in a request.
        let Ok(data) = frame.map_err(|error| Status::from_error(error.into()))?.into_data() else { continue };
        if first.is_empty() {
            first = data;
        } else if !data.is_empty() {
            if assembled.is_empty() {
                append_to_first_frame(&mut assembled, &first);
            }
            append_to_first_frame(&mut assembled, &data);
            if admitted.is_none() && assembled.capacity() > COPIED_CHUNK_BYTES {
                admitted = Some(admit(assembled.capacity())?);
            }
        }
        // Most requests arrive in one chunk, and polling the body again takes several locks.
        if body.is_end_stream() {
            break;
        }
    }
    Ok(if assembled.is_empty() { first } else { assembled.into() })
}

/// Appends a body chunk to `buffer`, and discards anything after the first message: a client can keep sending after its
/// unary request.
pub fn append_to_first_frame(buffer: &mut Vec<u8>, part: &[u8]) {
    let (header, rest) = part.split_at(part.len().min(FRAME_HEADER_BYTES.saturating_sub(buffer.len())));
    buffer.extend(header);
    if let Some([_, length @ ..]) = buffer.first_chunk::<FRAME_HEADER_BYTES>() {
        let end = FRAME_HEADER_BYTES.saturating_add(u32::from_be_bytes(*length) as usize);
        let missing = end.saturating_sub(buffer.len());
        buffer.reserve_exact(missing);
        buffer.extend(rest.get(..missing).unwrap_or(rest));
    }
}

/// The payload of a gRPC frame. `None` if it is compressed, or if `frame` is not exactly one frame.
pub fn message(frame: &Bytes) -> Option<Bytes> {
    let (&[flag, ref length @ ..], message) = frame.split_first_chunk::<FRAME_HEADER_BYTES>()?;
    (flag == 0 && u32::from_be_bytes(*length) as usize == message.len())
        .then(|| frame.slice(FRAME_HEADER_BYTES..))
}

/// The content of protobuf field 1, if it is length-delimited and comes first. The rest of `message` may be truncated.
pub fn first_field(message: &[u8]) -> Option<&[u8]> {
    const FIRST_FIELD_TAG: u8 = (1 << 3) | 2;
    let mut rest = message.strip_prefix(&[FIRST_FIELD_TAG])?;
    let length = prost::decode_length_delimiter(&mut rest).ok()?;
    rest.get(..length)
}

/// Tracks the message boundaries in a gRPC stream. Each frame is a flag byte, a four-byte length and the message.
#[derive(Default)]
pub struct FrameScanner {
    /// The part of the next header received so far.
    header: [u8; FRAME_HEADER_BYTES],
    header_len: usize,
    /// Bytes left in the current message.
    remaining_bytes: usize,
    /// The number of frame headers seen since the last [`FrameScanner::take_counts`].
    header_count: u64,
}

impl FrameScanner {
    /// Scans the next bytes of the stream; returns the length of the first message longer than `max`.
    pub fn find_oversized(&mut self, max: usize, mut bytes: &[u8]) -> Option<usize> {
        while !bytes.is_empty() {
            let skip = self.remaining_bytes.min(bytes.len());
            self.remaining_bytes -= skip;
            bytes.advance(skip);
            let [_, length @ ..] = match bytes.split_first_chunk::<FRAME_HEADER_BYTES>() {
                Some((header, after)) if self.header_len == 0 => {
                    bytes = after;
                    *header
                }
                _ => {
                    let Some((byte, after)) = bytes.split_first() else { break };
                    let slot = self.header.get_mut(self.header_len).expect("five bytes are counted below");
                    *slot = *byte;
                    self.header_len += 1;
                    bytes = after;
                    if self.header_len < FRAME_HEADER_BYTES {
                        continue;
                    }
                    self.header_len = 0;
                    self.header
                }
            };
            self.remaining_bytes = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
            self.header_count += 1;
            if self.remaining_bytes > max {
                return Some(self.remaining_bytes);
            }
        }
        None
    }

    pub fn is_between_messages(&self) -> bool {
        self.header_len == 0 && self.remaining_bytes == 0
    }

    /// Scans the next bytes of the stream. Returns the number of messages that begin in them, and the number of payload
    /// bytes.
    pub fn count(&mut self, bytes: &[u8]) -> (u64, u64) {
        self.find_oversized(usize::MAX, bytes);
        self.take_counts(bytes)
    }

    /// Returns the numbers of messages and payload bytes in `bytes`, which must be scanned already. Resets the message
    /// count.
    pub fn take_counts(&mut self, bytes: &[u8]) -> (u64, u64) {
        let header_count = std::mem::take(&mut self.header_count);
        (header_count, (bytes.len() as u64).saturating_sub(header_count * self.header.len() as u64))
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
            let mut buffer = Vec::new();
            sent.chunks(piece).for_each(|part| append_to_first_frame(&mut buffer, part));
            assert_eq!(buffer, first, "in pieces of {piece}");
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
                let result = bytes.chunks(piece).find_map(|part| scan.find_oversized(10, part));
                assert_eq!(result, found, "{lengths:?} in pieces of {piece}");
            }
        }
    }
}
