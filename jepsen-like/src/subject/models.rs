//! Models that only histories of Jepsen's tests need.

use std::{collections::BTreeMap, sync::Arc};

use crate::{formats::Value, model::Model};

/// A counter that starts at 0.
pub(super) struct Counter;

#[derive(Debug, PartialEq)]
pub(super) enum CounterOp {
    Add(i64),
    Read,
}

impl Model for Counter {
    type State = i64;
    type Op = CounterOp;
    /// The value that was read.
    type Ret = Option<i64>;
    type Part = ();

    fn init(&self) -> i64 {
        0
    }

    fn step(&self, sum: &i64, op: &CounterOp, ret: Option<&Option<i64>>) -> impl IntoIterator<Item = i64> {
        match op {
            CounterOp::Add(n) => Some(sum.wrapping_add(*n)),
            CounterOp::Read => ret.is_none_or(|ret| ret.is_none_or(|ret| ret == *sum)).then_some(*sum),
        }
    }

    fn part(&self, _op: &CounterOp) {}

    fn is_read(&self, op: &CounterOp, _ret: Option<&Option<i64>>) -> bool {
        matches!(op, CounterOp::Read | CounterOp::Add(0))
    }

    fn describe(&self, op: &CounterOp, ret: Option<&Option<i64>>) -> String {
        match (op, ret.copied().flatten()) {
            (CounterOp::Add(n), _) => format!("add {n}{}", if ret.is_some() { "" } else { " -> ?" }),
            (CounterOp::Read, Some(sum)) => format!("read -> {sum}"),
            (CounterOp::Read, None) => "read -> ?".into(),
        }
    }
}

/// A set that only grows. Its elements are numbered.
pub(super) struct Set {
    pub names: Vec<Value>,
}

#[derive(Debug, PartialEq)]
pub(super) enum SetOp {
    Add(u32),
    Read,
}

impl Model for Set {
    /// One bit per element.
    type State = Arc<[u64]>;
    type Op = SetOp;
    /// The elements that were read.
    type Ret = Option<Arc<[u64]>>;
    type Part = ();

    fn init(&self) -> Arc<[u64]> {
        vec![0; self.names.len().div_ceil(64)].into()
    }

    fn step(
        &self,
        set: &Arc<[u64]>,
        op: &SetOp,
        ret: Option<&Self::Ret>,
    ) -> impl IntoIterator<Item = Arc<[u64]>> {
        match op {
            SetOp::Add(n) => Some(with(set, *n)),
            SetOp::Read => {
                let answer = ret.and_then(Option::as_ref);
                answer.is_none_or(|answer| answer == set).then(|| set.clone())
            }
        }
    }

    fn part(&self, _op: &SetOp) {}

    fn is_read(&self, op: &SetOp, _ret: Option<&Self::Ret>) -> bool {
        *op == SetOp::Read
    }

    fn is_lost(&self, set: &Arc<[u64]>, _op: &SetOp, ret: &Self::Ret) -> bool {
        ret.as_ref()
            .is_some_and(|answer| set.iter().zip(answer.iter()).any(|(has, answer)| has & !answer != 0))
    }

    fn grows(&self) -> bool {
        true
    }

    fn describe(&self, op: &SetOp, ret: Option<&Self::Ret>) -> String {
        match (op, ret) {
            (SetOp::Add(n), ret) => {
                format!("add {}{}", self.names[*n as usize], if ret.is_some() { "" } else { " -> ?" })
            }
            (SetOp::Read, Some(Some(set))) => format!("read -> {}", self.describe_state(set)),
            (SetOp::Read, _) => "read -> ?".into(),
        }
    }

    fn describe_state(&self, set: &Arc<[u64]>) -> String {
        let is_in = |n: &usize| set[n / 64] >> (n % 64) & 1 == 1;
        let names: Vec<String> =
            (0..self.names.len()).filter(is_in).map(|n| self.names[n].to_string()).collect();
        match names.len() {
            0..=12 => format!("#{{{}}}", names.join(" ")),
            len => {
                format!("#{{{} ... {}}}, {len} elements", names[..5].join(" "), names[len - 5..].join(" "))
            }
        }
    }
}

