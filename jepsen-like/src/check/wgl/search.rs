//! The search through one part of a history: Wing and Gong's algorithm, with Lowe's cache of visited situations.
//!
//! A situation is the set of linearized operations and the resulting state. Any operation called before the first
//! outstanding response may be linearized next. Reads need no backtracking: a read that matches the state is linearized
//! immediately, because every operation that could precede it can also follow it.

use super::{
    Budget, Call,
    list::{Event, Events, HEAD},
    memory::Visited,
};
use crate::{check::fingerprint, model::Model};

/// How a search treats an operation. The shrinker weakens roles to find the operations that a violation needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// The operation takes part as it was recorded.
    Recorded,
    /// The operation takes part without its response.
    Open,
    /// The operation may take effect at any time, even before its call, or never.
    Optional,
    /// The operation may take effect any number of times, at any time.
    Repeatable,
    /// The operation is left out.
    Left,
}

pub(super) enum SearchResult {
    /// An order that explains the part.
    Linearizable(Vec<u32>),
    /// No order explains the response of this operation. All responses before it can be explained.
    Stuck(u32),
    /// The budget of this search is exhausted.
    Paused,
    /// The common budget is exhausted, for this reason.
    GaveUp(String),
}

/// An order up to a response that it cannot explain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Partial {
    pub order: Vec<u32>,
    pub stuck: u32,
}

struct Step<S> {
    place: u32,
    /// The state before the step, and its alternatives; `None` for a read.
    choice: Option<Choice<S>>,
}

struct Choice<S> {
    before: S,
    /// Other states that the operation can leave.
    untried: Vec<S>,
}

pub(super) struct Search<'a, M: Model> {
    model: &'a M,
    calls: &'a [Call<M::Op, M::Ret>],
    ids: &'a [u32],
    events: Events,
    /// The list position of each operation's response, or [`HEAD`] if it has no response.
    answers: Vec<u32>,
    answers_left: usize,
    is_read: Vec<bool>,
    is_repeatable: Vec<bool>,
    /// For each operation, an equal, earlier operation without a response. Twins are interchangeable, so only the order
    /// with the earlier twin first is tried.
    twins: Vec<Option<u32>>,
    done: Vec<bool>,
    done_fingerprint: u128,
    memory: Visited,
    steps: Vec<Step<M::State>>,
    furthest: u32,
    /// The longest partial order for each response at which the search got stuck: the latest `partials_max` responses,
    /// latest first.
    pub partials: Vec<(u32, Partial)>,
    partials_max: usize,
}

/// The number of events that are searched for a read that has become impossible.
const LOOK_AHEAD: usize = 64;

impl<'a, M: Model> Search<'a, M> {
    /// `ids` are the part's operations as indexes into `calls`. Operations in the results are indexes into `ids`.
    pub fn new(
        model: &'a M,
        calls: &'a [Call<M::Op, M::Ret>],
        ids: &'a [u32],
        role: impl Fn(u32) -> Role,
        memory_max: usize,
        partials_max: usize,
    ) -> Self {
        let mut timed = Vec::with_capacity(2 * ids.len());
        let mut twins = vec![None; ids.len()];
        let mut open: Vec<(Role, u32)> = Vec::new();
        let mut is_read = vec![false; ids.len()];
        let mut is_repeatable = vec![false; ids.len()];
        for (n, &id) in (0_u32..).zip(ids) {
            let Call { call, op, answer } = &calls[id as usize];
            let answer = answer.as_ref().filter(|_| role(n) == Role::Recorded);
            let role = if answer.is_none() && role(n) == Role::Recorded { Role::Open } else { role(n) };
            is_read[n as usize] = model.is_read(op, answer.map(|(_, ret)| ret));
            if role == Role::Left || (answer.is_none() && is_read[n as usize]) {
                continue;
            }
            if let Some((ret, _)) = answer {
                timed.push((*ret, true, n));
            } else {
                let is_twin =
                    |other: &(Role, u32)| other.0 == role && calls[ids[other.1 as usize] as usize].op == *op;
                let twin = open.iter().rposition(is_twin);
                if role == Role::Repeatable && twin.is_some() {
                    continue;
                }
                is_repeatable[n as usize] = role == Role::Repeatable;
                match twin {
                    Some(place) => twins[n as usize] = Some(std::mem::replace(&mut open[place].1, n)),
                    None => open.push((role, n)),
                }
            }
            let is_free = matches!(role, Role::Optional | Role::Repeatable);
            timed.push((if is_free { 0 } else { *call }, false, n));
        }
        timed.sort_unstable();
        let mut answers = vec![HEAD; ids.len()];
        let mut answers_left = 0;
        for (place, &(_, is_answer, n)) in (1_u32..).zip(&timed) {
            if is_answer {
                answers[n as usize] = place;
                answers_left += 1;
            }
        }
        let event = |(_, is_answer, n)| if is_answer { Event::Answer(n) } else { Event::Call(n) };
        Self {
            model,
            calls,
            ids,
            events: Events::new(timed.into_iter().map(event).collect()),
            answers,
            answers_left,
            is_read,
            is_repeatable,
            twins,
            done: vec![false; ids.len()],
            done_fingerprint: 0,
            memory: Visited::new(memory_max),
            steps: Vec::new(),
            furthest: HEAD,
            partials: Vec::new(),
            partials_max,
        }
    }

