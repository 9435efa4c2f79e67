//! Writes histories in Jepsen's model for other tools.
//!
//! ```
//! use detcd_jepsen_like::formats::{jepsen, writer::{self, Form}};
//!
//! let recording = jepsen::read("
//!     INFO  jepsen.util - 0 :invoke :write 5
//!     INFO  jepsen.util - 0 :ok :write 5
//! ")?;
//! let written = writer::write(&recording, Form::Json)?;
//! assert_eq!(
//!     written.text.lines().next(),
//!     Some(r#"{"process":0,"type":"invoke","f":"write","value":5}"#)
//! );
//! # Ok::<(), detcd_jepsen_like::formats::ReadError>(())
//! ```
//!
//! Operations that a format cannot express are left out and counted if that only makes a verdict weaker. If it could
//! make the verdict wrong, writing fails.

use std::{collections::BTreeMap, fmt::Write as _};

use super::{
    ReadError, Value,
    jepsen::{End, Op, Recording},
};
use crate::history::{CompareResult, CompareTarget, History, Outcome, Request, Response, text::escape};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// One EDN map per line, for Jepsen, Knossos and Elle.
    Edn,
    /// The same maps as JSON, for elle-cli.
    Json,
    /// The format of Porcupine's tests: lines of Jepsen's log about one register, or maps about strings by key.
    Porcupine,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Written {
    pub text: String,
    /// Descriptions of what was left out.
    pub left_out: Vec<String>,
}

/// One line of the output.
struct Event<'r> {
    at: (u64, bool),
    process: u64,
    kind: &'static str,
    op: &'r Op,
    value: &'r Value,
}

/// Writes a history in `form`. An error names the line of an operation that the format cannot express.
pub fn write(recording: &Recording, form: Form) -> Result<Written, ReadError> {
    let ops = &recording.ops;
    let is_strings = ops.iter().any(|op| op.key.is_some());
    let is_log = form == Form::Porcupine && !is_strings;
    let mut written = Written::default();
    let mut events = Vec::with_capacity(2 * ops.len());
    let (mut silent, mut refused, mut nothing) = (0, 0, 0);
    for (op, process) in ops.iter().zip(processes(ops)) {
        if form == Form::Porcupine {
            is_for_porcupine(op, is_strings).map_err(|why| ReadError::Line { line: op.line, why })?;
            let says_nothing = match &op.end {
                End::Failed => true,
                End::Ok(Value::Nil) => is_read(op) && !(is_log && recording.nil_is_known),
                End::Unknown => is_read(op),
                End::Ok(_) | End::Refused => false,
            };
            if says_nothing {
                silent += 1;
                continue;
            }
        } else if recording.nil_is_known {
            refused += usize::from(op.end == End::Refused);
            nothing += usize::from(op.end == End::Ok(Value::Nil) && is_read(op));
        }
        events.push(Event { at: (op.call, false), process, kind: "invoke", op, value: &op.asked });
        let (kind, value) = match &op.end {
            End::Ok(value) => ("ok", value),
            End::Failed | End::Refused => ("fail", &op.asked),
            // Porcupine's parsers treat a call without a response as pending until the end.
            End::Unknown if form == Form::Porcupine => continue,
            End::Unknown => ("info", &op.asked),
        };
        events.push(Event { at: (op.ret.unwrap_or(u64::MAX), true), process, kind, op, value });
    }
    events.sort_by_key(|event| event.at);
    if is_log && !recording.nil_is_known {
        // Registers start with 0 in other formats, and without a value in this one.
        let first = events.iter().map(|event| event.process + 1).max().unwrap_or(0);
        for kind in ["invoke", "ok"] {
            writeln!(written.text, "INFO  jepsen.util - {first}\t:{kind}\t:write\t0")
                .expect("writing to a String cannot fail");
        }
    }
    for event in events {
        written.text.push_str(&match form {
            _ if is_log => {
                let Event { process, kind, op, value, .. } = event;
                format!("INFO  jepsen.util - {process}\t:{kind}\t:{}\t{value}\n", op.f)
            }
            Form::Edn | Form::Porcupine => edn(&event),
            Form::Json => json(&event),
        });
    }
    let counted = [
        (silent, "operations that failed, and reads without an answer"),
        (refused, "comparisons that did not hold, which that format cannot express"),
        (nothing, "reads of a missing value, which that format treats as unknown"),
    ];
    let left_out = counted.into_iter().filter(|(count, _)| *count > 0);
    written.left_out = left_out.map(|(count, what)| format!("{count} {what}")).collect();
    Ok(written)
}

