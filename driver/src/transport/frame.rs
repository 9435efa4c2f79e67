//! The framing of Raft messages on peer streams, byte for byte as etcd writes it.
//!
//! The `msgapp` stream (version 2) has three frames, all numbers big-endian:
//!
//! | first byte | then | meaning |
//! |---|---|---|
//! | 0 | nothing | heartbeat |
//! | 1 | u64 count; for each entry u64 length, `raftpb.Entry`; u64 commit | entries that continue the previous frame |
//! | 2 | u64 length, `raftpb.Message` | any MsgApp |
//!
//! Frame 1 omits what both ends know: the term and index of the previous entry. The `message` stream has one frame, u64
//! length and `raftpb.Message`; its heartbeat is a MsgHeartbeat from 0 to 0.
#![deny(clippy::indexing_slicing)]

use bytes::{Buf, BufMut, Bytes, BytesMut};
use detcd_core::MemberId;
use detcd_proto::{
    Message as _,
    raftpb::{Entry, Message, MessageType},
};
use std::fmt;

// Not in `Limits`: etcd's value, which clients or peers observe.
/// Maximum size of a message or entry in bytes, as in etcd.
pub const MESSAGE_BYTES_MAX: u64 = 512 * 1024 * 1024;

const FRAME_HEARTBEAT: u8 = 0;
const FRAME_ENTRIES: u8 = 1;
const FRAME_APPEND: u8 = 2;

/// The bytes are not a frame of this protocol; the stream is unusable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FrameError {
    FrameKind(u8),
    TooLong(u64),
    Message(prost::DecodeError),
}

impl fmt::Display for FrameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FrameError::FrameKind(kind) => write!(f, "unknown frame kind {kind}"),
            FrameError::TooLong(bytes) => write!(f, "a frame of {bytes} bytes is too long"),
            FrameError::Message(error) => write!(f, "invalid message: {error}"),
        }
    }
}

impl std::error::Error for FrameError {}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stream {
    /// etcd's `msgapp` stream, which carries only MsgApp.
    Append,
    /// etcd's `message` stream, which carries all other Raft messages.
    Message,
}

impl Stream {
    pub const ALL: [Stream; 2] = [Stream::Append, Stream::Message];
}

/// The last term and index on an append stream, known to both ends.
#[derive(Clone, Copy, Debug, Default)]
struct Position {
    term: u64,
    index: u64,
}

impl Position {
    fn after(message: &Message) -> Position {
        let index = message.entries.last().map_or(message.index, |entry| entry.index);
        Position { term: message.term, index }
    }
}

#[derive(Debug)]
pub struct Encoder {
    stream: Stream,
    position: Position,
}

impl Encoder {
    pub fn new(stream: Stream) -> Encoder {
        Encoder { stream, position: Position::default() }
    }

    pub fn heartbeat(&mut self, out: &mut BytesMut) {
        match self.stream {
            Stream::Append => out.put_u8(FRAME_HEARTBEAT),
            Stream::Message => {
                let heartbeat = Message { r#type: MessageType::MsgHeartbeat.into(), ..Message::default() };
                put_message(&heartbeat, out);
            }
        }
    }

    pub fn message(&mut self, message: &Message, out: &mut BytesMut) {
        match self.stream {
            Stream::Append if self.continues_previous(message) => {
                out.put_u8(FRAME_ENTRIES);
                out.put_u64(message.entries.len() as u64);
                for entry in &message.entries {
                    out.put_u64(entry.encoded_len() as u64);
                    put(entry, out);
                }
                out.put_u64(message.commit);
                // Advance the index by the entry count, exactly as the decoder does.
                self.position.index += message.entries.len() as u64;
            }
            Stream::Append => {
                out.put_u8(FRAME_APPEND);
                put_message(message, out);
                self.position = Position::after(message);
            }
            Stream::Message => put_message(message, out),
        }
    }

    /// Whether the message continues the previous one, so that the decoder can derive the fields that the short frame omits.
    fn continues_previous(&self, message: &Message) -> bool {
        self.position.index == message.index
            && self.position.term == message.log_term
            && message.log_term == message.term
            // The short frame cannot encode the following fields.
            && message.context.is_none()
            && message.snapshot.is_none()
            && message.vote == 0
            && !message.reject
            && message.reject_hint == 0
            && message.responses.is_empty()
            && message.room.is_none() && message.accepts_bound.is_none() && message.mark.is_none()
    }
}

fn put_message(message: &Message, out: &mut BytesMut) {
    let bytes = message.encoded_len();
    out.reserve(8 + bytes);
    out.put_u64(bytes as u64);
    put(message, out);
}

fn put(message: &impl prost::Message, out: &mut BytesMut) {
    message.encode(out).expect("a growing buffer has room");
}

/// Decodes a stream: add the received bytes, then take messages until it returns `None`.
#[derive(Debug)]
pub struct Decoder {
    stream: Stream,
    from: MemberId,
    to: MemberId,
    position: Position,
    bytes: BytesMut,
    /// Minimum length of the next frame, to avoid scanning it again too early.
    len_min: u64,
}

impl Decoder {
    pub fn new(stream: Stream, from: MemberId, to: MemberId) -> Decoder {
        Decoder { stream, from, to, position: Position::default(), bytes: BytesMut::new(), len_min: 1 }
    }

