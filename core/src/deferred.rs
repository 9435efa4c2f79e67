//! Deferred reads of a write request: `prev_kv` results, and ranges in a transaction.
//!
//! These reads can cover the whole keyspace or block on the disk, so apply only captures their inputs. The responding
//! member evaluates them afterwards, off the consensus thread. Other members skip them.
use crate::{
    Reply,
    query::range_in,
    store::{Keyspace, Record},
};
use alloc::{boxed::Box, vec, vec::Vec};
use core::iter::Peekable;
use detcd_proto::etcdserverpb::{RangeRequest, RangeResponse, TxnResponse, response_op::Response};

#[derive(Clone, Debug)]
pub enum Read {
    /// A single key-value pair. Capturing the keyspace instead would force the next write to copy a path in each tree.
    Pair(Record),
    /// A range request, with the keyspace as the operation saw it. The requested revision is known to be readable.
    Range(Box<(Keyspace, RangeRequest)>),
}

impl Read {
    /// Evaluates the read without yielding. For a [`DeferredRead::Pair`], only `kvs` is set in the response.
    pub fn evaluate(&self) -> RangeResponse {
        match self {
            Read::Pair(record) => RangeResponse { kvs: vec![record.to_kv()], ..RangeResponse::default() },
            Read::Range(range) => range_in(&range.0, &range.1),
        }
    }
}

/// Collects the deferred reads of one log entry.
#[derive(Clone, Debug)]
pub struct Reads {
    /// False if no client of this member waits for the response.
    is_awaited: bool,
    /// The number of puts, deletes and ranges so far.
    operations: usize,
    reads: Vec<Read>,
    /// For each read, the index of the operation that it belongs to.
    places: Vec<usize>,
}

impl Reads {
    pub fn new(is_awaited: bool) -> Reads {
        Reads { is_awaited, operations: 0, reads: Vec::new(), places: Vec::new() }
    }

    /// Called once for each put, delete and range, in the order of their responses.
    pub(crate) fn operation(&mut self, capture: impl FnOnce() -> Option<Read>) {
        if let Some(read) = self.is_awaited.then(capture).flatten() {
            self.reads.push(read);
            self.places.push(self.operations);
        }
        self.operations += 1;
    }

    /// Wraps `reply` with the deferred reads, or returns it unchanged if there are none.
    pub(crate) fn attach_to(self, reply: Reply) -> Reply {
        let Reads { reads, places, .. } = self;
        if reads.is_empty() { reply } else { Reply::Deferred(Box::new(Deferred { reply, reads, places })) }
    }
}

/// A response whose deferred reads have not been evaluated yet.
#[derive(Clone, Debug)]
pub struct Deferred {
    pub reply: Reply,
    pub reads: Vec<Read>,
    places: Vec<usize>,
}

impl PartialEq for Deferred {
    fn eq(&self, other: &Deferred) -> bool {
        self.clone().complete() == other.clone().complete()
    }
}

impl Deferred {
    /// Evaluates all deferred reads without yielding, and returns the full response.
    pub fn complete(self) -> Reply {
        let results = self.reads.iter().map(Read::evaluate).collect();
        self.complete_with(results)
    }

    /// Completes the response with `results`, which has the result of each deferred read, in order.
    pub fn complete_with(self, results: Vec<RangeResponse>) -> Reply {
        let Deferred { mut reply, places, .. } = self;
        assert_eq!(places.len(), results.len(), "each read has a result");
        let mut results = Results { operations: 0, rest: places.into_iter().zip(results).peekable() };
        match &mut reply {
            Reply::Put(put) => put.prev_kv = results.next().and_then(|mut found| found.kvs.pop()),
            Reply::DeleteRange(delete) => delete.prev_kvs = results.next().unwrap_or_default().kvs,
            Reply::Txn(txn) => results.fill(txn),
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

struct Results<I: Iterator> {
    operations: usize,
    rest: Peekable<I>,
}

impl<I: Iterator<Item = (usize, RangeResponse)>> Results<I> {
    /// Advances to the next operation, and returns the result of its deferred read, if it has one.
    fn next(&mut self) -> Option<RangeResponse> {
        self.operations += 1;
        self.rest.next_if(|(place, _)| *place + 1 == self.operations).map(|(_, result)| result)
    }

    fn fill(&mut self, txn: &mut TxnResponse) {
        for response in txn.responses.iter_mut().filter_map(|op| op.response.as_mut()) {
            match response {
                Response::ResponsePut(put) => put.prev_kv = self.next().and_then(|mut found| found.kvs.pop()),
                Response::ResponseDeleteRange(delete) => {
                    delete.prev_kvs = self.next().unwrap_or_default().kvs
                }
                Response::ResponseRange(range) => match self.next() {
                    Some(pair) if pair.header.is_none() => range.kvs = pair.kvs,
                    Some(whole) => *range = whole,
                    None => {}
                },
                Response::ResponseTxn(nested) => self.fill(nested),
            }
        }
    }
}
