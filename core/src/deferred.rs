//! The reads of a write: previous pairs, and ranges in a transaction.
//!
//! They can cover the whole keyspace or wait for the disk, so apply only captures what they read. The member that responds
//! evaluates them afterwards, off the consensus thread. Other members skip them.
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
    /// A single pair. Capturing a keyspace instead would make the next write copy a path of each tree.
    Pair(Record),
    /// An interval, in the keyspace as the operation saw it. Its revision is readable.
    Range(Box<(Keyspace, RangeRequest)>),
}

impl Read {
    /// Reads in one piece. The response for a [`Read::Pair`] has only the pair.
    pub fn evaluate(&self) -> RangeResponse {
        match self {
            Read::Pair(record) => RangeResponse { kvs: vec![record.to_kv()], ..RangeResponse::default() },
            Read::Range(range) => range_in(&range.0, &range.1),
        }
    }
}

/// Collects the reads of one entry.
#[derive(Clone, Debug)]
pub struct Reads {
    /// False if no client of this member waits for the response.
    is_awaited: bool,
    /// The number of puts, deletes and ranges so far.
    operations: usize,
    reads: Vec<Read>,
    /// For each read, the number of operations before its own.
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

    /// `reply` itself if nothing is left to read.
    pub(crate) fn attach_to(self, reply: Reply) -> Reply {
        let Reads { reads, places, .. } = self;
        if reads.is_empty() { reply } else { Reply::Deferred(Box::new(Deferred { reply, reads, places })) }
    }
}

/// A response that lacks the results of its reads.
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
    /// Evaluates all reads in one piece.
    pub fn complete(self) -> Reply {
        let results = self.reads.iter().map(Read::evaluate).collect();
        self.complete_with(results)
    }

    /// `results` has the result of each read, in order.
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
    /// The response with its deferred reads evaluated in one piece.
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
    /// The result for the next operation, if that has a read.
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
