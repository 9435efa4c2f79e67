//! The JSON gateway's messages. The proxy converts them to protobuf only for inspection, and forwards the original
//! bytes.

use std::sync::LazyLock;

use bytes::Bytes;
use detcd_proto::Message as _;
use prost_reflect::{
    DeserializeOptions, DynamicMessage, MessageDescriptor, MethodDescriptor, SerializeOptions,
};
use serde_json::{Deserializer, Serializer, Value};

use crate::diff::schema::Schema;

pub fn descriptor(method: &str) -> Option<MethodDescriptor> {
    static SCHEMA: LazyLock<Schema> = LazyLock::new(Schema::new);
    SCHEMA.method(method)
}

/// Converts the first JSON value of a body to protobuf. As in etcd, an empty body is an empty message.
pub fn read(kind: MessageDescriptor, body: &[u8]) -> Option<Bytes> {
    if body.trim_ascii().is_empty() {
        return Some(Bytes::new());
    }
    to_protobuf(kind, &mut Deserializer::from_slice(body))
}

/// Converts a line of a response stream to protobuf. Returns `None` for an error.
pub fn read_line(kind: MessageDescriptor, line: &[u8]) -> Option<Bytes> {
    to_protobuf(kind, serde_json::from_slice::<Value>(line).ok()?.get("result")?)
}

fn to_protobuf<'j>(kind: MessageDescriptor, json: impl serde::Deserializer<'j>) -> Option<Bytes> {
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    Some(DynamicMessage::deserialize_with_options(kind, json, &options).ok()?.encode_to_vec().into())
}

/// Converts a protobuf message to a line of a response stream.
pub fn line(kind: MessageDescriptor, payload: Bytes) -> Bytes {
    let message = DynamicMessage::decode(kind, payload).expect("the message is the method's response");
    let mut line = br#"{"result":"#.to_vec();
    let options = SerializeOptions::new().use_proto_field_name(true);
    message
        .serialize_with_options(&mut Serializer::new(&mut line), &options)
        .expect("etcd's messages map to JSON");
    line.extend(b"}\n");
    line.into()
}

/// The length of the first JSON value, once it is complete. Invalid JSON counts as one value, for the member to refuse.
pub fn value_length(bytes: &[u8]) -> Option<usize> {
    let mut values = Deserializer::from_slice(bytes).into_iter::<Value>();
    match values.next()? {
        Ok(_) => Some(values.byte_offset()),
        Err(error) => (!error.is_eof()).then_some(bytes.len()),
    }
}

/// The message of an error response, or of the line that ends a stream with an error.
pub fn error(body: &[u8]) -> Option<String> {
    let value: Value = serde_json::from_slice(body).ok()?;
    value["message"].as_str().or(value["error"]["message"].as_str()).map(str::to_owned)
}
