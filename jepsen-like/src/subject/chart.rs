//! Operations as bars on a time axis, with the orders that explain them. `report` draws them.

use std::collections::BTreeSet;

use crate::{
    check::{
        Violation, etcd,
        wgl::{Call, Findings},
    },
    formats::jepsen::Op,
    history::History,
    model::Model,
};

/// The maximum number of bars in a chart; more would be hard to read.
const BARS_MAX: usize = 400;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Chart {
    /// The operations in the order of their calls.
    pub bars: Vec<Bar>,
    /// Linearizations, as operation numbers. In an illegal history each is partial, and paired with the operation that
    /// it cannot explain.
    pub orders: Vec<(Vec<usize>, Option<usize>)>,
    /// The number of operations before the first bar and after the last one.
    pub left_out: (usize, usize),
}

/// One operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bar {
    /// The number of the operation in the history.
    pub id: usize,
    pub client: String,
    /// The line in the file; 0 if it is not known.
    pub line: usize,
    pub call: u64,
    pub ret: Option<u64>,
    pub label: String,
    pub mark: Mark,
}

impl Bar {
    /// The bar of operation `id` in a Jepsen history.
    pub(super) fn of_op(id: usize, op: &Op, label: String, evidence: &[usize]) -> Self {
        let mark = if evidence.contains(&id) { Mark::Evidence } else { Mark::Usual };
        Self { id, client: op.process.to_string(), line: op.line, call: op.call, ret: op.ret, label, mark }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    Usual,
    /// One of the operations that prove the history illegal.
    Evidence,
    Impossible,
}

/// The origin of an operation, for [`Chart::of`].
pub(super) struct Source {
    /// The number of the operation in the history.
    pub id: usize,
    pub client: String,
    pub line: usize,
}

impl Chart {
    /// Charts an etcd history: the operations leading up to `violation`, or else the first operations.
    pub fn of_etcd(history: &History, violation: Option<&Violation>) -> Self {
        const BEFORE_MAX: usize = 60;
        let ops = history.ops();
        let mut by_call: Vec<usize> = (0..ops.len()).collect();
        by_call.sort_by_key(|&id| ops[id].call);
        let evidence = violation.map_or(&[][..], |violation| &violation.ops);
        let end = evidence.iter().map(|&id| ops[id].ret.unwrap_or(ops[id].call)).max();
        let begun = by_call.partition_point(|&id| end.is_none_or(|end| ops[id].call <= end));
        let near = if evidence.is_empty() {
            &by_call[..begun.min(BARS_MAX)]
        } else {
            &by_call[begun.saturating_sub(BEFORE_MAX)..begun]
        };
        let shown: BTreeSet<usize> = near.iter().chain(evidence).copied().collect();
        let mark = |id: usize| match evidence.iter().position(|&other| other == id) {
            Some(0) => Mark::Impossible,
            Some(_) => Mark::Evidence,
            None => Mark::Usual,
        };
        let bar = |&id: &usize| Bar {
            id,
            client: ops[id].client.to_string(),
            line: 0,
            call: ops[id].call,
            ret: ops[id].ret.filter(|_| ops[id].is_decided()),
            label: etcd::describe_op(&ops[id]),
            mark: mark(id),
        };
        let mut bars: Vec<Bar> = shown.iter().map(bar).collect();
        bars.sort_by_key(|bar| bar.call);
        let after = ops.len() - if evidence.is_empty() { shown.len() } else { begun };
        let left_out = (ops.len() - after - shown.len(), after);
        Self { bars, orders: Vec::new(), left_out }
    }

    pub(super) fn of<M: Model>(
        model: &M,
        calls: &[Call<M::Op, M::Ret>],
        findings: &Findings,
        source: impl Fn(usize) -> Source,
    ) -> Self {
        let illegal = findings.illegal.as_ref();
        let mut shown: Vec<usize> = match illegal {
            Some(illegal) => {
                let end = calls[illegal.impossible].answer.as_ref().map_or(u64::MAX, |(ret, _)| *ret);
                illegal.part.iter().copied().filter(|&id| calls[id].call <= end).collect()
            }
            None => (0..calls.len()).collect(),
        };
        shown.sort_by_key(|&id| calls[id].call);
        let all = illegal.map_or(calls.len(), |illegal| illegal.part.len());
        // Keep the end of an illegal history, and all evidence.
        let skipped = if illegal.is_some() { shown.len().saturating_sub(BARS_MAX) } else { 0 };
        let is_evidence = |id: &usize| illegal.is_some_and(|illegal| illegal.smallest.contains(id));
        let early: Vec<usize> = shown[..skipped].iter().copied().filter(is_evidence).collect();
        let shown: Vec<usize> =
            early.iter().copied().chain(shown.into_iter().skip(skipped).take(BARS_MAX)).collect();
        let bar = |&n: &usize| {
            let Call { call, op, answer } = &calls[n];
            let Source { id, client, line } = source(n);
            let mark = match illegal {
                Some(illegal) if illegal.impossible == n => Mark::Impossible,
                Some(illegal) if illegal.smallest.contains(&n) => Mark::Evidence,
                _ => Mark::Usual,
            };
            let label = model.describe(op, answer.as_ref().map(|(_, ret)| ret));
            Bar { id, client, line, call: *call, ret: answer.as_ref().map(|(ret, _)| *ret), label, mark }
        };
        let orders = match illegal {
            Some(illegal) => {
                let order = |(order, stuck): &(Vec<usize>, usize)| {
                    (order.iter().map(|&n| source(n).id).collect(), Some(source(*stuck).id))
                };
                illegal.partials.iter().map(order).collect()
            }
            None => {
                let in_sight = |order: &Vec<usize>| order.iter().any(|id| shown.contains(id));
                let order =
                    |order: &Vec<usize>| (order.iter().take(BARS_MAX).map(|&n| source(n).id).collect(), None);
                findings.orders.iter().filter(|order| in_sight(order)).take(50).map(order).collect()
            }
        };
        let before = skipped - early.len();
        let left_out = (before, all - before - shown.len().min(all - before));
        Self { bars: shown.iter().map(bar).collect(), orders, left_out }
    }
}