    pub fn feed(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// The next message, without heartbeats; `None` until more bytes arrive. After an error the stream is unusable.
    pub fn next(&mut self) -> Result<Option<Message>, FrameError> {
        loop {
            if (self.bytes.len() as u64) < self.len_min {
                return Ok(None);
            }
            let mut cursor = Cursor { bytes: &self.bytes, offset: 0 };
            if !scan_frame(self.stream, &mut cursor)? {
                self.len_min = cursor.offset;
                return Ok(None);
            }
            // Not simulated: a failed conversion to `usize`, which is impossible on a 64-bit target.
            let length = usize::try_from(cursor.offset).map_err(|_| FrameError::TooLong(cursor.offset))?;
            self.len_min = 1;
            let frame = self.bytes.split_to(length).freeze();
            if let Some(message) = self.read(frame)? {
                return Ok(Some(message));
            }
        }
    }

    /// Decodes one frame; `None` for a heartbeat.
    fn read(&mut self, mut frame: Bytes) -> Result<Option<Message>, FrameError> {
        let kind = match self.stream {
            Stream::Append => frame.get_u8(),
            Stream::Message => FRAME_APPEND,
        };
        match (self.stream, kind) {
            (_, FRAME_HEARTBEAT) => Ok(None),
            (_, FRAME_ENTRIES) => self.read_entries(frame).map(Some),
            (Stream::Append, _) => {
                frame.advance(8);
                let message = Message::decode(frame).map_err(FrameError::Message)?;
                self.position = Position::after(&message);
                Ok(Some(message))
            }
            (Stream::Message, _) => {
                frame.advance(8);
                let message = Message::decode(frame).map_err(FrameError::Message)?;
                let is_heartbeat =
                    message.r#type() == MessageType::MsgHeartbeat && message.from == 0 && message.to == 0;
                Ok((!is_heartbeat).then_some(message))
            }
        }
    }

    fn read_entries(&mut self, mut frame: Bytes) -> Result<Message, FrameError> {
        let mut message = Message {
            r#type: MessageType::MsgApp.into(),
            from: self.from.0,
            to: self.to.0,
            term: self.position.term,
            log_term: self.position.term,
            index: self.position.index,
            ..Message::default()
        };
        // `scan_frame` has checked all lengths in the frame.
        let count = frame.get_u64();
        for _ in 0..count {
            let length = usize::try_from(frame.get_u64()).unwrap_or(usize::MAX);
            message.entries.push(Entry::decode(frame.split_to(length)).map_err(FrameError::Message)?);
            self.position.index = self.position.index.wrapping_add(1);
        }
        message.commit = frame.get_u64();
        Ok(message)
    }
}

/// Scans a frame's length prefixes. `offset` is the frame's length as known so far, and can exceed the received bytes.
struct Cursor<'a> {
    bytes: &'a [u8],
    offset: u64,
}

impl Cursor<'_> {
    /// Advances by `length` bytes. Returns false if they have not all arrived yet.
    fn skip(&mut self, length: u64) -> bool {
        self.offset = self.offset.saturating_add(length);
        self.offset <= self.bytes.len() as u64
    }

    fn read_u64(&mut self) -> Option<u64> {
        // Not simulated: `None` from any `?`; the offset fits a 64-bit `usize`, and `skip` checks the length.
        let start = usize::try_from(self.offset).ok()?;
        if !self.skip(8) {
            return None;
        }
        let eight = self.bytes.get(start..)?.first_chunk::<8>()?;
        Some(u64::from_be_bytes(*eight))
    }

    /// Skips a length prefix and its payload. Returns false if they have not fully arrived yet.
    fn skip_length_prefixed(&mut self) -> Result<bool, FrameError> {
        let Some(length) = self.read_u64() else { return Ok(false) };
        if length > MESSAGE_BYTES_MAX || self.offset.saturating_add(length) > 2 * MESSAGE_BYTES_MAX {
            return Err(FrameError::TooLong(length));
        }
        Ok(self.skip(length))
    }
}

/// Moves the cursor over the next frame; false if the frame is incomplete.
fn scan_frame(stream: Stream, cursor: &mut Cursor<'_>) -> Result<bool, FrameError> {
    if stream == Stream::Message {
        return cursor.skip_length_prefixed();
    }
    let kind = cursor.bytes.first().copied();
    // Not simulated: an empty buffer; the decoder scans only when it has at least one byte.
    if !cursor.skip(1) {
        return Ok(false);
    }
    match kind {
        Some(FRAME_HEARTBEAT) => Ok(true),
        Some(FRAME_APPEND) => cursor.skip_length_prefixed(),
        Some(FRAME_ENTRIES) => {
            let Some(count) = cursor.read_u64() else { return Ok(false) };
            for _ in 0..count {
                // A forged count cannot keep this loop running: the bytes run out.
                if !cursor.skip_length_prefixed()? {
                    return Ok(false);
                }
            }
            Ok(cursor.read_u64().is_some())
        }
        other => Err(FrameError::FrameKind(other.unwrap_or_default())),
    }
}

#[cfg(test)]
mod tests;
