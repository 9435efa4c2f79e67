//! Verifies the orders of a legal history, without a search: only this file has to be trusted.

use std::collections::BTreeSet;

use super::Call;
use crate::model::Model;

/// Checks that `orders`, one for each part, explain `calls`: every answered operation is there once, at a place that
/// real time allows, and `model` allows its response there. An error says why not.
pub fn verify<M: Model>(
    model: &M,
    calls: &[Call<M::Op, M::Ret>],
    orders: &[Vec<usize>],
) -> Result<(), String> {
    let mut placed = vec![false; calls.len()];
    let mut parts = BTreeSet::new();
    for order in orders {
        let Some(first) = order.first() else { continue };
        let part = model.part(&calls.get(*first).ok_or("an order names an operation that is not there")?.op);
        let mut states = vec![model.init()];
        let mut latest_call = 0;
        for &id in order {
            let Call { call, op, answer } =
                calls.get(id).ok_or("an order names an operation that is not there")?;
            if std::mem::replace(&mut placed[id], true) {
                return Err(format!("#{id} is placed twice"));
            }
            if model.part(op) != part {
                return Err(format!("#{id} does not belong to the part of #{first}"));
            }
            if answer.as_ref().is_some_and(|(ret, _)| *ret < latest_call) {
                return Err(format!("#{id} had ended before another one began that is placed before it"));
            }
            latest_call = latest_call.max(*call);
            let ret = answer.as_ref().map(|(_, ret)| ret);
            let mut after: Vec<M::State> = Vec::new();
            for state in states.iter().flat_map(|state| model.step(state, op, ret)) {
                if !after.contains(&state) {
                    after.push(state);
                }
            }
            if after.is_empty() {
                return Err(format!("#{id} cannot answer what it did at its place"));
            }
            states = after;
        }
        if !parts.insert(part) {
            return Err(format!("the part of #{first} has two orders"));
        }
    }
    match calls.iter().zip(placed).position(|(call, placed)| call.answer.is_some() && !placed) {
        Some(id) => Err(format!("#{id} was answered and is not placed")),
        None => Ok(()),
    }
}
