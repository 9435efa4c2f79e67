//! Conversion between JSON and protobuf by descriptor.
use bytes::Bytes;
use prost_reflect::{
    DeserializeOptions, DynamicMessage, MessageDescriptor, SerializeOptions, prost::Message as _,
};
use serde_json::{Deserializer, Serializer};
use std::mem;

/// Converts the first JSON value of a request to protobuf, ignoring trailing data. The error string goes to the client.
pub fn to_protobuf(message: &MessageDescriptor, json: &[u8]) -> Result<Bytes, String> {
    let mut json = Deserializer::from_slice(json);
    // Unknown fields are ignored, so that newer clients work with older servers.
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    match DynamicMessage::deserialize_with_options(message.clone(), &mut json, &options) {
        Ok(message) => Ok(message.encode_to_vec().into()),
        Err(error) => Err(format!("proto: {error}")),
    }
}

/// Converts a message to JSON: field names as in the .proto files, 64-bit integers as strings, default values omitted.
pub fn from_protobuf(message: &MessageDescriptor, wire: Bytes) -> Result<Vec<u8>, String> {
    let message = DynamicMessage::decode(message.clone(), wire).map_err(|error| error.to_string())?;
    let options = SerializeOptions::new().use_proto_field_name(true);
    let mut json = Vec::new();
    message
        .serialize_with_options(&mut Serializer::new(&mut json), &options)
        .map_err(|error| error.to_string())?;
    Ok(json)
}

/// Escapes characters with a meaning in HTML, as Go's encoder does. In JSON they occur only inside strings.
pub fn escape_markup(json: Vec<u8>) -> Vec<u8> {
    let needs_no_escape = |byte: &u8| !matches!(byte, b'<' | b'>' | b'&' | 0xe2);
    if json.iter().all(needs_no_escape) {
        return json;
    }
    let mut text = String::from_utf8(json).expect("JSON was written as text");
    for (character, escaped) in [
        ('<', "\\u003c"),
        ('>', "\\u003e"),
        ('&', "\\u0026"),
        ('\u{2028}', "\\u2028"),
        ('\u{2029}', "\\u2029"),
    ] {
        if text.contains(character) {
            text = text.replace(character, escaped);
        }
    }
    text.into_bytes()
}

/// Size limits of a JSON object. The value count is limited too, because a parsed value is many times larger than its
/// text.
#[derive(Clone, Copy, Debug)]
pub struct JsonLimits {
    pub bytes_max: usize,
    pub values_max: usize,
}

/// A large object is kept in blocks of about this size. A single buffer would double repeatedly, and the allocator keeps
/// the outgrown buffers for a while.
const BLOCK_BYTES: usize = 64 << 10;

/// Splits a byte stream into its JSON objects.
#[derive(Debug, Default)]
pub struct ObjectSplitter {
    /// The scanned start of the current object, which `buffer` continues.
    blocks: Vec<Box<[u8]>>,
    block_bytes: usize,
    buffer: Vec<u8>,
    /// The number of JSON values seen so far in the current object.
    value_count: usize,
    /// The number of bytes of `buffer` already scanned.
    bytes_scanned: usize,
    depth: usize,
    in_string: bool,
    is_escaped: bool,
}

/// Error: the next JSON value in the stream is not an object, or exceeds the size limits.
#[derive(Debug, PartialEq, Eq)]
pub struct InvalidObject;

impl ObjectSplitter {
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Whether the buffered bytes exceed the limits for one object.
    pub fn exceeds_limits(&self, max: JsonLimits) -> bool {
        self.block_bytes + self.buffer.len() > max.bytes_max || self.value_count > max.values_max
    }

    /// The buffered bytes, valid JSON or not.
    pub fn into_buffer(self) -> Vec<u8> {
        if self.blocks.is_empty() {
            return self.buffer;
        }
        let mut whole = Vec::with_capacity(self.block_bytes + self.buffer.len());
        self.blocks.into_iter().for_each(|block| whole.extend_from_slice(&block));
        whole.extend(self.buffer);
        whole
    }

    /// Returns the next complete object within the limits `max`. Tracks only braces and strings; does not validate the
    /// JSON.
    pub fn next(&mut self, max: JsonLimits) -> Result<Option<Vec<u8>>, InvalidObject> {
        if self.depth == 0 {
            let whitespace_len = self.buffer.iter().take_while(|byte| byte.is_ascii_whitespace()).count();
            self.buffer.drain(..whitespace_len);
            match self.buffer.first() {
                None => return Ok(None),
                Some(b'{') => {}
                Some(_) => return Err(InvalidObject),
            }
        }
        loop {
            if self.in_string && !self.is_escaped {
                // Fast path: skip to the next quote or backslash. Large requests consist mostly of long strings.
                let rest = &self.buffer[self.bytes_scanned..];
                self.bytes_scanned +=
                    rest.iter().position(|byte| matches!(byte, b'"' | b'\\')).unwrap_or(rest.len());
            }
            let Some(byte) = self.buffer.get(self.bytes_scanned) else { break };
            self.bytes_scanned += 1;
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' if self.in_string => self.is_escaped = true,
                b'"' => self.in_string = !self.in_string,
                b'{' | b'[' if !self.in_string => {
                    (self.depth, self.value_count) = (self.depth + 1, self.value_count + 1)
                }
                b',' if !self.in_string => self.value_count += 1,
                b'}' | b']' if !self.in_string => self.depth -= 1,
                _ => {}
            }
            if self.value_count > max.values_max || self.block_bytes + self.bytes_scanned > max.bytes_max {
                return Err(InvalidObject);
            }
            if self.depth == 0 {
                let rest = self.buffer.split_off(self.bytes_scanned);
                let next = ObjectSplitter { buffer: rest, ..ObjectSplitter::default() };
                return Ok(Some(mem::replace(self, next).into_buffer()));
            }
        }
        if self.buffer.len() >= BLOCK_BYTES {
            self.blocks.extend(self.buffer.chunks(BLOCK_BYTES).map(Box::from));
            self.block_bytes += mem::take(&mut self.bytes_scanned);
            self.buffer.clear();
        }
        if self.exceeds_limits(max) { Err(InvalidObject) } else { Ok(None) }
    }
}

#[cfg(test)]
mod tests;
