//! Transactions.
use crate::{
    ResponseHeader,
    kv::{DeleteOptions, DeleteResponse, GetOptions, GetResponse, PutOptions, PutResponse},
    types::{bytes, prefix_end},
};
use detcd_proto::etcdserverpb::{
    self as pb,
    compare::{CompareTarget, TargetUnion},
    request_op::Request,
    response_op::Response,
};

pub use detcd_proto::etcdserverpb::compare::CompareResult as CompareOp;

/// A comparison of a stored key with a given value.
#[derive(Debug, Clone)]
pub struct Compare(pb::Compare);

impl Compare {
    fn new(key: impl Into<Vec<u8>>, op: CompareOp, target: CompareTarget, with: TargetUnion) -> Self {
        Compare(pb::Compare {
            result: op.into(),
            target: target.into(),
            key: bytes(key),
            target_union: Some(with),
            ..Default::default()
        })
    }

    pub fn version(key: impl Into<Vec<u8>>, cmp: CompareOp, version: i64) -> Self {
        Compare::new(key, cmp, CompareTarget::Version, TargetUnion::Version(version))
    }

    pub fn create_revision(key: impl Into<Vec<u8>>, cmp: CompareOp, revision: i64) -> Self {
        Compare::new(key, cmp, CompareTarget::Create, TargetUnion::CreateRevision(revision))
    }

    pub fn mod_revision(key: impl Into<Vec<u8>>, cmp: CompareOp, revision: i64) -> Self {
        Compare::new(key, cmp, CompareTarget::Mod, TargetUnion::ModRevision(revision))
    }

    pub fn value(key: impl Into<Vec<u8>>, cmp: CompareOp, value: impl Into<Vec<u8>>) -> Self {
        Compare::new(key, cmp, CompareTarget::Value, TargetUnion::Value(bytes(value)))
    }

    pub fn lease(key: impl Into<Vec<u8>>, cmp: CompareOp, lease: i64) -> Self {
        Compare::new(key, cmp, CompareTarget::Lease, TargetUnion::Lease(lease))
    }

    /// Compares all keys up to this one, which does not belong to them.
    pub fn with_range(mut self, end: impl Into<Vec<u8>>) -> Self {
        self.0.range_end = bytes(end);
        self
    }

    /// Compares all keys that begin with the key.
    pub fn with_prefix(mut self) -> Self {
        self.0.range_end = prefix_end(&self.0.key).into();
        self
    }
}

/// An operation of a transaction.
#[derive(Debug, Clone)]
pub struct TxnOp(Request);

impl TxnOp {
    pub fn put(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>, options: Option<PutOptions>) -> Self {
        TxnOp(Request::RequestPut(options.unwrap_or_default().build(key, value)))
    }

    pub fn get(key: impl Into<Vec<u8>>, options: Option<GetOptions>) -> Self {
        TxnOp(Request::RequestRange(options.unwrap_or_default().build(key)))
    }

    pub fn delete(key: impl Into<Vec<u8>>, options: Option<DeleteOptions>) -> Self {
        TxnOp(Request::RequestDeleteRange(options.unwrap_or_default().build(key)))
    }

    pub fn txn(txn: Txn) -> Self {
        TxnOp(Request::RequestTxn(txn.build()))
    }
}

/// Operations that depend on comparisons.
#[derive(Debug, Default, Clone)]
pub struct Txn {
    request: pb::TxnRequest,
    has_when: bool,
    has_then: bool,
    has_else: bool,
}

impl Txn {
    pub const fn new() -> Self {
        let request = pb::TxnRequest { compare: Vec::new(), success: Vec::new(), failure: Vec::new() };
        Txn { request, has_when: false, has_then: false, has_else: false }
    }

    /// The comparisons, all of which must hold.
    ///
    /// # Panics
    /// If it is called twice, or after the operations.
    pub fn when(mut self, compares: impl Into<Vec<Compare>>) -> Self {
        assert!(!self.has_when, "cannot call when twice");
        assert!(!self.has_then, "cannot call when after and_then");
        assert!(!self.has_else, "cannot call when after or_else");
        self.has_when = true;
        self.request.compare = compares.into().into_iter().map(|compare| compare.0).collect();
        self
    }

    /// The operations if the comparisons hold.
    ///
    /// # Panics
    /// If it is called twice, or after `or_else`.
    pub fn and_then(mut self, operations: impl Into<Vec<TxnOp>>) -> Self {
        assert!(!self.has_then, "cannot call and_then twice");
        assert!(!self.has_else, "cannot call and_then after or_else");
        self.has_then = true;
        self.request.success = requests(operations.into());
        self
    }

    /// The operations if a comparison does not hold.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn or_else(mut self, operations: impl Into<Vec<TxnOp>>) -> Self {
        assert!(!self.has_else, "cannot call or_else twice");
        self.has_else = true;
        self.request.failure = requests(operations.into());
        self
    }

    pub(crate) fn build(self) -> pb::TxnRequest {
        self.request
    }
}

fn requests(operations: Vec<TxnOp>) -> Vec<pb::RequestOp> {
    operations.into_iter().map(|TxnOp(request)| pb::RequestOp { request: Some(request) }).collect()
}

/// The result of an operation.
#[derive(Debug, Clone)]
pub enum TxnOpResponse {
    Put(PutResponse),
    Get(GetResponse),
    Delete(DeleteResponse),
    Txn(TxnResponse),
}

responses! {
    TxnResponse {
        /// Whether the comparisons held.
        copied succeeded: bool,
        private responses: Vec<TxnOpResponse>,
    }
}

impl TxnResponse {
    pub(crate) fn new(response: pb::TxnResponse) -> TxnResponse {
        let operations = response.responses.into_iter().filter_map(|operation| operation.response);
        let responses = operations.map(|response| match response {
            Response::ResponsePut(response) => TxnOpResponse::Put(PutResponse::new(response)),
            Response::ResponseRange(response) => TxnOpResponse::Get(GetResponse::new(response)),
            Response::ResponseDeleteRange(response) => TxnOpResponse::Delete(DeleteResponse::new(response)),
            Response::ResponseTxn(response) => TxnOpResponse::Txn(TxnResponse::new(response)),
        });
        TxnResponse {
            header: response.header.map(ResponseHeader::new),
            succeeded: response.succeeded,
            responses: responses.collect(),
        }
    }

    /// The results, in the order of the operations.
    pub fn op_responses(&self) -> Vec<TxnOpResponse> {
        self.responses.clone()
    }
}
