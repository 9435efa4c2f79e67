//! A map of strings with get, put and append, as in MIT's distributed systems labs. Porcupine's tests use histories
//! from these labs.

use std::sync::Arc;

use super::Model;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StringOp {
    Get,
    Put(String),
    Append(String),
}

/// One string per key, empty at first. An operation begins with its key; a read returns the string.
#[derive(Clone, Copy, Debug, Default)]
pub struct Strings;

impl Model for Strings {
    type State = Arc<str>;
    type Op = (String, StringOp);
    type Ret = Option<String>;
    type Part = String;

    fn init(&self) -> Arc<str> {
        Arc::from("")
    }

    fn step(
        &self,
        state: &Arc<str>,
        (_, op): &Self::Op,
        ret: Option<&Self::Ret>,
    ) -> impl IntoIterator<Item = Arc<str>> {
        match op {
            StringOp::Get => {
                let answer = ret.and_then(Option::as_deref);
                answer.is_none_or(|answer| *answer == **state).then(|| state.clone())
            }
            StringOp::Put(value) => Some(Arc::from(value.as_str())),
            StringOp::Append(value) => Some(Arc::from([state, value.as_str()].concat())),
        }
    }

    fn part(&self, (key, _): &Self::Op) -> String {
        key.clone()
    }

    fn is_read(&self, (_, op): &Self::Op, _ret: Option<&Self::Ret>) -> bool {
        *op == StringOp::Get
    }

    fn forgets(&self, (_, op): &Self::Op) -> bool {
        matches!(op, StringOp::Put(_))
    }

    fn is_lost(&self, state: &Arc<str>, _op: &Self::Op, ret: &Self::Ret) -> bool {
        ret.as_ref().is_some_and(|answer| !answer.starts_with(&**state))
    }

    fn grows(&self) -> bool {
        true
    }

    fn describe(&self, (key, op): &Self::Op, ret: Option<&Self::Ret>) -> String {
        let end = if ret.is_some() { "" } else { " -> ?" };
        match (op, ret) {
            (StringOp::Get, Some(Some(value))) => format!("get {key:?} -> {value:?}"),
            (StringOp::Get, _) => format!("get {key:?} -> ?"),
            (StringOp::Put(value), _) => format!("put {key:?} {value:?}{end}"),
            (StringOp::Append(value), _) => format!("append {key:?} {value:?}{end}"),
        }
    }
}