    pub fn run(&mut self, budget: &mut Budget<'_>) -> SearchResult {
        let mut state = self.model.init();
        let mut place = self.linearize_reads(self.events.next(HEAD), &state);
        while self.answers_left > 0 {
            if let Some(Event::Call(n)) = self.events.at(place) {
                if let Err(end) = budget.spend() {
                    return end;
                }
                match self.try_next(place, n, &state) {
                    Some(after) => {
                        state = after;
                        place = self.linearize_reads(self.events.next(HEAD), &state);
                    }
                    None => place = self.events.next(place),
                }
                continue;
            }
            // The response of an operation that has not taken effect: an earlier choice must change.
            self.note_stuck(place);
            match self.step_back() {
                Some((place_before, before, None)) => {
                    state = before;
                    place = self.events.next(place_before);
                }
                Some((_, _, Some(after))) => {
                    state = after;
                    place = self.linearize_reads(self.events.next(HEAD), &state);
                }
                None => {
                    let Some(Event::Answer(n)) = self.events.at(self.furthest) else {
                        unreachable!("a search that ends without an order was stopped by an answer");
                    };
                    return SearchResult::Stuck(n);
                }
            }
        }
        SearchResult::Linearizable(self.order())
    }

    fn order(&self) -> Vec<u32> {
        let op = |step: &Step<M::State>| match self.events.at(step.place) {
            Some(Event::Call(n)) => n,
            _ => unreachable!("only calls are linearized"),
        };
        self.steps.iter().map(op).collect()
    }

