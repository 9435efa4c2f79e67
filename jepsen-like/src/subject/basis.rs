//! The operations that a verdict rests on, and whether they are enough to call a history legal.

use std::fmt;

use serde::Serialize;

use super::{Subject, register, transactions, translate, watches};
use crate::{
    check::Verdict,
    formats::{
        Value,
        jepsen::{End, Op, Recording},
    },
    history::{History, Outcome},
};

/// If fewer than 1/`FEW` of the operations succeeded, a legal verdict needs at least `FEW` observations.
const FEW: usize = 10;

/// The operations of a history by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Basis {
    pub ok: usize,
    pub failed: usize,
    pub unknown: usize,
    /// Successful reads without a result to check. They do not count as `ok`.
    pub not_judged: usize,
    /// Responses that depend on the state, and so could have been wrong.
    pub observations: usize,
    #[serde(skip)]
    writes: usize,
    /// Whether a write succeeded, or a read found data.
    #[serde(skip)]
    has_data: bool,
    /// Whether a response shows a write, or would have shown its loss.
    #[serde(skip)]
    observes_write: bool,
}

/// The contribution of one operation to a [`Basis`].
pub(super) struct Evidence {
    pub reads: bool,
    pub writes: bool,
    pub observes: bool,
    pub finds_data: bool,
}

impl Basis {
    pub fn of(recording: &Recording, subject: Subject) -> Self {
        let ops = &*super::normalize(&recording.ops);
        let evidence = match subject {
            Subject::Register => register::evidence(recording),
            Subject::Bank => of_bank(ops),
            _ => ops.iter().map(|op| evidence(op, subject)).collect(),
        };
        let mut basis = Self { observes_write: observes_write(ops, &evidence, subject), ..Self::default() };
        for (op, evidence) in ops.iter().zip(evidence) {
            match op.end {
                End::Ok(_) if evidence.observes || evidence.writes && !evidence.reads => basis.ok += 1,
                End::Ok(_) => basis.not_judged += 1,
                End::Failed | End::Refused => basis.failed += 1,
                End::Unknown => basis.unknown += 1,
            }
            basis.add(&evidence, op.answer().is_some());
        }
        basis
    }

    pub fn of_etcd(history: &History) -> Self {
        // The response to a write shows its revision.
        let mut basis = Self { observes_write: true, ..Self::default() };
        for op in history.ops() {
            match op.outcome {
                Outcome::Ok(_) => basis.ok += 1,
                Outcome::Failed(_) => basis.failed += 1,
                Outcome::Unknown(_) => basis.unknown += 1,
            }
            // Every response has a revision to check.
            let observes = op.response().is_some();
            let finds_data = op.response().is_some_and(|response| response.revision() > 1);
            let writes = op.request.can_write();
            basis.add(&Evidence { reads: true, writes, observes, finds_data }, observes);
        }
        basis
    }

    fn add(&mut self, evidence: &Evidence, is_ok: bool) {
        self.observations += usize::from(evidence.observes);
        self.writes += usize::from(evidence.writes);
        self.has_data |= evidence.finds_data || evidence.writes && is_ok;
    }

    pub fn operations(&self) -> usize {
        self.ok + self.failed + self.unknown + self.not_judged
    }

    /// Turns "legal" into "no verdict" if the history shows too little.
    pub fn qualify(&self, verdict: Verdict) -> Verdict {
        let why = if self.ok + self.not_judged == 0 {
            "no operation succeeded".into()
        } else if self.observations == 0 {
            "no read returned a result".into()
        } else if self.observations < FEW && self.ok * FEW < self.operations() {
            format!("only {} of {} operations succeeded with a result", self.ok, self.operations())
        } else if self.writes >= FEW && !self.has_data {
            format!("none of {} writes succeeded or was read", self.writes)
        } else if self.writes >= FEW && !self.observes_write {
            format!("no read shows the effect of any of {} writes", self.writes)
        } else {
            return verdict;
        };
        if verdict.is_ok() { Verdict::Unknown(format!("too little for a verdict: {why}")) } else { verdict }
    }
}

impl fmt::Display for Basis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { ok, failed, unknown, not_judged, .. } = self;
        write!(f, "{ok} ok, {failed} failed, {unknown} unknown, {not_judged} not judged")
    }
}

/// Whether a value differs from the contents of an empty store.
pub(super) fn is_data(value: &Value) -> bool {
    !matches!(value, Value::Nil | Value::Int(0)) && value.word() != Some("") && value.items() != Some(&[])
}

fn observes_write(ops: &[Op], evidence: &[Evidence], subject: Subject) -> bool {
    let all = || ops.iter().zip(evidence);
    let observers = || all().filter(|(_, evidence)| evidence.observes);
    // Initial balances are unknown, so transfers before the first read leave no trace.
    let start = observers().filter_map(|(op, _)| op.ret).min().filter(|_| subject == Subject::Bank);
    let writes =
        all().filter(|(op, evidence)| evidence.writes && op.answer().is_some() && Some(op.call) > start);
    let acknowledged = writes.filter_map(|(op, _)| op.ret).min().unwrap_or(u64::MAX);
    observers().any(|(op, evidence)| evidence.finds_data || op.call > acknowledged)
}

/// Accounts are funded from the start, so only a changed balance counts as data.
fn of_bank(ops: &[Op]) -> Vec<Evidence> {
    let balances = |op: &Op| translate::bank(op).ok()??.1?;
    let first = ops.iter().filter_map(balances).find(|balances| !balances.is_empty());
    let of = |op: &Op| {
        let (reads, balances) = (op.f == "read", balances(op));
        let observes = balances.is_some() && first.is_some();
        Evidence { reads, writes: !reads, observes, finds_data: observes && balances != first }
    };
    ops.iter().map(of).collect()
}

fn evidence(op: &Op, subject: Subject) -> Evidence {
    let answer = op.answer().filter(|answer| **answer != Value::Nil);
    let result = match subject {
        Subject::Mutex => {
            return Evidence {
                reads: false,
                writes: true,
                observes: op.answer().is_some(),
                finds_data: false,
            };
        }
        Subject::Transactions(_) | Subject::Registers => return of_transaction(op, subject),
        Subject::Watches if watches::is_watch(op) => {
            answer.and_then(|answer| answer.get("log")).filter(|log| is_data(log))
        }
        _ if !matches!(op.f.as_str(), "read" | "get") => {
            return Evidence { reads: false, writes: true, observes: false, finds_data: false };
        }
        Subject::Set => answer.filter(|answer| answer.items().is_some()),
        Subject::Strings => op.answer(),
        _ => answer,
    };
    Evidence {
        reads: true,
        writes: false,
        observes: result.is_some(),
        finds_data: result.is_some_and(is_data),
    }
}

fn of_transaction(op: &Op, subject: Subject) -> Evidence {
    let is_read = |f: &str| matches!(f, "r" | "read");
    let asked = transactions::accesses(&op.asked).unwrap_or_default();
    let mut reads = op.answer().and_then(transactions::accesses).unwrap_or_default();
    // With unknown initial values, nil is an unknown result.
    reads.retain(|&(f, _, value)| is_read(f) && (subject != Subject::Registers || *value != Value::Nil));
    Evidence {
        reads: asked.iter().any(|(f, ..)| is_read(f)),
        writes: asked.iter().any(|(f, ..)| !is_read(f)),
        observes: !reads.is_empty(),
        finds_data: reads.iter().any(|(.., value)| is_data(value)),
    }
}
