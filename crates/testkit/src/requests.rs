//! Short constructors of requests.
use bytes::Bytes;
use detcd_proto::{
    Message as _,
    etcdserverpb::{self as pb, request_op::Request, watch_request::RequestUnion},
    raftpb::Entry,
};

/// `message!(Name { field: value })` has the default in every other field.
#[macro_export]
macro_rules! message {
    ($name:path { $($field:ident $(: $value:expr)?),* $(,)? }) => {
        { use $name as Message; Message { $($field $(: $value)?,)* ..Default::default() } }
    };
}
pub use message;

pub fn key(number: u64) -> Bytes {
    format!("k{number:02}").into()
}

pub fn put(number: u64, value_len: usize) -> pb::PutRequest {
    message!(pb::PutRequest { key: key(number), value: vec![b'v'; value_len].into() })
}

pub fn get(number: u64) -> pb::RangeRequest {
    message!(pb::RangeRequest { key: key(number) })
}

pub fn get_all() -> pb::RangeRequest {
    message!(pb::RangeRequest { key: "k".into(), range_end: "l".into() })
}

pub fn delete(from: u64, to: u64, prev_kv: bool) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: key(from), range_end: key(to), prev_kv }
}

pub fn txn(operations: impl IntoIterator<Item = Request>) -> pb::TxnRequest {
    let success = operations.into_iter().map(|request| pb::RequestOp { request: Some(request) }).collect();
    message!(pb::TxnRequest { success })
}

pub fn compact(revision: i64) -> pb::CompactionRequest {
    pb::CompactionRequest { revision, physical: true }
}

/// The lease outlasts any script. Leases expire in the reverse order of their IDs.
pub fn grant(id: i64) -> pb::LeaseGrantRequest {
    pb::LeaseGrantRequest { id, ttl: 100_000 - 100 * id }
}

pub fn watch(request: RequestUnion) -> pb::WatchRequest {
    pb::WatchRequest { request_union: Some(request) }
}

pub fn entry(index: u64, request: &pb::InternalRaftRequest) -> Entry {
    message!(Entry { index, term: 1, data: Some(request.encode_to_vec().into()) })
}