fn with(set: &[u64], n: u32) -> Arc<[u64]> {
    let mut after: Arc<[u64]> = set.into();
    if let Some(words) = Arc::get_mut(&mut after) {
        words[n as usize / 64] |= 1 << (n % 64);
    }
    after
}

/// Accounts whose initial balances are inferred from the first read. No balance may be negative.
pub(super) struct Bank;

#[derive(Debug, PartialEq)]
pub(super) enum BankOp {
    Transfer { from: Value, to: Value, amount: i64 },
    Read,
}

pub(super) type Balances = BTreeMap<Value, i64>;

impl Model for Bank {
    /// `(true, balances)` after the first read; before it, `(false, net change of each account)`.
    type State = (bool, Balances);
    type Op = BankOp;
    /// The balances that were read.
    type Ret = Option<Balances>;
    type Part = ();

    fn init(&self) -> Self::State {
        (false, Balances::new())
    }

    fn step(
        &self,
        (is_known, balances): &Self::State,
        op: &BankOp,
        ret: Option<&Self::Ret>,
    ) -> impl IntoIterator<Item = Self::State> {
        match op {
            BankOp::Transfer { from, to, amount } => {
                let mut after = balances.clone();
                *after.entry(from.clone()).or_default() -= amount;
                *after.entry(to.clone()).or_default() += amount;
                (!is_known || after[from] >= 0).then_some((*is_known, after))
            }
            BankOp::Read => match ret.and_then(Option::as_ref) {
                Some(answer) if answer.values().any(|&balance| balance < 0) => None,
                Some(answer) if *is_known => (answer == balances).then(|| (true, answer.clone())),
                Some(answer) => Some((true, answer.clone())),
                None => Some((*is_known, balances.clone())),
            },
        }
    }

    fn part(&self, _op: &BankOp) {}

    fn describe(&self, op: &BankOp, ret: Option<&Self::Ret>) -> String {
        match (op, ret) {
            (BankOp::Transfer { from, to, amount }, ret) => {
                format!("transfer {amount} from {from} to {to}{}", if ret.is_some() { "" } else { " -> ?" })
            }
            (BankOp::Read, Some(Some(balances))) => format!("read -> {}", show_balances(balances)),
            (BankOp::Read, _) => "read -> ?".into(),
        }
    }

    fn describe_state(&self, (_, balances): &Self::State) -> String {
        show_balances(balances)
    }
}

fn show_balances(balances: &Balances) -> String {
    let pairs: Vec<String> =
        balances.iter().map(|(account, balance)| format!("{account}: {balance}")).collect();
    format!("{} (together {})", pairs.join(", "), balances.values().sum::<i64>())
}

/// Registers for transactions. Their initial values are unknown until they are read.
pub(super) struct Registers;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Access {
    /// A read, with its result if that is known.
    Read(Value, Option<Value>),
    Write(Value, Value),
}

impl Model for Registers {
    type State = BTreeMap<Value, Value>;
    /// The accesses of the response, or those of the call if there is no response.
    type Op = Vec<Access>;
    type Ret = ();
    type Part = ();

    fn init(&self) -> Self::State {
        BTreeMap::new()
    }

    fn step(
        &self,
        state: &Self::State,
        op: &Vec<Access>,
        _ret: Option<&()>,
    ) -> impl IntoIterator<Item = Self::State> {
        let mut after = state.clone();
        for access in op {
            match access {
                Access::Write(key, value) => {
                    after.insert(key.clone(), value.clone());
                }
                Access::Read(key, Some(value)) => {
                    if after.entry(key.clone()).or_insert_with(|| value.clone()) != value {
                        return None;
                    }
                }
                Access::Read(_, None) => {}
            }
        }
        Some(after)
    }

    fn part(&self, _op: &Vec<Access>) {}

    fn describe(&self, op: &Vec<Access>, ret: Option<&()>) -> String {
        let access = |access: &Access| match access {
            Access::Write(key, value) => format!("{key} = {value}"),
            Access::Read(key, Some(value)) => format!("{key} -> {value}"),
            Access::Read(key, None) => format!("{key} -> ?"),
        };
        let accesses: Vec<String> = op.iter().map(access).collect();
        format!("{}{}", accesses.join(", "), if ret.is_some() { "" } else { " -> ?" })
    }
}