    fn ret(&self, n: u32) -> Option<&'a M::Ret> {
        if self.answers[n as usize] == HEAD {
            return None;
        }
        self.calls[self.ids[n as usize] as usize].answer.as_ref().map(|(_, ret)| ret)
    }

    /// Linearizes every read that matches `state`, from `place` up to the first outstanding response. Returns the
    /// position of the first remaining event.
    fn linearize_reads(&mut self, mut place: u32, state: &M::State) -> u32 {
        while let Some(Event::Call(n)) = self.events.at(place) {
            if self.is_read[n as usize] {
                let op = &self.calls[self.ids[n as usize] as usize].op;
                if self.model.step(state, op, self.ret(n)).into_iter().next().is_some() {
                    let before = self.events.previous(place);
                    self.lift(place, n);
                    self.steps.push(Step { place, choice: None });
                    place = self.events.next(before);
                    continue;
                }
            }
            place = self.events.next(place);
        }
        self.events.next(HEAD)
    }

    /// Linearizes `n`, if that leads to a new situation.
    fn try_next(&mut self, place: u32, n: u32, state: &M::State) -> Option<M::State> {
        if self.is_read[n as usize] || self.twins[n as usize].is_some_and(|twin| !self.done[twin as usize]) {
            return None;
        }
        let op = &self.calls[self.ids[n as usize] as usize].op;
        // Prune: this operation would overwrite an unacknowledged operation that no read observed, which is equivalent
        // to omitting that operation.
        if self.last_has_no_response() && self.model.forgets(op) {
            return None;
        }
        let mut states = self.model.step(state, op, self.ret(n)).into_iter();
        let mut after = states.next()?;
        let mut untried: Vec<M::State> = states.collect();
        let done = self.with(n);
        let is_open = self.answers[n as usize] == HEAD;
        while (is_open && after == *state)
            || self.is_hopeless(&after, n)
            || !self.memory.insert(fingerprint::fingerprint(done, &after))
        {
            after = untried.pop()?;
        }
        self.lift(place, n);
        self.steps.push(Step { place, choice: Some(Choice { before: state.clone(), untried }) });
        Some(after)
    }

    /// Whether the last linearized operation has no response.
    fn last_has_no_response(&self) -> bool {
        self.steps.last().is_some_and(|step| match self.events.at(step.place) {
            Some(Event::Call(n)) => self.answers[n as usize] == HEAD,
            _ => false,
        })
    }

    /// Whether `state`, the state after `n`, rules out a read that returns before any overwriting operation is called.
    fn is_hopeless(&self, state: &M::State, n: u32) -> bool {
        // The search for partial orders must go as far as possible.
        if !self.model.grows() || self.partials_max > 0 {
            return false;
        }
        let mut place = self.events.next(HEAD);
        for _ in 0..LOOK_AHEAD {
            match self.events.at(place) {
                Some(Event::Answer(other)) if other != n && self.is_read[other as usize] => {
                    let op = &self.calls[self.ids[other as usize] as usize].op;
                    if self.ret(other).is_some_and(|ret| self.model.is_lost(state, op, ret)) {
                        return true;
                    }
                }
                Some(Event::Call(other)) if other != n && !self.is_read[other as usize] => {
                    if self.model.forgets(&self.calls[self.ids[other as usize] as usize].op) {
                        return false;
                    }
                }
                Some(_) => {}
                None => return false,
            }
            place = self.events.next(place);
        }
        false
    }

    /// Undoes the newest choice, and returns its position and the state before it. If the operation has an untried
    /// result that leads to a new situation, it stays linearized, and that state is returned too.
    fn step_back(&mut self) -> Option<(u32, M::State, Option<M::State>)> {
        while let Some(Step { place, choice }) = self.steps.pop() {
            let Some(Event::Call(n)) = self.events.at(place) else {
                unreachable!("only calls are linearized");
            };
            if let Some(Choice { before, mut untried }) = choice {
                while let Some(after) = untried.pop() {
                    if self.memory.insert(fingerprint::fingerprint(self.done_fingerprint, &after)) {
                        let kept = Choice { before: before.clone(), untried };
                        self.steps.push(Step { place, choice: Some(kept) });
                        return Some((place, before, Some(after)));
                    }
                }
                self.restore(place, n);
                return Some((place, before, None));
            }
            self.restore(place, n);
        }
        None
    }

    /// The fingerprint of the set of linearized operations after adding `n`.
    fn with(&self, n: u32) -> u128 {
        if self.is_repeatable[n as usize] {
            return self.done_fingerprint;
        }
        self.done_fingerprint.wrapping_add(fingerprint::hash_words([u64::from(n)]))
    }

    fn lift(&mut self, place: u32, n: u32) {
        if self.is_repeatable[n as usize] {
            return;
        }
        self.done_fingerprint = self.with(n);
        self.done[n as usize] = true;
        self.events.unlink(place);
        let answer = self.answers[n as usize];
        if answer != HEAD {
            self.events.unlink(answer);
            self.answers_left -= 1;
        }
    }

    fn restore(&mut self, place: u32, n: u32) {
        if self.is_repeatable[n as usize] {
            return;
        }
        let answer = self.answers[n as usize];
        if answer != HEAD {
            self.events.relink(answer);
            self.answers_left += 1;
        }
        self.events.relink(place);
        self.done[n as usize] = false;
        self.done_fingerprint = self.done_fingerprint.wrapping_sub(fingerprint::hash_words([u64::from(n)]));
    }

    fn note_stuck(&mut self, place: u32) {
        self.furthest = self.furthest.max(place);
        if self.partials_max == 0 {
            return;
        }
        let Some(Event::Answer(stuck)) = self.events.at(place) else { return };
        let known = self.partials.iter().position(|(at, _)| *at == place);
        if known.is_some_and(|n| self.partials[n].1.order.len() >= self.steps.len()) {
            return;
        }
        let partial = (place, Partial { order: self.order(), stuck });
        match known {
            Some(n) => self.partials[n] = partial,
            None => {
                let n = self.partials.partition_point(|(at, _)| *at > place);
                self.partials.insert(n, partial);
                self.partials.truncate(self.partials_max);
            }
        }
    }
}
