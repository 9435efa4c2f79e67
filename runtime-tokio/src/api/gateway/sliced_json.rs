//! Converts responses to JSON incrementally, field by field, so that a large response is never fully in memory.
use super::{
    call::{MessagePart, ResponseReader},
    json,
};
use crate::{api::account::charged, process::workers};
use bytes::{Buf as _, BytesMut};
use detcd_driver::load::Call;
use futures_util::{StreamExt as _, stream, stream::BoxStream};
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::{Kind, MessageDescriptor};
use tonic::Status;

/// Messages up to this length are converted in one piece, on the serving thread.
const SLICE_BYTES: usize = 16 * 1024;

/// A fragment of a response's JSON. It never ends within a scalar value.
pub struct JsonSlice {
    pub json: Vec<u8>,
    pub is_last: bool,
}

/// A stream of JSON fragments. An error ends the stream.
pub type JsonSlices = BoxStream<'static, Result<JsonSlice, Status>>;

pub fn convert(message: MessageDescriptor, replies: ResponseReader, call: Option<Call>) -> JsonSlices {
    let next = |(mut replies, mut writer, call): (ResponseReader, JsonWriter, Option<Call>)| async move {
        let Some(part) = replies.next().await.transpose()? else { return Ok(None) };
        let (is_last, is_short) =
            (part.bytes_remaining == 0, writer.unconverted_bytes.len() + part.bytes.len() < SLICE_BYTES);
        let conversion = async move { (charged(call.as_ref(), || writer.write(&part)), writer, call) };
        let (json, writer, call) = if is_short { conversion.await } else { workers::run(conversion).await };
        Ok(Some((JsonSlice { json: json.map_err(Status::internal)?, is_last }, (replies, writer, call))))
    };
    stream::try_unfold((replies, JsonWriter::new(message), call), next).boxed()
}

struct JsonWriter {
    message: MessageDescriptor,
    /// Protobuf bytes that are not converted yet.
    unconverted_bytes: BytesMut,
    /// The stack of partly converted large messages, innermost last.
    open_messages: Vec<OpenMessage>,
}

struct OpenMessage {
    message: MessageDescriptor,
    bytes_remaining: usize,
    /// The number of the last field written, and whether that field is repeated.
    last_field: Option<(u32, bool)>,
}

impl JsonWriter {
    fn new(message: MessageDescriptor) -> JsonWriter {
        JsonWriter { message, unconverted_bytes: BytesMut::new(), open_messages: Vec::new() }
    }

    fn write(&mut self, part: &MessagePart) -> Result<Vec<u8>, String> {
        self.unconverted_bytes.extend_from_slice(&part.bytes);
        let mut json = Vec::new();
        if self.open_messages.is_empty() {
            let bytes_remaining = self.unconverted_bytes.len() + part.bytes_remaining;
            if bytes_remaining <= SLICE_BYTES {
                return if part.bytes_remaining > 0 {
                    Ok(json)
                } else {
                    json::from_protobuf(&self.message, self.unconverted_bytes.split().freeze())
                };
            }
            self.open_messages.push(OpenMessage {
                message: self.message.clone(),
                bytes_remaining,
                last_field: None,
            });
        }
        while self.write_field(&mut json)? {}
        if part.bytes_remaining == 0 {
            // Free the buffer, so that an idle watch does not hold it.
            self.unconverted_bytes = BytesMut::new();
        }
        Ok(json)
    }

