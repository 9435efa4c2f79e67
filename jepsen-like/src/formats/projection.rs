//! Translates an etcd history into Jepsen's registers, one per key. A history is possible only if it is possible for
//! each key, so a key with writes that registers cannot express is left out completely, and a verdict on the other keys
//! stays valid.
//!
//! ```
//! use detcd_jepsen_like::{formats::{projection, writer::{self, Form}}, history::{History, Outcome, PutResponse, Request, Response}};
//!
//! let mut history = History::new();
//! let put = history.call(1, 10, Request::put("a", "1"));
//! history.ret(put, 20, Outcome::Ok(Response::Put(PutResponse { revision: 2, prev_kv: None })));
//! let (recording, left_out) = projection::of(&history);
//! let written = writer::write(&recording, Form::Edn)?;
//! assert_eq!(written.text.lines().next(), Some(r#"{:process 1, :type :invoke, :f :write, :value ["a" "1"]}"#));
//! assert_eq!(left_out, 0);
//! # Ok::<(), detcd_jepsen_like::formats::ReadError>(())
//! ```

use std::collections::BTreeSet;

use super::{
    Value,
    jepsen::{End, Op, Recording},
};
use crate::history::{
    CompareResult, CompareTarget, History, Operation, Outcome, RangeRequest, Request, Response, TxnRequest,
    is_in_interval, text::escape,
};

/// The operations on all registers, and the number of keys that were left out.
pub fn of(history: &History) -> (Recording, usize) {
    let mut keys = Keys::default();
    history.ops().iter().for_each(|op| keys.add(&op.request, op.response()));
    let mut ops = Vec::new();
    for (id, op) in history.ops().iter().enumerate() {
        for KeyOp { key, f, value, is_certain } in keys.ops_by_key(op) {
            let pair = |value: Value| Value::List(vec![text(&key), value]);
            let asked = if f == "read" { Value::Nil } else { value.clone() };
            let (asked, end) = (pair(asked), if is_certain { End::Ok(pair(value)) } else { End::Unknown });
            ops.push((key, Op::of_etcd(id, op, f, asked, end)));
        }
    }
    let mut ops: Vec<Op> =
        ops.into_iter().filter(|(key, _)| !keys.unclear.contains(key)).map(|(_, op)| op).collect();
    ops.sort_by_key(|op| op.call);
    (Recording { ops, nil_is_known: false }, keys.unclear.len())
}

fn text(bytes: &[u8]) -> Value {
    Value::Text(escape(bytes))
}

/// The effect of an operation on one key.
struct KeyOp {
    key: Vec<u8>,
    f: &'static str,
    /// The value that was written or read.
    value: Value,
    /// Whether the operation took effect for certain.
    is_certain: bool,
}

#[derive(Default)]
struct Keys {
    /// All keys in the history.
    all: BTreeSet<Vec<u8>>,
    /// Keys with operations that registers cannot express.
    unclear: BTreeSet<Vec<u8>>,
}

impl Keys {
    fn add(&mut self, request: &Request, response: Option<&Response>) {
        match (request, response) {
            (Request::Put(put), _) => {
                self.all.insert(put.key.clone());
            }
            (Request::Delete(delete), _) if delete.range_end.is_empty() => {
                self.all.insert(delete.key.clone());
            }
            (Request::Range(_), Some(Response::Range(found))) => {
                self.all.extend(found.kvs.iter().map(|kv| kv.key.clone()));
            }
            (Request::Txn(txn), _) => txn.operations().for_each(|op| self.add(op, None)),
            _ => {}
        }
    }

    fn below(&self, key: &[u8], range_end: &[u8]) -> Vec<Vec<u8>> {
        self.all.iter().filter(|other| is_in_interval(other, key, range_end)).cloned().collect()
    }

