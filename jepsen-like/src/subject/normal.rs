//! A normal form of operations for the checkers. The parser keeps the file's form, which `convert` reproduces.

use std::borrow::Cow;

use super::register::pair;
use crate::formats::{
    Value,
    jepsen::{End, Op},
};

/// Extracts the keys of counters and sets, and sorts written maps and sets so that equal values compare equal.
pub(super) fn normalize(ops: &[Op]) -> Cow<'_, [Op]> {
    let mut ops = extract_keys(ops).map_or(Cow::Borrowed(ops), Cow::Owned);
    // A transfer is a map of arguments, and is never compared.
    if ops.iter().any(|op| op.f != "transfer" && is_unordered(&op.asked)) {
        for op in ops.to_mut() {
            sort(&mut op.asked);
            if let End::Ok(answer) = &mut op.end {
                sort(answer);
            }
        }
    }
    ops
}

/// Unwraps the `[key value]` tuples of `jepsen.independent`. Reads called with `[key nil]` rule out a set of pairs.
fn extract_keys(ops: &[Op]) -> Option<Vec<Op>> {
    let extract = |op: &Op| {
        let (key, asked) = pair(&op.asked)?;
        let end = match (op.f.as_str(), asked, &op.end) {
            ("read", Value::Nil, End::Ok(answer)) if *answer != Value::Nil => {
                End::Ok(pair(answer).filter(|answer| answer.0 == key)?.1.clone())
            }
            ("read", Value::Nil, end) | ("add", _, end) => end.clone(),
            _ => return None,
        };
        Some(Op { key: Some(key.clone()), asked: asked.clone(), end, ..op.clone() })
    };
    let has = |name: &str| ops.iter().any(|op| op.f == name);
    if has("add") && has("read") { ops.iter().map(extract).collect() } else { None }
}

fn is_unordered(value: &Value) -> bool {
    match value {
        Value::List(items) => items.iter().any(is_unordered),
        other => matches!(other, Value::Map(_) | Value::Set(_)),
    }
}

fn sort(value: &mut Value) {
    match value {
        Value::List(items) => items.iter_mut().for_each(sort),
        Value::Set(items) => {
            items.iter_mut().for_each(sort);
            items.sort_unstable();
        }
        Value::Map(pairs) => {
            pairs.iter_mut().flat_map(|(key, value)| [key, value]).for_each(sort);
            pairs.sort_unstable();
        }
        _ => {}
    }
}