    /// Converts one field to JSON; returns false if more input is needed. Assumes that the elements of a repeated field
    /// are contiguous, as this server encodes them.
    fn write_field(&mut self, json: &mut Vec<u8>) -> Result<bool, String> {
        let Some(open) = self.open_messages.last_mut() else { return Ok(false) };
        let end_of_list = open.last_field.is_some_and(|(_, is_list)| is_list).then_some(b']');
        if open.bytes_remaining == 0 {
            json.extend(end_of_list.into_iter().chain([b'}']));
            return Ok(self.open_messages.pop().is_some());
        }
        let Some((number, header_len, len)) = peek_field(&self.unconverted_bytes) else { return Ok(false) };
        let field = open.message.get_field(number).ok_or("the response has an unknown field")?;
        let inner = if let Kind::Message(inner) = field.kind() { Some(inner) } else { None };
        let is_large = inner.is_some() && len > SLICE_BYTES;
        if !is_large && self.unconverted_bytes.len() < header_len + len {
            return Ok(false);
        }
        open.bytes_remaining -= header_len + len;
        let name = format!("\"{}\":{}", field.name(), if field.is_list() { "[" } else { "" });
        match open.last_field.replace((number, field.is_list())) {
            Some((last_field, _)) if last_field == number => json.push(b','),
            last_field => json.extend(
                end_of_list.into_iter().chain([last_field.map_or(b'{', |_| b',')]).chain(name.bytes()),
            ),
        }
        let Some(message) = inner else {
            let object = json::from_protobuf(
                &open.message,
                self.unconverted_bytes.split_to(header_len + len).freeze(),
            )?;
            let value = object.get(1 + name.len()..object.len() - 1 - usize::from(field.is_list()));
            json.extend(value.ok_or("the response has a field with its default")?);
            return Ok(true);
        };
        self.unconverted_bytes.advance(header_len);
        if is_large {
            self.open_messages.push(OpenMessage { message, bytes_remaining: len, last_field: None });
        } else {
            json.extend(json::from_protobuf(&message, self.unconverted_bytes.split_to(len).freeze())?);
        }
        Ok(true)
    }
}

/// Returns the first field's number, header length and payload length. A numeric field counts entirely as header.
fn peek_field(wire: &[u8]) -> Option<(u32, usize, usize)> {
    let mut rest = wire;
    let (number, kind) = decode_key(&mut rest).ok()?;
    let len = match kind {
        WireType::LengthDelimited => usize::try_from(decode_varint(&mut rest).ok()?).ok()?,
        _ => skip_field(kind, number, &mut rest, DecodeContext::default()).ok().map(|()| 0)?,
    };
    Some((number, wire.len() - rest.len(), len))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::descriptors;
    use detcd_proto::{
        Message as _,
        etcdserverpb::{
            LeaseTimeToLiveResponse, RangeResponse, ResponseHeader, ResponseOp, TxnResponse,
            response_op::Response,
        },
        mvccpb::KeyValue,
    };

    #[test]
    fn incremental_json_equals_one_shot_json() {
        let pair =
            |len| KeyValue { key: "k".into(), value: vec![7; len].into(), lease: -1, ..Default::default() };
        let header = Some(ResponseHeader::default());
        let kvs = (0..200).chain([2 * SLICE_BYTES, 0]).map(pair).collect();
        let range = RangeResponse { header, kvs, more: true, count: 9 };
        let op = |response| ResponseOp { response: Some(response) };
        let responses =
            vec![op(Response::ResponseRange(range.clone())), op(Response::ResponsePut(Default::default()))];
        let mut txn = TxnResponse { header, succeeded: true, responses };
        txn.responses.push(op(Response::ResponseTxn(txn.clone())));
        let lease =
            LeaseTimeToLiveResponse { id: 1, keys: vec!["key".into(); SLICE_BYTES], ..Default::default() };
        for (service, method, wire) in [
            ("etcdserverpb.KV", "Range", range.encode_to_vec()),
            ("etcdserverpb.KV", "Range", Vec::new()),
            ("etcdserverpb.KV", "Txn", txn.encode_to_vec()),
            ("etcdserverpb.Lease", "LeaseTimeToLive", lease.encode_to_vec()),
        ] {
            let output = descriptors::method(service, method).unwrap().output();
            let expected = json::from_protobuf(&output, wire.clone().into()).unwrap();
            let mut writer = JsonWriter::new(output);
            for len in [1, 1000, usize::MAX] {
                let (mut rest, mut json) = (bytes::Bytes::from(wire.clone()), Vec::new());
                while !rest.is_empty() || json.is_empty() {
                    let bytes = rest.split_to(len.min(rest.len()));
                    json.extend(writer.write(&MessagePart { bytes, bytes_remaining: rest.len() }).unwrap());
                }
                assert!(json == expected, "{method} in parts of {len}");
            }
        }
    }
}