    fn ops_by_key(&mut self, op: &Operation) -> Vec<KeyOp> {
        let mut ops = Vec::new();
        match (&op.request, &op.outcome) {
            (_, Outcome::Failed(_)) => {}
            (Request::Txn(txn), Outcome::Ok(Response::Txn(answer))) => {
                if let (true, Some(op)) = (answer.succeeded, comparison(txn, true)) {
                    return vec![op];
                }
                let branch = txn.branch(answer.succeeded);
                branch
                    .iter()
                    .zip(&answer.responses)
                    .for_each(|(op, answer)| self.add_ops(op, Some(answer), &mut ops));
                // Whether a read in the same transaction sees its write depends on their order.
                let written: BTreeSet<Vec<u8>> =
                    ops.iter().filter(|op| op.f != "read").map(|op| op.key.clone()).collect();
                ops.retain(|op| op.f != "read" || !written.contains(&op.key));
            }
            (Request::Txn(txn), _) => {
                if let Some(op) = comparison(txn, false) {
                    return vec![op];
                }
                txn.success.iter().for_each(|op| self.add_ops(op, None, &mut ops));
                let mut others = Vec::new();
                txn.failure.iter().for_each(|op| self.add_ops(op, None, &mut others));
                // Only one of the two writes can have happened.
                let both = others.iter().filter(|other| ops.iter().any(|op| op.key == other.key));
                self.unclear.extend(both.map(|other| other.key.clone()));
                ops.append(&mut others);
            }
            (request, Outcome::Ok(answer)) => self.add_ops(request, Some(answer), &mut ops),
            (request, Outcome::Unknown(_)) => self.add_ops(request, None, &mut ops),
        }
        ops
    }

    fn add_ops(&mut self, request: &Request, answer: Option<&Response>, ops: &mut Vec<KeyOp>) {
        let is_certain = answer.is_some();
        match request {
            // The lease can expire and delete the key.
            Request::Put(put) if put.lease != 0 || put.ignore_value => {
                self.unclear.insert(put.key.clone());
            }
            Request::Put(put) => {
                ops.push(KeyOp { key: put.key.clone(), f: "write", value: text(&put.value), is_certain });
            }
            Request::Delete(delete) => {
                let keys = self.below(&delete.key, &delete.range_end);
                ops.extend(keys.into_iter().map(|key| KeyOp {
                    key,
                    f: "write",
                    value: Value::Nil,
                    is_certain,
                }));
            }
            Request::Range(range) if is_current(range) => {
                if let Some(Response::Range(found)) = answer {
                    let answer = found.kvs.iter();
                    ops.extend(answer.map(|kv| KeyOp {
                        key: kv.key.clone(),
                        f: "read",
                        value: text(&kv.value),
                        is_certain,
                    }));
                }
            }
            Request::Txn(txn) => {
                // Registers cannot express the writes of nested transactions.
                for op in txn.operations() {
                    let mut inner = Vec::new();
                    self.add_ops(op, None, &mut inner);
                    self.unclear.extend(inner.into_iter().map(|op| op.key));
                }
            }
            Request::Range(_)
            | Request::Compact { .. }
            | Request::LeaseGrant { .. }
            | Request::LeaseRevoke { .. } => {}
        }
    }
}

/// Whether the range reads the current values.
fn is_current(range: &RangeRequest) -> bool {
    range.revision <= 0 && !range.serializable && !range.keys_only && !range.count_only && range.is_natural()
}

/// Translates a compare-and-swap: a put on the condition that the same key has a given value.
fn comparison(txn: &TxnRequest, is_certain: bool) -> Option<KeyOp> {
    let ([compare], [Request::Put(put)], []) =
        (txn.compares.as_slice(), txn.success.as_slice(), txn.failure.as_slice())
    else {
        return None;
    };
    let CompareTarget::Value(old) = &compare.target else { return None };
    let is_plain =
        compare.result == CompareResult::Equal && compare.range_end.is_empty() && compare.key == put.key;
    (is_plain && put.lease == 0 && !put.ignore_value).then(|| {
        let value = Value::List(vec![text(old), text(&put.value)]);
        KeyOp { key: put.key.clone(), f: "cas", value, is_certain }
    })
}

#[cfg(test)]
mod tests;
