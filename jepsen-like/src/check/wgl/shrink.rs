//! Finds a small set of operations that proves a history illegal.
//!
//! A write cannot simply be removed, because other operations may have read its value. Instead it is relaxed: it may
//! take effect at any time, or never. Every linearization of the history also linearizes the relaxed history. So if the
//! relaxed history is illegal, the unrelaxed operations prove the violation.

use std::time::Instant;

use super::{
    Budget, Call, Illegal, Shared,
    search::{Role, Search, SearchResult},
};
use crate::model::Model;

/// The budgets in states for one attempt, and for the partial orders.
const STATES_PER_ATTEMPT: u64 = 20_000;
const STATES_FOR_PARTIALS: u64 = 2_000_000;
/// The budget in states for all attempts together.
const STATES_TOTAL: u64 = 20_000_000;
const PARTIALS_MAX: usize = 6;

struct Shrinker<'a, M: Model> {
    model: &'a M,
    calls: &'a [Call<M::Op, M::Ret>],
    ids: &'a [u32],
    shared: &'a Shared<'a>,
    spent: u64,
}

/// The reasons why the part `ids` is illegal. `stuck` is the first operation whose response no order explains.
pub(super) fn illegal<M: Model>(
    model: &M,
    calls: &[Call<M::Op, M::Ret>],
    ids: &[u32],
    stuck: u32,
    shared: &Shared<'_>,
) -> Illegal {
    let id = |n: u32| ids[n as usize] as usize;
    let whole = ids.iter().map(|&id| id as usize).collect();
    let mut illegal = Illegal { part: whole, impossible: id(stuck), ..Illegal::default() };
    if !shared.options.explain {
        return illegal;
    }
    let mut shrinker = Shrinker { model, calls, ids, shared, spent: 0 };
    let stuck = if model.grows() { shrinker.first_impossible(stuck) } else { stuck };
    illegal.impossible = id(stuck);
    let roles = shrinker.until(stuck);
    let mut search = Search::new(model, calls, ids, |n| roles[n as usize], shared.memory_max, PARTIALS_MAX);
    // Only the partial orders matter, not the result.
    search.run(&mut Budget::new(shared, 0, Some(STATES_FOR_PARTIALS)));
    let partial = |(_, partial): &(u32, super::search::Partial)| {
        (partial.order.iter().map(|&n| id(n)).collect(), id(partial.stuck))
    };
    illegal.partials = search.partials.iter().map(partial).collect();
    illegal.smallest = shrinker.smallest(roles, stuck).into_iter().map(id).collect();
    illegal
}

impl<M: Model> Shrinker<'_, M> {
    /// Finds the response that ends the shortest illegal prefix of the history. It can differ from `stuck`: in a model
    /// that [`Model::grows`], the search backtracks as soon as a later response becomes impossible.
    fn first_impossible(&mut self, stuck: u32) -> u32 {
        let mut later: Vec<(u64, u32)> = (0..self.ids.len() as u32).filter_map(|n| self.ret(n)).collect();
        later.retain(|&ret| self.ret(stuck).is_some_and(|stuck| ret >= stuck));
        later.sort_unstable();
        let first = later.partition_point(|&(_, n)| {
            let roles = self.begun(n, Role::Open);
            !self.is_illegal_within(&roles, STATES_FOR_PARTIALS)
        });
        later.get(first).map_or(stuck, |&(_, n)| n)
    }

    /// The response time of `n`, with `n` as the tie-breaker.
    fn ret(&self, n: u32) -> Option<(u64, u32)> {
        let answer = self.calls[self.ids[n as usize] as usize].answer.as_ref();
        answer.map(|(ret, _)| (*ret, n))
    }

    /// The roles that cut the history off at the response of `stuck`. Later responses are dropped if the history stays
    /// illegal without them.
    fn until(&mut self, stuck: u32) -> Vec<Role> {
        let (without, with) = (self.begun(stuck, Role::Open), self.begun(stuck, Role::Recorded));
        if self.is_illegal(&without) { without } else { with }
    }

    /// The roles that keep only the operations called before `stuck` returned. Operations that return later get the
    /// role `late`.
    fn begun(&self, stuck: u32, late: Role) -> Vec<Role> {
        let end = self.ret(stuck).expect("an operation without an answer cannot be impossible");
        let role = |(n, &id): (u32, &u32)| {
            if self.calls[id as usize].call > end.0 {
                Role::Left
            } else if self.ret(n).is_some_and(|ret| ret <= end) {
                Role::Recorded
            } else {
                late
            }
        };
        (0..).zip(self.ids).map(role).collect()
    }

    fn smallest(&mut self, mut roles: Vec<Role>, stuck: u32) -> Vec<u32> {
        let firm = |roles: &[Role]| -> Vec<u32> {
            let is_firm = |role: &Role| matches!(role, Role::Recorded | Role::Open);
            (0..).zip(roles).filter(|(n, role)| *n != stuck && is_firm(role)).map(|(n, _)| n).collect()
        };
        let mut size = firm(&roles).len();
        while size > 0 {
            // From the end, since the last operations are the most likely to matter.
            for some in firm(&roles).rchunks(size) {
                if self.shared.deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                    break;
                }
                let mut fewer = roles.clone();
                some.iter().for_each(|&n| fewer[n as usize] = self.free(n));
                if self.is_illegal(&fewer) {
                    roles = fewer;
                }
            }
            size = if size == 1 { 0 } else { size.div_ceil(2) };
        }
        let mut firm = firm(&roles);
        firm.push(stuck);
        firm.sort_unstable();
        firm
    }

    fn free(&self, n: u32) -> Role {
        let Call { op, answer, .. } = &self.calls[self.ids[n as usize] as usize];
        if self.model.is_read(op, answer.as_ref().map(|(_, ret)| ret)) {
            Role::Left
        } else if self.model.has_few_states() {
            Role::Repeatable
        } else {
            Role::Optional
        }
    }

    fn is_illegal(&mut self, roles: &[Role]) -> bool {
        self.is_illegal_within(roles, STATES_PER_ATTEMPT)
    }

    fn is_illegal_within(&mut self, roles: &[Role], states: u64) -> bool {
        if self.spent >= STATES_TOTAL {
            return false;
        }
        let role = |n: u32| roles[n as usize];
        let mut search = Search::new(self.model, self.calls, self.ids, role, self.shared.memory_max, 0);
        let mut budget = Budget::new(self.shared, 0, Some(states));
        let end = search.run(&mut budget);
        self.spent += states - budget.own.unwrap_or_default();
        matches!(end, SearchResult::Stuck(_))
    }
}
