//! Runs the general checker on operations of Jepsen's model.

use super::{
    Chart, Checked,
    chart::Source,
    precheck::{self, Precheck, Refutation},
};
use crate::{
    check::{
        Verdict, Violation, ViolationKind,
        wgl::{self, Call, Findings, Illegal, explain},
    },
    formats::{
        ReadError, Value,
        jepsen::{End, Op},
    },
    model::Model,
};

/// After a refutation, a search within these limits adds the first impossible response and the closest orders.
const EXPLAINED_CALLS_MAX: usize = 2_000;
const EXPLAINED_STATES_MAX: u64 = 300_000;

/// The model's operation with its response, which is `None` if the outcome is unknown; `None` for an operation without
/// effect.
pub(super) type Translated<M> = Result<Option<(<M as Model>::Op, Option<<M as Model>::Ret>)>, String>;

/// `None` for an operation without effect, else its response if there is one.
pub(super) fn effect(op: &Op) -> Option<Option<&Value>> {
    match &op.end {
        End::Ok(value) => Some(Some(value)),
        End::Unknown => Some(None),
        End::Failed | End::Refused => None,
    }
}

pub(super) fn unknown<T>(op: &Op) -> Result<T, String> {
    Err(format!("unknown operation {:?}", op.f))
}

/// Translates every operation, runs the pre-checks, and searches for an order of them.
pub(super) fn search<M>(
    model: &M,
    ops: &[Op],
    options: &wgl::Options<'_>,
    translate: impl Fn(&Op) -> Translated<M>,
) -> Result<Checked, ReadError>
where
    M: Precheck + Sync,
    M::Op: Sync,
    M::Ret: Sync,
{
    let mut calls = Vec::with_capacity(ops.len());
    let mut ids = Vec::with_capacity(ops.len());
    for (id, op) in ops.iter().enumerate() {
        let Some((translated, ret)) = translate(op).map_err(|why| ReadError::Line { line: op.line, why })?
        else {
            continue;
        };
        let answer = ret.map(|ret| (op.ret.unwrap_or(u64::MAX), ret));
        calls.push(Call { call: op.call, op: translated, answer });
        ids.push(id);
    }
    let judge = |calls: &[_], budget| {
        let mut findings = wgl::judge(model, calls, &wgl::Options { budget, ..*options });
        if let Some(illegal) = &findings.illegal {
            findings.verdict = Verdict::Illegal(explain::violation(model, calls, illegal, |n| ids[n]));
        }
        findings
    };
    let findings = match precheck::refute(model, &calls) {
        None => judge(&calls, options.budget),
        Some(mut refutation) => {
            // Checks again as if the failed operations might have taken effect.
            let len = calls.len();
            calls.extend(ops.iter().filter(|op| op.end == End::Failed).filter_map(|op| {
                let (translated, _) = translate(&Op { end: End::Unknown, ..op.clone() }).ok()??;
                Some(Call { call: op.call, op: translated, answer: None })
            }));
            if precheck::refute(model, &calls).is_none_or(|other| other.impossible != refutation.impossible) {
                refutation.why.push_str(", unless a failed operation took effect");
            }
            calls.truncate(len);
            let searched = (options.explain && len <= EXPLAINED_CALLS_MAX)
                .then(|| judge(&calls, options.budget.min(EXPLAINED_STATES_MAX)));
            refuted(model, &calls, &ids, refutation, searched)
        }
    };
    let chart = Chart::of(model, &calls, &findings, |n| {
        let op = &ops[ids[n]];
        Source { id: ids[n], client: op.process.to_string(), line: op.line }
    });
    Ok(Checked { verdict: findings.verdict, chart })
}

/// The findings for a refuted history. `ids` has the number of each call in the history.
fn refuted<M: Model>(
    model: &M,
    calls: &[Call<M::Op, M::Ret>],
    ids: &[usize],
    Refutation { impossible, evidence, why }: Refutation,
    searched: Option<Findings>,
) -> Findings {
    let mut text = format!("#{} is impossible: {why}", ids[impossible]);
    if let Some(mut findings) = searched
        && let Verdict::Illegal(violation) = &mut findings.verdict
    {
        if violation.ops.first() == Some(&ids[impossible]) {
            violation.text.push_str(&format!("\n{text}"));
        }
        return findings;
    }
    let mut smallest = [vec![impossible], evidence].concat();
    let ops = smallest.iter().map(|&n| ids[n]).collect();
    smallest.sort_unstable();
    text.extend(smallest.iter().map(|&n| explain::line(model, &calls[n], ids[n])));
    let key = model.part(&calls[impossible].op);
    let part = (0..calls.len()).filter(|&n| model.part(&calls[n].op) == key).collect();
    Findings {
        verdict: Verdict::Illegal(Violation { kind: ViolationKind::NotLinearizable, text, ops }),
        orders: Vec::new(),
        illegal: Some(Illegal { part, impossible, smallest, partials: Vec::new() }),
    }
}
