//! Deferred reads of a write request: `prev_kv` results, and ranges in a transaction.
//!
//! These reads can cover the whole keyspace or block on the disk, so apply only captures their inputs. The responding
//! member evaluates them afterwards, off the consensus thread. Other members skip them.
use crate::{
    Reply,
    query::range_unchecked,
    store::{Keyspace, Record},
};
use alloc::{boxed::Box, vec, vec::Vec};
use core::iter::Peekable;
use detcd_proto::etcdserverpb::{RangeRequest, RangeResponse, TxnResponse, response_op::Response};

#[derive(Clone, Debug)]
pub enum DeferredRead {
    /// A single key-value pair. Capturing the keyspace instead would force the next write to copy a path in each tree.
    Pair(Record),
    /// A range request, with the keyspace as the operation saw it. The requested revision is known to be readable.
    Range(Box<(Keyspace, RangeRequest)>),
}

impl DeferredRead {
    /// Evaluates the read without yielding. For a [`DeferredRead::Pair`], only `kvs` is set in the response.
    pub fn evaluate(&self) -> RangeResponse {
        match self {
            DeferredRead::Pair(record) => {
                RangeResponse { kvs: vec![record.to_kv()], ..RangeResponse::default() }
            }
            DeferredRead::Range(range) => range_unchecked(&range.0, &range.1),
        }
    }
}

/// Collects the deferred reads of one log entry.
#[derive(Clone, Debug)]
pub struct DeferredReads {
    /// False if no client of this member waits for the response.
    is_awaited: bool,
    /// The number of puts, deletes and ranges so far.
    operation_count: usize,
    reads: Vec<DeferredRead>,
    /// For each read, the index of the operation that it belongs to.
    operation_indexes: Vec<usize>,
}

impl DeferredReads {
    pub fn new(is_awaited: bool) -> DeferredReads {
        DeferredReads { is_awaited, operation_count: 0, reads: Vec::new(), operation_indexes: Vec::new() }
    }

    /// Called once for each put, delete and range, in the order of their responses.
    pub(crate) fn record_operation(&mut self, capture: impl FnOnce() -> Option<DeferredRead>) {
        if let Some(read) = self.is_awaited.then(capture).flatten() {
            self.reads.push(read);
            self.operation_indexes.push(self.operation_count);
        }
        self.operation_count += 1;
    }

    /// Wraps `reply` with the deferred reads, or returns it unchanged if there are none.
    pub(crate) fn attach_to(self, reply: Reply) -> Reply {
        let DeferredReads { reads, operation_indexes, .. } = self;
        if reads.is_empty() {
            reply
        } else {
            Reply::Deferred(Box::new(DeferredReply { reply, reads, operation_indexes }))
        }
    }
}

/// A response whose deferred reads have not been evaluated yet.
#[derive(Clone, Debug)]
pub struct DeferredReply {
    pub reply: Reply,
    pub reads: Vec<DeferredRead>,
    operation_indexes: Vec<usize>,
}

impl PartialEq for DeferredReply {
    fn eq(&self, other: &DeferredReply) -> bool {
        // Not simulated: comparing deferred replies, which no member does.
        self.clone().complete() == other.clone().complete()
    }
}

impl DeferredReply {
    /// Evaluates all deferred reads without yielding, and returns the full response.
    pub fn complete(self) -> Reply {
        let results = self.reads.iter().map(DeferredRead::evaluate).collect();
        self.complete_with(results)
    }

    /// Completes the response with `results`, which has the result of each deferred read, in order.
    pub fn complete_with(self, results: Vec<RangeResponse>) -> Reply {
        let DeferredReply { mut reply, operation_indexes, .. } = self;
        assert_eq!(operation_indexes.len(), results.len(), "each read has a result");
        let mut results =
            ReadResults { operation_count: 0, rest: operation_indexes.into_iter().zip(results).peekable() };
        match &mut reply {
            Reply::Put(put) => put.prev_kv = results.next().and_then(|mut found| found.kvs.pop()),
            Reply::DeleteRange(delete) => delete.prev_kvs = results.next().unwrap_or_default().kvs,
            Reply::Txn(txn) => results.fill_txn_response(txn),
            // Not simulated: other replies; only puts, deletes and transactions defer reads.
            other => unreachable!("{other:?} has no reads"),
        }
        reply
    }
}

impl Reply {
    /// Evaluates the response's deferred reads, if any, without yielding.
    pub fn complete(self) -> Reply {
        match self {
            Reply::Deferred(deferred) => deferred.complete(),
            complete => complete,
        }
    }
}

struct ReadResults<I: Iterator> {
    operation_count: usize,
    rest: Peekable<I>,
}

impl<I: Iterator<Item = (usize, RangeResponse)>> ReadResults<I> {
    /// Advances to the next operation, and returns the result of its deferred read, if it has one.
    fn next(&mut self) -> Option<RangeResponse> {
        self.operation_count += 1;
        self.rest.next_if(|(index, _)| *index + 1 == self.operation_count).map(|(_, result)| result)
    }

    fn fill_txn_response(&mut self, txn: &mut TxnResponse) {
        for response in txn.responses.iter_mut().filter_map(|op| op.response.as_mut()) {
            match response {
                Response::ResponsePut(put) => put.prev_kv = self.next().and_then(|mut found| found.kvs.pop()),
                Response::ResponseDeleteRange(delete) => {
                    delete.prev_kvs = self.next().unwrap_or_default().kvs
                }
                Response::ResponseRange(range) => match self.next() {
                    Some(pair) if pair.header.is_none() => range.kvs = pair.kvs,
                    Some(full_response) => *range = full_response,
                    None => {}
                },
                Response::ResponseTxn(nested) => self.fill_txn_response(nested),
            }
        }
    }
}
