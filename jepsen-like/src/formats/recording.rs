//! Operations of Jepsen's model, and how the events of a file become operations. EDN, JSON and logs share them.

use std::collections::BTreeMap;

use super::{ReadError, Value};
use crate::history::Operation;

/// A history in Jepsen's model.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recording {
    /// The operations, in the order of their calls.
    pub ops: Vec<Op>,
    /// Whether a read of nil means that there was no value, as in old logs. Elsewhere it means that the value is
    /// unknown.
    pub nil_is_known: bool,
}

/// A call with its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Op {
    /// The line of the call, counted from 1.
    pub line: usize,
    /// [`Value::Nil`] if the history does not name processes.
    pub process: Value,
    /// The name of the operation; empty if the history has none.
    pub f: String,
    pub key: Option<Value>,
    /// The value of the call.
    pub asked: Value,
    /// The ordinal of the call event in the file, which serves as its time.
    pub call: u64,
    pub ret: Option<u64>,
    pub end: End,
}

impl Op {
    /// Operation `id` of an etcd's history as an operation on a register. `asked` is a pair of key and value.
    pub(super) fn of_etcd(id: usize, op: &Operation, f: &str, asked: Value, end: End) -> Op {
        let (process, ret) = (Value::Int(op.client.into()), op.ret.filter(|_| op.is_decided()));
        Op { line: id + 1, process, f: f.into(), key: None, asked, call: op.call, ret, end }
    }

    /// The value of the response, if the operation took effect.
    pub fn answer(&self) -> Option<&Value> {
        match &self.end {
            End::Ok(value) => Some(value),
            End::Failed | End::Refused | End::Unknown => None,
        }
    }
}

/// The outcome of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// The operation took effect and returned this value.
    Ok(Value),
    /// The operation had no effect.
    Failed,
    /// The operation had no effect because of the state, such as a cas whose comparison did not hold.
    Refused,
    Unknown,
}

/// One line of a history.
pub(super) struct Event {
    pub line: usize,
    pub process: Value,
    pub kind: Kind,
    pub f: String,
    pub key: Option<Value>,
    pub value: Value,
    /// Whether the failure is evidence about the state, as for [`End::Refused`].
    pub is_refused: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Invoke,
    Ok,
    Fail,
    Info,
}

impl Kind {
    pub fn from_word(word: &str) -> Option<Self> {
        let all = [("invoke", Self::Invoke), ("ok", Self::Ok), ("fail", Self::Fail), ("info", Self::Info)];
        all.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(word)).map(|(_, kind)| kind)
    }
}

/// The error of Jepsen's etcd test for a watch whose revisions went back.
pub(super) const NONMONOTONIC: &str = "nonmonotonic-watch";

/// Matches responses with their calls.
#[derive(Default)]
pub(super) struct Pairing {
    pub ops: Vec<Op>,
    events: u64,
    /// Calls without a response, by process, and by operation where processes are not named.
    open: BTreeMap<(Value, String), usize>,
}

impl Pairing {
    /// Adds a call or a response. With `repeats`, a failure that repeats its call's value is a cas that did not match.
    pub fn add(&mut self, event: Event, repeats: bool) -> Result<(), ReadError> {
        let Event { line, process, kind, f, key, value, is_refused } = event;
        // The nemesis is not a client.
        if process.word() == Some("nemesis") {
            return Ok(());
        }
        let now = self.events;
        self.events += 1;
        let who = (process.clone(), if process == Value::Nil { f.clone() } else { String::new() });
        if kind == Kind::Invoke {
            self.open.insert(who, self.ops.len());
            let op = Op { line, process, f, key, asked: value, call: now, ret: None, end: End::Unknown };
            self.ops.push(op);
            return Ok(());
        }
        let Some(id) = self.open.remove(&who) else {
            if kind == Kind::Info {
                return Ok(());
            }
            let why = format!("process {process} answers {f:?}, without a call");
            return Err(ReadError::Line { line, why });
        };
        let op = &mut self.ops[id];
        if kind == Kind::Ok && f != op.f && !f.is_empty() && !op.f.is_empty() {
            let why = format!("process {process} answers {f:?}, but called {:?} on line {}", op.f, op.line);
            return Err(ReadError::Line { line, why });
        }
        op.end = match kind {
            Kind::Ok => End::Ok(value),
            Kind::Fail if is_refused => End::Refused,
            // Other failures have a reason as their value.
            Kind::Fail if repeats && value == op.asked && value != Value::Nil => End::Refused,
            Kind::Fail => End::Failed,
            Kind::Info | Kind::Invoke => return Ok(()),
        };
        op.ret = Some(now);
        Ok(())
    }
}
