//! Converts a large response to JSON on a worker, field by field.
//!
//! Converted as a whole, it could not be cancelled, and its dynamic message would need many times its size.
use super::{call::Reply, json};
use crate::{Running, workers};
use bytes::{Buf as _, Bytes};
use prost::encoding::{DecodeContext, decode_key, decode_varint, skip_field};
use prost_reflect::{Kind, MessageDescriptor};
use tokio::task::yield_now;

/// Messages up to this length are converted in one piece, and a worker yields after writing as many bytes.
const SLICE_BYTES: usize = 16 * 1024;

/// The result of [`json::from_wire`], with `finish` applied to it.
pub async fn convert(
    message: MessageDescriptor,
    reply: Reply,
    finish: fn(Vec<u8>) -> Vec<u8>,
) -> Result<Bytes, String> {
    let is_short = reply.len() <= SLICE_BYTES;
    let conversion = async move {
        let mut writer = Writer { json: Vec::new(), yielded_at: 0 };
        writer = writer.write(message, reply.join()).await?;
        Ok(workers::share(finish(writer.json)))
    };
    if is_short { conversion.await } else { workers::run(conversion).await }
}

struct Writer {
    json: Vec<u8>,
    /// The length of `json` at the last yield.
    yielded_at: usize,
}

impl Writer {
    /// Relies on what the member's encoders do: the entries of a list follow each other.
    fn write(mut self, message: MessageDescriptor, mut wire: Bytes) -> Running<Result<Writer, String>> {
        Box::pin(async move {
            if wire.len() <= SLICE_BYTES {
                self.json.extend(json::from_wire(&message, wire)?);
                return Ok(self);
            }
            let mut separator = b'{';
            while !wire.is_empty() {
                let (number, _) = first_field(&wire)?;
                let field = message.get_field(number).ok_or("the response has an unknown field")?;
                self.json.push(std::mem::replace(&mut separator, b','));
                match field.kind() {
                    Kind::Message(inner) if !field.is_map() => {
                        self.json.extend(format!("\"{}\":", field.name()).bytes());
                        let mut before = field.is_list().then_some(b'[');
                        while let Some(mut entry) = take_field(&mut wire, number)? {
                            decode_key(&mut entry).and_then(|_| decode_varint(&mut entry)).map_err(text)?;
                            self.json.extend(before.replace(b','));
                            self = self.write(inner.clone(), entry).await?;
                            if self.json.len() - self.yielded_at >= SLICE_BYTES {
                                self.yielded_at = self.json.len();
                                yield_now().await;
                            }
                        }
                        self.json.extend(field.is_list().then_some(b']'));
                    }
                    _ => {
                        let mut run = wire.clone();
                        while take_field(&mut wire, number)?.is_some() {}
                        run.truncate(run.len() - wire.len());
                        let object = json::from_wire(&message, run)?;
                        self.json.extend(&object[1..object.len() - 1]);
                    }
                }
            }
            self.json.push(b'}');
            Ok(self)
        })
    }
}

/// The number of the first field, and its length with its key.
fn first_field(wire: &[u8]) -> Result<(u32, usize), String> {
    let mut rest = wire;
    let (number, kind) = decode_key(&mut rest).map_err(text)?;
    skip_field(kind, number, &mut rest, DecodeContext::default()).map_err(text)?;
    Ok((number, wire.len() - rest.remaining()))
}

/// Splits off the first field if it has this number.
fn take_field(wire: &mut Bytes, number: u32) -> Result<Option<Bytes>, String> {
    if wire.is_empty() {
        return Ok(None);
    }
    let (first, len) = first_field(wire)?;
    Ok((first == number).then(|| wire.split_to(len)))
}

fn text(error: prost::DecodeError) -> String {
    error.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::api;
    use detcd_proto::{
        Message as _,
        etcdserverpb::{
            LeaseTimeToLiveResponse, RangeResponse, ResponseHeader, ResponseOp, TxnResponse,
            response_op::Response,
        },
        mvccpb::KeyValue,
    };

    #[tokio::test]
    async fn the_json_equals_that_of_one_piece() {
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
            let output = api::method(service, method).unwrap().output();
            let reply = Reply(wire.chunks(1000).map(Bytes::copy_from_slice).collect());
            let expected = json::from_wire(&output, wire.into()).unwrap();
            assert!(convert(output, reply, |json| json).await.unwrap() == expected, "{method}");
        }
    }
}
