//! Encodes unary responses. A large response is encoded and freed on a worker.
use crate::{
    BoxedFuture,
    process::workers,
    protocol::frames::{self, FRAME_HEADER_BYTES},
};
use bytes::Bytes;
use detcd_proto::etcdserverpb::{
    DeleteRangeResponse, LeaseLeasesResponse, LeaseTimeToLiveResponse, RangeResponse, TxnResponse,
    response_op::Response,
};
use futures_util::future::{Either, ready};
use prost::Message;
use std::any::Any;
use tonic::Status;

/// With more list entries than this, even computing the length of a response is left to a worker.
const INLINE_ENTRIES_MAX: usize = 1024;
/// A response longer than this is encoded on a worker: copying it takes longer than the two thread switches.
const INLINE_BYTES_MAX: usize = 1 << 20;

/// Encodes a message as a gRPC frame, inline if it is small and on a worker otherwise.
pub fn frame(message: impl Message + 'static) -> impl Future<Output = Result<Bytes, Status>> + Send {
    let len = (count_entries(&message) <= INLINE_ENTRIES_MAX).then(|| message.encoded_len());
    match len.filter(|len| *len <= INLINE_BYTES_MAX) {
        Some(len) => Either::Left(ready(encode(&message, len).map(Bytes::from))),
        None => Either::Right(encode_on_worker(Box::new(move || encode(&message, message.encoded_len())))),
    }
}

/// Not generic, so that it is compiled once for all methods.
fn encode_on_worker(
    encode: Box<dyn FnOnce() -> Result<Vec<u8>, Status> + Send>,
) -> BoxedFuture<Result<Bytes, Status>> {
    Box::pin(workers::offload_if_large(usize::MAX, || encode().map(workers::into_shared_bytes)))
}

fn encode(message: &impl Message, len: usize) -> Result<Vec<u8>, Status> {
    let mut frame = Vec::with_capacity(FRAME_HEADER_BYTES + len);
    frame.resize(FRAME_HEADER_BYTES, 0);
    frames::write_header(&mut frame, 0, len)?;
    message.encode_raw(&mut frame);
    Ok(frame)
}

/// Counts the entries of a response's unbounded lists: keys, key-value pairs and leases. The downcasts are resolved at
/// compile time.
#[inline]
fn count_entries<M: Any>(message: &M) -> usize {
    let message: &dyn Any = message;
    None.or(message.downcast_ref().map(|range: &RangeResponse| range.kvs.len()))
        .or(message.downcast_ref().map(|delete: &DeleteRangeResponse| delete.prev_kvs.len()))
        .or(message.downcast_ref().map(count_txn_entries))
        .or(message.downcast_ref().map(|list: &LeaseLeasesResponse| list.leases.len()))
        .or(message.downcast_ref().map(|lease: &LeaseTimeToLiveResponse| lease.keys.len()))
        .unwrap_or(0)
}

fn count_txn_entries(txn: &TxnResponse) -> usize {
    let count_op_entries = |response: &Response| match response {
        Response::ResponseRange(range) => count_entries(range),
        Response::ResponseDeleteRange(delete) => count_entries(delete),
        Response::ResponseTxn(nested) => count_txn_entries(nested),
        Response::ResponsePut(_) => 1,
    };
    txn.responses.iter().filter_map(|op| op.response.as_ref()).map(count_op_entries).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_proto::{etcdserverpb::ResponseOp, mvccpb::KeyValue};
    use futures_util::FutureExt as _;

    #[tokio::test]
    async fn small_and_large_responses_have_the_usual_encoding() {
        for (pairs, value) in [(0, 0), (3, 10), (INLINE_ENTRIES_MAX + 1, 1), (5, INLINE_BYTES_MAX)] {
            let kvs = vec![KeyValue { value: vec![7; value].into(), ..KeyValue::default() }; pairs];
            let response = Some(Response::ResponseRange(RangeResponse { kvs, ..RangeResponse::default() }));
            let txn = TxnResponse { responses: vec![ResponseOp { response }], ..TxnResponse::default() };
            assert_eq!(count_entries(&txn), pairs);
            assert!(pairs > 3 || frame(txn.clone()).now_or_never().is_some(), "it needs no worker");
            assert!(frames::frame(&txn).unwrap() == frame(txn).await.unwrap());
        }
    }
}