fn is_read(op: &Op) -> bool {
    matches!(op.f.as_str(), "read" | "get")
}

/// Assigns process numbers so that a process has one operation at a time, and none after one with an unknown outcome.
fn processes(ops: &[Op]) -> impl Iterator<Item = u64> {
    let named = |op: &Op| match op.process {
        Value::Int(process) => u64::try_from(process).ok(),
        _ => None,
    };
    let mut next = ops.iter().filter_map(named).max().map_or(0, |process| process + 1);
    let mut now: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
    ops.iter().map(move |op| {
        let mut fresh = || {
            next += 1;
            next - 1
        };
        let Some(process) = named(op) else { return fresh() };
        let (current, free) = now.entry(process).or_insert((process, 0));
        if op.call < *free {
            *current = fresh();
        }
        *free = if op.end == End::Unknown { u64::MAX } else { op.ret.unwrap_or(u64::MAX) };
        *current
    })
}

fn is_for_porcupine(op: &Op, is_strings: bool) -> Result<(), String> {
    let is_number = |value: &Value| matches!(value, Value::Int(0..));
    let is_known = match (op.f.as_str(), &op.asked) {
        ("get", _) => is_strings && op.key.is_some(),
        ("put" | "append", value) => is_strings && op.key.is_some() && matches!(value, Value::Text(_)),
        ("read", _) => {
            !is_strings
                && matches!(
                    &op.end,
                    End::Ok(Value::Int(0..) | Value::Nil) | End::Failed | End::Refused | End::Unknown
                )
        }
        ("write", value) => !is_strings && is_number(value),
        ("cas", Value::List(pair)) => !is_strings && pair.len() == 2 && pair.iter().all(is_number),
        _ => false,
    };
    is_known.then_some(()).ok_or_else(|| {
        format!(
            "Porcupine's format cannot express {:?} of {}: it has one register of numbers, or strings by key",
            op.f, op.asked
        )
    })
}

fn edn(event: &Event<'_>) -> String {
    let Event { process, kind, op, value, .. } = event;
    let key = op.key.as_ref().map_or(String::new(), |key| format!(", :key {key}"));
    format!("{{:process {process}, :type :{kind}, :f :{}{key}, :value {value}}}\n", op.f)
}

fn json(event: &Event<'_>) -> String {
    let Event { process, kind, op, value, .. } = event;
    let key = op.key.as_ref().map_or(String::new(), |key| format!(",\"key\":{}", as_json(key)));
    let f = serde_json::Value::from(op.f.as_str());
    format!("{{\"process\":{process},\"type\":\"{kind}\",\"f\":{f}{key},\"value\":{}}}\n", as_json(value))
}

fn as_json(value: &Value) -> serde_json::Value {
    match value {
        Value::Nil => serde_json::Value::Null,
        Value::Bool(yes) => (*yes).into(),
        Value::Int(number) => (*number).into(),
        Value::Number(number) => serde_json::from_str(number).unwrap_or_else(|_| number.as_str().into()),
        Value::Text(text) | Value::Name(text) => text.as_str().into(),
        Value::List(items) | Value::Set(items) => items.iter().map(as_json).collect(),
        Value::Map(pairs) => {
            let name = |key: &Value| key.word().map_or_else(|| key.to_string(), str::to_owned);
            serde_json::Value::Object(pairs.iter().map(|(key, value)| (name(key), as_json(value))).collect())
        }
    }
}

