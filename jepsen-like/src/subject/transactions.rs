//! Transactions like `[[:append :x 1] [:r :y nil]]`, for [`crate::check::txn`].

use std::collections::BTreeSet;

use super::{Bar, Chart, Checked};
use crate::{
    check::txn::{self, Access, Consistency, Fate, Proof, Txn},
    formats::{
        ReadError, Value,
        jepsen::{End, Op},
    },
};

/// The maximum number of transactions shown around a cycle.
const BARS_MAX: usize = 200;

/// One access as name, key and value.
fn access(value: &Value) -> Option<(&str, &Value, &Value)> {
    match value {
        Value::List(items) if items.len() == 3 => {
            let f = items[0].word().filter(|f| matches!(*f, "append" | "r" | "read" | "w" | "write"))?;
            Some((f, &items[1], &items[2]))
        }
        _ => None,
    }
}

/// All accesses of a transaction, or `None` if the value is not one.
pub(super) fn accesses(value: &Value) -> Option<Vec<(&str, &Value, &Value)>> {
    match value {
        Value::List(items) => items.iter().map(access).collect(),
        _ => None,
    }
}

/// Whether each value is written to a key only once.
pub(super) fn has_unique_writes(ops: &[Op]) -> bool {
    let mut written = BTreeSet::new();
    let steps = ops.iter().filter_map(|op| accesses(&op.asked)).flatten();
    steps.filter(|(f, ..)| !matches!(*f, "r" | "read")).all(|(_, key, value)| written.insert((key, value)))
}

pub(super) fn has_lists(ops: &[Op]) -> bool {
    ops.iter().filter_map(|op| accesses(&op.asked)).flatten().any(|(f, ..)| f == "append")
}

/// Checks transactions against any consistency model. Also returns a remark if the check was incomplete.
pub fn check(ops: &[Op], model: Consistency) -> Result<(Checked, Option<&'static str>), ReadError> {
    let ops = &*super::normalize(ops);
    let has_lists = has_lists(ops);
    let txns: Vec<Txn> = ops.iter().map(|op| translate(op, has_lists)).collect::<Result<_, _>>()?;
    let processes: Vec<&Value> = ops.iter().map(|op| &op.process).collect();
    let (verdict, proof) = txn::judge(&txns, &processes, model);
    let evidence = verdict.violation().map_or(&[][..], |violation| &violation.ops);
    let chart = chart(ops, &txns, evidence);
    let remark =
        "only dependency cycles were judged, as in Elle: no order of all transactions was established";
    Ok((Checked { verdict, chart }, (proof == Some(Proof::CyclesOnly)).then_some(remark)))
}

fn translate(op: &Op, has_lists: bool) -> Result<Txn, ReadError> {
    let wrong =
        |value: &Value| ReadError::Line { line: op.line, why: format!("{value} is not a transaction") };
    let fate = match op.end {
        End::Ok(_) => Fate::Committed,
        End::Failed | End::Refused => Fate::Aborted,
        End::Unknown => Fate::Unknown,
    };
    let value = op.answer().filter(|value| **value != Value::Nil).unwrap_or(&op.asked);
    let steps = accesses(value).ok_or_else(|| wrong(value))?;
    let is_scalar =
        |value: &Value| *value != Value::Nil && value.items().is_none() && value.word() != Some("");
    if has_lists
        && op.answer() == Some(value)
        && let Some((_, key, read)) =
            steps.iter().find(|(f, _, read)| matches!(*f, "r" | "read") && is_scalar(read))
    {
        return Err(ReadError::Line {
            line: op.line,
            why: format!("the read of {key} returned {read}, not a list"),
        });
    }
    let step = |(f, key, value): (&str, &Value, &Value)| match f {
        "append" => Some(Access::Append(key.clone(), value.clone())),
        "w" | "write" => Some(Access::Write(key.clone(), value.clone())),
        _ if op.answer().is_none_or(|answer| *answer == Value::Nil) => None,
        _ if has_lists => Some(Access::List(key.clone(), value.items().unwrap_or_default().to_vec())),
        _ => Some(Access::Read(key.clone(), value.clone())),
    };
    Ok(Txn { call: op.call, ret: op.ret, fate, accesses: steps.into_iter().filter_map(step).collect() })
}

/// Draws the evidence of a violation with its neighbours, or else the beginning of the history.
fn chart(ops: &[Op], txns: &[Txn], evidence: &[usize]) -> Chart {
    let first = evidence.iter().copied().min().unwrap_or(0);
    let last = evidence.iter().copied().max().unwrap_or(txns.len().saturating_sub(1));
    let mut shown: BTreeSet<usize> = (first..=last).take(BARS_MAX).filter(|&id| id < txns.len()).collect();
    shown.extend(evidence);
    let bar = |&id: &usize| Bar::of_op(id, &ops[id], txn::describe(&txns[id]), evidence);
    let left_out = (first, txns.len() - first - shown.len().min(txns.len() - first));
    Chart { bars: shown.iter().map(bar).collect(), orders: Vec::new(), left_out }
}
