//! etcd's duplicate-key check: a transaction must not write a key twice.
//!
//! etcd treats an open-ended delete as an empty interval, which never conflicts. Like etcd, we accept such transactions
//! and run their operations in order.
use crate::ClientError;
use alloc::collections::{BTreeMap, BTreeSet};
use detcd_proto::etcdserverpb::{DeleteRangeRequest, RequestOp, request_op::Request};

/// Fails with [`ClientError::DuplicateKey`] if a branch puts a key twice, or both puts and deletes it.
pub(super) fn check(branch: &[RequestOp]) -> Result<(), ClientError> {
    WriteSet::from_branch(branch).map(|_| ())
}

/// The keys that a branch writes.
#[derive(Default)]
struct WriteSet<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Intervals<'a>,
}

impl<'a> WriteSet<'a> {
    fn from_branch(branch: &'a [RequestOp]) -> Result<WriteSet<'a>, ClientError> {
        let mut writes = WriteSet::default();
        for op in branch {
            if let Some(Request::RequestDeleteRange(delete)) = &op.request {
                writes.deletes.add(delete);
            }
        }
        for op in branch {
            if let Some(Request::RequestTxn(nested)) = &op.request {
                let success_writes = WriteSet::from_branch(&nested.success)?;
                let failure_writes = WriteSet::from_branch(&nested.failure)?;
                for key in &success_writes.puts {
                    writes.put(key)?;
                }
                // Only one of the two branches runs, so both may put the same key.
                for key in failure_writes.puts.difference(&success_writes.puts) {
                    writes.put(key)?;
                }
                writes.deletes.merge(success_writes.deletes);
                writes.deletes.merge(failure_writes.deletes);
            }
        }
        for op in branch {
            if let Some(Request::RequestPut(put)) = &op.request {
                writes.put(&put.key)?;
            }
        }
        Ok(writes)
    }

    fn put(&mut self, key: &'a [u8]) -> Result<(), ClientError> {
        if self.deletes.contains(key) || !self.puts.insert(key) {
            Err(ClientError::DuplicateKey)
        } else {
            Ok(())
        }
    }
}

/// A set of deleted keys, stored as single keys and disjoint intervals.
#[derive(Default)]
struct Intervals<'a> {
    single_keys: BTreeSet<&'a [u8]>,
    /// Maps each interval's start to its exclusive end.
    spans: BTreeMap<&'a [u8], &'a [u8]>,
}

impl<'a> Intervals<'a> {
    fn add(&mut self, delete: &'a DeleteRangeRequest) {
        if delete.range_end.is_empty() {
            self.single_keys.insert(&delete.key);
        } else {
            self.add_span(&delete.key, &delete.range_end);
        }
    }

    /// Adds `[start, end)`. Does nothing if `end <= start`, as with the `\0` end of an open-ended delete.
    fn add_span(&mut self, mut start: &'a [u8], mut end: &'a [u8]) {
        if end <= start {
            return;
        }
        if let Some((before, span_end)) = self.spans.range(..=start).next_back()
            && *span_end >= start
        {
            start = before;
            end = end.max(span_end);
        }
        while let Some((covered, span_end)) = self.spans.range(start..=end).next() {
            end = end.max(span_end);
            let covered = *covered;
            self.spans.remove(covered);
        }
        self.spans.insert(start, end);
    }

    fn merge(&mut self, other: Intervals<'a>) {
        self.single_keys.extend(other.single_keys);
        for (start, end) in other.spans {
            self.add_span(start, end);
        }
    }

    fn contains(&self, key: &'a [u8]) -> bool {
        let span = || self.spans.range(..=key).next_back();
        self.single_keys.contains(key) || span().is_some_and(|(_, end)| key < *end)
    }
}