/// Translates requests to an etcd into operations on one register per key. Other reads are left out and counted; other
/// writes are an error.
pub fn registers(history: &History) -> Result<(Recording, usize), ReadError> {
    let mut ops = Vec::new();
    let mut left_out = 0;
    for (id, op) in history.ops().iter().enumerate() {
        let Some((f, key, value)) = as_register(&op.request) else {
            if op.request.can_write() && !matches!(op.outcome, Outcome::Failed(_)) {
                let why = "registers cannot express this write".into();
                return Err(ReadError::Line { line: id + 1, why });
            }
            left_out += 1;
            continue;
        };
        let text = |bytes: &[u8]| Value::Text(escape(bytes));
        let pair = |value: Value| Value::List(vec![text(key), value]);
        let asked = pair(value);
        let end = match &op.outcome {
            Outcome::Unknown(_) => End::Unknown,
            Outcome::Failed(_) => End::Failed,
            Outcome::Ok(Response::Txn(answer)) if !answer.succeeded => End::Failed,
            Outcome::Ok(Response::Range(range)) => {
                End::Ok(pair(range.kvs.first().map_or(Value::Nil, |kv| text(&kv.value))))
            }
            Outcome::Ok(_) => End::Ok(asked.clone()),
        };
        ops.push(Op::of_etcd(id, op, f, asked, end));
    }
    ops.sort_by_key(|op| op.call);
    Ok((Recording { ops, nil_is_known: false }, left_out))
}

/// Translates the result of [`registers`] into Porcupine's strings, where a missing key is an empty string.
pub fn strings(registers: Recording) -> Recording {
    let text = |value: Value| if value == Value::Nil { Value::Text(String::new()) } else { value };
    let translated = |mut op: Op| {
        let Value::List(mut pair) = op.asked else { return op };
        let (value, key) = (pair.pop().unwrap_or(Value::Nil), pair.pop());
        op.key = key;
        let is_read = op.f == "read";
        match op.f.as_str() {
            "read" => op.f = "get".into(),
            "write" => op.f = "put".into(),
            _ => {}
        }
        op.asked = if is_read { Value::Nil } else { text(value) };
        if let End::Ok(Value::List(pair)) = &mut op.end {
            op.end = End::Ok(text(pair.pop().unwrap_or(Value::Nil)));
        }
        op
    };
    Recording { ops: registers.ops.into_iter().map(translated).collect(), nil_is_known: true }
}

/// The operation, key and value for a request that concerns one register.
fn as_register(request: &Request) -> Option<(&'static str, &[u8], Value)> {
    let text = |bytes: &[u8]| Value::Text(escape(bytes));
    match request {
        Request::Range(range) => {
            let is_plain = range.range_end.is_empty()
                && range.revision <= 0
                && !range.serializable
                && range.is_natural();
            (is_plain && !range.keys_only && !range.count_only).then_some(("read", &range.key, Value::Nil))
        }
        Request::Put(put) if put.lease == 0 && !put.ignore_value && !put.ignore_lease => {
            Some(("write", &put.key, text(&put.value)))
        }
        Request::Delete(delete) if delete.range_end.is_empty() => Some(("write", &delete.key, Value::Nil)),
        Request::Txn(txn) => match (txn.compares.as_slice(), txn.success.as_slice()) {
            ([compare], [put @ Request::Put(_)])
                if txn.failure.iter().all(|op| !op.can_write())
                    && compare.range_end.is_empty()
                    && compare.result == CompareResult::Equal =>
            {
                let (CompareTarget::Value(old), Some(("write", key, new))) =
                    (&compare.target, as_register(put))
                else {
                    return None;
                };
                (key == compare.key).then(|| ("cas", key, Value::List(vec![text(old), new])))
            }
            _ => None,
        },
        Request::Put(_)
        | Request::Delete(_)
        | Request::Compact { .. }
        | Request::LeaseGrant { .. }
        | Request::LeaseRevoke { .. } => None,
    }
}

#[cfg(test)]
mod tests;
