//! `read`, `write` and `cas` on one register or on one per key, with or without versions.
//!
//! | call | response | |
//! |---|---|---|
//! | `3` | `3` | one register |
//! | `[4 3]` | `[4 3]` | the register of key 4 |
//! | `[nil 3]` | `[1 3]` | the response has the version that the write created |
//! | `[4 [nil 3]]` | `[4 [1 3]]` | both: Jepsen's test of etcd |
//! | `3` | `{:value 3, :version 1}` | as a map |
//!
//! As in Knossos, nil in a response is an unknown value, and the value of a response takes precedence over that of the
//! call.

use std::{collections::BTreeMap, mem::discriminant};

use super::{
    Checked,
    basis::{Evidence, is_data},
    precheck::{self, Entry, Precheck, Refutation, Sum, register::Step},
    search::{search, unknown},
};
use crate::{
    check::wgl,
    formats::{
        ReadError, Value,
        jepsen::{End, Op, Recording},
    },
    model::Model,
};

/// Registers by number.
struct Cells {
    /// The initial value; `None` for nil or 0, whichever is read.
    first: Option<Value>,
    is_versioned: bool,
}

#[derive(Clone, Debug, PartialEq)]
enum CellOp {
    Read,
    Write(Value),
    CompareAndSet(Value, Value),
}

#[derive(Clone, Debug, PartialEq)]
struct CellRet {
    /// The version after the operation.
    version: Option<i64>,
    /// The value that was read.
    value: Option<Value>,
    /// Whether the comparison held.
    held: bool,
}

impl Cells {
    fn holds(&self, held: Option<&Value>, value: &Value) -> bool {
        held.map_or_else(|| matches!(value, Value::Nil | Value::Int(0)), |held| held == value)
    }
}

impl Model for Cells {
    /// The version, if the history has versions, and the value.
    type State = (i64, Option<Value>);
    type Op = (u32, CellOp);
    type Ret = CellRet;
    type Part = u32;

    fn init(&self) -> Self::State {
        (0, self.first.clone())
    }

    fn step(
        &self,
        (version, held): &Self::State,
        (_, op): &Self::Op,
        ret: Option<&CellRet>,
    ) -> impl IntoIterator<Item = Self::State> {
        let same = || (*version, held.clone());
        let changed = |value: &Value| (version + i64::from(self.is_versioned), Some(value.clone()));
        let (after, is_held) = match op {
            CellOp::Read => {
                let answer = ret.and_then(|ret| ret.value.as_ref());
                (same(), answer.is_none_or(|answer| self.holds(held.as_ref(), answer)))
            }
            CellOp::Write(value) => (changed(value), true),
            CellOp::CompareAndSet(old, new) => {
                let is_held = self.holds(held.as_ref(), old);
                let after = if is_held { changed(new) } else { same() };
                (after, ret.is_none_or(|ret| ret.held == is_held))
            }
        };
        let is_version = ret.and_then(|ret| ret.version).is_none_or(|answer| answer == after.0);
        (is_held && is_version).then_some(after)
    }

    fn part(&self, (register, _): &Self::Op) -> u32 {
        *register
    }

    fn is_read(&self, (_, op): &Self::Op, ret: Option<&CellRet>) -> bool {
        *op == CellOp::Read || ret.is_some_and(|ret| !ret.held)
    }

    fn forgets(&self, (_, op): &Self::Op) -> bool {
        !self.is_versioned && matches!(op, CellOp::Write(_))
    }

    fn is_lost(&self, (version, _): &Self::State, (_, op): &Self::Op, ret: &CellRet) -> bool {
        let is_change = *op != CellOp::Read && ret.held;
        ret.version.is_some_and(|answer| answer < version + i64::from(is_change))
    }

    fn grows(&self) -> bool {
        self.is_versioned
    }

    fn has_few_states(&self) -> bool {
        !self.is_versioned
    }

    fn describe(&self, (_, op): &Self::Op, ret: Option<&CellRet>) -> String {
        let version =
            ret.and_then(|ret| ret.version).map_or(String::new(), |version| format!(", version {version}"));
        match (op, ret) {
            (CellOp::Read, Some(CellRet { value: Some(value), .. })) => format!("read -> {value}{version}"),
            (CellOp::Read, _) => format!("read -> ?{version}"),
            (CellOp::Write(value), Some(_)) => format!("write {value}{version}"),
            (CellOp::Write(value), None) => format!("write {value} -> ?"),
            (CellOp::CompareAndSet(old, new), ret) => {
                let end = ret.map_or("?", |ret| if ret.held { "set" } else { "it was another" });
                format!("cas {old} to {new} -> {end}{version}")
            }
        }
    }

