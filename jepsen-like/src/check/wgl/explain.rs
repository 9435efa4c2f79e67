//! Formats the message of a violation.

use super::{Call, Illegal};
use crate::{
    check::{Violation, ViolationKind},
    model::Model,
};

/// The maximum number of operations that the text lists.
const LINES_MAX: usize = 24;

/// Explains an illegal history. `number` maps a call's index to the operation number that users see.
pub(crate) fn violation<M: Model>(
    model: &M,
    calls: &[Call<M::Op, M::Ret>],
    illegal: &Illegal,
    number: impl Fn(usize) -> usize,
) -> Violation {
    let id = illegal.impossible;
    let told = |id: usize| {
        let Call { op, answer, .. } = &calls[id];
        model.describe(op, answer.as_ref().map(|(_, ret)| ret))
    };
    let mut text =
        format!("no order of the operations lets #{} answer what it did: {}", number(id), told(id));
    if let Some(states) = states_before(model, calls, illegal) {
        text.push_str(&format!("\nbefore it, in the longest valid order, the state is {states}"));
    }
    let others: Vec<usize> = if illegal.smallest.is_empty() {
        illegal.part.iter().copied().filter(|&other| other != id && is_concurrent(calls, id, other)).collect()
    } else {
        let end = calls[id].answer.as_ref().map_or(0, |(ret, _)| *ret);
        let begun = illegal.part.iter().filter(|&&id| calls[id].call <= end).count();
        let free = begun - illegal.smallest.len();
        text.push_str(&match (illegal.smallest.len(), free) {
            (1, 0) => String::new(),
            (1, free) => format!("\nregardless of the other operations ({free} had started)"),
            (_, 0) => "\nthese operations contradict each other:".into(),
            (_, free) => {
                format!(
                    "\nthese operations contradict each other, regardless of the others ({free} had started):"
                )
            }
        });
        illegal.smallest.iter().copied().filter(|&other| other != id).collect()
    };
    let mut shown: Vec<usize> = others.iter().copied().chain([id]).collect();
    shown.sort_by_key(|&id| calls[id].call);
    for &id in shown.iter().take(LINES_MAX) {
        text.push_str(&line(model, &calls[id], number(id)));
    }
    if shown.len() > LINES_MAX {
        text.push_str(&format!("\n    and {} more", shown.len() - LINES_MAX));
    }
    let ops = [id].into_iter().chain(others).map(number).collect();
    Violation { kind: ViolationKind::NotLinearizable, text, ops }
}

/// An operation on a new, indented line.
pub(crate) fn line<M: Model>(model: &M, call: &Call<M::Op, M::Ret>, number: usize) -> String {
    let Call { call, op, answer } = call;
    let ret = answer.as_ref().map_or("?".into(), |(ret, _)| ret.to_string());
    format!("\n    #{number} [{call}..{ret}] {}", model.describe(op, answer.as_ref().map(|(_, ret)| ret)))
}

fn is_concurrent<Op, Ret>(calls: &[Call<Op, Ret>], one: usize, other: usize) -> bool {
    let ends_before = |one: &Call<Op, Ret>, other: &Call<Op, Ret>| {
        one.answer.as_ref().is_some_and(|(ret, _)| *ret < other.call)
    };
    !ends_before(&calls[one], &calls[other]) && !ends_before(&calls[other], &calls[one])
}

/// The model states in which the partial orders reach the impossible operation.
fn states_before<M: Model>(model: &M, calls: &[Call<M::Op, M::Ret>], illegal: &Illegal) -> Option<String> {
    let mut told: Vec<String> = Vec::new();
    for (order, _) in illegal.partials.iter().filter(|(_, stuck)| *stuck == illegal.impossible) {
        let mut states = vec![model.init()];
        for &id in order {
            let Call { op, answer, .. } = &calls[id];
            let ret = answer.as_ref().map(|(_, ret)| ret);
            states = states.iter().flat_map(|state| model.step(state, op, ret)).collect();
            states.dedup();
        }
        told.extend(states.iter().map(|state| model.describe_state(state)));
    }
    told.sort_unstable();
    told.dedup();
    let told = told.join(" or ");
    (!told.is_empty() && told.len() <= 300).then_some(told)
}
