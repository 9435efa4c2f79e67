//! Real-time order: an operation must see the effects of every operation that completed before its call.
//!
//! Order the operations by revision, with each write before the reads of its revision. Such an order can respect real
//! time if and only if no operation is below its floor, the newest revision seen before its call, and no write is at
//! its floor.

use super::shape::has_written;
use crate::history::{OpId, Operation};

/// The newest revision that a finished operation had shown before a call, and that operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Floor {
    pub revision: i64,
    pub by: Option<OpId>,
}

/// The floor of every operation. At equal times calls come before responses, so such operations are concurrent.
pub(super) fn floors(ops: &[Operation], origin: i64) -> Vec<Floor> {
    // Calls and responses are sorted separately, since calls are mostly in order already.
    let mut calls: Vec<(u64, OpId)> = ops.iter().enumerate().map(|(id, op)| (op.call, id)).collect();
    calls.sort_unstable();
    let answer = |(id, op): (OpId, &Operation)| Some((op.ret?, id, op.response()?.revision()));
    let mut answers: Vec<(u64, OpId, i64)> = ops.iter().enumerate().filter_map(answer).collect();
    answers.sort_unstable();
    let mut answers = answers.into_iter().peekable();
    let mut known = Floor { revision: origin, by: None };
    let mut floors = vec![known; ops.len()];
    for (call, id) in calls {
        while let Some((_, by, revision)) = answers.next_if(|&(ret, ..)| ret < call) {
            if revision > known.revision {
                known = Floor { revision, by: Some(by) };
            }
        }
        floors[id] = known;
    }
    floors
}

/// The first answered operation that is below its floor, with the operation that set the floor.
pub(super) fn first_violation(ops: &[Operation], floors: &[Floor]) -> Option<(OpId, OpId)> {
    let below = |id: OpId| {
        let op = &ops[id];
        let response = op.response()?;
        let floor = floors[id];
        let late = if has_written(response) {
            response.revision() <= floor.revision
        } else {
            !op.request.is_serializable() && response.revision() < floor.revision
        };
        late.then_some(floor.by).flatten()
    };
    (0..ops.len()).filter_map(|id| below(id).map(|by| (id, by))).min_by_key(|&(id, _)| (ops[id].ret, id))
}
