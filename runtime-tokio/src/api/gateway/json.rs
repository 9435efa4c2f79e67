//! Conversion between JSON and protobuf by descriptor.
use bytes::Bytes;
use prost_reflect::{
    DeserializeOptions, DynamicMessage, MessageDescriptor, SerializeOptions, prost::Message as _,
};
use serde_json::{Deserializer, Serializer};
use std::mem;

/// Converts the first JSON value of a request to protobuf, ignoring trailing data. The error string goes to the client.
pub fn to_wire(message: &MessageDescriptor, json: &[u8]) -> Result<Bytes, String> {
    let mut json = Deserializer::from_slice(json);
    // Unknown fields are ignored, so that newer clients work with older servers.
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    match DynamicMessage::deserialize_with_options(message.clone(), &mut json, &options) {
        Ok(message) => Ok(message.encode_to_vec().into()),
        Err(error) => Err(format!("proto: {error}")),
    }
}

/// Converts a message to JSON: field names as in the .proto files, 64-bit integers as strings, default values omitted.
pub fn from_wire(message: &MessageDescriptor, wire: Bytes) -> Result<Vec<u8>, String> {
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
    let harmless = |byte: &u8| !matches!(byte, b'<' | b'>' | b'&' | 0xe2);
    if json.iter().all(harmless) {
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
pub struct SizeMax {
    pub bytes: usize,
    pub values: usize,
}

/// Splits a byte stream into its JSON objects.
#[derive(Debug, Default)]
pub struct Objects {
    waiting: Vec<u8>,
    /// The number of JSON values seen so far in the current object.
    values: usize,
    /// The number of bytes of `buffer` already scanned.
    seen: usize,
    depth: usize,
    in_string: bool,
    escaped: bool,
}

/// Error: the next JSON value in the stream is not an object, or exceeds the size limits.
#[derive(Debug, PartialEq, Eq)]
pub struct NoObject;

impl Objects {
    pub fn push(&mut self, bytes: &[u8]) {
        self.waiting.extend_from_slice(bytes);
    }

    /// Whether the buffered bytes exceed the limits for one object.
    pub fn is_over(&self, max: SizeMax) -> bool {
        self.waiting.len() > max.bytes || self.values > max.values
    }

    /// The buffered bytes, valid JSON or not.
    pub fn into_rest(self) -> Vec<u8> {
        self.waiting
    }

    /// Returns the next complete object within the limits `max`. Tracks only braces and strings; does not validate the
    /// JSON.
    pub fn next(&mut self, max: SizeMax) -> Result<Option<Vec<u8>>, NoObject> {
        if self.depth == 0 {
            let blanks = self.waiting.iter().take_while(|byte| byte.is_ascii_whitespace()).count();
            self.waiting.drain(..blanks);
            match self.waiting.first() {
                None => return Ok(None),
                Some(b'{') => {}
                Some(_) => return Err(NoObject),
            }
        }
        loop {
            if self.in_string && !self.escaped {
                // Fast path: skip to the next quote or backslash. Large requests consist mostly of long strings.
                let rest = &self.waiting[self.seen..];
                self.seen += rest.iter().position(|byte| matches!(byte, b'"' | b'\\')).unwrap_or(rest.len());
            }
            let Some(byte) = self.waiting.get(self.seen) else { break };
            self.seen += 1;
            match byte {
                _ if self.escaped => self.escaped = false,
                b'\\' if self.in_string => self.escaped = true,
                b'"' => self.in_string = !self.in_string,
                b'{' | b'[' if !self.in_string => {
                    (self.depth, self.values) = (self.depth + 1, self.values + 1)
                }
                b',' if !self.in_string => self.values += 1,
                b'}' | b']' if !self.in_string => self.depth -= 1,
                _ => {}
            }
            if self.values > max.values {
                return Err(NoObject);
            }
            if self.depth == 0 {
                let rest = self.waiting.split_off(self.seen);
                (self.seen, self.values) = (0, 0);
                return Ok(Some(mem::replace(&mut self.waiting, rest)));
            }
        }
        if self.seen > max.bytes { Err(NoObject) } else { Ok(None) }
    }
}

#[cfg(test)]
#[path = "json_tests.rs"]
mod tests;
