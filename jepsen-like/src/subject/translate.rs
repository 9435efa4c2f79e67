//! Translates Jepsen operations into model operations, for the subjects that have no separate module.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Checked,
    keyed::search_by_key,
    models::{Access, Balances, Bank, BankOp, Counter, CounterOp, Registers, Set, SetOp},
    search::{Translated, effect, unknown},
};
use crate::{
    check::wgl,
    formats::{ReadError, Value, jepsen::Op},
    model::{
        Model as _,
        mutex::{Mutex, MutexOp},
        strings::{StringOp, Strings},
    },
};

pub(super) fn mutex(op: &Op) -> Translated<Mutex> {
    let translated = match op.f.as_str() {
        "acquire" => MutexOp::Acquire,
        "release" => MutexOp::Release,
        _ => return unknown(op),
    };
    Ok(effect(op).map(|answer| (translated, answer.map(|_| ()))))
}

pub(super) fn counter(op: &Op) -> Translated<Counter> {
    let number = |value: &Value| match value {
        Value::Int(number) => Ok(*number),
        _ => Err(format!("{value} is not a number")),
    };
    let translated = match op.f.as_str() {
        "add" => CounterOp::Add(number(&op.asked)?),
        "read" => CounterOp::Read,
        _ => return unknown(op),
    };
    let sum = match (&translated, op.answer()) {
        (CounterOp::Read, Some(value)) if *value != Value::Nil => Some(number(value)?),
        _ => None,
    };
    Ok(effect(op).map(|answer| (translated, answer.map(|_| sum))))
}

/// Transactions of reads and writes.
pub(super) fn registers(op: &Op) -> Translated<Registers> {
    let value = op.answer().filter(|value| **value != Value::Nil).unwrap_or(&op.asked);
    let accesses = accesses(value).ok_or_else(|| format!("{value} is not a transaction"))?;
    Ok(effect(op).map(|answer| (accesses, answer.map(|_| ()))))
}

/// `get`, `put` and `append` of strings by key.
pub(super) fn string(op: &Op) -> Translated<Strings> {
    let text = |value: &Value| match value {
        Value::Text(text) => text.clone(),
        other => other.to_string(),
    };
    let key = op.key.as_ref().map(text).ok_or("it has no :key")?;
    // A missing key reads as nil, and is the empty string in the model.
    let text = |value: &Value| if *value == Value::Nil { String::new() } else { text(value) };
    let translated = match op.f.as_str() {
        "get" => StringOp::Get,
        "put" => StringOp::Put(text(&op.asked)),
        "append" => StringOp::Append(text(&op.asked)),
        _ => return unknown(op),
    };
    let is_get = translated == StringOp::Get;
    Ok(effect(op).map(|answer| ((key, translated), answer.map(|value| is_get.then(|| text(value))))))
}

pub(super) fn set(ops: &[Op], options: &wgl::Options<'_>) -> Result<Checked, ReadError> {
    let mut numbers: BTreeMap<&Value, u32> = BTreeMap::new();
    let mut names = Vec::new();
    let read = |op: &Op| op.f == "read";
    let answers = ops.iter().filter(|op| read(op)).filter_map(Op::answer).filter_map(Value::items).flatten();
    let added = ops.iter().filter(|op| op.f == "add").map(|op| &op.asked);
    for element in added.chain(answers) {
        numbers.entry(element).or_insert_with(|| {
            names.push(element.clone());
            names.len() as u32 - 1
        });
    }
    // If a read lists an element twice that was added once, the duplicate becomes an element that no operation adds, so
    // that the read is illegal.
    let twice = |elements: &[Value]| {
        let mut seen = BTreeSet::new();
        let again = elements.iter().find(|element| !seen.insert(*element))?;
        (ops.iter().filter(|op| op.f == "add" && op.asked == *again).count() < 2).then(|| again.clone())
    };
    let doubled =
        ops.iter().filter(|op| read(op)).filter_map(Op::answer).filter_map(Value::items).find_map(twice);
    let double = names.len() as u32;
    names.extend(doubled.map(|element| Value::Name(format!("{element}-twice"))));
    let model = Set { names };
    search_by_key(&model, ops, options, |op| {
        let translated = match op.f.as_str() {
            "add" => SetOp::Add(numbers[&op.asked]),
            "read" => SetOp::Read,
            _ => return unknown(op),
        };
        let result = op.answer().filter(|_| read(op)).and_then(Value::items).map(|elements| {
            let mut bits = model.init().to_vec();
            for n in elements.iter().map(|element| numbers[element]).chain(twice(elements).map(|_| double)) {
                bits[n as usize / 64] |= 1 << (n % 64);
            }
            bits.into()
        });
        Ok(effect(op).map(|answer| (translated, answer.map(|_| result))))
    })
}

/// The name of an account, as a number where possible: JSON has strings for the numeric keys of a map.
fn named(account: &Value) -> Value {
    match account {
        Value::Text(text) => text.parse().map_or_else(|_| account.clone(), Value::Int),
        other => other.clone(),
    }
}

pub(super) fn bank(op: &Op) -> Translated<Bank> {
    let number = |value: Option<&Value>| match value {
        Some(Value::Int(number)) => Ok(*number),
        _ => Err("an amount or a balance is not a number".to_owned()),
    };
    let translated = match op.f.as_str() {
        "transfer" => {
            let account =
                |name| op.asked.get(name).map(named).ok_or("a transfer is from one account to another");
            BankOp::Transfer {
                from: account("from")?,
                to: account("to")?,
                amount: number(op.asked.get("amount"))?,
            }
        }
        "read" => BankOp::Read,
        _ => return unknown(op),
    };
    let result = match op.answer() {
        Some(Value::Map(pairs)) if translated == BankOp::Read => {
            let pair = |(account, balance): &(Value, Value)| Ok((named(account), number(Some(balance))?));
            Some(pairs.iter().map(pair).collect::<Result<Balances, String>>()?)
        }
        _ => None,
    };
    Ok(effect(op).map(|answer| (translated, answer.map(|_| result))))
}

/// Parses a transaction like `[[:read :x 1] [:write :y 2]]`.
fn accesses(value: &Value) -> Option<Vec<Access>> {
    let access = |access: &Value| match access.items()? {
        [f, key, value] => match f.word()? {
            "read" | "r" => {
                Some(Access::Read(key.clone(), Some(value.clone()).filter(|value| *value != Value::Nil)))
            }
            "write" | "w" => Some(Access::Write(key.clone(), value.clone())),
            _ => None,
        },
        _ => None,
    };
    value.items()?.iter().map(access).collect()
}