    fn describe_state(&self, (version, held): &Self::State) -> String {
        let value = held.as_ref().map_or("what it began with".into(), Value::to_string);
        if self.is_versioned { format!("{value}, version {version}") } else { value }
    }
}

impl Precheck for Cells {
    fn precheck(&self, part: &[Entry<'_, Self>]) -> Result<(), Refutation> {
        let steps = part.iter().map(|&(span, (_, op), ret)| {
            let (old, new) = match op {
                CellOp::Read => (ret.and_then(|ret| ret.value.as_ref()), None),
                CellOp::Write(value) => (None, Some(value)),
                CellOp::CompareAndSet(..) if ret.is_some_and(|ret| !ret.held) => (None, None),
                CellOp::CompareAndSet(old, new) => (Some(old), (old != new).then_some(new)),
            };
            Step { span, old, new }
        });
        precheck::register::check(&steps.collect::<Vec<_>>(), |value| {
            self.holds(self.first.as_ref(), value)
        })?;
        let changes = part.iter().filter(|(_, op, ret)| !self.is_read(op, *ret));
        let versions = Sum::new(changes.map(|&(span, ..)| (span, 1)));
        let mut creators = BTreeMap::new();
        for &(span, op, ret) in part {
            let Some(version) = ret.and_then(|ret| ret.version) else { continue };
            versions.check(span, "the version", version)?;
            if !self.is_read(op, ret)
                && let Some(other) = creators.insert(version, span.id)
            {
                return span.refuted(format!("version {version} was created twice"), [other]);
            }
        }
        Ok(())
    }
}

/// The contribution of each operation to a verdict.
pub(super) fn evidence(recording: &Recording) -> Vec<Evidence> {
    let shape = Shape::of(&recording.ops);
    let of = |op: &Op| {
        let (answer, is_read) = (shape.answer(op), op.f == "read");
        let observes = answer.map_or(op.f == "cas" && op.end == End::Refused, |(version, value)| {
            version.is_some() || op.f == "cas" || is_read && (recording.nil_is_known || *value != Value::Nil)
        });
        let finds_data = answer.is_some_and(|(_, value)| is_data(value));
        Evidence { reads: is_read, writes: !is_read, observes, finds_data }
    };
    recording.ops.iter().map(of).collect()
}

pub(super) fn check(
    ops: &[Op],
    nil_is_known: bool,
    options: &wgl::Options<'_>,
) -> Result<Checked, ReadError> {
    let shape = Shape::of(ops);
    let key = |op: &Op| shape.key(&op.asked).or(op.key.as_ref()).cloned().unwrap_or(Value::Nil);
    let mut keys: BTreeMap<Value, u32> = BTreeMap::new();
    for op in ops {
        let next = keys.len() as u32;
        keys.entry(key(op)).or_insert(next);
    }
    let first = nil_is_known.then_some(Value::Nil);
    let model = Cells {
        first,
        is_versioned: ops.iter().any(|op| shape.answer(op).is_some_and(|answer| answer.0.is_some())),
    };
    search(&model, ops, options, |op| {
        let register = keys[&key(op)];
        let asked = shape.asked(&op.asked);
        let answer = shape.answer(op);
        let version = answer.and_then(|answer| answer.0);
        let answer = answer.map(|answer| answer.1);
        let (translated, held) = match op.f.as_str() {
            "read" => {
                let value = answer.filter(|answer| nil_is_known || **answer != Value::Nil).cloned();
                let ret = CellRet { version, value, held: true };
                let is_told = ret.version.is_some() || ret.value.is_some();
                return Ok(is_told.then_some(((register, CellOp::Read), Some(ret))));
            }
            "write" => (CellOp::Write(effective(asked, answer).clone()), true),
            "cas" => {
                let pair = |value: &'_ Value| matches!(value, Value::List(pair) if pair.len() == 2);
                match effective(asked, answer.filter(|answer| pair(answer))) {
                    Value::List(pair) if pair.len() == 2 => {
                        (CellOp::CompareAndSet(pair[0].clone(), pair[1].clone()), op.end != End::Refused)
                    }
                    other => return Err(format!("{other} is not a pair of values")),
                }
            }
            _ => return unknown(op),
        };
        let ret = CellRet { version, value: None, held };
        Ok(match op.end {
            End::Ok(_) => Some(((register, translated), Some(ret))),
            End::Refused if !held => Some(((register, translated), Some(ret))),
            End::Unknown => Some(((register, translated), None)),
            End::Failed | End::Refused => None,
        })
    })
}

/// The value that was written. A client may choose it while writing and return it. A response of another type than the
/// call is an acknowledgement, and so is `"OK"`.
fn effective<'v>(asked: &'v Value, answer: Option<&'v Value>) -> &'v Value {
    match answer {
        Some(answer) if *asked == Value::Nil => answer,
        Some(answer) if answer.word().is_some_and(|word| word.eq_ignore_ascii_case("ok")) => asked,
        Some(answer) if discriminant(asked) == discriminant(answer) => answer,
        _ => asked,
    }
}

pub(super) fn pair(value: &Value) -> Option<(&Value, &Value)> {
    match value {
        Value::List(pair) if pair.len() == 2 => Some((&pair[0], &pair[1])),
        _ => None,
    }
}

/// The position of keys and versions around the values of a history.
#[derive(Clone, Copy, Debug, Default)]
struct Shape {
    has_keys: bool,
    /// Whether values are pairs of version and value: in calls, in reads, and in the responses to writes.
    asked: bool,
    read: bool,
    written: bool,
}

impl Shape {
    fn of(ops: &[Op]) -> Self {
        let is_cas = |op: &Op| op.f == "cas";
        // `[4 9]` is two values for a comparison, and a key with a value for other operations.
        let has_pair =
            |op: &Op| pair(&op.asked).is_some_and(|(_, value)| !is_cas(op) || pair(value).is_some());
        let is_named = |op: &Op| pair(&op.asked).is_some_and(|(first, _)| *first != Value::Nil);
        let has_keys = ops.iter().all(has_pair) && ops.iter().any(is_named);
        let keyed = Self { has_keys, ..Self::default() };
        let inner = |op: &Op| keyed.inner(&op.asked).clone();
        let is_versioned = |op: &Op| match pair(&inner(op)) {
            Some((first, value)) => *first == Value::Nil && (!is_cas(op) || pair(value).is_some()),
            None => inner(op) == Value::Nil,
        };
        if ops.iter().all(is_versioned) && ops.iter().any(|op| pair(&inner(op)).is_some()) {
            return Self { asked: true, read: true, written: true, ..keyed };
        }
        let answer = |op: &Op| op.answer().map(|answer| keyed.inner(answer).clone());
        let has_version = |answer: &Value| matches!(pair(answer), Some((Value::Int(_) | Value::Nil, _)));
        let repeats = |op: &Op| {
            answer(op).is_none_or(|answer| {
                has_version(&answer) && pair(&answer).is_some_and(|(_, value)| *value == inner(op))
            })
        };
        let changes = || ops.iter().filter(|op| op.f != "read");
        let written = changes().any(|op| op.answer().is_some()) && changes().all(repeats);
        // A pair that was read is a version with a value if no pair was written.
        let is_plain = |op: &Op| is_cas(op) || pair(&inner(op)).is_none();
        let reads = || {
            ops.iter().filter(|op| op.f == "read").filter_map(answer).filter(|answer| *answer != Value::Nil)
        };
        let read =
            changes().all(is_plain) && reads().next().is_some() && reads().all(|answer| has_version(&answer));
        Self { read, written, ..keyed }
    }

    fn key<'v>(&self, value: &'v Value) -> Option<&'v Value> {
        pair(value).filter(|_| self.has_keys).map(|(key, _)| key)
    }

    /// The value without its key.
    fn inner<'v>(&self, value: &'v Value) -> &'v Value {
        pair(value).filter(|_| self.has_keys).map_or(value, |(_, value)| value)
    }

    fn asked<'v>(&self, value: &'v Value) -> &'v Value {
        split(self.inner(value), self.asked).1
    }

    /// The version and the value of a response.
    fn answer<'v>(&self, op: &'v Op) -> Option<(Option<i64>, &'v Value)> {
        let has_version = if op.f == "read" { self.read } else { self.written };
        op.answer().map(|answer| split(self.inner(answer), has_version))
    }
}

fn split(value: &Value, has_version: bool) -> (Option<i64>, &Value) {
    let version = |version: &Value| match version {
        Value::Int(version) => Some(*version),
        _ => None,
    };
    if let (Some(answer), Some(value)) = (value.get("version"), value.get("value")) {
        return (version(answer), value);
    }
    match pair(value) {
        Some((answer, value)) if has_version => (version(answer), value),
        _ => (None, value),
    }
}

#[cfg(test)]
mod tests;
